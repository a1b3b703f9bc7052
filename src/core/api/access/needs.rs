//! The rights that each request needs. `raftkv_auth::Authorizer::decide` compares them with the caller's rights.
//!
//! No match here has a wildcard arm, so a new request, command, action or instruction does not compile without a row. A need
//! holds for all branches, whichever would run. A write whose result shows a stored value needs both permissions.
//!
//! Every node judges each logged command again. So the needs of commands are part of the data format.

use raftkv_base::LeaseId;

use super::Permission::{self, Read, ReadWrite, Write};
use super::{AccessChange, AccessQuery, Caller};
use crate::history::past::PastQuery;
use crate::protobuf::{LoggedCommand, NumberedOperation};
use crate::{
    Action, Command, CommandKind, Expiry, Instruction, KeyRange, LeaseCommand, Lifetime, Operation, Request,
    RoutineCondition, SimpleWrite, SlowCommand, Transaction, WatchPoll, WatchSetCall,
};

#[derive(Clone, Copy, Debug)]
pub struct Need<'a> {
    /// A verb for the refusal.
    pub operation: &'static str,
    pub right: Right<'a>,
}

#[derive(Clone, Copy, Debug)]
pub enum Right<'a> {
    /// Any user has it.
    Login,
    Key(Permission, &'a [u8]),
    Range(Permission, &'a KeyRange),
    Prefix(Permission, &'a [u8]),
    Lease(LeaseUse, LeaseId),
    Privilege(Privilege),
    /// The user of this name has it, and root.
    BeUser(&'a str),
    /// The holders of this role have it, and root.
    HoldRole(&'a str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseUse {
    /// Keeps the lease alive, or adds a key to it.
    Extend,
    End,
    ReadTime,
    ReadKeys,
}

/// A right that names no key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Privilege {
    Monitor,
    Backup,
    Compact,
    Scripts,
    Root,
    /// No user has it.
    Node,
}

/// A request, or a part of one.
pub trait Needs {
    /// Stops at the first error of `meet`.
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E>;
}

#[inline(always)]
fn need<'a>(operation: &'static str, right: Right<'a>) -> Need<'a> {
    Need { operation, right }
}

#[inline(always)]
fn on_key<'a>(operation: &'static str, permission: Permission, key: &'a [u8]) -> Need<'a> {
    need(operation, Right::Key(permission, key))
}

fn power(operation: &'static str, power: Privilege) -> Need<'static> {
    need(operation, Right::Privilege(power))
}

fn attach(lease: LeaseId) -> Need<'static> {
    need("put a key into", Right::Lease(LeaseUse::Extend, lease))
}

impl Needs for Need<'_> {
    #[inline(always)]
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        meet(*self)
    }
}

impl<T: Needs> Needs for [T] {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        self.iter().try_for_each(|part| part.try_each_need(meet))
    }
}

impl Needs for Request {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        match self {
            Request::Login(_) => Ok(()),
            Request::Write(operation) => operation.try_each_need(meet),
            Request::Writes(operations) => operations.try_each_need(meet),
            Request::Transaction(transaction) => transaction.try_each_need(meet),
            Request::Routine(routine) => routine.root().try_each_need(meet),
            Request::Lease(command) => command.try_each_need(meet),
            Request::Once { write, .. } => write.try_each_need(meet),
            Request::WriteGroup(group) => group.try_each_command(|command| command.try_each_need(meet)),
            // The worker judges each command, and each node judges the effects.
            Request::Script(_) => meet(power("run scripts", Privilege::Scripts)),
            Request::OpenSession => meet(need("open a session", Right::Login)),

            Request::Get { key, .. } | Request::GetAt { key, .. } | Request::KeyTimeLeft(key) => meet(Need::get(key)),
            Request::List { prefix, .. } => meet(need("list", Right::Prefix(Read, prefix))),
            Request::Scan { scan, .. } => meet(need("scan", Right::Range(Read, &scan.range))),
            Request::Changes(poll) => poll.try_each_need(meet),
            Request::WatchSet(call) => call.try_each_need(meet),
            Request::LeaseTimeLeft(id) => meet(need("read", Right::Lease(LeaseUse::ReadTime, *id))),

            // Each client must find the leader. The node leaves out the parts that need more. This request is also the greeting
            // before any other, so its refusal must not name the status.
            Request::Status => meet(need("use this cluster", Right::Login)),
            Request::Members | Request::MembersBeforeStop { .. } => meet(need("list the members", Right::Login)),
            Request::Load { .. } => meet(power("read the load", Privilege::Monitor)),
            Request::Latency => meet(power("read the latencies", Privilege::Monitor)),
            // The node leaves out the keys and users that need more.
            Request::Slow(SlowCommand::List) => meet(power("read the slow requests", Privilege::Monitor)),
            Request::Slow(SlowCommand::Reset) => meet(power("forget the slow requests", Privilege::Root)),
            Request::Trace(_) => meet(need("trace a request", Right::Login)),
            Request::Storage => meet(power("read the figures of the storage", Privilege::Monitor)),
            Request::Image { .. }
            | Request::ExportImage { .. }
            | Request::EtcdImage { .. }
            | Request::ImageChunk { .. } => meet(power("make a backup", Privilege::Backup)),
            Request::WholeImage | Request::Log(_) => meet(power("make a continuous backup", Privilege::Backup)),
            // The member judges the query again.
            Request::OfMember { .. } => meet(power("ask another node", Privilege::Monitor)),
            Request::Report => meet(power("read the node's log", Privilege::Root)),
            Request::Scrub => meet(power("start a scrub", Privilege::Root)),
            Request::Snapshot { .. } => meet(power("ask for a snapshot", Privilege::Root)),
            Request::ChangeMembers { .. } | Request::ChangeMembersWithReason { .. } => {
                meet(power("change the members", Privilege::Root))
            }
            Request::Transfer { .. } => meet(power("change the leader", Privilege::Root)),
            Request::HashPassword(_) => meet(power("set a password", Privilege::Root)),
        }
    }
}

impl<'a> Need<'a> {
    /// The need of a simple read.
    #[inline(always)]
    pub fn get(key: &'a [u8]) -> Need<'a> {
        on_key("get", Read, key)
    }

    pub fn watch(range: &'a KeyRange) -> Need<'a> {
        need("watch", Right::Range(Read, range))
    }
}

/// The node judges the watches of a set again after each change of the users.
impl Needs for WatchSetCall {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        meet(need("watch", Right::Login))?;
        self.add.iter().try_for_each(|(_, watch)| meet(Need::watch(&watch.range)))
    }
}

impl Needs for WatchPoll {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        // Only this node's own code asks for a signal, and it judges the changes that it reads afterwards.
        meet(need("watch", if self.only_signals { Right::Login } else { Right::Range(Read, &self.watch.range) }))
    }
}

impl LoggedCommand<'_> {
    /// The caller of the following commands, if this command names one.
    pub fn named_caller(&self) -> Option<Caller> {
        let LoggedCommand::Other(command) = self else { return None };
        if let CommandKind::Caller(caller) = command.kind { Some(caller) } else { None }
    }
}

impl Needs for LoggedCommand<'_> {
    #[inline(always)]
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        match self {
            LoggedCommand::Simple(write) => write.try_each_need(meet),
            LoggedCommand::Numbered(operation) => operation.try_each_need(meet),
            LoggedCommand::Other(command) => command.try_each_need(meet),
        }
    }
}

impl Needs for NumberedOperation<'_> {
    #[inline(always)]
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        self.without_session().try_each_need(meet)
    }
}

impl Needs for SimpleWrite<'_> {
    #[inline(always)]
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        meet(match *self {
            SimpleWrite::Put { key, .. } | SimpleWrite::PutExpiring { key, .. } => on_key("put", Write, key),
            SimpleWrite::Delete { key } => on_key("delete", Write, key),
            SimpleWrite::PutIf { key, .. } => on_key("compare and put", ReadWrite, key),
            SimpleWrite::Add { key, .. } => on_key("add to", ReadWrite, key),
        })
    }
}

impl Needs for Command {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        match &self.kind {
            CommandKind::Plain | CommandKind::List => self.operations.try_each_need(meet),
            CommandKind::Transaction(transaction) => transaction.try_each_need(meet),
            CommandKind::Routine(routine) => routine.root().try_each_need(meet),
            CommandKind::Lease { command, .. } => command.try_each_need(meet),
            CommandKind::OpenSession { .. } => meet(need("open a session", Right::Login)),
            // No request becomes one of these.
            CommandKind::Trim { .. } | CommandKind::Expire | CommandKind::Caller(_) => Ok(()),
        }
    }
}

impl Needs for Operation {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        match self {
            Operation::Put { key, .. } => meet(on_key("put", Write, key)),
            Operation::Delete { key } => meet(on_key("delete", Write, key)),
        }
    }
}

impl Needs for LeaseCommand {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        match *self {
            LeaseCommand::Grant { .. } => meet(need("ask for a lease", Right::Login)),
            LeaseCommand::Keep(id) => meet(need("keep", Right::Lease(LeaseUse::Extend, id))),
            LeaseCommand::End(id) => meet(need("end", Right::Lease(LeaseUse::End, id))),
        }
    }
}

impl Needs for Transaction {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        meet(need("run a transaction", Right::Login))?;
        self.conditions.iter().try_for_each(|condition| meet(on_key("compare", Read, &condition.key)))?;
        self.actions().try_for_each(|action| action.try_each_need(meet))
    }
}

impl Needs for Action {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        match self {
            Action::Put { key, .. } | Action::PutExpiring { key, lifetime: Lifetime::Ttl(_), .. } => {
                meet(on_key("put", Write, key))
            }
            Action::PutExpiring { key, lifetime: Lifetime::Lease(id), .. } => {
                meet(on_key("put", Write, key)).and_then(|()| meet(attach(*id)))
            }
            Action::Delete { key } => meet(on_key("delete", Write, key)),
            Action::Add { key, .. } => meet(on_key("add to", ReadWrite, key)),
            Action::DeleteRange(range) => meet(need("delete", Right::Range(Write, range))),
            Action::Get { key } => meet(Need::get(key)),
            Action::Scan(scan) => meet(need("scan", Right::Range(Read, &scan.range))),
        }
    }
}

impl Needs for Expiry {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        match *self {
            Expiry::Never | Expiry::Kept | Expiry::AfterMs(_) | Expiry::AtMs(_) => Ok(()),
            Expiry::Lease(id) => meet(attach(id)),
        }
    }
}

impl Needs for RoutineCondition {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        use RoutineCondition::*;
        match self {
            Exists(key) | Absent(key) | Ttl { key, .. } | Unchanged { key, .. } => meet(on_key("compare", Read, key)),
            Holds { key, .. } => meet(Need::get(key)),
            RedisPrefix(_) | PreviousHeld | RedisOnly => Ok(()),
            Each { range, .. } | Lists { range, .. } | Counts { range, .. } => {
                meet(need("compare", Right::Range(Read, range)))
            }
        }
    }
}

impl Needs for Instruction {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        use Instruction::*;
        match self {
            If { conditions, then, otherwise } => {
                meet(need("run a transaction", Right::Login))?;
                conditions.try_each_need(meet)?;
                then.try_each_need(meet).and_then(|()| otherwise.try_each_need(meet))
            }
            Get(key) | Length(key) | TimeLeft(key) => meet(Need::get(key)),
            CountKeys => meet(need("count", Right::Prefix(Read, &[]))),
            Count(range) => meet(need("count", Right::Range(Read, range))),
            Scan { scan, .. } | Page { scan, .. } | ScanOn { scan, .. } => {
                meet(need("scan", Right::Range(Read, &scan.range)))
            }
            RequireRead(range) => meet(need("read", Right::Range(Read, range))),
            Put { key, expiry, .. } | Retime { key, expiry } => {
                meet(on_key("put", Write, key)).and_then(|()| expiry.try_each_need(meet))
            }
            Copy { from, to } => meet(on_key("copy", Read, from)).and_then(|()| meet(on_key("put", Write, to))),
            Move { from, to } => meet(on_key("move", ReadWrite, from)).and_then(|()| meet(on_key("put", Write, to))),
            Splice { key, .. } => meet(on_key("change a part of", ReadWrite, key)),
            Add { key, .. } | AddDecimal { key, .. } => meet(on_key("add to", ReadWrite, key)),
            Delete(key) => meet(on_key("delete", Write, key)),
            DeleteRange(range) | Clear(range) => meet(need("delete", Right::Range(Write, range))),
            DeleteList(part) => {
                let operation = if part.is_last { "delete" } else { "prepare to delete" };
                part.keys.iter().try_for_each(|key| meet(on_key(operation, Write, key)))
            }

            Grant { .. } => meet(need("ask for a lease", Right::Login)),
            Lease { id, with_keys: false } => meet(need("read", Right::Lease(LeaseUse::ReadTime, *id))),
            Lease { id, with_keys: true } => meet(need("list the keys of", Right::Lease(LeaseUse::ReadKeys, *id))),
            // The list has only the caller's own leases.
            Leases | ListLeases { .. } => meet(need("list leases", Right::Login)),

            Refuse(_) | HoldHistory | RequireRevision(_) | BeginRevisions | CompareInSlices | KeepWriteOrder => {
                meet(need("run a transaction", Right::Login))
            }
            Trim(_) | Compact(_) => meet(power("compact the history", Privilege::Compact)),
            ExtendLeases { .. } | NoteUrl { .. } | RemoveMarks(_) | RemoveAllMarks | NoteRenewals(_) => {
                meet(power("act as a node", Privilege::Node))
            }
            BeginScript => meet(power("run scripts", Privilege::Scripts)),
            Publish { channel, .. } => meet(on_key("publish to the channel named like", Write, channel)),
            ChangeAccess(change) => change.try_each_need(meet),
            DescribeAccess(query) => query.try_each_need(meet),
            // It shows what other users read.
            Survey(prefix) => {
                meet(power("survey the keys", Privilege::Monitor))?;
                meet(need("survey", Right::Prefix(Read, prefix)))
            }
            QueryPast(query) => meet(match &**query {
                PastQuery::Versions { key, .. } => on_key("read the history of", Read, key),
                PastQuery::Differences { range, .. } => need("compare", Right::Range(Read, range)),
                PastQuery::RevisionAt { .. } => need("find the revision of a date", Right::Login),
            }),
        }
    }
}

impl Needs for AccessChange {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        use AccessChange::*;
        meet(match self {
            SetMode(_) => power("turn authentication on or off", Privilege::Root),
            AddUser(_) | RemoveUser { .. } | SetPassword { .. } | SetHome { .. } | SetRate { .. } => {
                power("change users", Privilege::Root)
            }
            GrantRole { .. } | RevokeRole { .. } | AddToken { .. } | RemoveToken { .. } => {
                power("change users", Privilege::Root)
            }
            AddRole { .. } | RemoveRole { .. } | AddRule { .. } | RemoveRule { .. } => {
                power("change roles", Privilege::Root)
            }
            SetQuota { .. } | RemoveQuota { .. } => power("change quotas", Privilege::Root),
            SetRedisPrefix(_) => power("change the prefix of Redis's clients", Privilege::Root),
            SetSigningKey(_) => power("act as a node", Privilege::Node),
        })
    }
}

impl Needs for AccessQuery {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        match self {
            // Each refusal shows the mode too.
            AccessQuery::Status => Ok(()),
            AccessQuery::RedisPrefix => meet(need("read the prefix of Redis's clients", Right::Login)),
            AccessQuery::Users => meet(power("list the users", Privilege::Root)),
            AccessQuery::Roles => meet(power("list the roles", Privilege::Root)),
            AccessQuery::Quotas => meet(power("list the quotas", Privilege::Monitor)),
            AccessQuery::User(user) | AccessQuery::Explain { user, .. } => meet(need("read", Right::BeUser(user))),
            AccessQuery::Role(role) => meet(need("read", Right::HoldRole(role))),
        }
    }
}
