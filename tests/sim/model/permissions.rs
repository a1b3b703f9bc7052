//! The rights that each request needs, as the manual states them.
//!
//! A request needs the rights of all its branches. A write whose result shows a stored value needs both permissions.

use raftkv_api::SlowCommand;
use raftkv_api::access::Permission::{self, Read, ReadWrite, Write};
use raftkv_api::access::{AccessQuery, Rule, UserId};
use raftkv_api::past::PastQuery;

use super::is_in;
use super::users::User;
use crate::prelude::*;

impl State {
    /// The live leases that `caller` may list.
    pub fn leases_of(&self, caller: Caller) -> impl Iterator<Item = LeaseId> {
        let confined = self.users.confined(caller);
        let leases = self.lifetimes.live_leases();
        leases.filter(move |(_, lease)| confined.is_none_or(|user| user == lease.user)).map(|(id, _)| id)
    }

    /// The keys of `request` are whole: they begin with the caller's home.
    pub fn allows(&self, caller: Caller, request: &Request) -> bool {
        match self.users.user_of(caller) {
            Some(user) => !self.users.is_on || user.is_root() || Permissions { state: self, user }.request(request),
            None if caller.is_anonymous() => !self.users.is_on,
            None => caller == Caller::NODE || caller == Caller::RESCUE,
        }
    }
}

/// Whether `request` asks for figures that only its node knows. That node judges it by its own rules.
pub fn reads_figures(request: &Request) -> bool {
    matches!(request, Request::Load { .. } | Request::Storage | Request::Latency | Request::Slow(SlowCommand::List))
}

/// Each method tells whether a limited user may send that part of a request.
struct Permissions<'a> {
    state: &'a State,
    user: &'a User,
}

impl Permissions<'_> {
    fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.user.roles.iter().filter_map(|role| self.state.users.roles.get(role)).flatten()
    }

    fn is_monitor(&self) -> bool {
        self.user.roles.contains("monitor")
    }

    fn key(&self, wanted: Permission, key: &[u8]) -> bool {
        if wanted == ReadWrite {
            return self.key(Read, key) && self.key(Write, key);
        }
        let by_home = !self.user.home.is_empty() && self.user.roles.contains("home");
        let grants = |rule: &Rule| [wanted, ReadWrite].contains(&rule.permission) && is_in(&rule.range, key);
        key.starts_with(&self.user.home) && (by_home || self.rules().any(grants))
    }

    /// A gap in the rights can begin only at the start of the range, at the end of a rule, or at the end of the home.
    fn range(&self, wanted: Permission, range: &KeyRange) -> bool {
        let end_of_home = range_of_prefix(&self.user.home).end;
        let ends = self.rules().filter_map(|rule| rule.range.end.as_ref()).chain(&end_of_home);
        self.key(wanted, &range.start) && ends.filter(|end| is_in(range, end)).all(|end| self.key(wanted, end))
    }

    /// A use of the lease that reaches its keys. A request for an unknown lease fails for another reason.
    fn keys_of_lease(&self, wanted: Permission, id: LeaseId) -> bool {
        let lifetimes = &self.state.lifetimes;
        lifetimes.lease(id).is_none_or(|lease| [self.user.id, UserId::NOBODY].contains(&lease.user))
            && lifetimes.keys_of(id).iter().all(|key| self.key(wanted, key))
    }

    /// A use of the lease that its owner may always make.
    fn lease(&self, wanted: Permission, id: LeaseId) -> bool {
        self.state.lifetimes.lease(id).is_some_and(|lease| lease.user == self.user.id) || self.keys_of_lease(wanted, id)
    }

    fn request(&self, request: &Request) -> bool {
        match request {
            Request::Write(operation) => self.key(Write, operation.key()),
            Request::Writes(operations) => operations.iter().all(|operation| self.key(Write, operation.key())),
            Request::Transaction(transaction) => {
                transaction.conditions.iter().all(|condition| self.key(Read, &condition.key))
                    && transaction.then.iter().chain(&transaction.otherwise).all(|action| self.action(action))
            }
            Request::Routine(routine) => self.instruction(routine.root()),
            Request::Once { write, .. } => self.request(write),
            Request::Lease(LeaseCommand::Keep(id)) => self.lease(Write, *id),
            Request::Lease(LeaseCommand::End(id)) => self.keys_of_lease(Write, *id),
            Request::LeaseTimeLeft(id) => self.lease(Read, *id),
            Request::Get { key, .. } | Request::GetAt { key, .. } | Request::KeyTimeLeft(key) => self.key(Read, key),
            Request::List { prefix, .. } => self.range(Read, &range_of_prefix(prefix)),
            Request::Scan { scan, .. } => self.range(Read, &scan.range),
            Request::Changes(poll) => self.range(Read, &poll.watch.range),
            Request::WatchSet(call) => call.add.iter().all(|(_, watch)| self.range(Read, &watch.range)),
            // The scripts of limited users only get keys.
            Request::Script(call) => {
                self.user.roles.contains("scripts") && call.commands.iter().all(|words| self.key(Read, &words[1]))
            }
            Request::Lease(LeaseCommand::Grant { .. }) | Request::OpenSession => true,
            _ if reads_figures(request) => self.is_monitor(),
            // The rest needs a built-in role that no limited user gets.
            _ => false,
        }
    }

    fn action(&self, action: &Action) -> bool {
        match action {
            Action::PutExpiring { key, lifetime: Lifetime::Lease(id), .. } => {
                self.key(Write, key) && self.lease(Write, *id)
            }
            Action::Put { key, .. } | Action::PutExpiring { key, .. } | Action::Delete { key } => self.key(Write, key),
            Action::Add { key, .. } => self.key(ReadWrite, key),
            Action::DeleteRange(range) => self.range(Write, range),
            Action::Get { key } => self.key(Read, key),
            Action::Scan(scan) => self.range(Read, &scan.range),
            other => unreachable!("no client sends {other:?}"),
        }
    }

    fn condition(&self, condition: &RoutineCondition) -> bool {
        use RoutineCondition::*;
        match condition {
            Exists(key) | Absent(key) | Ttl { key, .. } | Unchanged { key, .. } | Holds { key, .. } => {
                self.key(Read, key)
            }
            Each { range, .. } | Lists { range, .. } | Counts { range, .. } => self.range(Read, range),
            RedisPrefix(_) | PreviousHeld | RedisOnly => true,
        }
    }

    fn instruction(&self, instruction: &Instruction) -> bool {
        use Instruction::*;
        match instruction {
            If { conditions, then, otherwise } => {
                conditions.iter().all(|condition| self.condition(condition))
                    && then.iter().chain(otherwise).all(|inner| self.instruction(inner))
            }
            Get(key) | Length(key) | TimeLeft(key) => self.key(Read, key),
            CountKeys => self.range(Read, &KeyRange::default()),
            Count(range) | RequireRead(range) => self.range(Read, range),
            Scan { scan, .. } | Page { scan, .. } | ScanOn { scan, .. } => self.range(Read, &scan.range),
            Put { key, expiry: Expiry::Lease(id), .. } | Retime { key, expiry: Expiry::Lease(id) } => {
                self.key(Write, key) && self.lease(Write, *id)
            }
            Put { key, .. } | Retime { key, .. } | Delete(key) | Publish { channel: key, .. } => self.key(Write, key),
            Copy { from, to } => self.key(Read, from) && self.key(Write, to),
            Move { from, to } => self.key(ReadWrite, from) && self.key(Write, to),
            Splice { key, .. } | Add { key, .. } | AddDecimal { key, .. } => self.key(ReadWrite, key),
            DeleteRange(range) | Clear(range) => self.range(Write, range),
            DeleteList(part) => part.keys.iter().all(|key| self.key(Write, key)),
            Lease { id, with_keys: false } => self.lease(Read, *id),
            Lease { id, with_keys: true } => self.keys_of_lease(Read, *id),
            QueryPast(query) => match &**query {
                PastQuery::Versions { key, .. } => self.key(Read, key),
                PastQuery::Differences { range, .. } => self.range(Read, range),
                PastQuery::RevisionAt { .. } => true,
            },
            DescribeAccess(query) => match &**query {
                AccessQuery::User(user) | AccessQuery::Explain { user, .. } => *user == self.user.name,
                AccessQuery::Role(role) => self.user.roles.contains(role),
                AccessQuery::Status | AccessQuery::RedisPrefix => true,
                AccessQuery::Quotas => self.is_monitor(),
                AccessQuery::Users | AccessQuery::Roles => false,
            },
            BeginScript => self.user.roles.contains("scripts"),
            Grant { .. } | Leases | ListLeases { .. } | Refuse(_) | HoldHistory | RequireRevision(_) => true,
            BeginRevisions | CompareInSlices | KeepWriteOrder => true,
            Survey(prefix) => self.is_monitor() && self.range(Read, &range_of_prefix(prefix)),
            Trim(_) | Compact(_) | ChangeAccess(_) => false,
            ExtendLeases { .. } | NoteUrl { .. } | RemoveMarks(_) | RemoveAllMarks | NoteRenewals(_) => false,
        }
    }
}
