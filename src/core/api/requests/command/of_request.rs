//! Turns a write into its command in the log, and back.

use raftkv_base::SessionId;

use crate::{Command, CommandKind, Request, WriteId};

impl Command {
    /// The single command for a request whose description says that the leader appends it to the log.
    #[inline]
    pub fn from_write(request: Request) -> Command {
        match request {
            Request::Write(operation) => operation.into(),
            Request::Writes(operations) => Command { operations: operations.into(), ..CommandKind::List.into() },
            Request::Transaction(transaction) => CommandKind::Transaction(transaction).into(),
            Request::Routine(routine) => CommandKind::Routine(routine).into(),
            // `Proposer::prepare` sets the id.
            Request::OpenSession => CommandKind::OpenSession { after: SessionId(0) }.into(),
            Request::Lease(command) => CommandKind::Lease { command, after: SessionId(0) }.into(),
            Request::Once { id, write } => Command {
                session: id.session.0,
                sequence: id.number,
                confirmed: id.confirmed,
                ..Command::from_write(*write)
            },
            Request::Script(_) => unreachable!("only the effects of a script are a command"),
            Request::WriteGroup(_) => unreachable!("a write group has a command for each write"),
            Request::Get { .. }
            | Request::GetAt { .. }
            | Request::List { .. }
            | Request::Scan { .. }
            | Request::KeyTimeLeft(_)
            | Request::LeaseTimeLeft(_)
            | Request::Changes(_)
            | Request::WatchSet(_)
            | Request::Image { .. }
            | Request::ExportImage { .. }
            | Request::ImageChunk { .. }
            | Request::WholeImage
            | Request::EtcdImage { .. }
            | Request::OfMember { .. }
            | Request::Log(_)
            | Request::ChangeMembers { .. }
            | Request::ChangeMembersWithReason { .. }
            | Request::Transfer { .. }
            | Request::Members
            | Request::MembersBeforeStop { .. }
            | Request::Status
            | Request::Scrub
            | Request::Latency
            | Request::Load { .. }
            | Request::Slow(_)
            | Request::Trace(_)
            | Request::Snapshot { .. }
            | Request::Storage
            | Request::Login(_)
            | Request::HashPassword(_)
            | Request::Report => unreachable!("{request:?} changes no key and no session"),
        }
    }

    /// The reverse of [`Command::from_write`].
    pub fn into_request(self) -> Request {
        let Command { session, sequence, confirmed, kind, mut operations, .. } = self;
        let request = match kind {
            CommandKind::Plain => Request::Write(operations.pop().expect("it has one")),
            CommandKind::List => Request::Writes(operations.into_vec()),
            CommandKind::Transaction(transaction) => Request::Transaction(transaction),
            CommandKind::Routine(routine) => Request::Routine(routine),
            CommandKind::OpenSession { .. } => Request::OpenSession,
            CommandKind::Lease { command, .. } => Request::Lease(command),
            CommandKind::Trim { .. } | CommandKind::Expire | CommandKind::Caller(_) => {
                unreachable!("only the leader proposes these")
            }
        };
        request.numbered((session != 0).then_some(WriteId { session: SessionId(session), number: sequence, confirmed }))
    }
}
