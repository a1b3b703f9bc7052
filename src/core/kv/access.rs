//! The users, roles and quotas of the state, and the caller of the running command. `raftkv_auth` has the rules. Pure.

use bytes::Bytes;
use raftkv_api::Error;
use raftkv_api::access::{AccessChange, AccessRefusal, Caller, Needs, UserId};
use raftkv_api::protobuf::LoggedCommand;
use raftkv_auth::{Access, LeaseFacts, Quotas};
use raftkv_base::LeaseId;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::REDIS_LEVEL;

use super::expiry::tables::{Expiries, KeyExpiry};
use super::history::metadata::AuthorId;

/// Outside of an admitted command, the current caller is anonymous.
#[derive(Debug, Default)]
pub(crate) struct AccessState {
    rules: Access,
    current: CurrentCaller,
}

/// The caller of the command that the store applies. It is no part of the state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CurrentCaller {
    pub caller: Caller,
    /// See [`Authorizer::owner`](raftkv_auth::Authorizer::owner).
    pub owner: UserId,
    /// See [`Authorizer::listed_owner`](raftkv_auth::Authorizer::listed_owner).
    pub listed_owner: Option<UserId>,
}

/// The work that a change of the rules leaves for other components.
pub(crate) enum AccessFollowUp {
    None,
    /// The keys with this prefix have got their first quota, and nobody has counted them yet.
    MeasureQuota(Bytes),
    /// This user was removed, and may still own leases.
    RemoveLeases(UserId),
}

impl LeaseFacts for Expiries {
    fn owner(&self, lease: LeaseId) -> Option<UserId> {
        self.lease(lease).map(|lease| lease.head.owner)
    }

    fn first_key_from(&self, lease: LeaseId, start: &[u8]) -> Option<&[u8]> {
        self.keys_from(KeyExpiry::Lease(lease), start).next().map(|expiring| &*expiring.key)
    }
}

impl AccessState {
    #[inline]
    pub fn rules(&self) -> &Access {
        &self.rules
    }

    #[inline]
    pub fn quotas(&self) -> &Quotas {
        self.rules.quotas()
    }

    /// For counting the use of the quotas.
    #[inline]
    pub fn quotas_mut(&mut self) -> &mut Quotas {
        self.rules.quotas_mut()
    }

    #[inline]
    pub fn current(&self) -> CurrentCaller {
        self.current
    }

    /// Makes `caller` the current one, if it has the rights that `command` needs. Call [`AccessState::release`] after the command.
    #[inline]
    pub fn admit(&mut self, caller: Caller, command: &impl Needs, leases: &Expiries) -> Result<(), Error> {
        let authorizer = self.rules.authorizer(caller, leases);
        if let Err(denial) = authorizer.enforce(command)
            && !mutant(Guard::JudgedAtApply)
        {
            return Err(denial);
        }
        self.current = CurrentCaller { caller, owner: authorizer.owner(), listed_owner: authorizer.listed_owner() };
        Ok(())
    }

    /// Goes on with a command that was admitted before, and has waited in the backlog.
    pub fn resume(&mut self, admitted: CurrentCaller) {
        self.current = admitted;
    }

    #[inline]
    pub fn release(&mut self) {
        self.current = CurrentCaller::default();
    }

    pub fn author_of(&self, caller: Caller) -> AuthorId {
        if caller == Caller::RESCUE {
            return AuthorId::RESCUE;
        }
        self.rules.rights_of(caller).map_or(AuthorId::ANONYMOUS, |rights| AuthorId(rights.id.0))
    }

    /// Counts the leading simple writes that `caller` may make, and that no quota covers. Simple writes change no rule, so the
    /// store can check them all before it applies the first.
    #[inline]
    pub fn count_granted(&self, caller: Caller, commands: &[LoggedCommand<'_>], leases: &Expiries) -> usize {
        if !matches!(commands.first(), Some(LoggedCommand::Simple(_))) {
            return 0;
        }
        let (authorizer, quotas) = (self.rules.authorizer(caller, leases), self.quotas());
        let is_granted = |command: &&LoggedCommand<'_>| {
            let LoggedCommand::Simple(write) = command else { return false };
            (authorizer.enforce(write).is_ok() || mutant(Guard::JudgedAtApply))
                && (quotas.is_empty() || quotas.prefix_of(write.key()).is_none())
        };
        commands.iter().take_while(is_granted).count()
    }

    /// Applies a change of the current caller, under the feature `level`.
    pub fn change(&mut self, change: &AccessChange, level: u32) -> Result<AccessFollowUp, AccessRefusal> {
        if level < REDIS_LEVEL && self.rules.grants_scripts(change) {
            return Err(AccessRefusal::UnknownRole);
        }
        let follow_up = match change {
            AccessChange::SetQuota { prefix, .. } if self.quotas().prefix_of(prefix).is_none() => {
                AccessFollowUp::MeasureQuota(prefix.clone())
            }
            AccessChange::RemoveUser { user } => {
                self.rules.id_of(user).map_or(AccessFollowUp::None, AccessFollowUp::RemoveLeases)
            }
            _ => AccessFollowUp::None,
        };
        self.rules.apply(self.current.caller, change)?;
        Ok(follow_up)
    }

    /// See [`Access::restore`].
    pub fn restore(&mut self, item: &[u8]) -> Option<()> {
        self.rules.restore(item)
    }
}
