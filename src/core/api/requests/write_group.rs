//! A write group: consecutive writes of one connection, in the encoding of the log.
//!
//! A group travels as one request, so each layer pays for it once. The leader copies its bytes into one log entry, and
//! answers with one result for each write. Each write is still a command of its own, with its own revision and result.
//!
//! | made by | [`GroupAdmission`] | why |
//! |---|---|---|
//! | the net thread, from pipelined writes | each write by itself | the client must not notice the group |
//! | `raftkv client`, from the lines of a script | all or none | a refused line could not be repeated after a later one |
//!
//! A group holds only writes with small answers and little hidden work: see [`WriteGroup::accepts`].

use bytes::Bytes;
use raftkv_base::limits::{BATCH_BYTES_MAX, ENVELOPE_OPERATIONS_MAX};
use raftkv_base::lowered;

use crate::protobuf::{BorrowedWrite, LoggedCommand, append_command, read_commands, try_each_command};
use crate::{Command, CommandKind, Handling, Request, Subject};

/// Most writes of a write group. A group also fits into one log entry.
pub const GROUP_WRITES_MAX: usize = 256;
/// Most instructions and conditions of a routine in a write group.
const ROUTINE_PARTS_MAX: usize = 4;
/// Most bytes of the result of such a routine in a frame.
pub(crate) const ROUTINE_RESULT_BYTES_MAX: usize = 1024;

/// How the leader treats a write group if it can accept only some of its writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GroupAdmission {
    /// The refused writes get their errors, and the others take effect.
    #[default]
    EachWrite,
    /// The whole write group gets the error.
    AllOrNone,
}

/// All writes of a write group have passed [`Request::check`], because only this file adds them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteGroup {
    pub admission: GroupAdmission,
    /// The field `commands` of an envelope.
    encoded: Vec<u8>,
    writes: usize,
    /// The writes with a number in a session.
    numbered: usize,
    cost_bytes: usize,
    keys: usize,
    version: u32,
    grants_lease: bool,
    revokes_lease: bool,
}

impl WriteGroup {
    pub fn new(admission: GroupAdmission) -> WriteGroup {
        WriteGroup { admission, ..WriteGroup::default() }
    }

    /// Checks and copies the bytes of another process. `None`: they are no write group.
    pub fn decode(encoded: &Bytes, admission: GroupAdmission) -> Option<WriteGroup> {
        if encoded.len() > BATCH_BYTES_MAX {
            return None;
        }
        let mut group = WriteGroup::new(admission);
        group.reserve(encoded.len());
        for command in read_commands(encoded, GROUP_WRITES_MAX)? {
            match command {
                LoggedCommand::Simple(write) => group.push_simple(&write).then_some(())?,
                LoggedCommand::Numbered(operation) => group.push_simple(&operation.to_write()?).then_some(())?,
                LoggedCommand::Other(command) => group.push(request_of(*command)?).ok()?,
            }
        }
        (!group.is_empty()).then_some(group)
    }

    /// Whether a write group can hold this kind of request.
    pub fn accepts(request: &Request) -> bool {
        let description = request.describe();
        let has_kind = match description.subject {
            Subject::Operation(_) | Subject::Transaction(_) => true,
            Subject::NoKey => *request != Request::OpenSession,
            Subject::Routine(routine) => {
                let demands = routine.demands();
                // The result of a list or of a long comparison is complete only at the end of its entry.
                // A cluster that can't keep the order of writes would refuse the whole write group.
                let stands_alone = demands.is_about_access
                    || demands.keeps_write_order
                    || demands.compares_in_slices
                    || matches!(routine.root(), crate::Instruction::DeleteList(_));
                demands.copied_bytes == 0 && !stands_alone && demands.parts <= ROUTINE_PARTS_MAX
            }
            _ => false,
        };
        let is_command = matches!(description.handling, Handling::Write | Handling::UnnumberedWrite);
        has_kind && is_command && description.reply_bytes_max() == 0
    }

    /// Adds a simple or compound write. Returns false if the write group is full.
    #[inline]
    #[must_use]
    pub fn push_simple(&mut self, write: &impl BorrowedWrite) -> bool {
        let has_capacity = self.take_capacity(write.cost_bytes(), write.keys_max(), write.version());
        if has_capacity {
            self.numbered += usize::from(write.is_numbered());
            write.append_to(&mut self.encoded);
        }
        has_capacity
    }

    /// Adds a valid request. Returns the request if the write group is full, or does not accept it.
    pub fn push(&mut self, request: Request) -> Result<(), Request> {
        if !WriteGroup::accepts(&request) {
            return Err(request);
        }
        let command = Command::from_write(request);
        if !self.take_capacity(command.cost_bytes(), command.keys_max(), command.version()) {
            return Err(command.into_request());
        }
        self.numbered += usize::from(command.session != 0);
        self.grants_lease |= command.grants() > 0;
        self.revokes_lease |= command.revoked_lease().is_some();
        append_command(&command, &mut self.encoded);
        Ok(())
    }

    #[inline]
    fn take_capacity(&mut self, cost_bytes: usize, keys: usize, version: u32) -> bool {
        let has_capacity = self.writes < lowered!(GROUP_WRITES_MAX)
            && self.cost_bytes + cost_bytes <= BATCH_BYTES_MAX
            && self.keys + keys <= ENVELOPE_OPERATIONS_MAX;
        if has_capacity {
            self.writes += 1;
            self.cost_bytes += cost_bytes;
            self.keys += keys;
            self.version = self.version.max(version);
        }
        has_capacity
    }

    /// Prepares for further writes of about this size, so that the write group need not move while it grows.
    pub fn reserve(&mut self, bytes: usize) {
        self.encoded.reserve_exact(bytes.min(BATCH_BYTES_MAX));
    }

    /// Frees the reserved memory that [`WriteGroup::cost_bytes`] would not nearly cover.
    pub fn release_unused(&mut self) {
        if self.encoded.capacity() > 2 * self.cost_bytes {
            self.encoded = self.encoded.to_vec();
        }
    }

    /// The number of writes.
    #[inline]
    pub fn len(&self) -> usize {
        self.writes
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.writes == 0
    }

    pub fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// The sum of [`Command::cost_bytes`].
    pub fn cost_bytes(&self) -> usize {
        self.cost_bytes
    }

    /// The sum of [`Command::keys_max`].
    pub fn keys_max(&self) -> usize {
        self.keys
    }

    /// The highest [`Command::version`].
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Whether each write has a number in a session. The write group is then safe to repeat.
    pub fn is_numbered(&self) -> bool {
        self.numbered == self.writes
    }

    /// Whether the leader must judge or complete a grant before it logs the write group.
    pub fn grants_lease(&self) -> bool {
        self.grants_lease
    }

    pub fn revokes_lease(&self) -> bool {
        self.revokes_lease
    }

    /// Shows each write to `visit`, until it fails. The simple writes need no allocation.
    #[inline]
    pub fn try_each_command<E>(&self, visit: impl FnMut(&LoggedCommand<'_>) -> Result<(), E>) -> Result<(), E> {
        try_each_command(&self.encoded, visit)
    }

    /// Decodes the writes, for a leader that must look at each one.
    pub fn commands(&self) -> Vec<Command> {
        let encoded = Bytes::copy_from_slice(&self.encoded);
        let commands = read_commands(&encoded, GROUP_WRITES_MAX).expect("this file has encoded valid commands");
        commands.into_iter().map(LoggedCommand::into_command).collect()
    }
}

/// The valid request that has made `command`. `None`: no client can ask for this command.
fn request_of(command: Command) -> Option<Request> {
    let is_request = match command.kind {
        CommandKind::Plain => command.operations.len() == 1,
        CommandKind::Transaction(_) | CommandKind::Lease { .. } | CommandKind::Routine(_) => true,
        CommandKind::List
        | CommandKind::OpenSession { .. }
        | CommandKind::Trim { .. }
        | CommandKind::Expire
        | CommandKind::Caller(_) => false,
    };
    is_request.then(|| command.into_request()).filter(|request| request.check().is_ok())
}

#[cfg(test)]
mod tests {
    use raftkv_base::limits::KEY_BYTES_MAX;
    use raftkv_base::{Random, Revision, SessionId};

    use super::*;
    use crate::{Action, Instruction, Operation, Transaction, WriteId, testing};

    fn decoded(commands: &[Command]) -> Option<WriteGroup> {
        let mut encoded = Vec::new();
        commands.iter().for_each(|command| append_command(command, &mut encoded));
        WriteGroup::decode(&encoded.into(), GroupAdmission::EachWrite)
    }

    fn delete(key: impl Into<Bytes>) -> Command {
        Operation::Delete { key: key.into() }.into()
    }

    #[test]
    fn a_simple_write_adds_the_same_bytes_and_costs_as_its_general_form() {
        for seed in 0..500 {
            let random = &mut Random::new(seed);
            let (key, value) = (testing::bytes(random, 1), testing::bytes(random, 0));
            let write = testing::simple_write(random, &key, &value);
            let (mut simple, mut general) = (WriteGroup::default(), WriteGroup::default());
            assert!(simple.push_simple(&write));
            general.push(write.to_command().into_request()).unwrap();
            assert_eq!(simple, general, "seed {seed}");
            assert_eq!(simple.commands(), [write.to_command()], "seed {seed}");
        }
    }

    #[test]
    fn bytes_from_outside_can_hold_only_the_writes_of_clients() {
        let numbered = |sequence| Command { session: 1, sequence, ..delete("k") };
        let transaction = |action| Command::from(CommandKind::Transaction(Transaction::new().then(action).into()));
        let routine = |instruction| Command::from_write(Request::from(instruction));
        assert_eq!(decoded(&[delete("k"), numbered(1)]).map(|group| group.len()), Some(2));
        for wrong in [
            delete(""),
            delete(vec![b'k'; KEY_BYTES_MAX + 1]),
            numbered(0),
            Command::default(),
            Command { kind: CommandKind::List, ..delete("k") },
            CommandKind::Trim { oldest: Revision(1) }.into(),
            CommandKind::Expire.into(),
            CommandKind::Caller(crate::access::Caller::NODE).into(),
            CommandKind::OpenSession { after: SessionId(0) }.into(),
            transaction(Action::get("k")),
            routine(Instruction::Length("k".into())),
            routine(Instruction::Splice { key: "k".into(), offset: None, bytes: "v".into() }),
        ] {
            assert_eq!(decoded(&[delete("k"), wrong.clone()]), None, "{wrong:?}");
        }
        assert_eq!(decoded(&[]), None);
        assert_eq!(decoded(&vec![delete("k"); GROUP_WRITES_MAX + 1]), None);
    }

    #[test]
    fn bytes_from_outside_cannot_name_a_principal() {
        let forged = Command { principal: "root".into(), auth_revision: 7, group: 1, ..delete("k") };
        assert_eq!(decoded(&[forged]).unwrap().commands(), [delete("k")]);
    }

    #[test]
    fn a_full_group_returns_the_request() {
        let put = Request::Write(Operation::Put { key: "k".into(), value: vec![0; BATCH_BYTES_MAX / 2].into() });
        let put = put.numbered(Some(WriteId { session: SessionId(1), number: 2, confirmed: 1 }));
        let mut group = WriteGroup::default();
        assert_eq!(group.push(put.clone()), Ok(()));
        assert_eq!(group.push(put.clone()), Err(put));
        assert!(group.len() == 1 && group.is_numbered());
    }
}
