//! The network of a run. The nodes' event loops and the clients use the simulated kernel of `tests/sockets`.
//!
//! | file | content |
//! |---|---|
//! | `settings`, `certificates` | the limits, buffers and TLS that a seed draws; its certificates |
//! | `ports` | builds the event loops of a process, and ends them |
//! | `loop_thread`, `scheduling` | one loop on a simulated thread; when it runs, and where it is preempted |
//! | `exchange` | the events between the loops and the other threads, and what the checkers learn from them |
//! | `paths`, `messages`, `dialing`, `moves` | the faults of paths and connections; of single messages; of names; of addresses |
//! | `shown`, `stale_image_requests` | events as lines of the trace; a request that no frame can express |

mod certificates;
mod dialing;
mod exchange;
pub mod loop_thread;
mod messages;
mod moves;
mod paths;
mod ports;
mod scheduling;
mod settings;
mod shown;
pub mod stale_image_requests;

use std::net::{IpAddr, SocketAddr};

use raftkv_interthread::events::ToNet;
use raftkv_raft::Message;
pub use simulated_sockets::ProcessId;
use simulated_sockets::{Host, Kernel, PollId, SharedKernel};

use self::certificates::Authority;
use self::dialing::{Dialing, LookUp};
use self::messages::HeldMessages;
use self::paths::Paths;
pub use self::ports::{HTTP_PORT, NodeNet, OWN_PORT, build_loops, plain_config};
use self::scheduling::LoopScheduler;
pub use self::settings::PortSettings;
pub use self::shown::Brief;
use crate::prelude::*;

pub enum NetworkEvent {
    /// A loop may be due.
    Loop(PollId),
    /// A late message reaches the first loop of its sender.
    Message(ProcessId, Box<Message>),
    /// A slow look-up of a name ends.
    LookedUp(Box<LookUp>),
    /// A slow client reads again.
    ClientReads(u32),
}

/// Each slot has a machine, and all clients share one further machine.
pub struct Network {
    pub kernel: SharedKernel,
    pub paths: Paths,
    pub dialing: Dialing,
    /// `None`: the run has no TLS.
    pub authority: Option<Authority>,
    scheduler: LoopScheduler,
    held: HeldMessages,
    clients: ProcessId,
}

impl Network {
    pub fn new(plan: &Plan, random: &mut Random) -> Network {
        let kernel = Kernel::new(plan.slots() + 1, settings::kernel_settings(plan), random.split());
        let clients = ProcessId { at: plan.slots(), epoch: 0 };
        Network {
            paths: Paths::new(kernel.clone(), plan.slots()),
            dialing: Dialing::new(&kernel, clients),
            authority: plan.ports.tls.map(|_| Authority::new()),
            scheduler: LoopScheduler::default(),
            held: HeldMessages::default(),
            clients,
            kernel,
        }
    }

    /// The system calls of a client with this address.
    pub fn client_host(&self, ip: IpAddr) -> Host {
        Host { kernel: self.kernel.clone(), process: self.clients, ip, on_call: drop }
    }

    /// Lets the client at this address act as `user` without a certificate, if the run has no TLS.
    pub fn vouch_for(&mut self, client: SocketAddr, user: Option<&'static str>) {
        self.scheduler.context.dialing_users.extend(user.map(|user| (client, user)));
    }

    /// Call this after a change of the plan's delays.
    pub fn follow_plan(&self, plan: &Plan) {
        let (mut kernel, mut settings) = (self.kernel.lock(), settings::kernel_settings(plan));
        // A socket keeps its buffers when a longer delay returns.
        settings.buffer_bytes = settings.buffer_bytes.max(kernel.settings.buffer_bytes);
        kernel.settings = settings;
    }
}

impl World {
    pub fn process_in(&self, at: usize) -> ProcessId {
        ProcessId { at, epoch: self.nodes[at].epoch }
    }

    fn net(&mut self, at: usize) -> Option<&mut NodeNet> {
        self.nodes[at].running_mut().map(|running| &mut running.actors.net)
    }

    pub fn on_network_event(&mut self, event: NetworkEvent) -> Verdict {
        match event {
            NetworkEvent::Loop(poll) => return self.on_loop_timer(poll),
            NetworkEvent::Message(sender, message) => self.post_late(sender, ToNet::Send { message: *message }),
            NetworkEvent::LookedUp(look_up) => self.answer_look_up(&look_up),
            NetworkEvent::ClientReads(conn) => return self.end_client_stall(conn),
        }
        Ok(())
    }

    /// Runs the loops and the clients whose polls have got an event. Call this after each event of the world.
    pub fn serve_polls(&mut self) -> Verdict {
        loop {
            let Some(poll) = self.network.kernel.lock().next_woken() else { return Ok(()) };
            if poll == self.conns.poll_id { self.serve_client_sockets()? } else { self.on_loop_woken(poll)? }
        }
    }
}
