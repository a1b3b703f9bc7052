//! Passes a request of an agent, and its answer, to the checkers.

use raftkv_api::Command;

use super::{AGENTS_USER, FIRST_AGENT};
use crate::checkers::past::{Route, asked_revision};
use crate::checkers::rights;
use crate::checkers::{early, keep_alives, reads};
use crate::client::is_about_cluster;
use crate::prelude::*;

/// A request, and the state of the world when the agent sent it.
#[derive(Clone, Debug)]
pub struct Call {
    /// Its keys begin with the sender's home.
    pub request: Request,
    pub sender: Caller,
    pub conn: u32,
    pub route: Route,
    pub floor: Revision,
    pub committed: LogIndex,
    pub acknowledged: LogIndex,
    /// The last entry that the asked node has applied.
    pub applied: LogIndex,
    /// See [`crate::checkers::early::Early::promised_until`]. It is 0 unless the request asks for the time of a lease.
    pub promised_until: Time,
    pub by_fastest_clock: Time,
}

pub enum ReplyKind {
    /// The write may still take effect.
    Unknown,
    /// The cluster has done nothing, for a reason that lies outside the store.
    Refusal,
    /// The model must explain the answer.
    OfStore,
}

pub fn note(world: &mut World, conn: u32, kind: Kind, what: &dyn std::fmt::Debug) {
    let who = world.conns[conn].client - FIRST_AGENT;
    let node = world.conns[conn].at + 1;
    note!(world, 0, kind, who as u64, "agent {who} at n{node}: {what:?}");
}

impl Call {
    pub fn begin(world: &mut World, conn: u32, request: Request) -> Call {
        note(world, conn, Kind::Ask, &request);
        world.asked += 1;
        Call {
            applied: world.applied_by(world.conns[conn].at),
            promised_until: if let Request::LeaseTimeLeft(id) = request {
                world.checks.early.promised_until(id)
            } else {
                0
            },
            request,
            sender: UNLIMITED,
            conn,
            route: Route { at: world.conns[conn].at, sent_at: world.now },
            floor: world.checks.linear.floor(),
            committed: world.checks.commit.last(),
            acknowledged: world.checks.transactions.acknowledged(),
            by_fastest_clock: world.clocks.fastest(world.now),
        }
    }

    /// Also counts the answer, and judges a lack of space. `certificate` names the sender's user.
    pub fn classify(
        &self,
        world: &mut World,
        answer: &Answer,
        certificate: Option<&str>,
    ) -> Result<ReplyKind, Violation> {
        note(world, self.conn, Kind::Answer, answer);
        let has_rate_limit = certificate == Some(AGENTS_USER) && world.plan.requests_per_second.is_some();
        match *answer {
            Err(ErrorCode::OutcomeUnknown) => return Ok(ReplyKind::Unknown),
            Err(ErrorCode::NoSpace) => world.on_no_space(&self.request, self.route.sent_at)?,
            Err(ErrorCode::RateLimited) if has_rate_limit => world.tally.count(Fault::RateLimited),
            Err(code) if is_about_cluster(code) => {}
            Err(code) if certificate.is_some() && world.is_about_cluster_with_certificate(code) => {}
            _ => {
                world.answered += 1;
                return Ok(ReplyKind::OfStore);
            }
        }
        Ok(ReplyKind::Refusal)
    }

    pub fn check(&self, world: &mut World, answer: &Answer) -> Verdict {
        match (&self.request, answer) {
            (Request::WriteGroup(group), _) => self.check_group(world, group.commands(), answer),
            (_, Err(code)) if rights::is_denial(*code) && self.sender != UNLIMITED => self.check_denial(world),
            (request, _) if request.is_write() => self.check_write(world, answer),
            _ => self.check_read(world, answer),
        }
    }

    /// Each write of a write group has an answer of its own.
    fn check_group(&self, world: &mut World, commands: Vec<Command>, answer: &Answer) -> Verdict {
        for (position, command) in commands.into_iter().enumerate() {
            let part = Call { request: command.into_request(), ..self.clone() };
            let answer = match answer {
                Ok(Outcome::WriteGroup(results)) => results[position].clone().map_err(|error| error.code),
                for_all => for_all.clone(),
            };
            match answer {
                Err(ErrorCode::OutcomeUnknown) => {}
                Err(code)
                    if is_about_cluster(code)
                        || (self.sender == UNLIMITED && world.is_about_cluster_with_certificate(code)) =>
                {
                    world.checks.transactions.on_refused(part.sender, &part.request)?
                }
                _ => part.check(world, &answer)?,
            }
        }
        Ok(())
    }

    /// A node may deny a write before the log, or when it applies the write.
    fn check_denial(&self, world: &mut World) -> Verdict {
        let checks = &mut world.checks;
        rights::on_denied(&checks.model, self.acknowledged, self.sender, &self.request)?;
        checks.transactions.on_refused(self.sender, &self.request)
    }

    pub fn check_allowed(&self, world: &World, revision: Revision) -> Verdict {
        rights::on_allowed(&world.checks.model, self.acknowledged, self.sender, &self.request, revision)
    }

    fn check_read(&self, world: &mut World, answer: &Answer) -> Verdict {
        let revision = answer.as_ref().ok().and_then(revision_of).unwrap_or_default();
        self.check_allowed(world, revision)?;
        if crate::limits::is_too_large(&self.request, answer) {
            return Ok(());
        }
        let checks = &mut world.checks;
        match (&self.request, answer) {
            // The agent checks the pages of its watch.
            (Request::Changes(_), Ok(Outcome::Changes { .. }) | Err(ErrorCode::RevisionCompacted)) => return Ok(()),
            (request, _) if asked_revision(request).is_some() => {
                return checks.past.on_reply(&checks.model, request, self.route, self.floor, answer);
            }
            (request @ (Request::Get { .. } | Request::Scan { .. } | Request::List { .. }), Ok(outcome)) => {
                checks.replies.on_reply(&checks.model, request, outcome)?;
            }
            (request, Ok(outcome)) => {
                if let Outcome::TimeLeft { left: Some(left), .. } = outcome {
                    early::check_time_left(world.clocks.fastest(world.now), left.time, self.promised_until)?;
                }
                let oldest = checks.past.oldest_on(&checks.model, self.route);
                let checker = reads::ReadChecker { model: &checks.model, caller: self.sender, oldest };
                checker.on_reply(self.acknowledged, request, outcome)?
            }
            (request, Err(code)) => {
                ensure("an answer fits its request", false, || format!("{request:?} got {code:?}"))?
            }
        }
        checks.linear.on_reply(self.floor, revision, false)
    }

    fn check_write(&self, world: &mut World, answer: &Answer) -> Verdict {
        let checks = &mut world.checks;
        match checks.transactions.on_reply(self.sender, &self.request, self.committed, answer) {
            Ok(effects) => checks.linear.on_reply(self.floor, effects[0].revision, effects[0].made_revision)?,
            Err(violation) => self.check_without_entry(world, answer, violation)?,
        }
        world.tally.count_if(Fault::EndedLeaseRefused, *answer == Err(ErrorCode::LeaseExpired));
        world.tally.count_if(Fault::QuotaReached, *answer == Err(ErrorCode::QuotaExceeded));
        self.note_promise(world, answer)
    }

    pub fn note_promise(&self, world: &mut World, answer: &Answer) -> Verdict {
        let Some((mortal, ttl)) = self.promise(answer) else { return Ok(()) };
        world.checks.early.on_promise(&mortal, self.by_fastest_clock + ttl.as_nanos() as Time)
    }

    /// No entry explains `answer`. That is a `violation`, unless the request is a keep-alive that needs no entry.
    fn check_without_entry(&self, world: &mut World, answer: &Answer, violation: Violation) -> Verdict {
        let Request::Lease(LeaseCommand::Keep(id)) = self.request else { return Err(violation) };
        self.check_allowed(world, Revision::ZERO)?;
        let states = world.checks.model.states_since(self.committed);
        let Some(revision) = keep_alives::explain(states, id, answer) else {
            if !world.checks.keep_alives.has_overtaken_long_entry(states, id, self.route.sent_at, answer) {
                return Err(violation);
            }
            world.tally.count(Fault::KeptBesideLongEntry);
            return Ok(());
        };
        world.tally.count(if answer.is_ok() { Fault::KeptWithoutEntry } else { Fault::RefusedWithoutEntry });
        world.checks.linear.on_reply(self.floor, revision, false)
    }

    /// The lifetime that `answer` acknowledges.
    pub fn promise(&self, answer: &Answer) -> Option<(Mortal, Duration)> {
        match (&self.request, answer.as_ref().ok()?) {
            (Request::Lease(LeaseCommand::Grant { ttl }), Outcome::Lease { result: LeaseResult::Granted(id), .. })
            | (Request::Lease(LeaseCommand::Keep(id)), Outcome::Lease { result: LeaseResult::Kept { ttl }, .. }) => {
                Some((Mortal::Lease(*id), *ttl))
            }
            (Request::Transaction(transaction), Outcome::Transaction(result)) if result.unmet.is_none() => {
                match transaction.then.last()? {
                    Action::PutExpiring { key, lifetime: Lifetime::Ttl(ttl), .. } => {
                        Some((Mortal::Key(key.clone(), result.revision), *ttl))
                    }
                    _ => None,
                }
            }
            _ => None,
        }
    }
}
