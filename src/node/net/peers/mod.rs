//! This node's connections to and from its peers, which carry the messages of consensus and the forwarded requests.
//!
//! A *link* is a connection between two nodes. It begins with a handshake, in which the connecting node identifies
//! itself with a *hello*.
//!
//! [`Peers`] runs on the first event loop of the node's own port. The other loops have no peers. It reads and writes the sockets, and
//! applies the rules of TLS. All other decisions belong to [`Links`].
//!
//! | file | content | pure |
//! |---|---|---|
//! | `links`, `link_queue` | the decisions about links; the queue of a link | yes |
//! | `handshake` | the checks of a hello, and of its reply | yes |
//! | `own_view` | the peer URLs to use while this node joins; this node's address after a change of its URL | yes |
//! | `addresses` | the addresses of a peer | yes |
//! | `duplicates` | the choice between two processes with one node id | yes |
//! | `sockets` | carries out the decisions | |
//! | `outbound`, `inbound` | the sockets on which this node sends; those on which peers send | |
//! | `credit` | the backpressure on peers | |
//! | `certification` | the rules of TLS | |
//! | `dial` | the pauses between attempts | |
//! | `query` | the hello that asks for the members | |
//! | `invariants` | checks the links against the table of connections, in tests | |

pub(crate) mod addresses;
mod certification;
mod credit;
pub(crate) mod dial;
mod duplicates;
pub(crate) mod handshake;
mod inbound;
#[cfg(any(test, feature = "mutants"))]
mod invariants;
pub(crate) mod link_queue;
pub(crate) mod links;
mod outbound;
mod own_view;
pub(crate) mod query;
mod sockets;

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Instant;

use raftkv_base::Member;
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{Deliver, KnownMembers, PeerCredit};

use crate::connections::{ConnectionTable, earliest};
use crate::peers::credit::InboundCredit;
use crate::peers::links::{LinkSettings, Links};
use crate::peers::sockets::{SocketHost, Sockets};
use crate::port::PortHandles;
use crate::tls::TlsPolicy;
use crate::{Mailbox, Me, NetLimits};

pub struct Peers {
    pub links: Links,
    host: SocketHost,
    limits: Arc<NetLimits>,
    shared: Arc<SharedState>,
    tls: TlsPolicy,
    credit: InboundCredit,
    /// The buffer for one read. All peers share it.
    chunk: Vec<u8>,
}

impl Peers {
    pub fn new(me: Me, port: &PortHandles, mailbox: Mailbox, credit: PeerCredit, seed: u64) -> Peers {
        let host = SocketHost::new(Arc::clone(&port.network), mailbox, port.clock);
        let settings = LinkSettings {
            me,
            limits: Arc::clone(&port.limits),
            shared: Arc::clone(&port.shared),
            redis: Arc::clone(&port.redis),
            roster: port.roster.clone(),
            process: NonZeroU64::MIN | port.network.draw_process_nonce(),
            seed,
        };
        Peers {
            links: Links::new(settings, host.moment_of(raftkv_clock::instant())),
            host,
            limits: Arc::clone(&port.limits),
            shared: Arc::clone(&port.shared),
            tls: port.tls.clone(),
            credit: InboundCredit::new(credit, port.limits.peer_credit_bytes_max),
            chunk: vec![0; port.limits.read_chunk_bytes],
        }
    }

    /// The links, and the argument for their events.
    #[inline(always)]
    pub fn with_sockets<'a>(
        &'a mut self,
        table: &'a mut ConnectionTable,
        consensus: &'a mut dyn Deliver,
    ) -> (&'a mut Links, Sockets<'a>) {
        (&mut self.links, Sockets { host: &self.host, table, consensus })
    }

    pub fn credit(&mut self) -> &mut InboundCredit {
        &mut self.credit
    }

    /// The next time at which the loop must serve the peers, even if no event arrives.
    #[inline]
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        earliest(self.links.deadline().map(|moment| self.host.instant_of(moment)), self.credit.deadline(now))
    }

    /// Updates the links, and checks the certificates of the peers against their new addresses.
    pub fn on_set_members(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, known: KnownMembers) {
        #[cfg(feature = "mutants")]
        crate::inspection::report(crate::inspection::LoopStep::MembersSet);
        let (links, mut io) = self.with_sockets(table, consensus);
        if !links.on_set_members(&mut io, known) {
            return;
        }
        let peers: Vec<Member> = links.me().peers().cloned().collect();
        for peer in peers {
            self.certify_again(table, consensus, peer.id, &peer.address);
        }
    }
}
