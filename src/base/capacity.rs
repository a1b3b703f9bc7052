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
}

impl CapacityLimit {
    pub const ALL: [CapacityLimit; 8] = {
        use CapacityLimit::*;
        [Connections, HttpConnections, HttpWatches, Address, OpenFiles, Buffers, Requests, Watches]
    };
}
