//! The writes of one connection take effect in the order in which they were sent, even if they get no answer.
//!
//! The log names no connection, so a write is known by its *tag*: the last value that it puts. Most tags are unique. If several
//! writes share a tag, the check passes if one of them is in order.

use raftkv_api::Command;
use raftkv_interthread::events::ReplyAddress;

use crate::prelude::*;

const PROPERTY: &str = "the log keeps the order of each connection";

/// A connection, or a single call at the HTTP port.
pub type Sender = (ProcessId, ReplyAddress);
/// The number of a request on its connection, and the position of a write in that request.
type Place = (u64, usize);

#[derive(Default)]
pub struct LogOrder {
    copies: BTreeMap<Bytes, Vec<(Sender, Place)>>,
    /// The last write of each sender that has certainly taken effect.
    last: BTreeMap<Sender, Place>,
}

/// The tags of the writes in `request`, in their order. The last argument of a script is the value that it puts last.
fn tags_of(request: &Request) -> Vec<Bytes> {
    match request {
        Request::Script(call) => call.commands.iter().filter_map(|command| command.last().cloned()).collect(),
        Request::WriteGroup(group) => group.commands().iter().filter_map(tag_of).collect(),
        Request::Write(_)
        | Request::Writes(_)
        | Request::Transaction(_)
        | Request::Routine(_)
        | Request::Once { .. } => Vec::from_iter(tag_of(&Command::from_write(request.clone()))),
        _ => Vec::new(),
    }
}

fn tag_of(command: &Command) -> Option<Bytes> {
    let plain = command.operations.iter().filter_map(|operation| match operation {
        Operation::Put { value, .. } => Some(value),
        _ => None,
    });
    let actions = command.transaction().into_iter().flat_map(Transaction::actions).filter_map(|action| match action {
        Action::Put { value, .. } | Action::PutExpiring { value, .. } => Some(value),
        _ => None,
    });
    let instructions = command.routine().into_iter().flat_map(|routine| routine.instructions());
    let of_routine = instructions.filter_map(|instruction| match instruction {
        Instruction::Put { value, .. } => Some(value),
        _ => None,
    });
    plain.chain(actions).chain(of_routine).last().cloned()
}

impl LogOrder {
    /// A node has decoded the request with this number.
    pub fn on_decoded(&mut self, sender: Sender, sequence: u64, request: &Request) {
        for (position, tag) in tags_of(request).into_iter().enumerate() {
            self.copies.entry(tag).or_default().push((sender, (sequence, position)));
        }
    }

    /// The committed `command` has changed the store.
    pub fn on_effect(&mut self, index: LogIndex, command: &Command) -> Verdict {
        let Some(copies) = tag_of(command).and_then(|tag| self.copies.get(&tag)) else { return Ok(()) };
        let is_in_order = |(sender, place): &(Sender, Place)| self.last.get(sender) < Some(place);
        ensure(PROPERTY, copies.iter().any(is_in_order), || {
            let later = Vec::from_iter(copies.iter().map(|(sender, _)| self.last[sender]));
            format!("entry {index} has {command:?}, which was sent as {copies:?}; {later:?} took effect before it")
        })?;
        if let [(sender, place)] = copies[..] {
            self.last.insert(sender, place);
        }
        Ok(())
    }
}
