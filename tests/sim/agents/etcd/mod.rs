//! The agents that use etcd's interface, as Kubernetes and other programs do. They talk to the production code of the HTTP port
//! on any node, and share their keys with the other clients. They stop when the faults end.
//!
//! | file | content |
//! |---|---|
//! | `requests`, `workload` | the requests; their random choice |
//! | `informer` | the agent that lists and watches |
//! | `session`, `channel` | the open calls of a connection; its transport |
//! | `http2`, `gateway` | the two transports |
//! | `semantics` | the answers and the effects that etcd's service KV must have |
//! | `outset` | the facts at the start of a call |
//! | `calls`, `leases`, `watches` | judge the answers |
//! | `users` | the rights and the homes of limited users |
//! | `ledger` | judges each write in the model, with or without an answer |

mod calls;
mod channel;
mod gateway;
mod http2;
mod informer;
mod leases;
mod ledger;
mod outset;
mod requests;
mod semantics;
mod session;
mod users;
mod watches;
mod workload;

use raftkv_base::limits::ETCD_LEVEL;
use raftkv_etcd::Dialect;

use self::informer::Informer;
pub use self::ledger::EtcdLedger;
use self::semantics::signed;
use self::session::EtcdSession;
use self::users::EtcdUser;
use self::workload::EtcdWorkload;
use crate::chance::Chance;
use crate::checkers::Verdict;
use crate::client::Parcel;
use crate::plan::{MILLI, SECOND};
use crate::world::{Event, World};

/// The agents from this number on are of this kind.
pub const FIRST_ETCD_AGENT: usize = 50;
const OPEN_CALLS_MAX: usize = 3;

enum EtcdJob {
    Writer,
    Informer(Box<Informer>),
}

pub struct EtcdAgent {
    who: usize,
    job: EtcdJob,
    session: Option<EtcdSession>,
}

impl EtcdAgent {
    pub fn start_all(world: &mut World) -> Vec<EtcdAgent> {
        let informer = || EtcdJob::Informer(Box::default());
        let jobs = [EtcdJob::Writer, EtcdJob::Writer, informer(), informer()];
        let agents = (FIRST_ETCD_AGENT..).zip(jobs).map(|(who, job)| EtcdAgent { who, job, session: None });
        agents.inspect(|agent| agent.rest(world)).collect()
    }

    fn rest(&self, world: &mut World) {
        let pause = match self.job {
            EtcdJob::Writer if world.random.below(3) == 0 => world.random.below(10 * MILLI),
            _ => world.random.within(10 * MILLI, 400 * MILLI),
        };
        world.schedule(pause, Event::AgentWake { agent: self.who, wake: 0 });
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
            EtcdJob::Writer if world.random.below(4) == 0 => (Dialect::Gateway, 3 * SECOND),
            EtcdJob::Writer => (Dialect::Grpc, 4 * SECOND),
            EtcdJob::Informer(_) => (Dialect::Grpc, 15 * SECOND),
        };
        let lifetime = world.random.below(lifetime_max);
        let user = EtcdUser::draw(world).filter(|_| world.random.below(3) > 0).unwrap_or(EtcdUser::ROOT);
        EtcdSession::open(world, self.who, user, dialect, lifetime)
    }

    pub fn on_wake(&mut self, world: &mut World) {
        if !world.faults_are_on {
            return self.hang_up(world);
        }
        self.rest(world);
        if !world.has_its_users() || world.checks.level < ETCD_LEVEL {
            return;
        }
        world.checks.etcd.first_revision.get_or_insert(signed(world.checks.model.revision()));
        if self.session.as_ref().is_some_and(|session| session.is_over(world.now)) {
            self.hang_up(world);
        }
        let mut session = self.session.take().unwrap_or_else(|| self.connect(world));
        match &mut self.job {
            EtcdJob::Writer => write(world, &mut session),
            EtcdJob::Informer(informer) => informer.act(world, &mut session),
        }
        self.session = Some(session);
    }

    pub fn on_parcel(&mut self, world: &mut World, conn: u32, parcel: &Parcel) -> Verdict {
        let Some(session) = self.session.as_mut().filter(|session| session.channel.conn == conn) else { return Ok(()) };
        let Parcel::Bytes(bytes) = parcel else {
            self.hang_up(world);
            return Ok(());
        };
        for (stream, received) in session.channel.on_bytes(bytes) {
            match &mut self.job {
                EtcdJob::Writer => drop(session.on_received(world, stream, received)?),
                EtcdJob::Informer(informer) => informer.on_received(world, session, stream, received)?,
            }
        }
        Ok(())
    }
}

/// One step of a writer. It also reads, compacts, and uses leases.
fn write(world: &mut World, session: &mut EtcdSession) {
    let dialect = session.channel.dialect();
    if dialect == Dialect::Grpc && world.random.below(16) == 0 {
        session.cancel_last_call(world);
    }
    let calls_max = if dialect == Dialect::Grpc { OPEN_CALLS_MAX } else { 1 };
    if session.open_calls() < calls_max {
        let request = EtcdWorkload::of(world, &session.user).request(dialect);
        let timeout_ms = (world.random.below(4) == 0).then(|| world.random.skewed(1, 2000));
        session.call(world, request, timeout_ms);
    }
}
