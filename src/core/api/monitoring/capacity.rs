//! The limits at which a node refuses clients that have done nothing wrong. The operator must learn of each such refusal.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CapacityLimit {
    Connections,
    HttpConnections,
    /// The share of the HTTP port's connections that may wait for any time.
    HttpWatches,
    /// The share of one address in the connections that have shown no certificate yet.
    Address,
    OpenFiles,
    Buffers,
    Requests,
    /// The watches of one set or stream, and the memory of all sets.
    Watches,
    /// The queues of requests for the log, for a link to a peer, for the next leader, and for the worker of scripts.
    Queues,
    /// The queue of passwords that wait for their check.
    Logins,
    /// The requests of one user in a second.
    UserRate,
}

impl CapacityLimit {
    pub const ALL: [CapacityLimit; 11] = {
        use CapacityLimit::*;
        [
            Connections,
            HttpConnections,
            HttpWatches,
            Address,
            OpenFiles,
            Buffers,
            Requests,
            Watches,
            Queues,
            Logins,
            UserRate,
        ]
    };
}
