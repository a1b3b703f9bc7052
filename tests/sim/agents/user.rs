//! An agent that logs in as a limited user, and sends every kind of request, whatever its rights are. It also tries ended credentials,
//! and the leases and sessions of others. One of these agents never logs in.

use raftkv_api::access::Secret;
use raftkv_api::past::PastAnswer;
use raftkv_api::{ActionResult, ScanPage, WatchCursor};

use super::watch_set::CheckedSet;
use super::{Behaviour, Call};
use crate::checkers::rights::{self, is_denial};
use crate::checkers::watches::Delivery;
use crate::model::reads_figures;
use crate::prelude::*;
use crate::workload::KeyNames;

pub const NAMES: [&str; 3] = ["ann", "bob", "homed"];
pub const ALL: [(&str, Job); 7] = [
    ("ann", Job::Keys),
    ("ann", Job::Watches),
    ("ann", Job::WithoutLogin),
    ("bob", Job::Set),
    ("bob", Job::Keys),
    ("homed", Job::Keys),
    ("homed", Job::Watches),
];

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Job {
    #[default]
    Keys,
    Watches,
    Set,
    WithoutLogin,
}

#[derive(Default)]
pub struct UserAgent {
    name: &'static str,
    job: Job,
    /// The secret of the connection's last login.
    secret: Secret,
    /// `None`: the connection has not logged in.
    caller: Option<Caller>,
    home: Bytes,
    /// The last request, as the user has sent it and with whole keys.
    last: Option<(Request, Request)>,
    watch: Option<UserWatch>,
    set: CheckedSet,
}

struct UserWatch {
    cursor: WatchCursor,
    /// With whole keys.
    range: KeyRange,
    delivery: Delivery,
    /// A waiting poll is answered from a node's own state, which has only the writes before the last poll that did not wait.
    acknowledged: LogIndex,
}

impl UserAgent {
    pub fn new(name: &'static str, job: Job) -> UserAgent {
        UserAgent { name, job, ..UserAgent::default() }
    }

    fn log_in(&mut self, world: &mut World) -> Request {
        let mut own = Vec::from_iter(world.checks.logins.issued.iter().filter(|issued| issued.user == self.name));
        let user = world.checks.model.latest.users.users.get(self.name);
        let live = Vec::from_iter(user.iter().flat_map(|user| user.credentials.values()).flat_map(|one| &one.secret));
        if !live.is_empty() && world.random.below(8) > 0 {
            own.retain(|issued| live.contains(&&issued.secret));
        }
        let issued = world.random.pick(&own);
        self.secret = issued.secret.clone();
        Request::Login(Box::new(issued.login.clone()))
    }

    fn on_login(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Verdict {
        match answer {
            // A node that knows no users yet ignores a login.
            Ok(Outcome::LoggedIn(identity)) if identity.user.is_empty() => Ok(()),
            Ok(_) => {
                let caller = world.conns[call.conn].caller;
                let home = world.checks.logins.on_accepted(&self.secret, caller)?;
                if home != self.home {
                    *self = UserAgent { home, ..UserAgent::new(self.name, self.job) };
                }
                self.caller = Some(caller);
                let by_password = matches!(&call.request, Request::Login(credentials) if !credentials.user.is_empty());
                world.tally.count_if(Fault::PasswordAccepted, by_password);
                Ok(())
            }
            Err(_) => rights::on_login_failed(&world.checks.model, call.acknowledged, &self.secret),
        }
    }

    /// Makes the same draws twice: with the keys as the user names them, and with whole keys. So the checkers need not translate a
    /// request as the production code does.
    fn draw_twice<T>(&self, world: &mut World, caller: Caller, draw: impl Fn(&mut Workload<'_>) -> T) -> (T, T) {
        let (random, home) = (world.random.split(), &self.home[..]);
        let draw_with = |names| draw(&mut Workload { caller, names, ..Workload::new(world, &mut random.clone()) });
        (draw_with(KeyNames { home, start: &[] }), draw_with(KeyNames { home, start: home }))
    }

    fn poll(&mut self, world: &mut World, caller: Caller) -> (Request, Request) {
        if self.watch.is_none() || world.random.one_in(16) {
            let (named, whole): (Watch, Watch) = self.draw_twice(world, caller, |workload| workload.watch());
            let (cursor, range) = (WatchCursor::new(named), whole.range.clone());
            self.watch =
                Some(UserWatch { cursor, range, delivery: Delivery::new(whole), acknowledged: LogIndex::ZERO });
        }
        let watch = self.watch.as_mut().expect("it has begun");
        let request = watch.cursor.request(Duration::from_millis(world.random.within(100, 2000)));
        let Request::Changes(mut poll) = request.clone() else { unreachable!("a cursor only polls") };
        if !poll.waits() {
            watch.acknowledged = world.checks.transactions.acknowledged();
        }
        poll.watch.range = watch.range.clone();
        (request, Request::Changes(poll))
    }

    fn on_poll(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Verdict {
        let mut watch = self.watch.take().expect("the watch has sent the poll");
        match answer {
            Ok(Outcome::Changes { revision, page }) => {
                call.check_allowed(world, page.changes.last().map_or(Revision::ZERO, |change| change.revision))?;
                watch.delivery.on_page(&world.checks.model, call.floor, page)?;
                watch.cursor.advance(*revision, page);
                world.tally.add(Fault::ChangeShownToUser, page.changes.len() as u64);
                self.watch = Some(watch);
                Ok(())
            }
            Err(ErrorCode::RevisionCompacted) => {
                watch.delivery.on_compacted(&world.checks.model, &world.checks.past, call.route)
            }
            _ => Ok(()),
        }
    }
}

impl Behaviour for UserAgent {
    fn request(&mut self, world: &mut World) -> Request {
        let Some(caller) = self.caller else { return self.log_in(world) };
        let next = match self.last.take() {
            _ if self.job == Job::Watches => self.poll(world, caller),
            _ if self.job == Job::WithoutLogin && world.random.one_in(8) => self.poll(world, caller),
            _ if self.job == Job::Set => self.draw_twice(world, caller, |workload| self.set.draw_call(workload)),
            // The kept answer must not outlive the user's right.
            Some(last @ (Request::Once { .. }, _)) if world.random.one_in(3) => last,
            _ => self.draw_twice(world, caller, |workload| workload.any_request()),
        };
        self.last.insert(next).0.clone()
    }

    fn complete_call(&self, call: &mut Call) {
        if let Some((caller, (_, whole))) = self.caller.zip(self.last.as_ref()) {
            call.sender = caller;
            call.request = whole.clone();
            call.acknowledged = self.watch.as_ref().map_or(call.acknowledged, |watch| watch.acknowledged);
            if is_for_one_node(whole) {
                call.acknowledged = call.acknowledged.min(call.applied);
            }
        }
    }

    fn complete_outcome(&self, outcome: &mut Outcome) {
        for key in keys_in(outcome) {
            *key = [&self.home[..], key].concat().into();
        }
    }

    fn check(&self, world: &mut World, call: &Call, answer: &Answer) -> Verdict {
        match (&call.request, answer) {
            (Request::Login(_) | Request::WatchSet(_), _) => Ok(()),
            // A node without a usable state says so before it looks at the rights.
            (_, Err(ErrorCode::NoSnapshot)) => Ok(()),
            // No value of the simulator has these words, with which Redis denies a command.
            (_, Ok(Outcome::Script(text))) if text.windows(7).any(|word| word == b"-NOPERM" || word == b"-NOAUTH") => {
                call.check(world, &Err(ErrorCode::PermissionDenied))
            }
            (Request::Script(script), Ok(Outcome::Script(text))) => {
                call.check_allowed(world, Revision::ZERO)?;
                check_script(&world.checks.model, call, &script.commands[0][1], text)
            }
            // The event loop answers this request if the user has the right, and the simulator has no such loop.
            (Request::Latency, Err(ErrorCode::BadArguments)) => call.check_allowed(world, Revision::ZERO),
            (request, Ok(_)) if is_for_one_node(request) => call.check_allowed(world, Revision::ZERO),
            _ => call.check(world, answer),
        }
    }

    fn on_reply(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation> {
        match call.request {
            Request::Login(_) => self.on_login(world, call, answer)?,
            Request::WatchSet(_) => self.set.check_answer(world, call, answer)?,
            Request::Changes(_) => self.on_poll(world, call, answer)?,
            _ => {}
        }
        if *answer == Err(ErrorCode::LoginRequired) {
            self.on_connected();
        }
        counted(&call.request, answer).into_iter().for_each(|event| world.tally.count(event));
        let pause_min = if self.job == Job::WithoutLogin { 200 * MILLI } else { 5 * MILLI };
        Ok(world.random.skewed(pause_min, 600 * MILLI))
    }

    fn has_work(&self, world: &mut World) -> bool {
        if self.job == Job::WithoutLogin {
            return world.faults_are_on && world.is_login_required();
        }
        world.faults_are_on && world.checks.logins.issued.iter().any(|issued| issued.user == self.name)
    }

    fn certificate(&self) -> Option<&'static str> {
        None
    }

    fn on_connected(&mut self) {
        self.caller = (self.job == Job::WithoutLogin).then_some(Caller::ANONYMOUS);
        self.set = CheckedSet::default();
        self.watch.iter_mut().for_each(|watch| watch.cursor.confirm_next());
    }
}

/// A node serves these requests without a leader, so it can only apply the rules that it has.
fn is_for_one_node(request: &Request) -> bool {
    reads_figures(request)
        || matches!(request, Request::EtcdImage { may_be_stale: true, .. })
        || matches!(request, Request::Slow(_) | Request::Scrub | Request::Report | Request::Snapshot { .. })
}

/// The script has read only `key`. `reply` is in Redis's protocol.
fn check_script(model: &Model, call: &Call, key: &[u8], reply: &[u8]) -> Verdict {
    let fits = model.states_since(call.acknowledged).iter().any(|state| match model.get(key, state.revision) {
        Some(found) => reply.ends_with(&[b"\r\n", &found.value[..], b"\r\n"].concat()),
        None => reply.ends_with(b"$-1\r\n"),
    });
    ensure("a user's script reads the key in the user's home", fits, || {
        format!("{:?} got {}", call.request, reply.escape_ascii())
    })
}

/// How the totals of a run count an answer.
fn counted(request: &Request, answer: &Answer) -> Option<Fault> {
    match (request, answer) {
        (Request::Lease(LeaseCommand::Keep(_)), Ok(_)) => Some(Fault::UserKeptLease),
        (_, Ok(_)) => request.is_write().then_some(Fault::UserWrote),
        (_, Err(code)) if !is_denial(*code) => None,
        (Request::Lease(LeaseCommand::Keep(_)), _) => Some(Fault::KeepAliveDenied),
        (Request::Changes(poll), _) if poll.waits() => Some(Fault::WatchDenied),
        _ => (!request.is_write()).then_some(Fault::ReadDenied),
    }
}

fn keys_in(outcome: &mut Outcome) -> Vec<&mut Bytes> {
    match outcome {
        Outcome::Keys { keys, .. } => keys.iter_mut().collect(),
        Outcome::Scanned { page, .. } => keys_in_page(page),
        Outcome::Changes { page, .. } => page.changes.iter_mut().map(|change| &mut change.key).collect(),
        Outcome::WatchSet { page, .. } => page.events.iter_mut().map(|(change, _)| &mut change.key).collect(),
        Outcome::Routine(result) => keys_in_result(&mut result.returned),
        Outcome::Transaction(result) => result.results.iter_mut().flat_map(keys_in_action).collect(),
        _ => Vec::new(),
    }
}

fn keys_in_action(result: &mut ActionResult) -> Vec<&mut Bytes> {
    if let ActionResult::Scanned(page) = result { keys_in_page(page) } else { Vec::new() }
}

fn keys_in_page(page: &mut ScanPage) -> Vec<&mut Bytes> {
    page.pairs.iter_mut().map(|(key, _)| key).chain(&mut page.next).collect()
}

fn keys_in_result(result: &mut InstructionResult) -> Vec<&mut Bytes> {
    match result {
        InstructionResult::Branch { results, .. } => results.iter_mut().flat_map(keys_in_result).collect(),
        InstructionResult::Page { page, .. } => keys_in_page(page),
        InstructionResult::Lease { keys, .. } => keys.iter_mut().collect(),
        InstructionResult::Past(answer) => match &mut **answer {
            PastAnswer::Differences(page) => {
                page.differences.iter_mut().map(|difference| &mut difference.key).collect()
            }
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}
