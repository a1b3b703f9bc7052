//! The side of consensus in a node whose options demand logins. [`raftkv_interthread::users::login_gate`] has the rules.
//!
//! This file checks each arriving request at the gate. With a root password in the options, it also refuses to turn authentication
//! off, and opens the gate: the leader adds root, and turns authentication on. It uses the entries of `raftkv user add` and
//! `raftkv auth enable`.

use std::sync::Arc;

use raftkv_api::access::{AccessChange, AccessMode, Caller, NewUser, Privilege, Secret};
use raftkv_api::{CommandKind, Error, ErrorCode, Handling, Instruction, Request, Routine};
use raftkv_auth::{Access, ROOT, secrets};
use raftkv_base::{LogIndex, Term};
use raftkv_health::Problem;

use crate::context::TurnContext;
use crate::effects::{Effects, Recipient};

/// The password that root gets if the cluster has no such user.
#[derive(Debug)]
pub struct RootPassword {
    hash: Secret,
}

impl RootPassword {
    /// Slow. `salt` must be random.
    pub fn hashed(password: &Secret, salt: [u8; 16]) -> RootPassword {
        RootPassword { hash: secrets::hash_password(password, secrets::COST, salt) }
    }

    /// The changes that turn authentication on. An existing root keeps its password. If it has none, it gets one only where nobody
    /// could act as root otherwise.
    fn changes(&self, access: &Access, may_have_certificate_logins: bool) -> Vec<AccessChange> {
        let root = access.identify_certificate(ROOT).and_then(|root| access.rights_of(root.caller));
        let is_locked_out = root.is_some()
            && access.password_of(ROOT).is_none()
            && !may_have_certificate_logins
            && !access.keeps_root_login(Caller::ANONYMOUS, &[]);
        let password =
            is_locked_out.then(|| AccessChange::SetPassword { user: ROOT.to_string(), hash: Some(self.hash.clone()) });
        let first = match root {
            None => Some(AccessChange::AddUser(NewUser {
                name: ROOT.to_string(),
                password: Some(self.hash.clone()),
                roles: vec![ROOT.to_string()],
                ..NewUser::default()
            })),
            Some(rights) if rights.has(Privilege::Root) => None,
            Some(_) => Some(AccessChange::GrantRole { user: ROOT.to_string(), role: ROOT.to_string() }),
        };
        first.into_iter().chain(password).chain([AccessChange::SetMode(AccessMode::On)]).collect()
    }
}

#[derive(Debug)]
pub struct LoginGate {
    /// `None`: the gate only protects a new node until it has caught up.
    root_password: Option<RootPassword>,
    may_have_certificate_logins: bool,
    /// The last entry that this node has proposed. The next attempt waits until that entry is applied.
    proposed: (Term, LogIndex),
    /// The term of the last complete attempt, and the number of changes of the users before it. The state refuses the same
    /// entries again while that number stays, so they would only fill the log.
    attempted: Option<(Term, u64)>,
}

impl LoginGate {
    pub fn new(root_password: Option<RootPassword>, may_have_certificate_logins: bool) -> LoginGate {
        LoginGate { root_password, may_have_certificate_logins, proposed: Default::default(), attempted: None }
    }

    /// Checks a request of a client, or one that a peer has forwarded.
    #[inline(never)]
    pub fn check(&self, turn: &TurnContext, recipient: Recipient, request: &Request) -> Result<(), Error> {
        if turn.state.shared().served.is_gate_closed() {
            self.check_at_closed_gate(turn, recipient, request)?;
        }
        // A caller without the right gets the usual refusal later.
        if self.root_password.is_some()
            && weakens_authentication(request)
            && turn.state.shared().served.enforce(recipient.caller(), request).is_ok()
        {
            let message = format!(
                "authentication stays on, because node {} has the option --root-password-file; first restart all nodes without \
                 it, or remove the root password from the Helm chart's values",
                turn.cluster.id()
            );
            return Err(Error::new(ErrorCode::BadArguments, message));
        }
        Ok(())
    }

    #[cold]
    fn check_at_closed_gate(&self, turn: &TurnContext, recipient: Recipient, request: &Request) -> Result<(), Error> {
        let (caller, handling) = (recipient.caller(), request.describe().handling);
        let is_about_node = handling == Handling::AboutNode;
        // The peer has checked the rights of its user, whom this node may not know yet.
        let is_checked = is_about_node && matches!(recipient, Recipient::Peer { .. }) && !caller.is_anonymous();
        if (is_about_node || self.root_password.is_some()) && !is_checked {
            turn.state.shared().served.check_gate(turn.state.store().view(), caller)?;
        }
        Ok(())
    }

    /// Runs with every tick. The entries don't wait for each other, so that they are committed about when the node gets ready.
    pub fn tick(&mut self, turn: &mut TurnContext, effects: &mut Effects) {
        let served = &turn.state.shared().served;
        let Some(password) = self.root_password.as_ref().filter(|_| served.is_gate_closed()) else { return };
        if !turn.state.has_applied_own_entry(&turn.cluster) {
            return;
        }
        let (term, _) = turn.cluster.raft().term_and_leader();
        let attempt = Some((term, served.access().changes()));
        if self.proposed > (term, turn.state.applied()) || self.attempted == attempt {
            return;
        }
        let changes = password.changes(&served.access(), self.may_have_certificate_logins);
        for change in changes {
            let routine = CommandKind::Routine(Arc::new(Routine::new(change.into())));
            // Without space for the entry, a later tick tries again.
            let Ok(proposed) = turn.propose_with_timestamp(routine, effects) else { return };
            self.proposed = (proposed.term, proposed.index);
        }
        self.attempted = attempt;
    }

    /// Why the gate stays closed although the cluster has a leader.
    pub fn problem(&self, turn: &TurnContext) -> Option<Problem> {
        if self.root_password.is_none() || !turn.state.shared().served.is_gate_closed() || !turn.cluster.has_leader() {
            return None;
        }
        let leads = turn.state.has_applied_own_entry(&turn.cluster);
        Some(Problem::AuthenticationPending { leads })
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        turn.check_own_entry("the last entry of the login gate", self.proposed);
        if let Some((term, _)) = self.attempted {
            assert!(term <= self.proposed.0, "the attempt of term {term} has proposed no entry: {:?}", self.proposed);
        }
    }
}

fn weakens_authentication(request: &Request) -> bool {
    let Request::Routine(routine) = request.unnumbered() else { return false };
    let Instruction::ChangeAccess(change) = routine.root() else { return false };
    matches!(**change, AccessChange::SetMode(AccessMode::Off | AccessMode::Trial))
}

#[cfg(test)]
mod tests {
    use raftkv_api::IfNotLeading;
    use raftkv_base::Moment;
    use raftkv_base::limits::PEER_PROTOCOL_LEVEL;
    use raftkv_interthread::events::{FromNet, Origin, Requester, ToNet};
    use raftkv_raft::Body;

    use super::*;
    use crate::testing::{CLIENT, Rig, link_up_with, noop};

    fn commit(rig: &mut Rig) {
        let matched = rig.replica.view().last;
        for voter in [2, 3] {
            rig.receive(voter, 2, Body::AppendAccepted { matched, round: 0 });
        }
    }

    /// A leader that gets the option after the `earlier` changes.
    fn leader_after(earlier: Vec<AccessChange>) -> Rig {
        let mut rig = Rig::start(0);
        rig.lead();
        for peer in 2..=5 {
            rig.on_net(link_up_with(peer, PEER_PROTOCOL_LEVEL, 0));
        }
        rig.tick();
        commit(&mut rig);
        for change in earlier {
            rig.ask(Instruction::from(change).into());
            commit(&mut rig);
        }
        rig.replica = rig.replica.requiring_authentication(RootPassword { hash: hash('n') });
        for _ in 0..3 {
            rig.tick();
            commit(&mut rig);
        }
        rig
    }

    fn hash(digit: char) -> Secret {
        Secret::new(format!("$2a$04${}", digit.to_string().repeat(53)))
    }

    fn root() -> NewUser {
        NewUser { name: ROOT.to_string(), password: Some(hash('o')), ..NewUser::default() }
    }

    fn status_code(rig: &mut Rig, caller: Caller) -> Option<ErrorCode> {
        let origin = Origin { requester: Requester::local(caller), ..Origin::single(CLIENT, 1) };
        let (request, if_not_leading) = (Request::Status, IfNotLeading::Forward);
        let effects = rig.on_net(FromNet::Request { origin, request, if_not_leading, delivered_at: Moment::ZERO });
        let [ToNet::Reply { reply, .. }] = &effects.net[..] else { panic!("{effects:?}") };
        reply.result.as_ref().err().map(|error| error.code)
    }

    #[test]
    fn the_leader_turns_authentication_on_and_gives_only_a_new_root_the_password() {
        for (earlier, expected) in [(vec![], 'n'), (vec![AccessChange::AddUser(root())], 'o')] {
            let rig = leader_after(earlier);
            let access = rig.shared.served.access();
            assert_eq!((access.mode(), access.password_of(ROOT).unwrap().1), (AccessMode::On, hash(expected)));
            assert!(!rig.shared.served.is_gate_closed());
        }
    }

    #[test]
    fn a_root_without_a_password_gets_one_only_if_nobody_could_act_as_root() {
        let without_password = NewUser { password: None, roles: vec![ROOT.to_string()], ..root() };
        let other_root = NewUser { name: "admin".to_string(), roles: vec![ROOT.to_string()], ..root() };
        for (users, expected) in
            [(vec![without_password.clone()], Some(hash('n'))), (vec![without_password, other_root], None)]
        {
            let rig = leader_after(users.into_iter().map(AccessChange::AddUser).collect());
            let access = rig.shared.served.access();
            assert_eq!((access.mode(), access.password_of(ROOT).map(|(_, hash)| hash)), (AccessMode::On, expected));
        }
    }

    #[test]
    fn a_refused_attempt_is_not_repeated_and_root_s_certificate_still_passes() {
        let mut rig = leader_after(vec![AccessChange::AddUser(NewUser { home: "home/".into(), ..root() })]);
        let last = rig.replica.view().last;
        rig.tick();
        assert_eq!(rig.replica.view().last, last);
        let certified = rig.shared.served.identify_certificate(ROOT).unwrap().caller;
        assert_eq!(status_code(&mut rig, certified), None);
        assert_eq!(status_code(&mut rig, Caller::ANONYMOUS), Some(ErrorCode::NoLeader));
    }

    #[test]
    fn a_new_node_hides_its_status_until_it_has_caught_up() {
        let mut rig = Rig::start(0);
        rig.replica = rig.replica.hiding_while_new();
        rig.append(2, 2, (1, 1), vec![noop(2, 2)], 3);
        assert_eq!(status_code(&mut rig, Caller::ANONYMOUS), Some(ErrorCode::NoLeader));
        assert_eq!(status_code(&mut rig, Caller::NODE), None);
        rig.append(2, 2, (2, 2), vec![noop(3, 2)], 3);
        assert_eq!(status_code(&mut rig, Caller::ANONYMOUS), None);
    }
}
