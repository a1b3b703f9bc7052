//! Finds the events for the audit log. `raftkv_interthread::audit` lists them. A node without an audit log takes none of these steps.

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use raftkv_api::access::{AccessChange, Caller, Identity, LeaseUse, Needs, Right};
use raftkv_api::protobuf::{LoggedCommand, read_envelope, version_of_envelope};
use raftkv_api::{Envelope, Error, ErrorCode, Instruction, InstructionResult, KeyRange, Outcome, Reply};
use raftkv_base::{Entry, EntryKind, LogIndex, Members, Revision};
use raftkv_interthread::audit::{AuditEvent, AuditScope, Detail, EventTime};
use raftkv_interthread::events::{Origin, ReplyAddress, Requester, ToNet};
use raftkv_kv::{CommandResult, View};

use crate::access::AccessSettings;
use crate::control_flow::route::MembersRoute;
use crate::effects::{Effects, Recipient};
use crate::state_machine::StateMachine;

/// The number of connections that the node remembers for the audit log.
const LOG_READERS_MAX: usize = 16;

#[derive(Debug, Default)]
pub struct Auditor {
    scope: AuditScope,
    /// The file has the lines up to this entry.
    audited_last: LogIndex,
    last_at_start: LogIndex,
    /// Events of this turn that are not in the effects yet.
    events: Vec<AuditEvent>,
    /// The unanswered queries of `raftkv status`, whose refusals the audit log leaves out.
    open_status_queries: BTreeSet<Origin>,
    /// The last connections that have read the log. The audit log names each of them once.
    /// It has at most [`LOG_READERS_MAX`] connections.
    log_readers: VecDeque<ReplyAddress>,
}

impl Auditor {
    pub fn new(last_at_start: LogIndex) -> Auditor {
        Auditor { last_at_start, ..Auditor::default() }
    }

    pub fn configure(&mut self, settings: &AccessSettings) {
        self.scope = settings.audit;
        // After a restore, the file may name entries of the former log.
        self.audited_last = settings.audited_last.min(self.last_at_start);
    }

    pub fn ignore_refusal_of(&mut self, query: Origin) {
        self.open_status_queries.insert(query);
    }

    #[inline]
    pub fn is_on(&self) -> bool {
        self.scope != AuditScope::Nothing
    }

    /// `date_ms` is 0 if the entry has no date.
    fn event_of_entry(
        &self,
        state: &StateMachine,
        event: &'static str,
        user: Option<&str>,
        index: LogIndex,
        date_ms: u64,
    ) -> AuditEvent {
        let is_late = index <= self.last_at_start;
        let time = match date_ms {
            1.. => EventTime::UnixMs(date_ms),
            0 if is_late || state.has_missed(index) => EventTime::Unknown,
            0 => EventTime::Now,
        };
        let event = AuditEvent { time, ..AuditEvent::new(event, user) };
        event.with("index", index.0).with_some("applied", is_late.then_some("after a restart"))
    }

    pub fn on_login(&mut self, recipient: Recipient, named: Option<&str>, result: &Result<Identity, Error>) {
        if self.is_on() {
            let user = match result {
                Ok(identity) => Some(audited_name(identity.caller, &identity.user)),
                Err(_) => named.map(|name| audited_name(Caller::FAILED, name)),
            };
            let outcome = result.as_ref().map_or_else(|error| error.code.as_str(), |_| "ok");
            self.events.push(of_client("login", recipient.origin(), user.as_deref()).with("result", outcome));
        }
    }

    pub fn on_refusal(&mut self, event: &'static str, origin: Origin, user: Option<&str>, refusal: &Error) {
        if self.is_on() {
            let event = of_client(event, Some(origin), user);
            self.events.push(event.with("code", refusal.code.as_str()).with("reason", &refusal.message[..]));
        }
    }

    pub fn on_members_applied(
        &self,
        state: &StateMachine,
        index: LogIndex,
        members: &Members,
        events: &mut Vec<AuditEvent>,
    ) {
        if self.is_on() && index > self.audited_last {
            let members = members.all().map(|member| format!("{}={}", member.id, member.address)).collect();
            events.push(self.event_of_entry(state, "members", None, index, 0).with("members", Detail::Texts(members)));
        }
    }

    /// `view` is the state before `entry`, which still has a user that removes itself.
    #[inline]
    pub fn audited_commands(&self, state: &StateMachine, view: View<'_>, entry: &Entry) -> Option<AuditedCommands> {
        let is_wanted = match self.scope {
            AuditScope::Nothing => false,
            AuditScope::Access => Envelope::changes_access(version_of_envelope(&entry.data)),
            AuditScope::AccessAndWrites => true,
        };
        if !is_wanted || entry.kind != EntryKind::Commands || entry.index <= self.audited_last {
            return None;
        }
        let (mut user, mut audited) = (None, Vec::new());
        let envelope = read_envelope(&entry.data).ok()?;
        for command in envelope.commands {
            if let Some(caller) = command.named_caller() {
                user = view.access().rights_of(caller).map(|rights| audited_name(caller, &rights.user));
            } else {
                let new = |event| self.event_of_entry(state, event, user.as_deref(), entry.index, envelope.date_ms);
                audited.push(AuditedCommand {
                    events: events_of(&command, &new),
                    is_range_delete: is_range_delete(&command),
                });
            }
        }
        Some(AuditedCommands(audited))
    }

    fn on_request(
        &mut self,
        state: &StateMachine,
        event: &'static str,
        recipient: Recipient,
        describe: impl FnOnce(AuditEvent) -> AuditEvent,
    ) {
        if self.is_on() {
            let event = describe(of_client(event, recipient.origin(), user_of(state, recipient.caller()).as_deref()));
            self.events.push(event);
        }
    }

    pub fn on_certificate(&mut self, state: &StateMachine, requester: Requester) {
        if self.is_on() {
            let event = AuditEvent::new("login", user_of(state, requester.caller).as_deref());
            let event = event.with("address", requester.address().to_string()).with("result", "ok");
            self.events.push(event.with("by", "certificate"));
        }
    }

    pub fn on_image(&mut self, state: &StateMachine, recipient: Recipient, prefix: &Bytes) {
        self.on_request(state, "backup", recipient, |event| event.with("prefix", Bytes::copy_from_slice(prefix)));
    }

    pub fn on_members_request(&mut self, state: &StateMachine, recipient: Recipient, route: MembersRoute<'_>) {
        match route {
            MembersRoute::Change { change, .. } => self.on_request(state, "change_members", recipient, |event| {
                let (kind, node) = change.kind_and_node();
                event
                    .with("change", kind)
                    .with("member", u64::from(node.get()))
                    .with_some("member_address", change.address())
            }),
            MembersRoute::Transfer { to } => self.on_request(state, "transfer", recipient, |event| {
                event.with_some("member", to.map(|node| u64::from(node.get())))
            }),
            MembersRoute::List { .. } => {}
        }
    }

    /// Completes the events of a turn. A refusal is logged by the node of its client, whichever node has decided.
    #[inline]
    pub fn end_turn(&mut self, state: &StateMachine, effects: &mut Effects) {
        if self.is_on() {
            self.find_refusals(state, &effects.net);
            effects.audit.append(&mut self.events);
        }
    }

    fn find_refusals(&mut self, state: &StateMachine, events: &[ToNet]) {
        use ErrorCode::{LoginRequired, PermissionDenied, QuotaExceeded};
        for event in events {
            let ToNet::Reply { origin, reply: Reply { result, .. }, .. } = event else { continue };
            if self.open_status_queries.remove(origin) {
                continue;
            }
            let results =
                if let Ok(Outcome::WriteGroup(results)) = result { results } else { std::slice::from_ref(result) };
            for error in results.iter().filter_map(|result| result.as_ref().err()) {
                if matches!(error.code, LoginRequired | PermissionDenied | QuotaExceeded) {
                    let user = user_of(state, origin.requester.caller);
                    self.on_refusal("refusal", *origin, user.as_deref(), error);
                }
            }
        }
    }

    pub fn on_log_poll(&mut self, state: &StateMachine, recipient: Recipient, after: LogIndex) {
        let readers = &mut self.log_readers;
        let Some(origin) = recipient.origin().filter(|origin| !readers.contains(&origin.address)) else { return };
        readers.truncate(LOG_READERS_MAX - 1);
        readers.push_front(origin.address);
        self.on_request(state, "backup", recipient, |event| event.with("log_after", after.0));
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self) {
        assert!(
            self.log_readers.len() <= LOG_READERS_MAX,
            "the node remembers too many readers: {:?}",
            self.log_readers
        );
        assert!(
            self.audited_last <= self.last_at_start,
            "the audit log skips up to entry {}, after entry {}",
            self.audited_last,
            self.last_at_start
        );
        // Only the end of a turn with an audit log empties these lists.
        let is_empty = self.events.is_empty() && self.open_status_queries.is_empty();
        assert!(self.is_on() || is_empty, "a node without an audit log collects events: {self:?}");
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_idle(&self) {
        assert!(self.open_status_queries.is_empty(), "an idle node has open queries: {:?}", self.open_status_queries);
        assert!(self.events.is_empty(), "an idle node keeps events for the audit log: {:?}", self.events);
    }
}

fn user_of(state: &StateMachine, caller: Caller) -> Option<String> {
    state.shared().served.access().rights_of(caller).map(|rights| audited_name(caller, &rights.user).into_owned())
}

fn of_client(event: &'static str, origin: Option<Origin>, user: Option<&str>) -> AuditEvent {
    let address = origin.map(|origin| origin.requester.address()).filter(|address| !address.is_unspecified());
    AuditEvent::new(event, user).with_some("address", address.map(|address| address.to_string()))
}

/// Parentheses mark the callers that are no users. A user with such a name appears in quotes, so that it can't pose as one of them.
pub fn audited_name(caller: Caller, name: &str) -> Cow<'_, str> {
    let is_user = caller != Caller::RESCUE && caller != Caller::NODE;
    if is_user && name.starts_with(['(', '"']) { format!("\"{name}\"").into() } else { name.into() }
}

/// The commands of an entry that have a result.
pub struct AuditedCommands(Vec<AuditedCommand>);

struct AuditedCommand {
    /// The events that the command causes if it succeeds.
    events: Vec<AuditEvent>,
    /// Like the delete of an absent key, the delete of an empty range is a successful write.
    is_range_delete: bool,
}

impl AuditedCommands {
    pub fn report(self, results: &[CommandResult], events: &mut Vec<AuditEvent>) {
        for (command, result) in self.0.into_iter().zip(results) {
            let revision = match result {
                CommandResult::Routine(Ok(result)) if command.is_range_delete => Some(result.revision),
                _ => revision_after_success(result),
            };
            if let Some(revision) = revision {
                events.extend(command.events.into_iter().map(|event| event.with("revision", revision.0)));
            }
        }
    }
}

fn is_range_delete(command: &LoggedCommand<'_>) -> bool {
    let LoggedCommand::Other(command) = command else { return false };
    command.routine().is_some_and(|routine| matches!(routine.root(), Instruction::Clear(_)))
}

/// `None`: the command has failed, or its conditions have kept it from doing anything.
fn revision_after_success(result: &CommandResult) -> Option<Revision> {
    match result {
        CommandResult::Written { revision, .. }
        | CommandResult::List { revision, .. }
        | CommandResult::Lease { revision, .. } => Some(*revision),
        CommandResult::Transaction(result) => (!result.results.is_empty()).then_some(result.revision),
        CommandResult::Routine(Ok(result)) => {
            (result.revision > result.began || result.returned == InstructionResult::Done).then_some(result.revision)
        }
        CommandResult::Routine(Err(_))
        | CommandResult::Session { .. }
        | CommandResult::Refused(_)
        | CommandResult::Denied(_)
        | CommandResult::SessionRefusal { .. } => None,
    }
}

fn events_of(command: &LoggedCommand<'_>, new: &dyn Fn(&'static str) -> AuditEvent) -> Vec<AuditEvent> {
    if let LoggedCommand::Other(command) = command
        && let Some(Instruction::ChangeAccess(change)) = command.routine().map(|routine| routine.root())
    {
        return Vec::from_iter(event_of_change(change, new));
    }
    let mut events = Vec::new();
    let Ok(()) = command.try_each_need::<!>(&mut |need| {
        let write = || new("write").with("operation", need.operation);
        events.extend(match need.right {
            Right::Key(permission, key) if permission.writes() => {
                Some(write().with("key", Bytes::copy_from_slice(key)))
            }
            Right::Range(permission, range) if permission.writes() => Some(with_range(write(), range)),
            Right::Lease(LeaseUse::End, lease) => Some(write().with("lease", lease.to_string())),
            _ => None,
        });
        Ok(())
    });
    events
}

fn with_range(event: AuditEvent, range: &KeyRange) -> AuditEvent {
    let copy = |key: &Bytes| Bytes::copy_from_slice(key);
    match range.only_key() {
        Some(key) => event.with("key", copy(key)),
        None => event.with("from", copy(&range.start)).with_some("before", range.end.as_ref().map(copy)),
    }
}

fn event_of_change(change: &AccessChange, new: &dyn Fn(&'static str) -> AuditEvent) -> Option<AuditEvent> {
    use AccessChange::*;
    let on_user = |event, user: &str| new(event).with("name", user);
    let on_role = |event, role: &str| new(event).with("role", role);
    Some(match change {
        SetMode(mode) => new("set_mode").with("mode", mode.as_str()),
        AddUser(user) => on_user("add_user", &user.name)
            .with("roles", Detail::Texts(user.roles.clone()))
            .with("home", user.home.clone())
            .with("rate", user.requests_per_second),
        RemoveUser { user } => on_user("remove_user", user),
        SetPassword { user, hash } => on_user(if hash.is_some() { "set_password" } else { "remove_password" }, user),
        SetHome { user, home } => on_user("set_home", user).with("home", home.clone()),
        SetRate { user, requests_per_second } => on_user("set_rate", user).with("rate", *requests_per_second),
        GrantRole { user, role } => on_user("grant_role", user).with("role", &role[..]),
        RevokeRole { user, role } => on_user("revoke_role", user).with("role", &role[..]),
        AddToken { user, label, .. } => on_user("add_token", user).with("label", &label[..]),
        RemoveToken { user, label } => on_user("remove_token", user).with("label", &label[..]),
        AddRole { role } => on_role("add_role", role),
        RemoveRole { role } => on_role("remove_role", role),
        AddRule { role, rule } => {
            with_range(on_role("add_rule", role), &rule.range).with("permission", rule.permission.as_str())
        }
        RemoveRule { role, range } => with_range(on_role("remove_rule", role), range),
        SetQuota { prefix, quota } => {
            new("set_quota").with("prefix", prefix.clone()).with("bytes", quota.bytes).with("keys", quota.keys)
        }
        RemoveQuota { prefix } => new("remove_quota").with("prefix", prefix.clone()),
        SetRedisPrefix(prefix) => new("set_redis_prefix").with("prefix", prefix.clone()),
        SetSigningKey(_) => return None,
    })
}
