//! Applies commands in the name of their callers. `raftkv_auth` has the rules. Pure.
//!
//! A store whose users have never changed takes none of these steps.

use raftkv_api::access::{AccessChange, AccessRefusal, AccessReport, Caller, Needs, UserId};
use raftkv_api::protobuf::LoggedCommand;
use raftkv_api::{Command, InstructionResult};
use raftkv_auth::{Access, Authorizer, LeaseFacts};
use raftkv_base::LeaseId;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::REDIS_LEVEL;

use super::backlog::Backlog;
use super::expiry::OrphanCleanup;
use super::expiry::tables::{Expiries, KeyExpiry};
use super::history::metadata::AuthorId;
use super::key_lists::StagedLists;
use super::result::CommandResult;
use super::store::{Store, author_without_caller};
use super::view::View;

/// The caller of the command that the store applies. It is no part of the state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CurrentCaller {
    pub caller: Caller,
    /// See [`Authorizer::owner`] and [`Authorizer::listed_owner`].
    pub owner: UserId,
    pub listed_owner: Option<UserId>,
}

impl LeaseFacts for Expiries {
    fn owner(&self, lease: LeaseId) -> Option<UserId> {
        self.lease(lease).map(|lease| lease.head.owner)
    }

    fn first_key_from(&self, lease: LeaseId, start: &[u8]) -> Option<&[u8]> {
        self.keys_from(KeyExpiry::Lease(lease), start).next().map(|expiring| &*expiring.key)
    }
}

impl<'a> View<'a> {
    #[inline]
    pub fn access(self) -> &'a Access {
        &self.store.access
    }

    /// Decides for `caller`, by the rules of this state.
    #[inline]
    pub fn authorizer(self, caller: Caller) -> Authorizer<'a> {
        self.store.access.authorizer(caller, &self.store.expiries)
    }
}

impl Store {
    /// See [`Store::apply_all`].
    pub(super) fn apply_authorized(
        &mut self,
        mut commands: &[LoggedCommand<'_>],
        mut results: Option<&mut Vec<CommandResult>>,
    ) {
        let mut caller = Caller::ANONYMOUS;
        let (mut began, mut author) = (self.revision, author_without_caller(commands));
        while let Some(first) = commands.first() {
            let free = self.free_writes(caller, commands);
            if free > 0 {
                self.apply_unchecked(&commands[..free], results.as_deref_mut());
            } else if let Some(named) = first.named_caller() {
                self.note_metadata(began, author);
                began = self.revision;
                author = self.author_of(named);
                caller = named;
            } else {
                let result = match first {
                    LoggedCommand::Simple(write) => self.begin_as(caller, &write.to_command()),
                    LoggedCommand::Numbered(operation) if self.access.quotas().prefix_of(operation.key).is_none() => {
                        self.run_as(caller, &operation.without_session(), |store| store.write_numbered(operation))
                    }
                    LoggedCommand::Numbered(operation) => self.begin_as(caller, &operation.to_command()),
                    LoggedCommand::Other(command) => self.begin_as(caller, command),
                };
                if let Some(results) = &mut results {
                    results.push(result);
                }
            }
            commands = &commands[free.max(1)..];
        }
        self.note_metadata(began, author);
    }

    pub(super) fn author_of(&self, caller: Caller) -> AuthorId {
        if caller == Caller::RESCUE {
            return AuthorId::RESCUE;
        }
        self.access.rights_of(caller).map_or(AuthorId::ANONYMOUS, |rights| AuthorId(rights.id.0))
    }

    /// The number of simple writes at the front that are allowed, and under no quota. Such writes change no rule.
    fn free_writes(&self, caller: Caller, commands: &[LoggedCommand<'_>]) -> usize {
        if !matches!(commands.first(), Some(LoggedCommand::Simple(_))) {
            return 0;
        }
        let (authorizer, quotas) = (self.view().authorizer(caller), self.access.quotas());
        let is_free = |command: &&LoggedCommand<'_>| {
            let LoggedCommand::Simple(write) = command else { return false };
            (authorizer.enforce(write).is_ok() || !holds(Guard::JudgedAtApply))
                && (quotas.is_empty() || quotas.prefix_of(write.key()).is_none())
        };
        commands.iter().take_while(is_free).count()
    }

    pub(super) fn begin_as(&mut self, caller: Caller, command: &Command) -> CommandResult {
        self.run_as(caller, command, |store| store.begin(command))
    }

    /// The check comes before the session, so that a kept result never outlives its right.
    fn run_as(
        &mut self,
        caller: Caller,
        command: &impl Needs,
        run: impl FnOnce(&mut Store) -> CommandResult,
    ) -> CommandResult {
        self.settle();
        let authorizer = self.view().authorizer(caller);
        if let Err(denial) = authorizer.enforce(command)
            && holds(Guard::JudgedAtApply)
        {
            return CommandResult::Denied(Box::new(denial));
        }
        self.current_caller =
            CurrentCaller { caller, owner: authorizer.owner(), listed_owner: authorizer.listed_owner() };
        let result = run(self);
        self.current_caller = CurrentCaller::default();
        result
    }

    pub(super) fn change_access(&mut self, change: &AccessChange) -> InstructionResult {
        let unmeasured = match change {
            AccessChange::SetQuota { prefix, .. } if self.access.quotas().prefix_of(prefix).is_none() => Some(prefix),
            _ => None,
        };
        if self.level < REDIS_LEVEL && self.access.grants_scripts(change) {
            return InstructionResult::Access(Box::new(AccessReport::Refused(AccessRefusal::UnknownRole)));
        }
        let removed = if let AccessChange::RemoveUser { user } = change { self.access.id_of(user) } else { None };
        if let Err(refusal) = self.access.apply(self.current_caller.caller, change) {
            return InstructionResult::Access(Box::new(AccessReport::Refused(refusal)));
        }
        self.staged = StagedLists::default();
        // A role may have many holders.
        self.hidden_work += self.access.user_count() as u64;
        if let Some(prefix) = unmeasured {
            self.measure(prefix.clone());
        }
        if let Some(owner) = removed {
            self.begin_backlog(Backlog::OrphanCleanup(OrphanCleanup { owner, after: LeaseId(0) }));
        }
        InstructionResult::Done
    }
}
