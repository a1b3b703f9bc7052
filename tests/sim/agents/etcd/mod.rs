//! The agents that use etcd's interface, as Kubernetes and other programs do. They talk to the production code of the HTTP port
//! on any node, and share their keys with the other clients. After the faults, each writer must get an answer from each essential
//! method.
//!
//! | file | content |
//! |---|---|
//! | `requests`, `workload` | the requests; their random choice |
//! | `informer` | the agent that lists and watches |
//! | `session`, `channel` | the open calls of a connection; its transport |
//! | `http2`, `gateway` | the two transports |
//! | `semantics` | the answers and the effects that etcd's service KV must have |
//! | `outset` | the facts at the start of a call |
//! | `calls`, `leases`, `locks`, `watches` | judge the answers |
//! | `users` | the rights and the homes of limited users |
//! | `ledger` | judges each write in the model, with or without an answer |

mod calls;
mod channel;
mod gateway;
mod http2;
mod informer;
mod leases;
mod ledger;
mod locks;
mod outset;
mod prelude;
mod requests;
mod semantics;
mod session;
mod users;
mod watches;
mod workload;

pub use self::channel::Received;
pub use self::http2::Http2Client;

use raftkv_base::limits::ETCD_LEVEL;
use raftkv_base::lowered;

use self::informer::Informer;
pub use self::ledger::EtcdLedger;
use self::prelude::*;
use self::session::EtcdSession;
use self::workload::{ESSENTIAL_METHODS, EtcdWorkload};
use super::EventHandler;

/// The agents from this number on are of this kind.
pub const FIRST_ETCD_AGENT: usize = 50;
const OPEN_CALLS_MAX: usize = 3;
const BURST_STEPS: u64 = 8;

enum EtcdJob {
    Writer,
    /// A writer sends lists and puts in quick succession, so that a put lands between two slices of a list. With the remaining steps.
    Burst(u64),
    Informer(Box<Informer>),
    /// After the faults, with the number of essential methods that have answered.
    Finishing(usize),
    Done,
}

pub struct EtcdAgent {
    who: usize,
    job: EtcdJob,
    session: Option<EtcdSession>,
}

impl EtcdAgent {
    pub fn start_all(world: &mut World) {
        let informer = || EtcdJob::Informer(Box::default());
        let jobs = [EtcdJob::Writer, EtcdJob::Writer, informer(), informer()];
        for (who, job) in (FIRST_ETCD_AGENT..).zip(jobs) {
            let agent = EtcdAgent { who, job, session: None };
            agent.rest(world);
            world.agents.insert(who, Box::new(agent));
        }
    }

    fn rest(&self, world: &mut World) {
        let pause = match self.job {
            EtcdJob::Writer if world.random.one_in(3) => world.random.below(10 * MILLI),
            EtcdJob::Burst(_) => world.random.skewed(MILLI / 2, 30 * MILLI),
            EtcdJob::Finishing(_) => 20 * MILLI,
            _ => world.random.within(10 * MILLI, 400 * MILLI),
        };
        world.set_timer(Timer::Agent(self.who), pause);
    }

    fn hang_up(&mut self, world: &mut World) {
        if let Some(session) = self.session.take() {
            world.close_to_server(session.channel.conn);
        }
        if let EtcdJob::Informer(informer) = &mut self.job {
            informer.on_stream_lost();
        }
    }

    fn connect(&self, world: &mut World) -> EtcdSession {
        let (dialect, lifetime_max) = match self.job {
            EtcdJob::Writer if world.random.one_in(4) => (Dialect::Gateway, 3 * SECOND),
            EtcdJob::Writer => (Dialect::Grpc, 4 * SECOND),
            _ => (Dialect::Grpc, 15 * SECOND),
        };
        let lifetime = world.random.below(lifetime_max);
        let user = if world.faults_are_on { EtcdUser::draw(world) } else { EtcdUser::ROOT };
        EtcdSession::open(world, self.who, user, dialect, lifetime)
    }

    fn choose_job_after_faults(&mut self, world: &mut World) {
        self.job = match self.job {
            EtcdJob::Writer | EtcdJob::Burst(_) if world.checks.etcd.first_revision.is_some() => EtcdJob::Finishing(0),
            EtcdJob::Finishing(..ESSENTIAL_METHODS) if world.phase == Phase::Liveness => return,
            _ => EtcdJob::Done,
        };
        self.hang_up(world);
    }
}

impl EventHandler for EtcdAgent {
    fn is_content(&self) -> bool {
        matches!(self.job, EtcdJob::Done)
    }

    fn on_wake(&mut self, world: &mut World) -> Verdict {
        let awaits_answer = self.session.as_ref().is_some_and(|session| session.awaits_answer(world));
        if !world.faults_are_on && !awaits_answer {
            self.choose_job_after_faults(world);
        }
        if self.is_content() {
            return Ok(());
        }
        self.rest(world);
        self.session.as_mut().map_or(Ok(()), |session| session.check_waits(world))?;
        if world.is_silent_phase() || !world.has_its_users() || world.checks.level < ETCD_LEVEL {
            return Ok(());
        }
        world.checks.etcd.first_revision.get_or_insert(signed(world.checks.model.revision()));
        let stays = matches!(&self.job, EtcdJob::Informer(informer) if informer.awaits_end_of_stream());
        if !stays && !awaits_answer && self.session.as_ref().is_some_and(|session| session.is_over(world.now)) {
            self.hang_up(world);
        }
        let mut session = self.session.take().unwrap_or_else(|| self.connect(world));
        match &mut self.job {
            EtcdJob::Writer if !world.faults_are_on => session.channel.flush(world),
            EtcdJob::Writer if begins_burst(world, &session) => {
                session.is_patient = true;
                self.job = EtcdJob::Burst(BURST_STEPS);
            }
            EtcdJob::Writer => write(world, &mut session),
            EtcdJob::Burst(0) => self.job = EtcdJob::Writer,
            EtcdJob::Burst(steps) => {
                *steps -= 1;
                put_and_list(world, &mut session);
            }
            EtcdJob::Informer(informer) => informer.act(world, &mut session)?,
            EtcdJob::Finishing(answered) if session.open_calls() == 0 => {
                let request = EtcdWorkload::new(world, &session.user).essentials().into_iter().nth(*answered);
                session.call(world, request.expect("a method is left"), None);
            }
            EtcdJob::Finishing(_) | EtcdJob::Done => {}
        }
        self.session = Some(session);
        Ok(())
    }

    fn on_input(&mut self, world: &mut World, conn: u32, received: &SocketInput) -> Verdict {
        let Some(session) = self.session.as_mut().filter(|session| session.channel.conn == conn) else { return Ok(()) };
        let SocketInput::Bytes(bytes) = received else {
            self.hang_up(world);
            return Ok(());
        };
        for (stream, received) in session.channel.on_bytes(bytes) {
            match &mut self.job {
                EtcdJob::Writer | EtcdJob::Burst(_) | EtcdJob::Done => {
                    drop(session.on_received(world, stream, received)?)
                }
                EtcdJob::Finishing(answered) => {
                    if let Some(ended) = session.on_received(world, stream, received)? {
                        *answered +=
                            usize::from(ended.result.err().is_none_or(|status| !status.is_about_cluster(world)));
                    }
                }
                EtcdJob::Informer(informer) => informer.on_received(world, session, stream, received)?,
            }
        }
        // Within a burst, an upload continues only with the next step. So later uploads wait for their admission meanwhile.
        if session.channel.dialect() == Dialect::Grpc && !matches!(self.job, EtcdJob::Burst(1..)) {
            session.channel.flush(world);
        }
        Ok(())
    }
}

/// Only a connection that has written before is worth a burst.
fn begins_burst(world: &mut World, session: &EtcdSession) -> bool {
    let has_small_steps = lowered!("slice_visits_max", usize::MAX) <= SHARED_KEYS.len()
        || lowered!("stream_window_bytes", usize::MAX) < usize::MAX;
    let one_in = if has_small_steps { 2 } else { 32 };
    session.channel.dialect() == Dialect::Grpc
        && session.open_calls() == 0
        && session.written > 0
        && world.random.one_in(one_in)
}

/// One step of a burst. It may cancel an earlier call, while that call runs or waits for memory.
fn put_and_list(world: &mut World, session: &mut EtcdSession) {
    if world.random.one_in(3) {
        session.cancel_any_call(world);
    }
    for _ in 0..world.random.skewed(1, 2) {
        for request in EtcdWorkload::new(world, &session.user).put_and_list() {
            session.call(world, request, None);
        }
    }
}

/// One step of a writer. It also reads, compacts, logs in, and uses leases and the lock.
fn write(world: &mut World, session: &mut EtcdSession) {
    session.end_calls(world);
    let dialect = session.channel.dialect();
    if dialect == Dialect::Grpc && !session.is_patient && world.random.one_in(16) {
        session.cancel_any_call(world);
    }
    let calls_max = if dialect == Dialect::Grpc { OPEN_CALLS_MAX } else { 1 };
    if session.open_calls() < calls_max {
        let request = EtcdWorkload::new(world, &session.user).request(dialect);
        let timeout_ms = world.random.one_in(4).then(|| world.random.skewed(1, 2000));
        session.call(world, request, timeout_ms);
    }
}
