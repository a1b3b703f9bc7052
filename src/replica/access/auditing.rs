//! Finds the events for the audit log. `raftkv_shared::audit` lists them. A node without an audit log takes none of these steps.

use std::borrow::Cow;
use std::convert::Infallible;

use bytes::Bytes;
use raftkv_api::access::{AccessChange, Caller, Identity, LeaseUse, Needs, Right};
use raftkv_api::protobuf::{LoggedCommand, read_envelope, version_of_envelope};
use raftkv_api::{Envelope, Error, ErrorCode, Instruction, InstructionResult, KeyRange, Outcome, Reply, Request};
use raftkv_base::{Entry, EntryKind, LogIndex, Members, Revision};
use raftkv_kv::{CommandResult, View};
use raftkv_shared::audit::{AuditEvent, AuditScope, Detail, EventTime};
use raftkv_shared::events::{Origin, Requester, ToNet, is_shared_poll};

use super::AccessControl;
use crate::requests::in_progress::Waiter;
use crate::{Effects, Replica};

/// For each command of an entry that has a result: the events that it causes if it succeeds.
pub struct AuditedCommands(Vec<Vec<AuditEvent>>);

fn of_client(event: &'static str, origin: Option<Origin>, user: Option<&str>) -> AuditEvent {
    let address = origin.map(|origin| origin.requester.address()).filter(|address| !address.is_unspecified());
    AuditEvent::new(event, user).with_some("address", address.map(|address| address.to_string()))
}

/// Parentheses mark the callers that are no users. A user with such a name appears in quotes, so that it can't pose as one of them.
pub(super) fn audited_name(caller: Caller, name: &str) -> Cow<'_, str> {
    let is_user = caller != Caller::RESCUE && caller != Caller::NODE;
    if is_user && name.starts_with(['(', '"']) { format!("\"{name}\"").into() } else { name.into() }
}

impl AccessControl {
    pub(super) fn is_audited(&self) -> bool {
        self.settings.audit != AuditScope::Nothing
    }

    /// The file has the lines up to this entry. After a restore, it may name entries of the former log.
    fn audited_last(&self) -> LogIndex {
        self.settings.audited_last.min(self.last_at_start)
    }

    /// `date_ms` is 0 if the entry has no date.
    fn event_of_entry(&self, event: &'static str, user: Option<&str>, index: LogIndex, date_ms: u64) -> AuditEvent {
        let is_late = index <= self.last_at_start;
        let time = match date_ms {
            1.. => EventTime::UnixMs(date_ms),
            0 if is_late || self.replay.as_ref().is_some_and(|replay| replay.has_missed(index)) => EventTime::Unknown,
            0 => EventTime::Now,
        };
        let event = AuditEvent { time, ..AuditEvent::new(event, user) };
        event.with("index", index.0).with_some("applied", is_late.then_some("after a restart"))
    }

    pub(super) fn audit_login(&mut self, waiter: Waiter, named: Option<&str>, result: &Result<Identity, Error>) {
        if self.is_audited() {
            let user = match result {
                Ok(identity) => Some(audited_name(identity.caller, &identity.user)),
                Err(_) => named.map(|name| audited_name(Caller::FAILED, name)),
            };
            let outcome = result.as_ref().map_or_else(|error| error.code.as_str(), |_| "ok");
            self.events.push(of_client("login", waiter.origin(), user.as_deref()).with("result", outcome));
        }
    }

    pub(super) fn audit_refusal(&mut self, event: &'static str, origin: Origin, user: Option<&str>, refusal: &Error) {
        if self.is_audited() {
            let event = of_client(event, Some(origin), user);
            self.events.push(event.with("code", refusal.code.as_str()).with("reason", &refusal.message[..]));
        }
    }

    pub fn audit_members(&self, index: LogIndex, members: &Members, events: &mut Vec<AuditEvent>) {
        if self.is_audited() && index > self.audited_last() {
            let members = members.all().map(|member| format!("{}={}", member.id, member.address)).collect();
            events.push(self.event_of_entry("members", None, index, 0).with("members", Detail::Texts(members)));
        }
    }

    /// `view` is the state before `entry`, which still has a user that removes itself.
    #[inline]
    pub fn audited_commands(&self, view: View<'_>, entry: &Entry) -> Option<AuditedCommands> {
        let is_wanted = match self.settings.audit {
            AuditScope::Nothing => false,
            AuditScope::Access => Envelope::changes_access(version_of_envelope(&entry.data)),
            AuditScope::AccessAndWrites => true,
        };
        if !is_wanted || entry.kind != EntryKind::Commands || entry.index <= self.audited_last() {
            return None;
        }
        let (mut user, mut audited) = (None, Vec::new());
        let envelope = read_envelope(&entry.data).ok()?;
        for command in envelope.commands {
            if let Some(caller) = command.named_caller() {
                user = view.access().rights_of(caller).map(|rights| audited_name(caller, &rights.user));
            } else {
                let new = |event| self.event_of_entry(event, user.as_deref(), entry.index, envelope.date_ms);
                audited.push(events_of(&command, &new));
            }
        }
        Some(AuditedCommands(audited))
    }
}

impl AuditedCommands {
    pub fn report(self, results: &[CommandResult], events: &mut Vec<AuditEvent>) {
        for (caused, result) in self.0.into_iter().zip(results) {
            if let Some(revision) = revision_after_success(result) {
                events.extend(caused.into_iter().map(|event| event.with("revision", revision.0)));
            }
        }
    }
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
        | CommandResult::Barred { .. } => None,
    }
}

fn events_of(command: &LoggedCommand<'_>, new: &dyn Fn(&'static str) -> AuditEvent) -> Vec<AuditEvent> {
    if let LoggedCommand::Other(command) = command
        && let Some(Instruction::ChangeAccess(change)) = command.routine().map(|routine| routine.root())
    {
        return Vec::from_iter(event_of_change(change, new));
    }
    let mut events = Vec::new();
    let Ok(()) = command.try_each_need::<Infallible>(&mut |need| {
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

impl Replica {
    fn user_of(&self, caller: Caller) -> Option<String> {
        self.served.access().rights_of(caller).map(|rights| audited_name(caller, &rights.user).into_owned())
    }

    fn audit_request(&mut self, event: &'static str, waiter: Waiter, describe: impl FnOnce(AuditEvent) -> AuditEvent) {
        if self.access.is_audited() {
            let event = describe(of_client(event, waiter.origin(), self.user_of(waiter.caller()).as_deref()));
            self.access.events.push(event);
        }
    }

    pub fn audit_certificate(&mut self, requester: Requester) {
        if self.access.is_audited() {
            let event = AuditEvent::new("login", self.user_of(requester.caller).as_deref());
            let event = event.with("address", requester.address().to_string()).with("result", "ok");
            self.access.events.push(event.with("by", "certificate"));
        }
    }

    pub fn audit_image(&mut self, waiter: Waiter, prefix: &Bytes) {
        self.audit_request("backup", waiter, |event| event.with("prefix", Bytes::copy_from_slice(prefix)));
    }

    pub fn audit_log_reader(&mut self, waiter: Waiter, after: LogIndex) {
        self.audit_request("backup", waiter, |event| event.with("log_after", after.0));
    }

    pub(super) fn audit_members_request(&mut self, waiter: Waiter, request: &Request) {
        match request {
            Request::ChangeMembers { change, .. } => self.audit_request("change_members", waiter, |event| {
                let (kind, node) = change.kind_and_node();
                event
                    .with("change", kind)
                    .with("member", u64::from(node.get()))
                    .with_some("member_address", change.address())
            }),
            Request::Transfer { to } => self.audit_request("transfer", waiter, |event| {
                event.with_some("member", to.map(|node| u64::from(node.get())))
            }),
            _ => {}
        }
    }

    /// Completes the events of a turn. A refusal is logged by the node of its client, whichever node has decided.
    #[inline]
    pub fn finish_audit(&mut self, effects: &mut Effects) {
        if self.access.is_audited() {
            self.audit_refusals(&effects.net);
            effects.audit.append(&mut self.access.events);
        }
    }

    fn audit_refusals(&mut self, events: &[ToNet]) {
        use ErrorCode::{LoginRequired, PermissionDenied, QuotaExceeded};
        for event in events {
            let ToNet::Reply { origin, reply: Reply { result, .. }, .. } = event else { continue };
            if self.access.open_probes.remove(origin) {
                continue;
            }
            let results = if let Ok(Outcome::Run(results)) = result { results } else { std::slice::from_ref(result) };
            for error in results.iter().filter_map(|result| result.as_ref().err()) {
                // Each watcher of a refused shared poll asks again by itself.
                if matches!(error.code, LoginRequired | PermissionDenied | QuotaExceeded) && !is_shared_poll(origin) {
                    let user = self.user_of(origin.requester.caller);
                    self.access.audit_refusal("refusal", *origin, user.as_deref(), error);
                }
            }
        }
    }
}
