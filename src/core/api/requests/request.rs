//! Requests and replies.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_base::{LeaseId, LogIndex, NodeId, Revision, Role, SessionId, Term};

use crate::access::{Credentials, Identity, Secret};
use crate::requests::redis::ScriptCall;
use crate::{
    ActionResult, ChangePage, Error, ErrorCode, Found, Handling, ImageChunk, Latency, LeaseCommand, LeaseResult,
    LogPage, LogPoll, MemberChange, MemberList, NodeLoad, Report, Scan, ScanPage, SlowCommand, SlowList, StoredData,
    TimeLeft, Timeline, TraceCommand, Transaction, TransactionResult, WatchPoll,
};
use crate::{Instruction, Operation, Routine, RoutineResult, WriteGroup, Written};

/// A client's request to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// A single write. It takes effect at a new revision.
    Write(Operation),
    /// A list of writes. They take effect in this order at consecutive revisions, and no other write comes between
    /// them. An error holds for the whole list. A list has at most [`WRITES_MAX`] writes and [`WRITES_BYTES_MAX`]
    /// bytes.
    ///
    /// [`WRITES_MAX`]: raftkv_base::limits::WRITES_MAX
    /// [`WRITES_BYTES_MAX`]: raftkv_base::limits::WRITES_BYTES_MAX
    Writes(Vec<Operation>),
    /// Reads the value of a key. `None` as the revision reads the current value (linearizable). Otherwise the answer is
    /// the value at that revision, if the history has that revision or the key is unchanged since.
    Get { key: Bytes, revision: Option<Revision> },
    /// Lists the keys that start with `prefix` and come after the key `after`, in ascending order. Returns at most
    /// `limit` keys, or all keys with 0.
    List { prefix: Bytes, after: Option<Bytes>, limit: usize, revision: Option<Revision> },
    /// The status of the node that gets this request. It is never forwarded.
    Status,
    /// Makes the node that gets this request check its whole log and its snapshots for damage. The node answers at once
    /// with its status. [`Request::Status`] shows the progress.
    Scrub,
    /// How long each stage of a request takes in the node that gets this request. Its net thread answers, and never
    /// forwards this request.
    Latency,
    /// Makes the node that gets this request take a snapshot of its state at once, unless it has one that includes the
    /// log entry `at_least`. With 0, the snapshot must include all entries that the node has applied. The answer follows
    /// when the snapshot is durable. If that takes longer than a request may wait, the answer is
    /// [`ErrorCode::Timeout`], and the node continues. The same request then waits for the same snapshot. It is never
    /// forwarded.
    Snapshot { at_least: LogIndex },
    /// Begins an image of the keys that start with `prefix`: a copy that does not change while the cluster goes on. The
    /// answer is its first chunk. The image includes every write that was acknowledged before this request. The node
    /// that gets this request reads its own state, and never forwards the request.
    Image { prefix: Bytes },
    /// Asks for a chunk of an image that this node has begun. Chunks come in order. After a broken connection, a client
    /// may ask for the same chunk again. The number after the last chunk says that the client has stored the whole
    /// image durably. The node then forgets the image. The number `u32::MAX` releases the image at any time.
    ImageChunk { image: u64, chunk: u32 },
    /// The data that the node stores, and the space that they take. It is never forwarded.
    Storage,
    /// Facts about the node for a support archive. It is never forwarded.
    Report,
    /// The slow requests of the clients of the node that gets this request. It is never forwarded.
    Slow(SlowCommand),
    /// Begins or ends a trace of this connection's requests. Wait for each answer before the next request. Only a node's
    /// own port traces.
    Trace(TraceCommand),
    /// Changes the members of the cluster. The answer follows when the change is complete. `force`: also if the cluster can't
    /// write afterwards, as far as the leader knows.
    ChangeMembers { change: MemberChange, force: bool },
    /// The members of the cluster, as the leader sees them.
    Members,
    /// The leader hands over the lead to the voter `to`, or to the one that can lead soonest. The answer is the status of the
    /// node that has led until then. It follows when another node leads.
    Transfer { to: Option<NodeId> },
    /// Reads the value of a key at a revision of the history. Unlike [`Request::Get`], it refuses every trimmed revision.
    GetAt { key: Bytes, revision: Revision },
    /// Reads one page of a range, at `revision` or now. [`Scan::rest`] gives the scan for the next page.
    Scan { scan: Box<Scan>, revision: Option<Revision> },
    /// Runs a transaction. It goes through the log, even if it only reads.
    Transaction(Arc<Transaction>),
    /// Opens a session for [`Request::Once`]. It makes no revision.
    OpenSession,
    /// A write, a list of writes, a transaction or a lease command that takes effect once, however often it is sent. Each copy gets the answer
    /// of the first.
    Once { id: WriteId, write: Box<Request> },
    /// Grants, keeps or revokes a lease. It makes a revision only if it deletes keys.
    Lease(LeaseCommand),
    /// Reads how long a lease has left.
    LeaseTimeLeft(LeaseId),
    /// Reads how long a key has left.
    KeyTimeLeft(Bytes),
    /// One poll of a watch.
    Changes(Box<WatchPoll>),
    /// Changes or polls the set of watches of this connection.
    #[doc(hidden)]
    WatchSet(Box<crate::WatchSetCall>),
    /// A command of Redis or etcd.
    #[doc(hidden)]
    Routine(Arc<Routine>),
    /// Several writes that share one log entry. The answer is [`Outcome::WriteGroup`].
    #[doc(hidden)]
    WriteGroup(Box<WriteGroup>),
    /// Makes the later requests of this connection those of a user. After a failure, the connection keeps its user.
    Login(Box<Credentials>),
    /// Makes the hash of a new password, for a client of etcd.
    #[doc(hidden)]
    HashPassword(Secret),
    /// A script of Redis. The leader runs it, and logs only its effects.
    #[doc(hidden)]
    Script(Arc<ScriptCall>),
    /// Like [`Request::Image`], for the whole state with its sessions and its history. Later entries can be applied to it. The
    /// signing key of logins is blank.
    #[doc(hidden)]
    WholeImage,
    /// Like [`Request::Image`], but the expiries of the keys and the leases precede the records. The image is no backup.
    #[doc(hidden)]
    ExportImage { prefix: Bytes },
    /// Like [`Request::Image`], but the chunks together are a snapshot in etcd's format. The first chunks are empty. The snapshot
    /// records the Unix time `taken_ms` and the name of the cluster. With `may_be_stale`, the node gives its applied state without a
    /// leader's confirmation. Only the HTTP port sets that field, so frames lack it.
    #[doc(hidden)]
    EtcdImage { taken_ms: u64, cluster_name: String, may_be_stale: bool },
    /// Reads the committed log of the node that gets this request.
    #[doc(hidden)]
    Log(Box<LogPoll>),
    /// The node that gets this request asks the member `node`, and passes its answer on. The page needs this, because a browser
    /// may reach only one node.
    #[doc(hidden)]
    OfMember { node: NodeId, question: MemberRequest },
    /// The samples of the load of the node that gets this request, after the sample that ends at `after_ms`. If the node has
    /// no such sample, the answer begins with its oldest one.
    #[doc(hidden)]
    Load { after_ms: u64 },
    /// Like [`Request::Members`], and tells the leader that `node` waits until it can be stopped.
    #[doc(hidden)]
    MembersBeforeStop { node: NodeId },
    /// Like [`Request::ChangeMembers`], but the leader refuses with [`Outcome::ChangeRefused`].
    #[doc(hidden)]
    ChangeMembersWithReason { change: MemberChange, force: bool },
}

impl From<Instruction> for Request {
    fn from(root: Instruction) -> Request {
        Request::Routine(Arc::new(Routine::new(root)))
    }
}

impl Request {
    /// A linearizable read whose answer matters only for its revision.
    #[doc(hidden)]
    pub fn for_revision() -> Request {
        Request::Get { key: Bytes::from_static(b"\0revision"), revision: None }
    }

    /// Whether the request changes the state. A client may repeat any read. It must not repeat a write with an unknown
    /// outcome, except for [`Request::Once`].
    #[inline]
    pub fn is_write(&self) -> bool {
        self.describe().is_write()
    }

    /// Whether the request reads the state or the log of the node that gets it, so that no other node can answer.
    #[doc(hidden)]
    pub fn is_for_backup(&self) -> bool {
        matches!(
            self,
            Request::Image { .. }
                | Request::ExportImage { .. }
                | Request::WholeImage
                | Request::EtcdImage { .. }
                | Request::Log(_)
        )
    }

    /// Whether a session applies this write once, however often it is sent.
    #[doc(hidden)]
    pub fn is_numbered(&self) -> bool {
        matches!(self, Request::Once { .. }) || matches!(self, Request::WriteGroup(group) if group.is_numbered())
    }

    /// This write in a session, if there is an `id`.
    #[doc(hidden)]
    #[inline]
    pub fn numbered(self, id: Option<WriteId>) -> Request {
        match id {
            Some(id) => Request::Once { id, write: Box::new(self) },
            None => self,
        }
    }
}

/// The requests of [`Request::OfMember`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum MemberRequest {
    Status,
    Storage,
    Slow,
    Load { after_ms: u64 },
}

impl MemberRequest {
    pub fn request(self) -> Request {
        match self {
            MemberRequest::Status => Request::Status,
            MemberRequest::Storage => Request::Storage,
            MemberRequest::Slow => Request::Slow(SlowCommand::List),
            MemberRequest::Load { after_ms } => Request::Load { after_ms },
        }
    }
}

/// Names one write of a client session, and serves as its idempotency key.
///
/// The cluster stores the write's result under this id, and answers each retry with that result. Retries are therefore
/// idempotent, and the write has exactly-once semantics while the cluster knows the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteId {
    pub session: SessionId,
    /// 1 or more. Each write of the session has its own number, and keeps it when it is sent again.
    pub number: u64,
    /// The client will never again send a number up to this one, so the cluster forgets their results. Less than `number`.
    pub confirmed: u64,
}

/// Reads `session:number`, and confirms nothing.
impl FromStr for WriteId {
    type Err = String;

    fn from_str(text: &str) -> Result<WriteId, String> {
        let numbers = text.split_once(':').and_then(|(id, number)| id.parse().ok().zip(number.parse().ok()));
        let id = numbers.map(|(id, number)| WriteId { session: SessionId(id), number, confirmed: 0 });
        id.ok_or_else(|| "write the id of the session, a colon, and the number of the write".to_string())
    }
}

/// The action of a node that gets a client's request but does not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IfNotLeading {
    /// Passes it on to the leader.
    Forward,
    /// Answers [`ErrorCode::NotLeader`].
    Refuse,
    /// Answers a read itself, after the leader has told it how far to apply the log. Passes all other requests on to
    /// the leader.
    Read,
}

/// The nodes that may answer a read. The read is linearizable in both cases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadBy {
    #[default]
    Leader,
    /// Any node that gets the read.
    Any,
}

impl FromStr for ReadBy {
    type Err = String;

    fn from_str(text: &str) -> Result<ReadBy, String> {
        match text {
            "leader" => Ok(ReadBy::Leader),
            "any" => Ok(ReadBy::Any),
            _ => Err("use leader or any".to_string()),
        }
    }
}

impl ReadBy {
    /// The instruction for a node that gets `request` but does not lead.
    #[inline]
    pub fn if_not_leading(self, request: &Request) -> IfNotLeading {
        match request.describe().handling {
            Handling::Read if self == ReadBy::Any => IfNotLeading::Read,
            Handling::LocalRead => IfNotLeading::Read,
            Handling::Read
            | Handling::TimedRead
            | Handling::Write
            | Handling::UnnumberedWrite
            | Handling::ChangeMembers
            | Handling::ListMembers
            | Handling::AboutNode => IfNotLeading::Forward,
        }
    }
}

/// A [`Reply`] without its leader.
#[doc(hidden)]
pub type ReplyResult = Result<Outcome, Error>;

/// The answer to one request. Each request gets exactly one, and answers have the order of the connection's requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub result: Result<Outcome, Error>,
    /// The leader, if the answering node knows it. The client can connect to it directly.
    pub leader: Option<Leader>,
}

impl Reply {
    pub fn refused(code: ErrorCode, message: impl Into<String>, leader: Option<Leader>) -> Reply {
        Reply { result: Err(Error::new(code, message)), leader }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    pub id: NodeId,
    /// `HOST:PORT`, the same for clients and peers. Empty if it is unknown.
    pub address: Arc<str>,
}

/// The result of a request. `revision` is the revision of the state that the result describes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The key now has the value.
    Put {
        revision: Revision,
    },
    /// The key is absent now. `existed` tells whether it was there before. The delete of an absent key makes a new
    /// revision, too.
    Deleted {
        revision: Revision,
        existed: bool,
    },
    /// All writes of a list took effect, at consecutive revisions. `revision` belongs to the last write.
    Writes {
        revision: Revision,
        written: Vec<Written>,
    },
    /// `found` is `None` if the key is absent.
    Value {
        revision: Revision,
        found: Option<Found>,
    },
    /// One page of keys, atomic at `revision`. `more` tells whether other keys follow after the last one.
    Keys {
        revision: Revision,
        keys: Vec<Bytes>,
        more: bool,
    },
    /// In a box, so that it does not enlarge all other answers.
    Status(Box<Status>),
    Latency(Box<Latency>),
    /// The node has a durable snapshot of the state at `revision`.
    Snapshot {
        revision: Revision,
        /// The last log entry that the snapshot includes.
        index: LogIndex,
        /// The size of the file.
        bytes: u64,
        /// The number of keys in the snapshot.
        keys: u64,
    },
    ImageChunk(Box<ImageChunk>),
    Storage(Box<StoredData>),
    Report(Box<Report>),
    Slow(Box<SlowList>),
    /// One timeline for each traced request. Empty at the beginning of a trace.
    Trace(Vec<Timeline>),
    Members(Box<MemberList>),
    /// One page of a scan, atomic at `revision`.
    Scanned {
        revision: Revision,
        page: Box<ScanPage>,
    },
    Transaction(Box<TransactionResult>),
    /// The id of a new session.
    Session {
        revision: Revision,
        id: SessionId,
    },
    Lease {
        revision: Revision,
        result: LeaseResult,
    },
    /// `None`: the key is absent or permanent, or the lease has expired or was revoked.
    TimeLeft {
        revision: Revision,
        left: Option<TimeLeft>,
    },
    /// The node has further changes if [`ChangePage::next`] is not after `revision`.
    Changes {
        revision: Revision,
        page: Box<ChangePage>,
    },
    #[doc(hidden)]
    WatchSet {
        revision: Revision,
        page: Box<crate::WatchSetPage>,
    },
    #[doc(hidden)]
    Routine(Box<RoutineResult>),
    /// One result for each write of a write group, in order. An error in place of this outcome holds for all its writes.
    #[doc(hidden)]
    WriteGroup(Vec<Result<Outcome, Error>>),
    /// The identity is anonymous if the login has no effect, as in a cluster without users.
    /// A client gets only the user's name and home.
    #[doc(hidden)]
    LoggedIn(Arc<Identity>),
    #[doc(hidden)]
    Hashed(Secret),
    /// The answer in Redis's protocol.
    #[doc(hidden)]
    Script(Bytes),
    #[doc(hidden)]
    Log(Box<LogPage>),
    #[doc(hidden)]
    Load(Box<NodeLoad>),
    /// Answers only [`Request::ChangeMembersWithReason`].
    #[doc(hidden)]
    ChangeRefused(Box<crate::RefusedChange>),
}

impl Outcome {
    /// The result of a transaction that has run a single action.
    #[doc(hidden)]
    pub fn only_result(&self) -> Option<&ActionResult> {
        let Outcome::Transaction(transaction) = self else { return None };
        transaction.results.first().filter(|_| transaction.results.len() == 1)
    }
}

impl Written {
    /// The same answers as for single writes. `revision` belongs to the last write of the list.
    pub fn each(written: &[Written], revision: Revision) -> impl Iterator<Item = Outcome> {
        let later = (0..written.len() as u64).rev();
        written.iter().zip(later).map(move |(written, later)| {
            let revision = Revision(revision.0.saturating_sub(later));
            match *written {
                Written::Put => Outcome::Put { revision },
                Written::Deleted { existed } => Outcome::Deleted { revision, existed },
            }
        })
    }
}

/// The status of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub id: NodeId,
    pub cluster: String,
    pub role: Role,
    pub term: Term,
    pub leader: Option<Leader>,
    pub commit: LogIndex,
    pub applied: LogIndex,
    pub last: LogIndex,
    pub revision: Revision,
    pub keys: u64,
    /// Digest of the state at `applied`. Nodes with the same `applied` have the same digest.
    pub digest: u64,
    pub peers: Vec<PeerStatus>,
    /// The problems of this node, and what the node does about them. Empty for a healthy node.
    pub problems: Vec<String>,
    pub scrub: ScrubStatus,
    pub version: String,
    pub uptime: Duration,
    /// Whether this node leads, and answers reads without asking the other nodes.
    pub holds_lease: bool,
}

impl Status {
    /// Stands for the id in [`Status::cluster`] while the node knows none.
    #[doc(hidden)]
    pub const UNFORMED: &str = "(not formed yet)";

    /// The two parts of [`Status::cluster`]. The id is `None` while the node knows none.
    #[doc(hidden)]
    pub fn cluster_name_and_id(&self) -> (&str, Option<&str>) {
        let (name, id) = self.cluster.split_once(' ').unwrap_or((&self.cluster, ""));
        (name, Some(id).filter(|id| !id.ends_with(Status::UNFORMED)))
    }
}

/// The progress of the node's search for damage in its log and its snapshots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubStatus {
    /// How often the node has read all of them since it started.
    pub passes: u64,
    /// Bytes that the current search has read. Equal to `bytes_total` if there is none.
    pub bytes_done: u64,
    pub bytes_total: u64,
    /// The number of damaged locations that the node has found since it started. Those found by the start itself count,
    /// too.
    pub damaged: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub id: NodeId,
    pub address: Arc<str>,
    /// Why there is no connection to the peer; empty if there is one. Only the leader notices a peer that is connected
    /// but silent.
    pub down_because: String,
    /// The last log entry that the leader knows to be on the peer's disk. `None` if the answering node does not lead.
    pub matched: Option<LogIndex>,
    /// Whether the peer counts in a majority. `false` if its data directory is not the one that the cluster knows.
    pub counted: bool,
}
