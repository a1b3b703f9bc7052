//! Where a request comes from, so that its reply finds the way back.

use std::net::{IpAddr, Ipv6Addr};

use raftkv_api::access::Caller;

use super::RedisMark;
use crate::charge::Charge;

/// Identifies one connection within its event loop. Each use of a slot has a new generation, so that a reply to a closed
/// connection never reaches the next connection in the same slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId {
    pub slot: u32,
    pub generation: u32,
}

impl ConnectionId {
    #[inline]
    pub fn number(self) -> u64 {
        u64::from(self.generation) << 32 | u64::from(self.slot)
    }
}

/// Identifies one request of multiplexed connections within its event loop. Its slot is reused like that of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestHandle {
    pub slot: u32,
    pub generation: u32,
}

/// Names one event loop of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LoopId(pub u8);

impl LoopId {
    /// The first loop of the node's own port. The other loops of a port follow its first one.
    pub const FIRST: LoopId = LoopId(0);
    /// The first loop of the HTTP port.
    pub const FIRST_OF_HTTP: LoopId = LoopId(128);
}

/// The receiver of a reply. Consensus keeps the order of requests with the same address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReplyAddress {
    /// An ordered connection, or an embedded client.
    Connection(LoopId, ConnectionId),
    /// The calls of multiplexed connections that share one request.
    Multiplexed(LoopId, RequestHandle),
    /// The reads that a loop holds until consensus confirms this node's state. Consensus must not forward the request,
    /// because another node's reply says nothing about this node's state.
    Confirmation(LoopId),
}

impl ReplyAddress {
    /// The address of a connection in a node with one event loop, or with none.
    #[inline]
    pub const fn from_connection(connection: ConnectionId) -> ReplyAddress {
        ReplyAddress::Connection(LoopId::FIRST, connection)
    }

    #[inline]
    pub fn loop_id(self) -> LoopId {
        use ReplyAddress::*;
        let (Connection(id, _) | Multiplexed(id, _) | Confirmation(id)) = self;
        id
    }

    /// `None`: the receiver is no ordered connection.
    #[inline]
    pub fn connection(self) -> Option<ConnectionId> {
        if let ReplyAddress::Connection(_, connection) = self { Some(connection) } else { None }
    }
}

const _: () = assert!(size_of::<Origin>() <= 64, "each layer copies the origin of each request");

/// The address for a request's reply, and the request's position among the requests with that address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    pub address: ReplyAddress,
    pub sequence: u64,
    /// The number of the client's requests that the net thread has joined into this one, or 1.
    pub requests: u16,
    /// For an ordered connection: the number that the node's limit on open requests has counted for them. The reply gives it back.
    pub admitted: u16,
    pub requester: Requester,
    pub in_flight: InFlightId,
    pub charge: Charge,
    /// The request is a read between writes of its connection, and the later writes don't wait for its reply. It travels like a write.
    pub is_interleaved: bool,
    /// A flush of Redis may delete the keys that a client of Redis writes.
    pub redis_mark: RedisMark,
}

/// A request's slot in its loop's table of requests in flight, which detects slow requests. The lowest bit says whether
/// the client traces the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InFlightId(u32);

impl InFlightId {
    /// The request has no slot. This is the least id.
    pub const NONE: InFlightId = InFlightId(0);

    pub fn new(slot: u32, is_traced: bool) -> InFlightId {
        InFlightId((slot + 1) << 1 | u32::from(is_traced))
    }

    pub fn slot(self) -> Option<u32> {
        (self.0 >> 1).checked_sub(1)
    }

    pub fn is_traced(self) -> bool {
        self.0 & 1 == 1
    }
}

/// The requests of one call are numbered. This number marks the request with which a failed call cleans up, for example
/// by removing its key from the queue of a lock.
pub const CLEAN_UP_PART: u16 = u16::MAX;

/// The client behind a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Requester {
    pub caller: Caller,
    /// An IPv4 address is stored as a mapped IPv6 address. The address is unspecified if the client is in this process,
    /// or if its address does not matter.
    address: Ipv6Addr,
}

impl Requester {
    pub const ANONYMOUS: Requester = Requester::local(Caller::ANONYMOUS);

    pub const fn local(caller: Caller) -> Requester {
        Requester { caller, address: Ipv6Addr::UNSPECIFIED }
    }

    pub fn new(caller: Caller, address: IpAddr) -> Requester {
        let address = match address {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        Requester { caller, address }
    }

    pub fn address(self) -> IpAddr {
        self.address.to_canonical()
    }
}

impl Origin {
    /// Like [`Origin::new`], with [`ReplyAddress::from_connection`].
    #[inline]
    pub fn single(connection: ConnectionId, sequence: u64) -> Origin {
        Origin::new(ReplyAddress::from_connection(connection), sequence)
    }

    /// The origin of one request from an anonymous client.
    #[inline]
    pub fn new(address: ReplyAddress, sequence: u64) -> Origin {
        Origin {
            address,
            sequence,
            requests: 1,
            admitted: 1,
            requester: Requester::ANONYMOUS,
            in_flight: InFlightId::NONE,
            charge: Charge::NONE,
            is_interleaved: false,
            redis_mark: RedisMark::NONE,
        }
    }

    /// The least origin of the same connection. In a sorted map, the range from it to `self` holds the connection's
    /// earlier requests.
    pub fn first_of_connection(self) -> Origin {
        // The fields are compared in their order, and each real origin has at least one request.
        Origin { sequence: 0, requests: 0, ..self }
    }
}
