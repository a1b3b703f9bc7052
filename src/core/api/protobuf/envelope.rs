//! The data of log entries with commands. The leader encodes an envelope once, and every node decodes it to apply it.
//!
//! All nodes must accept the same envelopes, so the checks depend on format constants alone. An unknown version or
//! operation is an error, because a node that skipped it would differ from the others. prost skips unknown fields. So a
//! new field needs a new [`ENVELOPE_VERSION_MAX`], unless the state ignores it below a new feature level.

use bytes::Bytes;
use prost::Message;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{
    COMMAND_OPERATIONS_MAX, ENVELOPE_OPERATIONS_MAX, ENVELOPE_VERSION, ENVELOPE_VERSION_MAX, KEY_BYTES_MAX,
    SESSION_BASE_MAX, TRANSACTIONS_ENVELOPE_VERSION, VALUE_BYTES_MAX,
};
use raftkv_base::{Revision, SessionId};

use super::fast::compound::{NumberedOperation, numbered_command};
use super::fields::{Append, Bound, Fields, Message as _, Reader, check_counts};
use super::generated::command::Kind;
use super::{convert, fast, generated as proto, leases, routines, transactions};
use crate as api;
use crate::access::Caller;
use crate::{Command, CommandKind, EntryTimes, Envelope, EnvelopeHead, Operation, SimpleWrite};

/// A command of an entry, as a node applies it.
#[derive(Debug, PartialEq, Eq)]
// An explicit tag takes fewer instructions to test than a niche.
#[repr(u8)]
pub enum LoggedCommand<'a> {
    Simple(SimpleWrite<'a>),
    Numbered(NumberedOperation<'a>),
    Other(Box<Command>),
}

/// An [`Envelope`] whose simple writes stay in the bytes of the entry.
#[derive(Debug)]
pub struct LoggedEnvelope<'a> {
    pub version: u32,
    pub cluster_time_ms: u64,
    pub commands: Vec<LoggedCommand<'a>>,
    pub date_ms: u64,
    pub is_from_redis: bool,
}

impl LoggedCommand<'_> {
    /// Whether the commands of an entry only delete expired keys and leases.
    #[inline]
    pub fn is_expiry(commands: &[LoggedCommand<'_>]) -> bool {
        matches!(commands, [LoggedCommand::Other(only)] if matches!(only.kind, CommandKind::Expire))
    }

    /// Whether the command may give a key a value.
    pub fn may_put(&self) -> bool {
        match self {
            LoggedCommand::Simple(write) => !matches!(write, SimpleWrite::Delete { .. }),
            LoggedCommand::Numbered(operation) => operation.value.is_some(),
            LoggedCommand::Other(command) => command.may_grow(),
        }
    }

    pub fn into_command(self) -> Command {
        match self {
            LoggedCommand::Simple(write) => write.to_command(),
            LoggedCommand::Numbered(operation) => operation.to_command(),
            LoggedCommand::Other(command) => *command,
        }
    }
}

impl From<Command> for LoggedCommand<'_> {
    fn from(command: Command) -> Self {
        LoggedCommand::Other(Box::new(command))
    }
}

// ---- encoding ----------------------------------------------------------------------------------------------

pub fn encode_envelope(envelope: &Envelope) -> Bytes {
    let Envelope { version, cluster_time_ms, ref commands, date_ms, is_from_redis } = *envelope;
    let head = EnvelopeHead { version, times: EntryTimes { cluster_time_ms, date_ms }, is_from_redis };
    let bytes_max = commands.iter().map(encoded_bytes_max).sum();
    encode_envelope_with(head, bytes_max, |data| commands.iter().for_each(|command| append_command(command, data)))
}

/// Encodes an envelope around the commands that `append_commands` adds, in `bytes_max` at most.
pub fn encode_envelope_with(
    EnvelopeHead { version, times, is_from_redis }: EnvelopeHead,
    bytes_max: usize,
    append_commands: impl FnOnce(&mut Vec<u8>),
) -> Bytes {
    const HEAD_BYTES_MAX: usize = 30;
    let mut data = Vec::with_capacity(HEAD_BYTES_MAX + bytes_max);
    Append(&mut data).number(1, version.into());
    Append(&mut data).number(2, times.cluster_time_ms);
    append_commands(&mut data);
    Append(&mut data).number(4, times.date_ms);
    Append(&mut data).number(5, is_from_redis.into());
    // The budget of the log counts only the length of an entry.
    let is_tight = data.capacity() - data.len() <= HEAD_BYTES_MAX + data.len() / 8;
    if is_tight { data.into() } else { Bytes::copy_from_slice(&data) }
}

/// From this size on, the client and the leader keep the retry of a write off the links between the nodes. A second copy of a smaller
/// write delays nobody for long.
pub const LARGE_WRITE_BYTES_MIN: usize = 32 * 1024;

/// The bytes of the commands in `data`, which [`encode_envelope_with`] has made with these `times`. The envelope must not be
/// from Redis.
pub fn encoded_commands(times: EntryTimes, data: &Bytes) -> Bytes {
    let mut head_bytes = 0;
    let head = EnvelopeHead { version: version_of_envelope(data), times, is_from_redis: false };
    let empty = encode_envelope_with(head, 0, |head| head_bytes = head.len());
    data.slice(head_bytes..data.len() - (empty.len() - head_bytes))
}

/// The most bytes that [`append_command`] adds.
pub fn encoded_bytes_max(command: &Command) -> usize {
    const TAG_AND_LENGTH_BYTES_MAX: usize = 5;
    if fast::is_frequent(command) { command.length() + TAG_AND_LENGTH_BYTES_MAX } else { command.cost_bytes() }
}

/// Appends `command` as one of the `commands` of an envelope.
pub fn append_command(command: &Command, out: &mut Vec<u8>) {
    if fast::is_frequent(command) {
        Append(out).message(3, command);
    } else {
        prost::encoding::message::encode(3, &command_to_proto(command), out);
    }
}

#[cfg(test)]
pub(super) fn encode_by_prost(envelope: &Envelope) -> Bytes {
    let Envelope { version, cluster_time_ms, date_ms, is_from_redis, .. } = *envelope;
    let commands = envelope.commands.iter().map(command_to_proto).collect();
    proto::Envelope { version, cluster_time_ms, commands, date_ms, is_from_redis }.encode_to_vec().into()
}

// ---- decoding ----------------------------------------------------------------------------------------------

/// Checks all commands before it returns any. After an error, the caller must not apply any later entry.
pub fn read_envelope(data: &Bytes) -> Result<LoggedEnvelope<'_>, String> {
    if let Some(envelope) = read_usual(data) {
        return Ok(envelope);
    }
    let Envelope { version, cluster_time_ms, commands, date_ms, is_from_redis } = decode_by_prost(data.clone())?;
    Ok(LoggedEnvelope {
        version,
        cluster_time_ms,
        date_ms,
        is_from_redis,
        commands: commands.into_iter().map(LoggedCommand::from).collect(),
    })
}

/// Like [`read_envelope`], with the general form of each command.
pub fn decode_envelope(data: Bytes) -> Result<Envelope, String> {
    let LoggedEnvelope { version, cluster_time_ms, commands, date_ms, is_from_redis } = read_envelope(&data)?;
    Ok(Envelope {
        version,
        cluster_time_ms,
        date_ms,
        is_from_redis,
        commands: commands.into_iter().map(LoggedCommand::into_command).collect(),
    })
}

/// Reads and checks the field `commands` of an envelope. `None`: it is faulty, or has more than `count_max` commands.
pub fn read_commands(data: &Bytes, count_max: usize) -> Option<Vec<LoggedCommand<'_>>> {
    let mut message = Reader::new(data);
    let commands = usual_commands(data, &mut message, ENVELOPE_VERSION_MAX, count_max)?;
    message.end().map(|()| commands)
}

/// Shows each of the `commands` that this process has encoded to `visit`, until it fails. A simple write comes without its
/// session.
#[inline]
pub fn try_each_command<E>(
    commands: &[u8],
    mut visit: impl FnMut(&LoggedCommand<'_>) -> Result<(), E>,
) -> Result<(), E> {
    const VALID: &str = "this process has encoded the commands";
    let mut message = Reader::new(commands);
    while let Some(fields) = message.message(3).expect(VALID) {
        if let Some(write) = fast::simple::command(fields).or_else(|| Some(numbered_command(fields)?.without_session()))
        {
            visit(&LoggedCommand::Simple(write))?;
            continue;
        }
        let data = Bytes::copy_from_slice(fields.rest());
        let by_prost = || command_from_proto(proto::Command::decode(data.clone()).expect(VALID)).expect(VALID);
        visit(&fast::command(&data, Reader::new(&data)).unwrap_or_else(by_prost).into())?;
    }
    Ok(())
}

/// The version of an envelope that this program has encoded, or 0.
pub fn version_of_envelope(data: &[u8]) -> u32 {
    Reader::new(data).number_32(1).unwrap_or(0)
}

/// The largest revision up to which a command of the envelope asks to trim the history. A start calls this for each entry of its log,
/// so it decodes only short commands that begin like a trim. It may miss a trim in an unusual form.
pub fn trim_of_envelope(data: &[u8]) -> Option<Revision> {
    let mut message = Reader::new(data);
    message.number_32(1)?;
    message.number(2)?;
    let commands = std::iter::from_fn(|| message.present_bytes(3)?);
    commands.filter_map(trim_of_command).max()
}

fn trim_of_command(command: &[u8]) -> Option<Revision> {
    const TRIM_BYTES_MAX: usize = 24;
    let field = command.first().filter(|_| command.len() <= TRIM_BYTES_MAX)? >> 3;
    // These are the fields `trim` and `routine`.
    if !matches!(field, 11 | 14) {
        return None;
    }
    match command_from_proto(proto::Command::decode(command).ok()?).ok()?.kind {
        CommandKind::Trim { oldest } => Some(oldest),
        CommandKind::Routine(routine) => match routine.root() {
            api::Instruction::Trim(oldest) => Some(*oldest),
            _ => None,
        },
        _ => None,
    }
}

/// `None`: the envelope is faulty, or its fields are in another order than raftkv writes them. prost then decides.
pub(super) fn read_usual(data: &Bytes) -> Option<LoggedEnvelope<'_>> {
    let mut message = Reader::new(data);
    let version = message.number_32(1).filter(|version| check_version(*version).is_ok())?;
    let cluster_time_ms = message.number(2)?;
    let commands = usual_commands(data, &mut message, version, ENVELOPE_OPERATIONS_MAX)?;
    let date_ms = message.number(4)?;
    let is_from_redis = message.number(5)? != 0;
    message.end().map(|()| LoggedEnvelope { version, cluster_time_ms, commands, date_ms, is_from_redis })
}

fn usual_commands<'a>(
    data: &'a Bytes,
    rest: &mut Reader<'a>,
    version: u32,
    count_max: usize,
) -> Option<Vec<LoggedCommand<'a>>> {
    let mut message = *rest;
    let count = message.count_next(3).filter(|count| *count <= count_max)?;
    let mut commands = Vec::with_capacity(count);
    // Counting the elements of the whole envelope is slow. So it is done only if an upper estimate passes their limit.
    let (mut elements_max, mut are_counts_checked) = (count, false);
    while let Some(fields) = message.message(3)? {
        if let Some(write) = fast::simple::command(fields).filter(SimpleWrite::is_valid) {
            (write.version() <= version).then_some(())?;
            commands.push(LoggedCommand::Simple(write));
            continue;
        }
        if let Some(operation) = numbered_command(fields) {
            (TRANSACTIONS_ENVELOPE_VERSION <= version).then_some(())?;
            commands.push(LoggedCommand::Numbered(operation));
            continue;
        }
        // An element has two bytes or more.
        let own_elements_max = fields.rest().len() / 2;
        if !are_counts_checked && elements_max + own_elements_max > ENVELOPE_OPERATIONS_MAX {
            check_element_counts(data).ok()?;
            are_counts_checked = true;
        }
        let command = if let Some(command) = fast::command(data, fields) {
            elements_max += command.operations.len() + command.transaction().map_or(0, api::Transaction::parts);
            command
        } else {
            elements_max += own_elements_max;
            command_from_proto(proto::Command::decode(data.slice_ref(fields.rest())).ok()?).ok()?
        };
        check_command(&command, version).ok()?;
        commands.push(command.into());
    }
    *rest = message;
    Some(commands)
}

/// Decodes an envelope without the fast path.
pub fn decode_by_prost(data: Bytes) -> Result<Envelope, String> {
    check_element_counts(&data)?;
    let message = proto::Envelope::decode(data).map_err(|error| format!("the envelope is damaged: {error}"))?;
    // The version explains what this program does not know, so it comes first.
    check_version(message.version)?;
    let proto::Envelope { version, cluster_time_ms, commands, date_ms, is_from_redis } = message;
    let checked =
        |command| command_from_proto(command).and_then(|command| check_command(&command, version).map(|()| command));
    Ok(Envelope {
        version,
        cluster_time_ms,
        date_ms,
        is_from_redis,
        commands: commands.into_iter().map(checked).collect::<Result<_, _>>()?,
    })
}

fn check_command(command: &Command, version: u32) -> Result<(), String> {
    if command.version() > version {
        return Err(format!("a command of version {} in an envelope of version {version}", command.version()));
    }
    match &command.kind {
        CommandKind::Plain | CommandKind::List => {
            check_count(command.operations.len())?;
            command.operations.iter().try_for_each(check_operation)
        }
        _ if !command.operations.is_empty() => Err("a command has operations that its kind does not take".to_string()),
        CommandKind::Transaction(transaction) => api::check_transaction(transaction).map_err(|error| error.message),
        CommandKind::OpenSession { after } | CommandKind::Lease { after, .. } if after.0 > SESSION_BASE_MAX => {
            Err(format!("session ids after {after}, the limit is {SESSION_BASE_MAX}"))
        }
        CommandKind::Lease { command, .. } => api::check_lease(*command).map_err(|error| error.message),
        CommandKind::Routine(routine) if command.session != 0 => api::check_routine(routine)
            .and_then(|()| api::check_numbered_routine(routine))
            .map_err(|error| error.message),
        CommandKind::Routine(routine) => api::check_routine(routine).map_err(|error| error.message),
        _ if command.session != 0 => Err("a command in a session is no write".to_string()),
        CommandKind::OpenSession { .. } | CommandKind::Trim { .. } | CommandKind::Expire | CommandKind::Caller(_) => {
            Ok(())
        }
    }
}

fn check_version(version: u32) -> Result<(), String> {
    if !(ENVELOPE_VERSION..=ENVELOPE_VERSION_MAX).contains(&version) {
        return Err(format!(
            "the envelope has version {version}, and this program knows {ENVELOPE_VERSION} to {ENVELOPE_VERSION_MAX}; \
             run a newer one"
        ));
    }
    Ok(())
}

/// Limits the memory that decoding allocates.
fn check_element_counts(data: &[u8]) -> Result<(), String> {
    let bounds = [
        Bound { path: &[3], elements: "commands", max: ENVELOPE_OPERATIONS_MAX },
        Bound { path: &[3, 6], elements: "operations", max: ENVELOPE_OPERATIONS_MAX },
        Bound { path: &[3, 9, 1], elements: "conditions", max: ENVELOPE_OPERATIONS_MAX },
        Bound { path: &[3, 9, 2], elements: "actions", max: ENVELOPE_OPERATIONS_MAX },
        Bound { path: &[3, 9, 3], elements: "actions", max: ENVELOPE_OPERATIONS_MAX },
    ];
    check_counts(data, &[], bounds).map_err(|many| format!("the envelope holds {many}"))
}

fn command_to_proto(command: &Command) -> proto::Command {
    let kind = match &command.kind {
        CommandKind::Plain => None,
        CommandKind::List => Some(Kind::List(true)),
        CommandKind::Transaction(transaction) => {
            Some(Kind::Transaction(Box::new(transactions::transaction_to_proto(transaction))))
        }
        CommandKind::OpenSession { after } => Some(Kind::OpenSession(after.0)),
        CommandKind::Trim { oldest } => Some(Kind::Trim(oldest.0)),
        CommandKind::Lease { command, after } => {
            Some(Kind::Lease(proto::LoggedLease { command: Some(leases::command_to_proto(*command)), after: after.0 }))
        }
        CommandKind::Routine(routine) => Some(Kind::Routine(routines::encode(routine))),
        CommandKind::Expire => Some(Kind::Expire(proto::Expire {})),
        CommandKind::Caller(caller) => Some(Kind::Caller(caller.0)),
    };
    let Command { group, session, sequence, confirmed, auth_revision, .. } = *command;
    let (principal, operations) =
        (command.principal.clone(), command.operations.iter().map(convert::operation_to_proto).collect());
    proto::Command { group, session, sequence, principal, auth_revision, operations, confirmed, kind }
}

fn command_from_proto(command: proto::Command) -> Result<Command, String> {
    let kind = match command.kind {
        None | Some(Kind::List(false)) => CommandKind::Plain,
        Some(Kind::List(true)) => CommandKind::List,
        Some(Kind::Transaction(transaction)) => {
            CommandKind::Transaction(transactions::transaction_from_proto(*transaction).ok_or_else(unknown)?.into())
        }
        Some(Kind::OpenSession(after)) => CommandKind::OpenSession { after: SessionId(after) },
        Some(Kind::Trim(oldest)) => CommandKind::Trim { oldest: Revision(oldest) },
        Some(Kind::Lease(proto::LoggedLease { command, after })) => {
            let command = command.and_then(leases::command_from_proto).ok_or_else(unknown)?;
            CommandKind::Lease { command, after: SessionId(after) }
        }
        Some(Kind::Routine(code)) => CommandKind::Routine(routines::decode(&code).ok_or_else(unknown)?.into()),
        Some(Kind::Expire(proto::Expire {})) => CommandKind::Expire,
        Some(Kind::Caller(number)) => CommandKind::Caller(Caller(number)),
    };
    Ok(Command {
        kind,
        confirmed: command.confirmed,
        group: command.group,
        session: command.session,
        sequence: command.sequence,
        principal: command.principal,
        auth_revision: command.auth_revision,
        operations: command
            .operations
            .into_iter()
            .map(|operation| convert::operation_from_proto(operation).ok_or_else(unknown))
            .filter(|operation| operation.is_ok() || !mutant(Guard::UnknownStops))
            .collect::<Result<_, _>>()?,
    })
}

fn unknown() -> String {
    "an operation that this program does not know; run a newer one".to_string()
}

fn check_count(operations: usize) -> Result<(), String> {
    if operations == 0 || operations > COMMAND_OPERATIONS_MAX {
        return Err(format!("a command of {operations} operations; there are 1 to {COMMAND_OPERATIONS_MAX}"));
    }
    Ok(())
}

fn check_operation(operation: &Operation) -> Result<(), String> {
    match operation {
        Operation::Put { key, value } => {
            check_key(key)?;
            if value.len() > VALUE_BYTES_MAX {
                return Err(format!("a value of {} bytes, the limit is {VALUE_BYTES_MAX}", value.len()));
            }
            Ok(())
        }
        Operation::Delete { key } => check_key(key),
    }
}

fn check_key(key: &Bytes) -> Result<(), String> {
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        return Err(format!("a key of {} bytes; there are 1 to {KEY_BYTES_MAX}", key.len()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use raftkv_base::Random;
    use raftkv_base::limits::{BATCH_BYTES_MAX, ENTRY_DATA_BYTES_MAX, ETCD_ENVELOPE_VERSION, OLD_VALUE_BYTES_MAX};

    use super::*;
    use crate::testing;

    fn envelope(operations: Vec<Operation>) -> Envelope {
        let command = Command { operations: operations.into(), ..Command::default() };
        Envelope {
            version: ENVELOPE_VERSION,
            cluster_time_ms: 1,
            date_ms: 0,
            is_from_redis: false,
            commands: vec![command],
        }
    }

    #[test]
    fn the_trims_of_a_leader_and_of_a_compaction_are_found_among_other_commands() {
        let routine = |instruction| CommandKind::Routine(api::Routine::new(instruction).into());
        let oldest = Revision(u64::MAX);
        for (kind, expected) in [
            (CommandKind::Trim { oldest }, Some(oldest)),
            (routine(api::Instruction::Trim(oldest)), Some(oldest)),
            (routine(api::Instruction::RequireRevision(oldest)), None),
        ] {
            let mut mixed = Envelope { version: ENVELOPE_VERSION_MAX, ..envelope(vec![put(1, 1)]) };
            mixed.commands.extend([kind.into(), delete(1).into()]);
            assert_eq!(trim_of_envelope(&encode_envelope(&mixed)), expected);
        }
    }

    fn delete(key_bytes: usize) -> Operation {
        Operation::Delete { key: vec![b'k'; key_bytes].into() }
    }

    fn put(key_bytes: usize, value_bytes: usize) -> Operation {
        Operation::Put { key: vec![b'k'; key_bytes].into(), value: vec![b'v'; value_bytes].into() }
    }

    #[test]
    fn envelopes_are_read_as_they_were_written() {
        for seed in 0..2000 {
            let envelope = testing::envelope(&mut Random::new(seed));
            assert_eq!(decode_envelope(encode_envelope(&envelope)), Ok(envelope), "seed {seed}");
        }
    }

    #[test]
    fn unknown_content_is_an_error_and_never_skipped() {
        let mut later = envelope(vec![delete(1)]);
        later.version = ENVELOPE_VERSION_MAX + 1;
        assert!(decode_envelope(encode_envelope(&later)).unwrap_err().contains(&format!("version {}", later.version)));
        assert!(decode_envelope(Bytes::new()).unwrap_err().contains("version 0"));
        // Version 1, with one command. Its only operation has the unknown number 3.
        let unknown = Bytes::from_static(b"\x08\x01\x1a\x04\x32\x02\x1a\x00");
        assert!(decode_envelope(unknown).unwrap_err().contains("an operation that this program does not know"));
    }

    #[test]
    fn a_command_needs_its_version_and_only_a_write_has_a_session() {
        let decode = |version, command| {
            decode_envelope(encode_envelope(&Envelope {
                version,
                cluster_time_ms: 1,
                date_ms: 0,
                is_from_redis: false,
                commands: vec![command],
            }))
        };
        let open = |after| Command::from(CommandKind::OpenSession { after: SessionId(after) });
        let numbered = Command { session: 1, sequence: 1, ..delete(1).into() };
        for command in [open(SESSION_BASE_MAX), numbered] {
            assert!(decode(2, command.clone()).is_ok() && decode(1, command).is_err());
        }
        let without_key = CommandKind::Transaction(api::Transaction::new().then(api::Action::get("")).into());
        for wrong in [open(SESSION_BASE_MAX + 1), Command { session: 1, ..open(0) }, without_key.into()] {
            assert!(decode(2, wrong.clone()).is_err(), "{wrong:?}");
        }
    }

    /// The wal asserts the size of an entry, and the leader knows only the cost.
    #[test]
    fn no_command_is_longer_than_its_cost() {
        let long = || Bytes::from(vec![1; KEY_BYTES_MAX]);
        let scan = api::Scan::count(api::KeyRange::between(long(), long())).descending().limit(u64::MAX);
        let random = (0..2000).map(|seed| testing::transaction(&mut Random::new(seed)));
        let longest = [api::Action::Scan(scan), api::Action::add(long(), i64::MIN)];
        let longest = longest.map(|action| api::Transaction { then: vec![action; 100], ..Default::default() });
        for transaction in random.chain(longest) {
            let command = CommandKind::Transaction(transaction.into()).into();
            let command = Command { session: u64::MAX, sequence: u64::MAX, confirmed: u64::MAX, ..command };
            let cost = command.cost_bytes();
            assert!(encode_envelope(&Envelope { commands: vec![command], ..Envelope::default() }).len() <= cost);
        }
    }

    #[test]
    fn only_commands_that_a_client_could_have_sent_are_accepted() {
        let decode_as =
            |version, operations| decode_envelope(encode_envelope(&Envelope { version, ..envelope(operations) }));
        let decode = |operations| decode_as(ENVELOPE_VERSION_MAX, operations);
        assert!(decode(vec![put(KEY_BYTES_MAX, VALUE_BYTES_MAX), delete(KEY_BYTES_MAX)]).is_ok());
        assert!(decode_as(1, vec![put(1, OLD_VALUE_BYTES_MAX)]).is_ok());
        assert!(decode_as(ETCD_ENVELOPE_VERSION - 1, vec![put(1, OLD_VALUE_BYTES_MAX + 1)]).is_err());
        assert!(decode(vec![delete(1); COMMAND_OPERATIONS_MAX]).is_ok());
        for wrong in [
            vec![],
            vec![delete(0)],
            vec![delete(KEY_BYTES_MAX + 1)],
            vec![put(0, 1)],
            vec![put(KEY_BYTES_MAX + 1, 1)],
            vec![put(1, VALUE_BYTES_MAX + 1)],
            vec![delete(1); COMMAND_OPERATIONS_MAX + 1],
        ] {
            assert!(decode(wrong.clone()).is_err(), "{} operations", wrong.len());
        }
    }

    #[test]
    fn more_operations_than_an_entry_may_hold_are_refused() {
        let one = envelope(vec![delete(1)]).commands.remove(0);
        let commands = vec![one; ENVELOPE_OPERATIONS_MAX + 1];
        let mut envelope =
            Envelope { version: ENVELOPE_VERSION, cluster_time_ms: 1, date_ms: 0, is_from_redis: false, commands };
        assert!(decode_envelope(encode_envelope(&envelope)).unwrap_err().contains("16385 commands"));
        envelope.commands.pop();
        assert!(decode_envelope(encode_envelope(&envelope)).is_ok());
    }

    #[test]
    fn the_largest_command_and_the_largest_batch_fit_an_entry() {
        let full = |operations: Vec<Operation>| Command {
            group: u64::MAX,
            session: u64::MAX,
            sequence: u64::MAX,
            auth_revision: u64::MAX,
            operations: operations.into(),
            ..Command::default()
        };
        let largest = vec![full(vec![put(KEY_BYTES_MAX, VALUE_BYTES_MAX)])];
        let key_bytes = BATCH_BYTES_MAX / ENVELOPE_OPERATIONS_MAX;
        let batch = vec![full(vec![delete(key_bytes)]); ENVELOPE_OPERATIONS_MAX];
        for commands in [largest, batch] {
            let envelope = Envelope {
                version: ENVELOPE_VERSION,
                cluster_time_ms: u64::MAX,
                date_ms: u64::MAX,
                is_from_redis: true,
                commands,
            };
            assert!(encode_envelope(&envelope).len() <= ENTRY_DATA_BYTES_MAX);
        }
    }
}
