//! The recorded operations of a run: their clients, times and outcomes.

use bytes::Bytes;

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    Put {
        key: Bytes,
        value: Bytes,
    },
    Delete {
        key: Bytes,
    },
    Get {
        key: Bytes,
    },
    /// The keys that start with `prefix` and come after `after`, in ascending order. `limit` is their maximum; 0: no
    /// limit.
    List {
        prefix: Bytes,
        after: Option<Bytes>,
        limit: usize,
    },
}

impl Operation {
    pub fn is_write(&self) -> bool {
        matches!(self, Operation::Put { .. } | Operation::Delete { .. })
    }
}

/// The content of an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Put,
    Deleted {
        existed: bool,
    },
    Value(Option<Bytes>),
    /// `more`: further keys follow the last one. A page may be shorter than its limit and still have `more`, since a
    /// store may bound its pages in other ways too.
    Keys {
        keys: Vec<Bytes>,
        more: bool,
    },
}

/// One operation, which is one line of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub client: u64,
    pub invoked_ns: u64,
    /// `None`: no answer came.
    pub completed_ns: Option<u64>,
    pub operation: Operation,
    /// `None`: the operation failed if `completed_ns` is there, and is open otherwise.
    pub outcome: Option<Outcome>,
    /// The store's revision after a write, or at a read, if it is known.
    pub revision: Option<u64>,
}

impl Record {
    /// The time and the content of the answer.
    pub(crate) fn answer(&self) -> Option<(u64, &Outcome)> {
        self.completed_ns.zip(self.outcome.as_ref())
    }

    /// Whether this is a write without an answer. It may have taken effect, or may still do so.
    pub(crate) fn is_open_write(&self) -> bool {
        self.completed_ns.is_none() && self.operation.is_write()
    }
}

/// Identifies an operation of one history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Id(usize);

/// The operations of a run. The calls must come in the order of the events.
#[derive(Clone, Debug, Default)]
pub struct History {
    records: Vec<Record>,
    last_ns: u64,
}

impl History {
    pub fn new() -> History {
        History::default()
    }

    /// Records the start of an operation. The operation is open until it completes or fails.
    pub fn invoke(&mut self, client: u64, at_ns: u64, operation: Operation) -> Id {
        let invoked_ns = self.moment(at_ns);
        let record = Record { client, invoked_ns, completed_ns: None, operation, outcome: None, revision: None };
        self.records.push(record);
        Id(self.records.len() - 1)
    }

    /// Records the answer of an operation. An operation ends only once, which is asserted.
    pub fn complete(&mut self, id: Id, at_ns: u64, outcome: Outcome, revision: Option<u64>) {
        let completed_ns = self.moment(at_ns);
        let record = &mut self.records[id.0];
        assert!(record.completed_ns.is_none(), "answered twice: {record}");
        record.completed_ns = Some(completed_ns);
        record.outcome = Some(outcome);
        record.revision = revision;
    }

    /// Records that an operation had no effect and never will have one.
    pub fn fail(&mut self, id: Id, at_ns: u64) {
        let completed_ns = self.moment(at_ns);
        let record = &mut self.records[id.0];
        assert!(record.completed_ns.is_none(), "answered twice: {record}");
        record.completed_ns = Some(completed_ns);
    }

    /// Adds an operation of another history, with its own times.
    pub fn push(&mut self, record: Record) {
        self.records.push(record);
    }

    pub fn records(&self) -> &[Record] {
        &self.records
    }

    /// A simulation can have several events at one instant. Each gets its own nanosecond here, since their order is
    /// known: a client that sends a request at the instant of an answer does so after the answer.
    fn moment(&mut self, at_ns: u64) -> u64 {
        self.last_ns = at_ns.max(self.last_ns + 1);
        self.last_ns
    }
}
