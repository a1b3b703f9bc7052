//! `DEL` and `UNLINK` of many keys, outside a transaction. Caches clear themselves in this way.
//!
//! The connection sends the keys in parts, one after the other. Each part is an ordinary request, so no thread works long on it.
//! The last part deletes all keys at one revision: see `raftkv_kv`'s `key_lists`.

use bytes::Bytes;
use raftkv_api::access::Home;
use raftkv_api::routine::ListPart;
use raftkv_api::{Error, ErrorCode, Instruction, InstructionResult, Outcome, Request};
use raftkv_base::limits::{TRANSACTION_REPLACED_BYTES_MAX, VALUE_BYTES_MAX};
use raftkv_base::lowered;

use super::{HandlerResult, PendingCommand, Resp};
use crate::commands::plan::AnswerShape;
use crate::resp::value::RespValue;
use crate::resp::words::held_bytes;

/// The limits of the command on the wire. The keys with their prefixes have the same limit on bytes.
pub const DELETION_BYTES_MAX: usize = 32 * 1024 * 1024;
pub const DELETION_WORDS_MAX: usize = 256 * 1024;
/// The delete of so few keys stays within the limits of a transaction, even with the largest values.
const FEW_KEYS: usize = TRANSACTION_REPLACED_BYTES_MAX / VALUE_BYTES_MAX;
const PART_KEYS_MAX: usize = 8192;
const PART_BYTES_MAX: usize = 1024 * 1024;
/// The most times that a command begins again because the cluster has dropped its parts. After that, the client gets
/// `busy`.
const RESTARTS_MAX: u32 = 3;

pub fn is_deletion(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"del") || name.eq_ignore_ascii_case(b"unlink")
}

/// Whether the command must send its keys in parts, with [`run`].
#[inline]
pub fn needs_list(name: &str, keys: usize) -> bool {
    keys > FEW_KEYS && is_deletion(name.as_bytes())
}

#[inline(never)]
pub fn run(resp: &mut Resp, keys: &[Bytes]) -> HandlerResult {
    let prefix = resp.scope.database_prefix();
    let prefix_bytes = prefix.0.len() + resp.host.user.identity.home.0.len();
    let bytes: usize = keys.iter().map(|key| prefix_bytes + key.len()).sum();
    if bytes > DELETION_BYTES_MAX {
        let message = format!(
            "the keys have {bytes} bytes with their prefixes, the limit is {DELETION_BYTES_MAX}; split the command"
        );
        return Err((&Error::new(ErrorCode::TransactionTooLarge, message)).into());
    }
    let mut deletion = Deletion {
        keys: keys.to_vec(),
        held_bytes: held_bytes(keys),
        prefix,
        prefix_bytes,
        attempt: DeletionAttempt::new(resp),
        restarts: 0,
    };
    let request = deletion.next_part();
    // A single part does not pause the pipeline.
    let awaited = if deletion.is_sent() {
        PendingCommand::Shaped(AnswerShape::Plain)
    } else {
        PendingCommand::Deletion(Box::new(deletion))
    };
    resp.ask(request, awaited)
}

#[derive(Debug)]
pub struct Deletion {
    keys: Vec<Bytes>,
    held_bytes: usize,
    prefix: Home,
    /// The length of `prefix` and of the user's home, which the connection adds later.
    prefix_bytes: usize,
    attempt: DeletionAttempt,
    restarts: u32,
}

#[derive(Debug)]
struct DeletionAttempt {
    /// A random number that joins the parts of this attempt in the store.
    list: u64,
    sent_parts: u64,
    sent_keys: usize,
}

impl DeletionAttempt {
    fn new(resp: &Resp) -> DeletionAttempt {
        DeletionAttempt { list: resp.host.node.random_below(usize::MAX) as u64, sent_parts: 0, sent_keys: 0 }
    }
}

impl Deletion {
    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    fn is_sent(&self) -> bool {
        self.attempt.sent_keys == self.keys.len()
    }

    fn next_part(&mut self) -> Request {
        let mut keys = Vec::new();
        let mut bytes = 0;
        for mut key in self.keys[self.attempt.sent_keys..].iter().take(lowered!(PART_KEYS_MAX)).cloned() {
            bytes += self.prefix_bytes + key.len();
            self.prefix.enter_key(&mut key);
            keys.push(key);
            if bytes >= PART_BYTES_MAX {
                break;
            }
        }
        self.attempt.sent_keys += keys.len();
        let part = ListPart { list: self.attempt.list, number: self.attempt.sent_parts, is_last: self.is_sent(), keys };
        self.attempt.sent_parts += 1;
        Instruction::DeleteList(Box::new(part)).into()
    }

    /// Takes the result of a part. Returns the command's answer, or `None` if another part follows.
    pub fn advance(
        mut self: Box<Self>,
        resp: &mut Resp,
        result: &Result<Outcome, Error>,
    ) -> Result<Option<RespValue>, RespValue> {
        match result {
            Ok(Outcome::Routine(result)) => match result.returned {
                InstructionResult::Number(deleted) => return Ok(Some(RespValue::Integer(deleted))),
                InstructionResult::Done => {}
                _ => self.restart(resp)?,
            },
            Ok(_) => return Err(RespValue::unexpected()),
            // Only the last part deletes keys, so it is safe to begin again after an earlier part with an unknown
            // outcome.
            Err(error) if error.code == ErrorCode::OutcomeUnknown && !self.is_sent() => self.restart(resp)?,
            Err(error) => return Err(error.into()),
        }
        resp.follow_up = Some((self.next_part(), PendingCommand::Deletion(self)));
        Ok(None)
    }

    fn restart(&mut self, resp: &Resp) -> Result<(), RespValue> {
        if self.restarts == RESTARTS_MAX {
            let message = "other large deletes, elections or changes of the users have interrupted the command; nothing was \
                           deleted; try again";
            return Err((&Error::new(ErrorCode::Busy, message)).into());
        }
        self.restarts += 1;
        self.attempt = DeletionAttempt::new(resp);
        Ok(())
    }
}
