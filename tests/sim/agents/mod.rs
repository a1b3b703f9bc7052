//! *Agents* are the clients that use leases, watches, locks, routines, scripts and backups. Each answer decides an agent's next request.
//!
//! This file has the connections of the agents that speak frames, with one open request at most. The agents in `library`, `redis` and
//! `etcd` have connections of their own. `call` passes requests to the checkers. Most agents stop when the faults end.

mod administrator;
mod backup;
mod call;
mod counter;
pub mod etcd;
mod filler;
mod library;
mod long_entry_client;
mod redis;
mod steady_holder;
mod tenant;
mod user;
mod watch_set;
mod watcher;

use raftkv_api::ReadBy;

use self::administrator::Administrator;
use self::backup::Backup;
use self::call::{Call, ReplyKind};
use self::counter::Counter;
pub use self::etcd::{EtcdAgent, EtcdLedger, FIRST_ETCD_AGENT};
use self::filler::Filler;
use self::library::{Process, Program};
use self::long_entry_client::LongEntryClient;
use self::redis::RedisClient;
use self::steady_holder::SteadyHolder;
use self::tenant::Tenant;
use self::user::UserAgent;
use self::watcher::LaggardWatcher;
use crate::prelude::*;

/// The client number of the first agent. All other owners of connections have lower numbers.
pub const FIRST_AGENT: usize = 100;
/// In a run with users, most agents have the certificate of this user. It has all rights, but may have a rate limit.
const AGENTS_USER: &str = "shop";

trait Behaviour {
    fn request(&mut self, world: &mut World) -> Request;

    /// Takes an answer of the store, and returns the pause before the next request.
    fn on_reply(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation>;

    /// `None`: any node will do.
    fn wanted_node(&self, _world: &mut World) -> Option<usize> {
        None
    }

    fn has_work(&self, world: &mut World) -> bool {
        world.faults_are_on && world.has_its_users()
    }

    /// The user that the agent's certificate names in a run with users. `None`: the agent logs in by itself.
    fn certificate(&self) -> Option<&'static str> {
        Some(AGENTS_USER)
    }

    /// The agent skips a request.
    fn on_idle(&mut self) {}

    fn on_connected(&mut self) {}

    /// Returns whether the agent drops its open request, and asks again at once.
    fn on_node_started(&mut self, _world: &mut World, _at: usize) -> bool {
        false
    }

    fn on_no_space(&mut self) {}

    /// A limited user names itself as the sender, and puts its home before the keys.
    fn complete_call(&self, _call: &mut Call) {}

    /// A limited user puts its home before the keys.
    fn complete_outcome(&self, _outcome: &mut Outcome) {}

    fn check(&self, world: &mut World, call: &Call, answer: &Answer) -> Verdict {
        call.check(world, answer)
    }
}

pub type Agent = Box<dyn EventHandler>;

pub trait EventHandler {
    fn on_wake(&mut self, world: &mut World) -> Verdict;

    fn on_input(&mut self, world: &mut World, conn: u32, received: &SocketInput) -> Verdict;

    fn on_node_started(&mut self, _world: &mut World, _at: usize) {}

    /// A storm is about to cause a fault. An agent can send a pipeline now, so that the fault hits its open requests.
    fn on_gust(&mut self, _world: &mut World) -> Verdict {
        Ok(())
    }

    /// Whether the cluster has served the agent after the faults, if the agent demands that.
    fn is_content(&self) -> bool {
        true
    }
}

struct FrameAgent {
    who: usize,
    behaviour: Box<dyn Behaviour>,
    conn: Option<u32>,
    input: BytesMut,
    call: Option<Call>,
}

impl FrameAgent {
    fn hang_up(&mut self, world: &mut World) {
        self.conn.take().into_iter().for_each(|conn| world.close_to_server(conn));
        self.input.clear();
        self.call = None;
    }

    fn retry_later(&mut self, world: &mut World) {
        self.hang_up(world);
        let pause = world.random.within(20 * MILLI, 400 * MILLI);
        world.set_timer(Timer::Agent(self.who), pause);
    }

    fn connect(&mut self, world: &mut World) -> u32 {
        let wanted = self.behaviour.wanted_node(world);
        let is_misplaced = self.conn.zip(wanted).is_some_and(|(conn, at)| world.conns[conn].at != at);
        if self.call.is_some() || is_misplaced || world.random.one_in(16) {
            self.hang_up(world);
        }
        *self.conn.get_or_insert_with(|| {
            self.behaviour.on_connected();
            let at = wanted.unwrap_or_else(|| world.random.pick(&world.reachable()));
            let certificate = world.root_certificate().and(self.behaviour.certificate());
            world.open_connection_as(FIRST_AGENT + self.who, at, certificate)
        })
    }

    fn on_reply(&mut self, world: &mut World, answer: &Answer) -> Verdict {
        let call = self.call.take().expect("a node answers each request once");
        match call.classify(world, answer, self.behaviour.certificate())? {
            ReplyKind::Unknown => self.retry_later(world),
            ReplyKind::Refusal => {
                if *answer == Err(ErrorCode::NoSpace) {
                    self.behaviour.on_no_space();
                }
                world.checks.transactions.on_refused(call.sender, &call.request)?;
                self.retry_later(world);
            }
            ReplyKind::OfStore => {
                self.behaviour.check(world, &call, answer)?;
                let pause = self.behaviour.on_reply(world, &call, answer)?;
                world.set_timer(Timer::Agent(self.who), pause);
            }
        }
        Ok(())
    }
}

impl EventHandler for FrameAgent {
    fn on_wake(&mut self, world: &mut World) -> Verdict {
        if world.is_silent_phase() || !self.behaviour.has_work(world) {
            self.behaviour.on_idle();
            if !world.faults_are_on {
                self.hang_up(world);
            }
            world.set_timer(Timer::Agent(self.who), world.plan.agent_idle_pause);
            return Ok(());
        }
        let (conn, request) = (self.connect(world), self.behaviour.request(world));
        let number = world.timers[&Timer::Agent(self.who)];
        world.send_frame(conn, number, &request, ReadBy::Any.if_not_leading(&request));
        let wait = if let Request::Changes(poll) = &request { poll.wait.as_nanos() as Time } else { 0 };
        world.set_timer(Timer::Agent(self.who), wait + world.plan.agent_timeout);
        let mut call = Call::begin(world, conn, request);
        self.behaviour.complete_call(&mut call);
        world.checks.transactions.on_sent(call.sender, &call.request);
        self.call = Some(call);
        Ok(())
    }

    fn on_input(&mut self, world: &mut World, conn: u32, received: &SocketInput) -> Verdict {
        if self.conn != Some(conn) {
            return Ok(());
        }
        match received {
            SocketInput::Bytes(bytes) => self.input.extend_from_slice(bytes),
            _ if self.call.is_some() => self.retry_later(world),
            _ => self.hang_up(world),
        }
        let Some((_, mut answer)) = take_frame(&mut self.input) else { return Ok(()) };
        if let Ok(outcome) = &mut answer {
            self.behaviour.complete_outcome(outcome);
        }
        self.on_reply(world, &answer.map_err(|error| error.code))
    }

    fn on_node_started(&mut self, world: &mut World, at: usize) {
        if self.behaviour.on_node_started(world, at) {
            self.hang_up(world);
            world.set_timer(Timer::Agent(self.who), 0);
        }
    }
}

impl World {
    pub fn start_agents(&mut self) {
        if self.plan.has(Feature::Users) {
            self.add_agents([Administrator::default()]);
            self.add_agents(user::ALL.map(|(name, job)| UserAgent::new(name, job)));
        }
        if self.plan.has(Feature::Transactions) {
            self.add_programs(&[library::read_and_write]);
        }
        if self.plan.has(Feature::Routines) {
            self.add_agents([Counter::default(), Counter::default()]);
            for _ in 0..2 {
                self.add_agent(|who| RedisClient { who, connection: None, is_content: false });
            }
        }
        if self.plan.has(Feature::EtcdClients) {
            EtcdAgent::start_all(self);
        }
        if self.plan.has(Feature::KeptLeases) {
            self.add_agents([Tenant::default(), Tenant::default()]);
            self.add_programs(&[library::hold_lease]);
            self.add_agents([SteadyHolder::default()]);
        }
        if self.plan.has(Feature::Watches) {
            self.add_programs(&[library::watch_one, library::watch_several]);
            self.add_agents([(); 3].map(|()| LaggardWatcher::default()));
        }
        if self.plan.has(Feature::Locks) {
            self.add_programs(&[library::hold_lock as Program; 3]);
        }
        // After the faults, the filler also compacts the history that etcd's clients have left.
        if self.plan.features.has_any(&Filler::FEATURES) || self.plan.has(Feature::EtcdClients) {
            self.add_agents([Filler::default()]);
        }
        if self.plan.has(Feature::Backups) {
            self.add_agents([Backup::default()]);
        }
        if self.plan.drill == Some(Drill::LongEntry) {
            self.add_agents([(); 3].map(|()| LongEntryClient::default()));
        }
    }

    /// Whether each later request must find authentication on.
    fn is_login_required(&self) -> bool {
        self.checks.model.after(self.checks.transactions.acknowledged()).users.is_on
    }

    fn add_agents(&mut self, behaviours: impl IntoIterator<Item = impl Behaviour + 'static>) {
        for behaviour in behaviours {
            let behaviour = Box::new(behaviour);
            self.add_agent(|who| FrameAgent { who, behaviour, conn: None, input: BytesMut::new(), call: None });
        }
    }

    fn add_programs(&mut self, programs: &[Program]) {
        for program in programs {
            self.add_agent(|who| Process::new(who, *program));
        }
    }

    fn add_agent<A: EventHandler + 'static>(&mut self, new: impl FnOnce(usize) -> A) {
        let who = self.agents.range(..FIRST_ETCD_AGENT).count();
        let pause = self.random.within(20 * MILLI, 400 * MILLI);
        self.set_timer(Timer::Agent(who), pause);
        self.agents.insert(who, Box::new(new(who)));
    }

    /// A node mostly replays its log within milliseconds, so a request at a random time would hardly meet that state.
    pub fn tell_agents_of_start(&mut self, at: usize) {
        for who in Vec::from_iter(self.agents.keys().copied()) {
            self.with_agent(who, |agent, world| agent.on_node_started(world, at));
        }
    }

    pub fn with_agent<T>(&mut self, who: usize, act: impl FnOnce(&mut Agent, &mut World) -> T) -> T {
        let mut agents = std::mem::take(&mut self.agents);
        let result = act(agents.get_mut(&who).expect("no agent is ever removed"), self);
        self.agents = agents;
        result
    }
}
