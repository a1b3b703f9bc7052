//! `SELECT` outside a transaction or a script. `commands::databases` describes the databases and their marker key.
//!
//! Some clients ignore the error of a `SELECT`, and would go on in the wrong database. So after a refused `SELECT`, the connection
//! refuses each command on keys, until a `SELECT` or a `RESET` succeeds. That also holds after a transaction with such a `SELECT`.

use bytes::Bytes;
use raftkv_api::{Instruction, InstructionResult, KeyRange, Outcome, Request, Scan};

use super::{HandlerResult, PendingCommand, Resp, login};
use crate::commands::databases::{OCCUPIED, RESERVED, claim, if_marker_key_exists, parse_number};
use crate::resp::value::RespValue;

/// A refused `SELECT` names this many keys.
const NAMED_KEYS_MAX: u64 = 3;

/// A `SELECT` that waits for consensus. It writes only if the marker key is absent.
#[derive(Clone, Copy, Debug)]
pub struct PendingSelect {
    database: u8,
    step: SelectStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SelectStep {
    /// The open request reads whether the marker key exists.
    ReadMarkerKey,
    /// The open request puts the marker key, or lists the keys that are in its way.
    PutMarkerKey,
}

pub fn select(resp: &mut Resp, word: &[u8]) -> HandlerResult {
    let database = parse_number(word)?;
    // Only the other databases of a client without a key prefix need the marker key.
    if database == 0 || resp.scope.is_confined() {
        resp.use_database(database);
        return Ok(resp.answer_now(&RespValue::OK));
    }
    resp.ask(
        if_marker_key_exists(Vec::new(), Vec::new()).into(),
        PendingCommand::Selection(PendingSelect { database, step: SelectStep::ReadMarkerKey }),
    )
}

/// Answers a command on keys after a refused `SELECT`.
pub fn refuse_command_on_keys(resp: &mut Resp) -> HandlerResult {
    if resp.host.needs_login() {
        return login::refuse_unauthenticated(resp, RespValue::no_login());
    }
    Err(resp
        .multi
        .abort(RespValue::error("the last SELECT was refused, so this may be the wrong database; send SELECT again")))
}

impl PendingSelect {
    /// Takes the result of a step. Returns the command's answer, or `None` if another step follows.
    pub fn advance(self, resp: &mut Resp, outcome: &Outcome) -> Result<Option<RespValue>, RespValue> {
        let Outcome::Routine(result) = outcome else { return Err(RespValue::unexpected()) };
        let InstructionResult::Branch { held: has_marker_key, results } = &result.returned else {
            return Err(RespValue::unexpected());
        };
        if !has_marker_key && self.step == SelectStep::ReadMarkerKey {
            let scan = Box::new(Scan::keys(KeyRange::prefix(RESERVED)).limit(NAMED_KEYS_MAX));
            let request = claim(Instruction::Scan { scan, at: None }).into();
            resp.follow_up =
                Some((request, PendingCommand::Selection(PendingSelect { step: SelectStep::PutMarkerKey, ..self })));
            return Ok(None);
        }
        // The result holds a page only if other keys were in the way of the marker key.
        if let [InstructionResult::Branch { results, .. }] = &results[..]
            && let [InstructionResult::Page { page, .. }] = &results[..]
        {
            let names = page.pairs.iter().map(|(key, _)| format!("\"{}\"", key.escape_ascii()));
            let more = if page.next.is_some() { " and more" } else { "" };
            return Err(RespValue::error(format_args!(
                "{OCCUPIED}: {}{more}; rename them",
                Vec::from_iter(names).join(", ")
            )));
        }
        resp.use_database(self.database);
        Ok(Some(RespValue::OK))
    }
}

impl Resp {
    /// Call this before any check of a `SELECT`. It then counts as refused until [`Resp::use_database`] completes it. The refusal of
    /// the present database does no harm. A transaction only queues a valid number, and its `EXEC` decides.
    pub(super) fn begin_select(&mut self, arguments: &[Bytes]) {
        let is_harmless =
            parse_number(&arguments[0]).is_ok_and(|database| database == self.scope.database || self.multi.is_open());
        if !is_harmless {
            self.note_refused_select();
        }
    }

    pub(super) fn note_refused_select(&mut self) {
        self.has_refused_select = true;
        self.update_is_plain();
    }

    pub(super) fn use_database(&mut self, database: u8) {
        self.scope.database = database;
        self.has_refused_select = false;
        self.update_is_plain();
    }

    /// The request for `instruction`, whose keys get the client's key prefix.
    pub(super) fn with_key_prefix(&self, mut instruction: Instruction) -> Request {
        if !self.scope.key_prefix.is_none() {
            self.scope.key_prefix.enter_instruction(&mut instruction);
        }
        instruction.into()
    }
}
