//! An agent that logs in as a limited user, and uses keys whatever its rights are. It also tries the leases and sessions of others.

use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::{AccessQuery, Permission};
use raftkv_api::{
    Action, Command, ErrorCode, Instruction, LeaseCommand, LeaseResult, Lifetime, Operation, Outcome, Request,
    RunAdmission, SimpleWrite, Transaction, Watch, WatchCursor, WriteId, WriteRun,
};
use raftkv_base::{Random, Revision};

use super::super::chance::Chance;
use super::super::checkers::model::Answer;
use super::super::checkers::rights::{Fate, Rights, Write, tag_in};
use super::super::checkers::transactions::TAG_PREFIX;
use super::super::checkers::users::{Credential, Users};
use super::super::checkers::{Verdict, Violation};
use super::super::checks::Checks;
use super::super::client::is_about_cluster;
use super::super::faults::Fault;
use super::super::plan::MILLI;
use super::super::world::{Time, World};
use super::{Behaviour, Call};

pub const NAMES: [&str; 3] = ["ann", "bob", "homed"];
pub const HOME: &str = "h/";
pub const KEYS: [&str; 6] = ["a0", "a1", "b0", "h/0", "h/1", "h/2"];
pub const ALL: [(&str, Job); 6] = [
    ("ann", Job::Keys),
    ("ann", Job::Watches),
    ("bob", Job::Keys),
    ("bob", Job::Keys),
    ("homed", Job::Keys),
    ("homed", Job::Watches),
];
/// No lease expires in a run.
const TTL: Duration = Duration::from_secs(100 * 3600);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Job {
    Keys,
    Watches,
}

pub struct User {
    name: &'static str,
    job: Job,
    /// The credential of the connection's last login.
    credential: Credential,
    is_logged_in: bool,
    /// The key of the open request or watch, with the home before it.
    key: Bytes,
    watch: Option<WatchCursor>,
    /// The acknowledged era when the open request began. A waiting poll keeps that of the read before it.
    floor: usize,
    /// The user who owns the lease of the open keep-alive.
    lease_owner: u64,
}

pub fn home_of(user: &str) -> Bytes {
    if user == "homed" { HOME.into() } else { Bytes::new() }
}

pub fn rights_in(checks: &mut Checks) -> &mut Rights {
    checks.rights.as_mut().expect("the plan has users")
}

fn tags_of(request: &Request) -> Vec<Bytes> {
    match request {
        Request::Run(run) => run.commands().iter().filter_map(tag_in).collect(),
        write if write.is_write() => Vec::from_iter(tag_in(&Command::of_write(write.clone()))),
        _ => Vec::new(),
    }
}

fn is_denial(answer: &Answer) -> bool {
    matches!(answer, Err(ErrorCode::PermissionDenied | ErrorCode::LoginRequired | ErrorCode::LoginFailed))
}

/// One of the last few.
fn recent<T: Copy>(all: impl DoubleEndedIterator<Item = T>, random: &mut Random) -> Option<T> {
    all.rev().take(1 + random.index(4)).last()
}

impl User {
    pub fn new(name: &'static str, job: Job) -> User {
        User {
            name,
            job,
            credential: Credential::default(),
            is_logged_in: false,
            key: Bytes::new(),
            watch: None,
            floor: 0,
            lease_owner: 0,
        }
    }

    /// Without a credential, the agent only asks for the mode.
    fn log_in(&mut self, rights: &Rights, random: &mut Random) -> Request {
        let user = rights.users().users.get(self.name);
        let own: Vec<&Credential> = user.iter().flat_map(|user| user.credentials.values()).collect();
        if own.is_empty() {
            return Instruction::from(AccessQuery::Status).into();
        }
        self.credential = own[random.index(own.len())].clone();
        let issued = rights.issued.iter().find(|(credential, _)| *credential == self.credential);
        Request::Login(Box::new(issued.expect("root has issued it").1.clone()))
    }

    /// Returns the key as the user names it.
    fn draw_key(&mut self, random: &mut Random) -> Bytes {
        let home = home_of(self.name);
        let keys: Vec<Bytes> = KEYS.into_iter().map(Bytes::from).filter(|key| key.starts_with(&home)).collect();
        self.key = keys[random.index(keys.len())].clone();
        self.key.slice(home.len()..)
    }

    fn poll(&mut self, rights: &Rights, random: &mut Random) -> Request {
        if self.watch.is_none() || random.below(16) == 0 {
            self.watch = Some(WatchCursor::new(Watch::key(self.draw_key(random))));
        }
        let request =
            self.watch.as_ref().expect("it has begun").request(Duration::from_millis(random.within(100, 2000)));
        if matches!(&request, Request::Changes(poll) if !poll.waits()) {
            self.floor = rights.acknowledged;
        }
        request
    }

    /// `number` is unique in the run.
    fn use_key(&mut self, rights: &mut Rights, random: &mut Random, number: u64) -> Request {
        let (key, whole) = (self.draw_key(random), self.key.clone());
        let value = Bytes::from(format!("{TAG_PREFIX}{number}"));
        let put = Operation::Put { key: key.clone(), value: value.clone() };
        let (lease, session) =
            (recent(rights.leases.keys().copied(), random), recent(rights.sessions.keys().copied(), random));
        let (request, write) = match (random.below(32), lease, session) {
            (0, ..) => return Request::OpenSession,
            (1, ..) => return Request::Lease(LeaseCommand::Grant { ttl: TTL }),
            (2, Some(id), _) if !rights.is_ending(id) => (Request::Lease(LeaseCommand::End(id)), Write::EndLease(id)),
            (3..7, Some(id), _) => {
                let put = Action::put_expiring(key, value, Lifetime::Lease(id));
                (Transaction::new().then(put).into(), Write::PutInLease(whole, id))
            }
            (7..11, _, Some(session)) => {
                let id = WriteId { session, number, confirmed: 0 };
                (Request::Write(put).numbered(Some(id)), Write::PutInSession(whole, session))
            }
            // The branch that never runs carries the tag.
            (11..14, ..) => {
                (Transaction::new().then(Action::delete(key)).otherwise(put.into()).into(), Write::Delete(whole))
            }
            (14..22, ..) => (Request::Write(put), Write::Put(whole)),
            (22..24, ..) => return self.run_of_puts(rights, random, number),
            (24..27, Some(id), _) => {
                self.lease_owner = rights.leases[&id];
                return Request::Lease(LeaseCommand::Keep(id));
            }
            _ => return Request::Get { key, revision: None },
        };
        rights.on_sent(tags_of(&request).remove(0), self.credential.clone(), write);
        request
    }

    /// A node makes such a run of the writes that a client has pipelined. Each write has a verdict of its own.
    fn run_of_puts(&mut self, rights: &mut Rights, random: &mut Random, number: u64) -> Request {
        let mut run = WriteRun::new(RunAdmission::EachWrite);
        for position in 0..3 {
            let (key, value) = (self.draw_key(random), Bytes::from(format!("{TAG_PREFIX}{number}.{position}")));
            assert!(run.push_simple(&SimpleWrite::Put { key: &key, value: &value }));
            rights.on_sent(value, self.credential.clone(), Write::Put(self.key.clone()));
        }
        Request::Run(Box::new(run))
    }

    fn check_write(&self, world: &mut World, tag: &Bytes, answer: &Answer) -> Verdict {
        let fate = match answer {
            Ok(Outcome::Put { revision } | Outcome::Lease { revision, .. }) => Fate::Done(*revision),
            Ok(Outcome::Transaction(result)) => Fate::Done(result.revision),
            _ if is_denial(answer) => Fate::Denied,
            Err(code) if is_about_cluster(*code) => return rights_in(&mut world.checks).on_refused(tag),
            _ => Fate::Failed,
        };
        world.tally.add(Fault::UserWrote, answer.is_ok().into());
        world.tally.add(Fault::QuotaReached, (*answer == Err(ErrorCode::QuotaExceeded)).into());
        rights_in(&mut world.checks).on_written(tag, self.floor, fate)
    }

    /// Most keep-alives have no entry, so they are judged like reads.
    fn check_keep_alive(&self, world: &mut World, answer: &Answer) -> Verdict {
        let rights = rights_in(&mut world.checks);
        let allows = |users: &Users| users.user_of(&self.credential).is_some_and(|user| user.id == self.lease_owner);
        match answer {
            Ok(Outcome::Lease { revision, .. }) => {
                world.tally.count(Fault::UserKeptLease);
                rights.on_allowed(self.floor, *revision, allows)
            }
            _ if is_denial(answer) => {
                world.tally.count(Fault::KeepAliveDenied);
                rights.on_denied(self.floor, allows)
            }
            _ => Ok(()),
        }
    }

    fn check_read(&self, world: &mut World, request: &Request, answer: &Answer) -> Verdict {
        let rights = rights_in(&mut world.checks);
        let allows = |users: &Users| users.allows(&self.credential, Permission::reads, &self.key);
        let waits = matches!(request, Request::Changes(poll) if poll.waits());
        match answer {
            Ok(Outcome::Value { revision, found }) => {
                rights.on_allowed(self.floor, *revision, allows)?;
                rights.on_value(&self.key, *revision, found.clone().map(|found| found.value.into()))
            }
            Ok(Outcome::Changes { revision, page }) => {
                world.tally.add(Fault::ChangeShownToUser, page.changes.len() as u64);
                let newest = page.changes.last().map_or(Revision::ZERO, |change| change.revision);
                rights.on_allowed(self.floor, if waits { newest } else { *revision }, allows)?;
                let home = home_of(self.name);
                page.changes.iter().try_for_each(|change| {
                    let value = change.current.clone().map(|found| found.value.into());
                    rights.on_value(&[&home[..], &change.key].concat().into(), change.revision, value)
                })
            }
            _ if is_denial(answer) => {
                world.tally.count(if waits { Fault::WatchDenied } else { Fault::ReadDenied });
                rights.on_denied(self.floor, allows)
            }
            Err(ErrorCode::RevisionCompacted) => Ok(()),
            _ => Err(Violation { property: "an answer fits its request", what: format!("{request:?} got {answer:?}") }),
        }
    }
}

impl Behaviour for User {
    fn request(&mut self, world: &mut World) -> Request {
        let (rights, random) = (rights_in(&mut world.checks), &mut world.random);
        if self.is_logged_in && self.job == Job::Watches {
            return self.poll(rights, random);
        }
        self.floor = rights.acknowledged;
        if self.is_logged_in { self.use_key(rights, random, world.asked) } else { self.log_in(rights, random) }
    }

    fn on_answer(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation> {
        let rights = rights_in(&mut world.checks);
        let owner = rights.owner_of(&self.credential);
        let owner = || owner.expect("the user has logged in");
        match answer {
            Ok(Outcome::LoggedIn(identity)) => {
                self.is_logged_in = identity.user == self.name;
                if self.is_logged_in {
                    rights.callers.insert(world.conns[call.conn as usize].caller.0, self.credential.clone());
                }
                let by_password = matches!(&call.request, Request::Login(credentials) if !credentials.user.is_empty());
                world.tally.add(Fault::PasswordAccepted, by_password.into());
            }
            Ok(Outcome::Lease { result: LeaseResult::Granted(id), .. }) => rights.on_granted(*id, owner()),
            Ok(Outcome::Session { id, .. }) => rights.sessions.extend([(*id, owner())]),
            Ok(Outcome::Changes { revision, page }) => {
                self.watch.iter_mut().for_each(|watch| watch.advance(*revision, page))
            }
            Err(code) => {
                self.is_logged_in &= *code != ErrorCode::LoginRequired;
                self.watch = None;
            }
            Ok(_) => {}
        }
        Ok(world.random.skewed(5 * MILLI, 600 * MILLI))
    }

    fn has_work(&self, world: &mut World) -> bool {
        world.faults_are_on
    }

    fn certificate(&self) -> Option<&'static str> {
        None
    }

    fn on_connected(&mut self) {
        self.is_logged_in = false;
        self.watch.iter_mut().for_each(WatchCursor::confirm_next);
    }

    fn on_sent(&self, _: &mut World, _: &Request) {}

    fn on_refused(&self, world: &mut World, request: &Request) -> Verdict {
        tags_of(request).iter().try_for_each(|tag| rights_in(&mut world.checks).on_refused(tag))
    }

    fn check(&self, world: &mut World, Call { request, .. }: &Call, answer: &Answer) -> Verdict {
        let tags = tags_of(request);
        if !tags.is_empty() {
            let answers = match answer {
                Ok(Outcome::Run(results)) => {
                    results.iter().map(|result| result.clone().map_err(|error| error.code)).collect()
                }
                for_all => vec![for_all.clone(); tags.len()],
            };
            return tags.iter().zip(&answers).try_for_each(|(tag, answer)| self.check_write(world, tag, answer));
        }
        let is_live = |users: &Users| users.user_of(&self.credential).is_some();
        match request {
            Request::Get { .. } | Request::Changes(_) => self.check_read(world, request, answer),
            Request::Lease(LeaseCommand::Keep(_)) => self.check_keep_alive(world, answer),
            _ if is_denial(answer) => rights_in(&mut world.checks).on_denied(self.floor, is_live),
            // A node without a leader may accept an ended credential. Its later requests are judged again.
            Request::Login(_) | Request::Routine(_) => Ok(()),
            _ => rights_in(&mut world.checks).on_allowed(self.floor, Revision::ZERO, is_live),
        }
    }
}
