//! The calls of scripts, which nodes exchange for Redis's clients, and the constants of Redis's databases.
//!
//! ```text
//! call    | database, one byte | version of RESP, one byte | form, one byte | has a home, one byte | key_prefix |
//!         | list of: key, revision | list of commands, each a list of words |
//! ```

use core::net::IpAddr;

use bytes::Bytes;
use raftkv_base::Revision;
use raftkv_base::limits::{RESP_WORDS_MAX, TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX};

pub use super::scan_cursor::{Cursor, Resume};
use crate::access::limits::HOME_BYTES_MAX;
use crate::encoding::packing::{Pack, Unpacker};
use crate::{Error, ErrorCode, check_key};

pub const DATABASES: u8 = 16;
/// The way out of a refused flush, also if an older member or a hold is the cause.
pub const FLUSH_ADVICE: &str = "to flush, confine Redis's clients with raftkv redis prefix, or start the nodes with --redis-flush all; \
    see raftkv manual redis#flushes";
/// If this key exists, all later keys belong to the databases 1 to 15. A format constant.
pub const MARKER_KEY: Bytes = Bytes::from_static(b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\0redis");
/// Each word takes this much memory besides its bytes.
const WORD_OVERHEAD_BYTES: usize = size_of::<Bytes>();

/// The maximum number of scripts in a [`ScriptForm::Pipeline`].
pub const PIPELINED_SCRIPTS_MAX: usize = 64;

/// How the commands of a [`ScriptCall`] belong together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ScriptForm {
    #[default]
    Single = 0,
    /// The commands are one atomic step, and the answer is that of `EXEC`.
    Transaction = 1,
    /// Each command is an atomic step of its own. The answer is an `Outcome::WriteGroup` with the results of the first commands,
    /// at least one. None of the other commands has taken effect.
    Pipeline = 2,
}

/// Commands of Redis that the leader's worker runs: a script, a transaction that has one, or consecutive scripts of one connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScriptCall {
    /// The whole source stands in place of the name of a script.
    pub commands: Vec<Vec<Bytes>>,
    pub form: ScriptForm,
    /// The keys of `WATCH`, each with the revision of that time.
    pub watched: Vec<(Bytes, Revision)>,
    /// The user's home, or the prefix of Redis's clients. It comes before each key and each channel of `commands`.
    pub key_prefix: Bytes,
    pub has_home: bool,
    pub database: u8,
    pub is_resp3: bool,
    /// A node sets it when it forwards the call. It is no part of the call's encoding, so no client can choose it.
    pub client: Option<ScriptClient>,
}

/// The client whose share of the leader's worker a script uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScriptClient {
    pub address: IpAddr,
    /// Distinguishes the connections of one node.
    pub connection: u64,
}

impl ScriptCall {
    fn words(&self) -> impl Iterator<Item = &Bytes> {
        self.commands.iter().flatten().chain(self.watched.iter().map(|(key, _)| key))
    }

    pub fn cost_bytes(&self) -> usize {
        self.key_prefix.len() + self.words().map(|word| word.len() + WORD_OVERHEAD_BYTES).sum::<usize>()
    }

    /// Whether the `later` call of the same connection may join this one in a pipeline.
    pub fn may_precede(&self, later: &ScriptCall) -> bool {
        let scope = |call: &ScriptCall| (call.has_home, call.database, call.is_resp3);
        (self.form != ScriptForm::Transaction && later.form == ScriptForm::Single)
            && (self.watched.is_empty() && later.watched.is_empty())
            && (scope(self) == scope(later) && self.key_prefix == later.key_prefix)
    }

    /// The single calls of a pipeline.
    pub fn pipelined_calls(&self) -> impl Iterator<Item = ScriptCall> {
        self.commands.iter().map(|words| ScriptCall {
            commands: vec![words.clone()],
            form: ScriptForm::Single,
            watched: Vec::new(),
            key_prefix: self.key_prefix.clone(),
            ..*self
        })
    }

    pub fn check(&self) -> Result<(), Error> {
        let fits_form = match self.form {
            ScriptForm::Single => self.commands.len() == 1,
            ScriptForm::Transaction => true,
            ScriptForm::Pipeline => {
                (1..=PIPELINED_SCRIPTS_MAX).contains(&self.commands.len()) && self.watched.is_empty()
            }
        };
        let is_well_formed = self.database < DATABASES
            && self.key_prefix.len() <= 2 * HOME_BYTES_MAX
            && fits_form
            && self.commands.iter().all(|words| !words.is_empty());
        if !is_well_formed {
            return Err(Error::new(ErrorCode::BadArguments, "the call of a script is malformed"));
        }
        self.watched.iter().try_for_each(|(key, _)| check_key(key))?;
        for (count, what, limit) in [
            (self.cost_bytes(), "bytes", TRANSACTION_BYTES_MAX),
            (self.commands.len(), "commands", TRANSACTION_KEYS_MAX),
            (self.watched.len(), "watched keys", TRANSACTION_KEYS_MAX),
        ] {
            if count > limit {
                let message =
                    format!("the script or its transaction has {count} {what}, the limit is {limit}; split it");
                return Err(Error::new(ErrorCode::TransactionTooLarge, message));
            }
        }
        Ok(())
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.cost_bytes());
        out.tag(self.database).tag(if self.is_resp3 { 3 } else { 2 });
        out.tag(self.form as u8).tag(self.has_home.into()).sized(&self.key_prefix);
        out.list(&self.watched, |out, (key, since)| out.sized(key).number(since.0));
        out.list(&self.commands, |out, words| out.list(words, |out, word| out.sized(word)));
        out.into()
    }

    /// The caller runs [`ScriptCall::check`].
    pub fn decode(code: &[u8]) -> Option<ScriptCall> {
        let mut from = Unpacker(code);
        let words_left = std::cell::Cell::new(RESP_WORDS_MAX);
        let command = |from: &mut Unpacker<'_>| {
            from.list(words_left.get(), Unpacker::bytes).inspect(|words| words_left.update(|left| left - words.len()))
        };
        let call = ScriptCall {
            database: from.tag()?,
            is_resp3: from.tag().filter(|version| matches!(version, 2 | 3))? == 3,
            form: *[ScriptForm::Single, ScriptForm::Transaction, ScriptForm::Pipeline].get(usize::from(from.tag()?))?,
            has_home: from.flag()?,
            key_prefix: from.bytes()?,
            watched: from.list(TRANSACTION_KEYS_MAX, |from| Some((from.bytes()?, from.revision()?)))?,
            commands: from.list(TRANSACTION_KEYS_MAX, command)?,
            client: None,
        };
        from.end(call)
    }
}
