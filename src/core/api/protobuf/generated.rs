//! The messages of `proto/raftkv.proto`, as prost makes them. Not written by hand: after a change of that file run
//! `RAFTKV_REGENERATE=1 cargo test --test repository generated_code`.

/// A frame from or to a client. The fields below 16 belong to the original program, so its clients still work: they send
/// a text command in `command`, and get a text in `value`. New clients send typed requests, which use the fields from 16
/// on.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct RaftMessage {
    #[prost(enumeration = "raft_message::Type", tag = "1")]
    pub r#type: i32,
    /// The id of the node that answers. Clients send 0.
    #[prost(uint32, tag = "2")]
    pub sender_id: u32,
    #[prost(message, optional, tag = "14")]
    pub client_req: ::core::option::Option<ClientRequest>,
    #[prost(message, optional, tag = "15")]
    pub client_resp: ::core::option::Option<ClientResponse>,
}
/// Nested message and enum types in `RaftMessage`.
pub mod raft_message {
    #[derive(
        Clone,
        Copy,
        Debug,
        PartialEq,
        Eq,
        Hash,
        PartialOrd,
        Ord,
        ::prost::Enumeration
    )]
    #[repr(i32)]
    pub enum Type {
        Unspecified = 0,
        ClientRequest = 4,
        ClientResponse = 5,
    }
    impl Type {
        /// String value of the enum field names used in the ProtoBuf definition.
        ///
        /// The values are not transformed in any way and thus are considered stable
        /// (if the ProtoBuf definition does not change) and safe for programmatic use.
        pub fn as_str_name(&self) -> &'static str {
            match self {
                Self::Unspecified => "UNSPECIFIED",
                Self::ClientRequest => "CLIENT_REQUEST",
                Self::ClientResponse => "CLIENT_RESPONSE",
            }
        }
        /// Creates an enum from field names used in the ProtoBuf definition.
        pub fn from_str_name(value: &str) -> ::core::option::Option<Self> {
            match value {
                "UNSPECIFIED" => Some(Self::Unspecified),
                "CLIENT_REQUEST" => Some(Self::ClientRequest),
                "CLIENT_RESPONSE" => Some(Self::ClientResponse),
                _ => None,
            }
        }
    }
}
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct ClientRequest {
    /// A text command of the original program: `PUT key value`, `GET key`, `DELETE key` or `LIST`. Quotes have no special
    /// meaning.
    #[prost(bytes = "bytes", tag = "1")]
    pub command: ::prost::bytes::Bytes,
    /// The client chooses this id. The answer to a typed request repeats it.
    #[prost(uint64, tag = "2")]
    pub request_id: u64,
    /// If true, a node that does not lead answers `not_leader` instead of forwarding the request to the leader.
    #[prost(bool, tag = "21")]
    pub no_forward: bool,
    #[prost(
        oneof = "client_request::Operation",
        tags = "16, 17, 18, 19, 20, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31, 32, 33, 34, 35, 36, 37, 38, 39, 40, 41, 42, 43, 44, 45, 60, 61, 62, 63, 70, 71, 72"
    )]
    pub operation: ::core::option::Option<client_request::Operation>,
}
/// Nested message and enum types in `ClientRequest`.
pub mod client_request {
    #[derive(Clone, PartialEq, ::prost::Oneof)]
    pub enum Operation {
        #[prost(message, tag = "16")]
        Put(super::Put),
        #[prost(message, tag = "17")]
        Delete(super::Delete),
        #[prost(message, tag = "18")]
        Get(super::Get),
        #[prost(message, tag = "19")]
        List(super::List),
        #[prost(message, tag = "20")]
        Status(super::AskStatus),
        /// Makes the node check its log and its snapshots for damage once. The answer is a Status.
        #[prost(message, tag = "22")]
        Scrub(super::AskScrub),
        /// Asks for the latencies that this node has measured. The answer is a Latency.
        #[prost(message, tag = "23")]
        Latency(super::AskLatency),
        /// Several writes with one answer.
        #[prost(message, tag = "24")]
        Writes(super::Writes),
        /// Makes the node take a snapshot at once. The answer follows when the snapshot is durable. If that takes too long, the
        /// answer is the error timeout, and the same request waits again.
        #[prost(message, tag = "25")]
        Snapshot(super::AskSnapshot),
        /// Begins an image of the node's state. The answer is its first chunk.
        #[prost(message, tag = "26")]
        Image(super::AskImage),
        #[prost(message, tag = "27")]
        ImageChunk(super::AskImageChunk),
        /// Asks for the data that the node stores. The answer is a Storage.
        #[prost(message, tag = "28")]
        Storage(super::AskStorage),
        /// Asks for facts about the node for a support archive. The answer is a Report.
        #[prost(message, tag = "29")]
        Report(super::AskReport),
        /// Changes the members of the cluster. The answer is a MemberList, when the change is complete.
        #[prost(message, tag = "30")]
        ChangeMembers(super::ChangeMembers),
        /// Asks for the members of the cluster. The answer is a MemberList.
        #[prost(message, tag = "31")]
        Members(super::AskMembers),
        /// The leader hands over the lead. The answer is a Status.
        #[prost(message, tag = "32")]
        Transfer(super::AskTransfer),
        /// Reads one page of a range. The answer is a ScanPage.
        #[prost(message, tag = "33")]
        Scan(super::AskScan),
        /// The answer is a TransactionDone.
        #[prost(message, tag = "34")]
        Transaction(super::Transaction),
        /// The answer is the id of a new session.
        #[prost(message, tag = "35")]
        OpenSession(super::OpenSession),
        #[prost(message, tag = "36")]
        Once(super::Once),
        /// The answer is a LeaseDone.
        #[prost(message, tag = "37")]
        Lease(super::LeaseCommand),
        /// The id of a lease. The answer is a TimeLeft.
        #[prost(uint64, tag = "38")]
        LeaseTimeLeft(u64),
        /// A key. The answer is a TimeLeft.
        #[prost(bytes, tag = "39")]
        KeyTimeLeft(::prost::bytes::Bytes),
        /// The answer is a ChangePage.
        #[prost(message, tag = "40")]
        Changes(super::WatchPoll),
        #[prost(message, tag = "41")]
        Routine(super::AskRoutine),
        /// The answer is a RunDone.
        #[prost(message, tag = "42")]
        Run(super::Run),
        /// Makes the later requests of this connection those of a user. The answer is `logged_in`. The node reads no further request
        /// until it has answered.
        #[prost(message, tag = "43")]
        Login(super::Login),
        /// Only root may ask. The answer is `hashed`.
        #[prost(bytes, tag = "44")]
        HashPassword(::prost::bytes::Bytes),
        /// A script of Redis, which a node forwards to the leader. The content is no part of the interface for programs.
        #[prost(bytes, tag = "45")]
        Script(::prost::bytes::Bytes),
        /// For continuous backups. The content of the answers is no part of the interface for programs. A whole image is a snapshot,
        /// and continues like any image. The answer to a poll is a LogPage.
        #[prost(message, tag = "60")]
        WholeImage(super::AskWholeImage),
        #[prost(message, tag = "61")]
        Log(super::LogPoll),
        #[prost(message, tag = "62")]
        OfMember(super::AskMember),
        /// Like `image`, for etcd's method Snapshot. The content of the answers is no part of the interface for programs.
        #[prost(message, tag = "63")]
        EtcdImage(super::AskEtcdImage),
        /// The answer is a SlowList.
        #[prost(message, tag = "70")]
        Slow(super::AskSlow),
        /// The answer is a Trace.
        #[prost(message, tag = "71")]
        Trace(super::AskTrace),
        /// The answer is a WatchSetPage.
        #[prost(message, tag = "72")]
        WatchSet(super::WatchSetCall),
    }
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Login {
    /// May be empty with a token.
    #[prost(string, tag = "1")]
    pub user: ::prost::alloc::string::String,
    /// A password or a token.
    #[prost(bytes = "bytes", tag = "2")]
    pub secret: ::prost::bytes::Bytes,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Put {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: ::prost::bytes::Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: ::prost::bytes::Bytes,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Delete {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: ::prost::bytes::Bytes,
}
/// A list of writes. Either all writes take effect, in this order and at consecutive revisions, or none does.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Writes {
    #[prost(message, repeated, tag = "1")]
    pub operations: ::prost::alloc::vec::Vec<Operation>,
}
/// 1 to 256 writes that share one log entry. Only raftkv's own programs send it.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Run {
    /// An Envelope with only the field `commands`.
    #[prost(bytes = "bytes", tag = "1")]
    pub commands: ::prost::bytes::Bytes,
    /// If true, the leader refuses the whole run if it must refuse one of its writes.
    #[prost(bool, tag = "2")]
    pub all_or_none: bool,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct RunDone {
    /// One ClientResponse for each write.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub results: ::prost::alloc::vec::Vec<::prost::bytes::Bytes>,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Get {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: ::prost::bytes::Bytes,
    /// Reads the value at this revision. Absent: the latest value.
    #[prost(uint64, optional, tag = "2")]
    pub revision: ::core::option::Option<u64>,
    #[prost(enumeration = "ReadBy", tag = "3")]
    pub by: i32,
    /// If true, a trimmed revision always gets the error revision_compacted. Otherwise a key that has not changed since that
    /// revision is still answered.
    #[prost(bool, tag = "4")]
    pub strict: bool,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct List {
    /// Lists only keys with this prefix. Empty: all keys.
    #[prost(bytes = "bytes", tag = "1")]
    pub prefix: ::prost::bytes::Bytes,
    /// Lists only keys after this one. Absent: starts at the first key.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub after: ::core::option::Option<::prost::bytes::Bytes>,
    /// The largest number of keys in the answer. 0: no limit.
    #[prost(uint64, tag = "3")]
    pub limit: u64,
    #[prost(uint64, optional, tag = "4")]
    pub revision: ::core::option::Option<u64>,
    #[prost(enumeration = "ReadBy", tag = "5")]
    pub by: i32,
}
/// The keys from `start` up to, but without, `end`.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct KeyRange {
    #[prost(bytes = "bytes", tag = "1")]
    pub start: ::prost::bytes::Bytes,
    /// Absent: the range has no end.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub end: ::core::option::Option<::prost::bytes::Bytes>,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Scan {
    /// Absent: all keys.
    #[prost(message, optional, tag = "1")]
    pub range: ::core::option::Option<KeyRange>,
    #[prost(bool, tag = "2")]
    pub descending: bool,
    #[prost(enumeration = "ScanContent", tag = "3")]
    pub content: i32,
    /// The most keys to return or count. 0: no limit.
    #[prost(uint64, tag = "4")]
    pub limit: u64,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskScan {
    #[prost(message, optional, tag = "1")]
    pub scan: ::core::option::Option<Scan>,
    /// Absent: the latest revision. Name the revision of the first page when you ask for later pages.
    #[prost(uint64, optional, tag = "2")]
    pub revision: ::core::option::Option<u64>,
    #[prost(enumeration = "ReadBy", tag = "3")]
    pub by: i32,
}
/// Runs `then` if all conditions hold, and `otherwise` if not. All changes get one new revision.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Transaction {
    #[prost(message, repeated, tag = "1")]
    pub conditions: ::prost::alloc::vec::Vec<Condition>,
    #[prost(message, repeated, tag = "2")]
    pub then: ::prost::alloc::vec::Vec<Action>,
    #[prost(message, repeated, tag = "3")]
    pub otherwise: ::prost::alloc::vec::Vec<Action>,
}
/// An absent key has the version and the revisions 0, and meets no condition on its value.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Condition {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: ::prost::bytes::Bytes,
    /// Must be EQUAL with `exists`.
    #[prost(enumeration = "condition::Comparison", tag = "2")]
    pub comparison: i32,
    #[prost(oneof = "condition::Expected", tags = "3, 4, 5, 6, 7, 8")]
    pub expected: ::core::option::Option<condition::Expected>,
}
/// Nested message and enum types in `Condition`.
pub mod condition {
    /// The stored state is the left side.
    #[derive(
        Clone,
        Copy,
        Debug,
        PartialEq,
        Eq,
        Hash,
        PartialOrd,
        Ord,
        ::prost::Enumeration
    )]
    #[repr(i32)]
    pub enum Comparison {
        Equal = 0,
        NotEqual = 1,
        Less = 2,
        Greater = 3,
    }
    impl Comparison {
        /// String value of the enum field names used in the ProtoBuf definition.
        ///
        /// The values are not transformed in any way and thus are considered stable
        /// (if the ProtoBuf definition does not change) and safe for programmatic use.
        pub fn as_str_name(&self) -> &'static str {
            match self {
                Self::Equal => "EQUAL",
                Self::NotEqual => "NOT_EQUAL",
                Self::Less => "LESS",
                Self::Greater => "GREATER",
            }
        }
        /// Creates an enum from field names used in the ProtoBuf definition.
        pub fn from_str_name(value: &str) -> ::core::option::Option<Self> {
            match value {
                "EQUAL" => Some(Self::Equal),
                "NOT_EQUAL" => Some(Self::NotEqual),
                "LESS" => Some(Self::Less),
                "GREATER" => Some(Self::Greater),
                _ => None,
            }
        }
    }
    #[derive(Clone, PartialEq, Eq, Hash, ::prost::Oneof)]
    pub enum Expected {
        #[prost(bool, tag = "3")]
        Exists(bool),
        #[prost(bytes, tag = "4")]
        Value(::prost::bytes::Bytes),
        #[prost(uint64, tag = "5")]
        Version(u64),
        #[prost(uint64, tag = "6")]
        ModRevision(u64),
        #[prost(uint64, tag = "7")]
        CreateRevision(u64),
        /// The value as a decimal number, from feature level 22 on. An absent key counts as 0. A value that is no number meets no
        /// comparison.
        #[prost(sint64, tag = "8")]
        Number(i64),
    }
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Action {
    #[prost(oneof = "action::Action", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub action: ::core::option::Option<action::Action>,
}
/// Nested message and enum types in `Action`.
pub mod action {
    #[derive(Clone, PartialEq, Eq, Hash, ::prost::Oneof)]
    pub enum Action {
        #[prost(message, tag = "1")]
        Put(super::Put),
        #[prost(message, tag = "2")]
        Delete(super::Delete),
        #[prost(message, tag = "3")]
        Add(super::Add),
        #[prost(message, tag = "4")]
        DeleteRange(super::KeyRange),
        /// The key to read.
        #[prost(bytes, tag = "5")]
        Get(::prost::bytes::Bytes),
        #[prost(message, tag = "6")]
        Scan(super::Scan),
        #[prost(message, tag = "7")]
        PutExpiring(super::PutExpiring),
    }
}
/// A put whose key the cluster deletes later. A later Put makes the key permanent; an Add does not.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct PutExpiring {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: ::prost::bytes::Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: ::prost::bytes::Bytes,
    #[prost(oneof = "put_expiring::Lifetime", tags = "3, 4")]
    pub lifetime: ::core::option::Option<put_expiring::Lifetime>,
}
/// Nested message and enum types in `PutExpiring`.
pub mod put_expiring {
    #[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Oneof)]
    pub enum Lifetime {
        /// 100 ms to 3,650 days.
        #[prost(uint64, tag = "3")]
        TtlMs(u64),
        /// If this lease has ended, the whole transaction fails with the error lease_expired.
        #[prost(uint64, tag = "4")]
        Lease(u64),
    }
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct LeaseCommand {
    #[prost(oneof = "lease_command::Command", tags = "1, 2, 3")]
    pub command: ::core::option::Option<lease_command::Command>,
}
/// Nested message and enum types in `LeaseCommand`.
pub mod lease_command {
    #[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Oneof)]
    pub enum Command {
        /// Begins a lease that ends this long after its last keep-alive.
        #[prost(uint64, tag = "1")]
        GrantTtlMs(u64),
        /// A keep-alive for the lease with this id.
        #[prost(uint64, tag = "2")]
        Keep(u64),
        /// Ends the lease with this id, and deletes its keys.
        #[prost(uint64, tag = "3")]
        End(u64),
    }
}
/// One request of a watch. Any node answers it. The next poll repeats `next` and `next_key` of the answer in `from` and
/// `from_key`. If the history no longer has the revision `from`, the answer is the error revision_compacted. A `from` beyond
/// the cluster's next revision gets the same error.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct WatchPoll {
    #[prost(message, optional, tag = "1")]
    pub range: ::core::option::Option<KeyRange>,
    /// The first revision to deliver. Absent: the answer comes at once, is empty, and names the next revision.
    #[prost(uint64, optional, tag = "2")]
    pub from: ::core::option::Option<u64>,
    #[prost(bytes = "bytes", tag = "3")]
    pub from_key: ::prost::bytes::Bytes,
    #[prost(bool, tag = "4")]
    pub with_previous: bool,
    /// How long the node may wait for a change; it waits 30 s at most. A further request on the connection ends the wait.
    /// With 0, the poll is a linearizable read. Otherwise the node answers from its own state, which may lag.
    #[prost(uint64, tag = "5")]
    pub wait_ms: u64,
    /// Whether each change comes with its `lease`.
    #[prost(bool, tag = "6")]
    pub with_leases: bool,
}
/// One request for the set of watches that the node keeps for this connection. Any node answers it.
///
/// A request that begins a set, adds watches or removes watches is a linearizable read, and its page is empty. A watch without `from`
/// begins after the `revision` of that answer. Any other request is a poll: the node answers from its own state as soon as it has
/// events. The set ends with the connection, and with a change of the connection's user. A node that has stopped applying the log looks
/// like an idle one. So after a poll without a new revision, remove an unused id: such a node then answers with an error.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct WatchSetCall {
    /// How many requests of this set have succeeded. 0 begins a new set. After the error session_expired, the node has no set with this
    /// number: begin a new set, and add each watch with the revision at which it goes on.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// At most 1,024. A new watch replaces one with the same id. The node adds all of them, or none.
    #[prost(message, repeated, tag = "2")]
    pub add: ::prost::alloc::vec::Vec<NewWatch>,
    /// At most 1,024 ids. The node removes them before it adds.
    #[prost(fixed64, repeated, tag = "3")]
    pub remove: ::prost::alloc::vec::Vec<u64>,
    /// How long a poll may wait for an event; it waits 30 s at most. A further request on the connection ends the wait.
    #[prost(uint64, tag = "4")]
    pub wait_ms: u64,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct NewWatch {
    /// The client chooses it.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(message, optional, tag = "2")]
    pub range: ::core::option::Option<KeyRange>,
    /// The first revision to deliver. If it is beyond the cluster's next revision, the call gets revision_compacted.
    #[prost(uint64, optional, tag = "3")]
    pub from: ::core::option::Option<u64>,
    #[prost(bool, tag = "4")]
    pub with_previous: bool,
}
/// A command of Redis or etcd, as a node has translated it. Only nodes send it; src/core/api/protobuf/routines.rs has the format.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskRoutine {
    #[prost(bytes = "bytes", tag = "1")]
    pub code: ::prost::bytes::Bytes,
    #[prost(enumeration = "ReadBy", tag = "2")]
    pub by: i32,
}
/// Adds to a decimal number. An absent key counts as 0.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Add {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: ::prost::bytes::Bytes,
    #[prost(sint64, tag = "2")]
    pub amount: i64,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct OpenSession {}
/// A write that takes effect once, however often it is sent. Each copy gets the answer of the first.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Once {
    #[prost(uint64, tag = "1")]
    pub session: u64,
    /// 1 or more. Each write of the session has its own number.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The client will never again send a number up to this one. Less than `number`.
    #[prost(uint64, tag = "3")]
    pub confirmed: u64,
    #[prost(oneof = "once::Write", tags = "4, 5, 6, 7, 8, 9")]
    pub write: ::core::option::Option<once::Write>,
}
/// Nested message and enum types in `Once`.
pub mod once {
    #[derive(Clone, PartialEq, ::prost::Oneof)]
    pub enum Write {
        #[prost(message, tag = "4")]
        Put(super::Put),
        #[prost(message, tag = "5")]
        Delete(super::Delete),
        #[prost(message, tag = "6")]
        Writes(super::Writes),
        #[prost(message, tag = "7")]
        Transaction(super::Transaction),
        #[prost(message, tag = "8")]
        Lease(super::LeaseCommand),
        /// The `code` of `AskRoutine`.
        #[prost(bytes, tag = "9")]
        Routine(::prost::bytes::Bytes),
    }
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskStatus {
    /// Present: the node answers with Load, after the sample that ends at this time.
    #[prost(uint64, optional, tag = "1")]
    pub load_after_ms: ::core::option::Option<u64>,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskScrub {}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskLatency {}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskSnapshot {
    /// The snapshot must include this log entry. 0: all entries that the node has applied.
    #[prost(uint64, tag = "1")]
    pub at_least: u64,
}
/// The node that gets this request answers it, after the leader has told it how far to apply the log.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskImage {
    /// The image has only keys with this prefix. Empty: all keys.
    #[prost(bytes = "bytes", tag = "1")]
    pub prefix: ::prost::bytes::Bytes,
    /// The TTLs and leases precede the keys, and the image is no backup. A node of 0.3.5 ignores this field.
    #[prost(bool, tag = "2")]
    pub for_export: bool,
}
/// Asks for the next chunk of an image, or for the last one again. The number after the last chunk says that the client
/// has stored the whole image durably. The number 4294967295 releases the image at any time.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskImageChunk {
    #[prost(uint64, tag = "1")]
    pub image: u64,
    #[prost(uint32, tag = "2")]
    pub chunk: u32,
}
/// The node that gets this request asks another member, and passes its answer on.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskMember {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    /// 1: AskStatus. 2: AskStorage. 3: AskSlow.
    #[prost(uint32, tag = "2")]
    pub question: u32,
    /// The field of AskStatus.
    #[prost(uint64, optional, tag = "3")]
    pub load_after_ms: ::core::option::Option<u64>,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskWholeImage {}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskEtcdImage {
    #[prost(uint64, tag = "1")]
    pub taken_ms: u64,
    #[prost(string, tag = "2")]
    pub cluster_name: ::prost::alloc::string::String,
}
/// Asks for the committed entries after `after`. The node that gets this request answers it, like AskImage.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct LogPoll {
    #[prost(message, optional, tag = "1")]
    pub after: ::core::option::Option<EntryId>,
    /// The age of the latest moment up to which the client has stored all changes durably.
    #[prost(uint64, tag = "2")]
    pub lag_ms: u64,
    /// The backup is stopped on purpose after this poll.
    #[prost(bool, tag = "3")]
    pub is_last: bool,
}
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct LogPage {
    /// The id of the cluster: 16 bytes, big-endian.
    #[prost(bytes = "bytes", tag = "1")]
    pub cluster: ::prost::bytes::Bytes,
    #[prost(message, repeated, tag = "2")]
    pub entries: ::prost::alloc::vec::Vec<Entry>,
    /// The last entry that the node has applied, and the digest of its state after that entry.
    #[prost(uint64, tag = "3")]
    pub applied: u64,
    #[prost(fixed64, tag = "4")]
    pub digest: u64,
    /// The node's wall clock, in ms since 1970.
    #[prost(uint64, tag = "5")]
    pub date_ms: u64,
    /// The node's log does not continue the entry `after`.
    #[prost(bool, tag = "6")]
    pub is_gone: bool,
    /// The CRC-32 of the data of the entry `after`, if the node still has it.
    #[prost(fixed32, optional, tag = "7")]
    pub after_checksum: ::core::option::Option<u32>,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskStorage {}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskReport {}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct ChangeMembers {
    #[prost(enumeration = "change_members::Kind", tag = "1")]
    pub kind: i32,
    #[prost(uint32, tag = "2")]
    pub id: u32,
    #[prost(uint32, tag = "3")]
    pub new_id: u32,
    #[prost(string, tag = "4")]
    pub address: ::prost::alloc::string::String,
    /// If the node itself asks to be added: the id of its data directory, 16 bytes, big-endian.
    #[prost(bytes = "bytes", tag = "5")]
    pub instance: ::prost::bytes::Bytes,
    /// Also if the cluster can't write afterwards, as far as the leader knows.
    #[prost(bool, tag = "6")]
    pub force: bool,
    #[prost(string, repeated, tag = "7")]
    pub peer_urls: ::prost::alloc::vec::Vec<::prost::alloc::string::String>,
    /// With ADD_BY_URLS: the node gets a vote only by PROMOTE.
    #[prost(bool, tag = "8")]
    pub stays_learner: bool,
    /// Asks for `change_refusal` in the answer.
    #[prost(bool, tag = "9")]
    pub wants_reason: bool,
}
/// Nested message and enum types in `ChangeMembers`.
pub mod change_members {
    #[derive(
        Clone,
        Copy,
        Debug,
        PartialEq,
        Eq,
        Hash,
        PartialOrd,
        Ord,
        ::prost::Enumeration
    )]
    #[repr(i32)]
    pub enum Kind {
        Unspecified = 0,
        /// Takes in node `id`, which runs at `address` with an empty directory. It becomes a voter when it keeps up.
        Add = 1,
        Remove = 2,
        /// Node `new_id` becomes a voter, and node `id` leaves, both in one step. `address` is that of a node which is no member.
        Replace = 3,
        Promote = 4,
        Demote = 5,
        /// Node `id` runs at `address` from now on.
        Move = 6,
        /// Like ADD, for a node with `peer_urls` that starts later. From feature level 16 on.
        AddByUrls = 7,
        /// Node `id` has these `peer_urls` from now on. From feature level 16 on.
        SetPeerUrls = 8,
    }
    impl Kind {
        /// String value of the enum field names used in the ProtoBuf definition.
        ///
        /// The values are not transformed in any way and thus are considered stable
        /// (if the ProtoBuf definition does not change) and safe for programmatic use.
        pub fn as_str_name(&self) -> &'static str {
            match self {
                Self::Unspecified => "KIND_UNSPECIFIED",
                Self::Add => "ADD",
                Self::Remove => "REMOVE",
                Self::Replace => "REPLACE",
                Self::Promote => "PROMOTE",
                Self::Demote => "DEMOTE",
                Self::Move => "MOVE",
                Self::AddByUrls => "ADD_BY_URLS",
                Self::SetPeerUrls => "SET_PEER_URLS",
            }
        }
        /// Creates an enum from field names used in the ProtoBuf definition.
        pub fn from_str_name(value: &str) -> ::core::option::Option<Self> {
            match value {
                "KIND_UNSPECIFIED" => Some(Self::Unspecified),
                "ADD" => Some(Self::Add),
                "REMOVE" => Some(Self::Remove),
                "REPLACE" => Some(Self::Replace),
                "PROMOTE" => Some(Self::Promote),
                "DEMOTE" => Some(Self::Demote),
                "MOVE" => Some(Self::Move),
                "ADD_BY_URLS" => Some(Self::AddByUrls),
                "SET_PEER_URLS" => Some(Self::SetPeerUrls),
                _ => None,
            }
        }
    }
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskMembers {
    /// The id of a node that waits until it can be stopped. 0: none. The leader remembers it for some seconds, if the caller may
    /// change the members.
    #[prost(uint32, tag = "1")]
    pub waits_to_stop: u32,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskTransfer {
    /// The id of the voter that is to lead. 0: the one that can lead soonest.
    #[prost(uint32, tag = "1")]
    pub to: u32,
}
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct ClientResponse {
    #[prost(bool, tag = "1")]
    pub success: bool,
    /// The answer to a text command. Empty in answers to typed requests.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: ::prost::bytes::Bytes,
    /// The error message, if `success` is false.
    #[prost(bytes = "bytes", tag = "3")]
    pub error: ::prost::bytes::Bytes,
    /// The leader's id. 0: this node knows no leader.
    #[prost(uint32, tag = "4")]
    pub leader_hint: u32,
    /// The `request_id` of the request. 0 with the error bad_frame: the node could not decode the frame, and closes the
    /// connection after this answer.
    #[prost(uint64, tag = "16")]
    pub request_id: u64,
    /// The revision of the state that the answer describes.
    #[prost(uint64, tag = "17")]
    pub revision: u64,
    /// The number of the error code, which never changes. 0: no error.
    #[prost(uint32, tag = "18")]
    pub error_code: u32,
    /// HOST:PORT of the leader. Empty: unknown.
    #[prost(string, tag = "19")]
    pub leader_address: ::prost::alloc::string::String,
    /// The reason for which the leader has refused a change of the members, if the request has `wants_reason`.
    /// The numbers are those of `ChangeRefusal` in the source, and never change. 0: another reason.
    #[prost(uint32, optional, tag = "90")]
    pub change_refusal: ::core::option::Option<u32>,
    /// The user's home, in an answer `logged_in`. Empty: the user has none, or the node is older than 0.4.0.
    #[prost(bytes = "bytes", tag = "91")]
    pub home: ::prost::bytes::Bytes,
    #[prost(
        oneof = "client_response::Outcome",
        tags = "20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31, 32, 33, 34, 35, 36, 37, 38, 39, 40, 41, 42, 60, 70, 71, 72, 80"
    )]
    pub outcome: ::core::option::Option<client_response::Outcome>,
}
/// Nested message and enum types in `ClientResponse`.
pub mod client_response {
    #[derive(Clone, PartialEq, ::prost::Oneof)]
    pub enum Outcome {
        #[prost(message, tag = "20")]
        Put(super::PutDone),
        #[prost(message, tag = "21")]
        Deleted(super::DeleteDone),
        #[prost(message, tag = "22")]
        Got(super::GetDone),
        #[prost(message, tag = "23")]
        Listed(super::ListDone),
        #[prost(message, tag = "24")]
        Status(::prost::alloc::boxed::Box<super::Status>),
        #[prost(message, tag = "25")]
        Latency(super::Latency),
        #[prost(message, tag = "26")]
        Writes(super::WritesDone),
        #[prost(message, tag = "27")]
        Snapshot(super::SnapshotDone),
        #[prost(message, tag = "28")]
        ImageChunk(::prost::alloc::boxed::Box<super::ImageChunk>),
        #[prost(message, tag = "29")]
        Storage(::prost::alloc::boxed::Box<super::Storage>),
        #[prost(message, tag = "30")]
        Report(super::Report),
        #[prost(message, tag = "31")]
        Members(super::MemberList),
        #[prost(message, tag = "32")]
        Scanned(super::ScanPage),
        #[prost(message, tag = "33")]
        Transaction(super::TransactionDone),
        /// The id of the new session.
        #[prost(uint64, tag = "34")]
        Session(u64),
        #[prost(message, tag = "35")]
        Lease(super::LeaseDone),
        #[prost(message, tag = "36")]
        TimeLeft(super::TimeLeft),
        #[prost(message, tag = "37")]
        Changes(super::ChangePage),
        /// The answer to `AskRoutine`.
        #[prost(bytes, tag = "38")]
        Routine(::prost::bytes::Bytes),
        #[prost(message, tag = "39")]
        Run(super::RunDone),
        /// The user's name. Empty: authentication is off, and the connection has no user.
        #[prost(string, tag = "40")]
        LoggedIn(::prost::alloc::string::String),
        /// A hash of bcrypt.
        #[prost(bytes, tag = "41")]
        Hashed(::prost::bytes::Bytes),
        /// The answer in Redis's protocol.
        #[prost(bytes, tag = "42")]
        Script(::prost::bytes::Bytes),
        #[prost(message, tag = "60")]
        Log(super::LogPage),
        #[prost(message, tag = "70")]
        Slow(super::SlowList),
        #[prost(message, tag = "71")]
        Trace(super::Trace),
        #[prost(message, tag = "72")]
        WatchSet(super::WatchSetPage),
        #[prost(message, tag = "80")]
        Load(super::Load),
    }
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct LeaseDone {
    #[prost(oneof = "lease_done::Done", tags = "1, 2, 3")]
    pub done: ::core::option::Option<lease_done::Done>,
}
/// Nested message and enum types in `LeaseDone`.
pub mod lease_done {
    #[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Oneof)]
    pub enum Done {
        /// The id of the new lease.
        #[prost(uint64, tag = "1")]
        Granted(u64),
        #[prost(uint64, tag = "2")]
        KeptTtlMs(u64),
        /// The number of keys that the lease had.
        #[prost(uint64, tag = "3")]
        EndedKeys(u64),
    }
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct TimeLeft {
    /// Absent: the key is absent or permanent, or the lease has ended.
    #[prost(uint64, optional, tag = "1")]
    pub time_ms: ::core::option::Option<u64>,
    #[prost(uint64, optional, tag = "2")]
    pub lease: ::core::option::Option<u64>,
    /// The number of keys that end together.
    #[prost(uint64, tag = "3")]
    pub keys: u64,
}
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct ChangePage {
    /// In the order of their revisions, and within a revision in the order of their keys. There may be none.
    #[prost(message, repeated, tag = "1")]
    pub changes: ::prost::alloc::vec::Vec<Change>,
    #[prost(uint64, tag = "2")]
    pub next: u64,
    /// Usually empty. Otherwise the revision `next` is too large for one page, and the next page continues it.
    #[prost(bytes = "bytes", tag = "3")]
    pub next_key: ::prost::bytes::Bytes,
}
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct WatchSetPage {
    /// The events of each watch come in the order of their revisions, and within a revision in the order of their keys.
    #[prost(message, repeated, tag = "1")]
    pub events: ::prost::alloc::vec::Vec<WatchEvent>,
    /// The next page goes on with the last revision. Use the events only after a page without this flag.
    #[prost(bool, tag = "2")]
    pub is_unfinished: bool,
    /// All watches have all their events up to this revision. 0: some watches lag.
    #[prost(uint64, tag = "3")]
    pub complete: u64,
    #[prost(message, repeated, tag = "4")]
    pub ended: ::prost::alloc::vec::Vec<EndedWatch>,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct WatchEvent {
    /// It has `previous` if one of the watches asks for that.
    #[prost(message, optional, tag = "1")]
    pub change: ::core::option::Option<Change>,
    #[prost(fixed64, repeated, tag = "2")]
    pub watches: ::prost::alloc::vec::Vec<u64>,
}
/// The node has removed this watch, for example with revision_compacted or permission_denied.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct EndedWatch {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint32, tag = "2")]
    pub error_code: u32,
    #[prost(string, tag = "3")]
    pub error: ::prost::alloc::string::String,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Change {
    #[prost(uint64, tag = "1")]
    pub revision: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub key: ::prost::bytes::Bytes,
    /// Absent: the key was deleted, or has expired.
    #[prost(message, optional, tag = "3")]
    pub current: ::core::option::Option<Found>,
    #[prost(message, optional, tag = "4")]
    pub previous: ::core::option::Option<Found>,
    /// The lease of `current`. Absent if a later change has replaced that version.
    #[prost(uint64, optional, tag = "5")]
    pub lease: ::core::option::Option<u64>,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct PutDone {}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct DeleteDone {
    /// Whether the key existed before.
    #[prost(bool, tag = "1")]
    pub existed: bool,
}
/// The writes took effect at consecutive revisions. The answer's revision is that of the last write.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct WritesDone {
    /// One byte for each write. 0: put. 1: deleted. 2: nothing to delete, because the key was absent.
    #[prost(bytes = "bytes", tag = "1")]
    pub written: ::prost::bytes::Bytes,
}
/// The node has a snapshot of the state at the answer's revision.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct SnapshotDone {
    /// The last log entry that the snapshot includes.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The size of the file.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    /// The number of keys in it.
    #[prost(uint64, tag = "3")]
    pub keys: u64,
}
/// A part of an image of the state at the answer's revision.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct ImageChunk {
    #[prost(uint64, tag = "1")]
    pub image: u64,
    #[prost(uint32, tag = "2")]
    pub chunk: u32,
    /// A chunk as in a snapshot file. Empty in the answer to the confirmation.
    #[prost(bytes = "bytes", tag = "3")]
    pub data: ::prost::bytes::Bytes,
    #[prost(bool, tag = "4")]
    pub is_last: bool,
    /// The last log entry that the state includes.
    #[prost(uint64, tag = "5")]
    pub index: u64,
    /// The number of keys in the whole state.
    #[prost(uint64, tag = "6")]
    pub keys: u64,
    /// An estimate of the size of all chunks.
    #[prost(uint64, tag = "7")]
    pub bytes: u64,
}
/// The data that a node stores, and the space that they take, in bytes.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Storage {
    /// Absent: the node has no snapshot.
    #[prost(message, optional, tag = "1")]
    pub snapshot: ::core::option::Option<StoredSnapshot>,
    /// Absent: no client has stored an image of all keys from this node.
    #[prost(message, optional, tag = "2")]
    pub backup: ::core::option::Option<TakenBackup>,
    #[prost(uint64, tag = "3")]
    pub log_bytes: u64,
    #[prost(uint64, optional, tag = "4")]
    pub disk_free: ::core::option::Option<u64>,
    #[prost(uint64, optional, tag = "5")]
    pub disk_total: ::core::option::Option<u64>,
    #[prost(uint64, tag = "6")]
    pub data_bytes: u64,
    #[prost(uint64, tag = "7")]
    pub data_bytes_max: u64,
    #[prost(uint64, optional, tag = "8")]
    pub certificate_expires_ms: ::core::option::Option<u64>,
    #[prost(message, optional, tag = "9")]
    pub progress: ::core::option::Option<Progress>,
    /// Absent: no continuous backup has polled this node since the node's start.
    #[prost(message, optional, tag = "10")]
    pub continuous_backup: ::core::option::Option<ContinuousBackup>,
    #[prost(message, optional, tag = "11")]
    pub leadership: ::core::option::Option<PlacementStatus>,
    #[prost(message, optional, tag = "12")]
    pub history: ::core::option::Option<HistorySize>,
    /// The memory that the process may use. Absent: the node knows no limit.
    #[prost(uint64, optional, tag = "13")]
    pub memory_bytes_max: ::core::option::Option<u64>,
    #[prost(message, optional, tag = "14")]
    pub quorum: ::core::option::Option<QuorumFacts>,
    #[prost(message, repeated, tag = "20")]
    pub rejoins: ::prost::alloc::vec::Vec<Rejoin>,
    #[prost(message, optional, tag = "21")]
    pub history_retention: ::core::option::Option<HistoryRetention>,
    #[prost(message, optional, tag = "22")]
    pub quotas: ::core::option::Option<QuotaSummary>,
    #[prost(message, optional, tag = "23")]
    pub compatibility: ::core::option::Option<Compatibility>,
    #[prost(message, optional, tag = "24")]
    pub health: ::core::option::Option<Health>,
}
/// The problems and notices of one node. Status.problems has the messages of those that are no notices.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Health {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    #[prost(message, repeated, tag = "2")]
    pub problems: ::prost::alloc::vec::Vec<Problem>,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Problem {
    /// A stable word. `raftkv manual messages#problems` lists the codes.
    #[prost(string, tag = "1")]
    pub code: ::prost::alloc::string::String,
    /// 0 notice, 1 warning, 2 critical. Any other number counts as critical.
    #[prost(uint32, tag = "2")]
    pub severity: u32,
    /// The other member that the problem concerns. 0: none.
    #[prost(uint32, tag = "3")]
    pub member: u32,
    #[prost(string, tag = "4")]
    pub message: ::prost::alloc::string::String,
    #[prost(string, tag = "5")]
    pub next_step: ::prost::alloc::string::String,
}
/// The releases to which the cluster can return.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Compatibility {
    /// The oldest release that can read the node's data.
    #[prost(message, optional, tag = "1")]
    pub oldest_reader: ::core::option::Option<Release>,
    #[prost(message, repeated, tag = "2")]
    pub holds: ::prost::alloc::vec::Vec<MemberHold>,
}
/// A member keeps the cluster readable for this release.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct MemberHold {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    #[prost(message, optional, tag = "2")]
    pub release: ::core::option::Option<Release>,
}
/// A version of raftkv.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Release {
    #[prost(uint32, tag = "1")]
    pub major: u32,
    #[prost(uint32, tag = "2")]
    pub minor: u32,
    #[prost(uint32, tag = "3")]
    pub patch: u32,
}
/// How far back the node's history reaches, and the limits that apply while this node leads.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct HistoryRetention {
    #[prost(uint64, tag = "1")]
    pub oldest_revision: u64,
    /// The history is complete from this date on, in ms since 1970.
    #[prost(uint64, optional, tag = "2")]
    pub oldest_date_ms: ::core::option::Option<u64>,
    /// The lowest limit on the size without compression.
    #[prost(uint64, optional, tag = "3")]
    pub plain_bytes_max: ::core::option::Option<u64>,
    /// The origin of that limit: 0 memory or disk, 1 --history-mib, 2 etcd's quota.
    #[prost(uint32, tag = "4")]
    pub limited_by: u32,
    #[prost(uint64, optional, tag = "5")]
    pub age_max_ms: ::core::option::Option<u64>,
    #[prost(uint64, optional, tag = "6")]
    pub revisions_max: ::core::option::Option<u64>,
}
/// The use of the prefixes' quotas.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct QuotaSummary {
    #[prost(uint64, tag = "1")]
    pub count: u64,
    #[prost(uint64, tag = "2")]
    pub nearly_full: u64,
    /// Only the fullest quotas. The fullest comes first.
    #[prost(message, repeated, tag = "3")]
    pub fullest: ::prost::alloc::vec::Vec<QuotaUsage>,
}
/// A maximum of 0 sets no bound.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct QuotaUsage {
    #[prost(bytes = "bytes", tag = "1")]
    pub prefix: ::prost::bytes::Bytes,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    #[prost(uint64, tag = "3")]
    pub bytes_max: u64,
    #[prost(uint64, tag = "4")]
    pub keys: u64,
    #[prost(uint64, tag = "5")]
    pub keys_max: u64,
}
/// What a client needs to advise an operator while the cluster has no leader.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct QuorumFacts {
    /// The term of the last log entry.
    #[prost(uint64, tag = "1")]
    pub last_term: u64,
    #[prost(uint32, repeated, tag = "2")]
    pub voters: ::prost::alloc::vec::Vec<u32>,
    /// Empty unless a change of the voters is in progress.
    #[prost(uint32, repeated, tag = "3")]
    pub outgoing_voters: ::prost::alloc::vec::Vec<u32>,
    #[prost(bool, tag = "4")]
    pub runs_as_etcd: bool,
    /// These voters have a new data directory, which does not count among the outgoing voters.
    #[prost(uint32, repeated, tag = "5")]
    pub rejoining_voters: ::prost::alloc::vec::Vec<u32>,
    /// The id of the node's own data directory, 16 bytes.
    #[prost(bytes = "bytes", tag = "6")]
    pub directory: ::prost::bytes::Bytes,
    /// According to the node's log.
    #[prost(message, repeated, tag = "7")]
    pub member_directories: ::prost::alloc::vec::Vec<MemberDirectory>,
    /// The node keeps a history that another node contradicts.
    #[prost(bool, tag = "8")]
    pub has_history_conflict: bool,
}
/// The data directory by which the cluster knows a member.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct MemberDirectory {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    /// 16 bytes.
    #[prost(bytes = "bytes", tag = "2")]
    pub directory: ::prost::bytes::Bytes,
}
/// A member has got a new data directory under its old id.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Rejoin {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    #[prost(uint64, tag = "2")]
    pub age_ms: u64,
}
/// The past versions on one node: their size without compression, their memory, and the space for them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct HistorySize {
    #[prost(uint64, tag = "1")]
    pub plain_bytes: u64,
    #[prost(uint64, tag = "2")]
    pub stored_bytes: u64,
    #[prost(uint64, tag = "3")]
    pub stored_bytes_max: u64,
}
/// A node's part in the choice of the leader.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct PlacementStatus {
    #[prost(uint32, tag = "1")]
    pub priority: u32,
    #[prost(bool, tag = "2")]
    pub are_priorities_suspended: bool,
    #[prost(uint64, tag = "3")]
    pub back_off_ms: u64,
    #[prost(message, optional, tag = "4")]
    pub last_hand_over: ::core::option::Option<HandOver>,
}
/// A leadership transfer that a leader has begun, because it was slow or had a lower priority.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct HandOver {
    #[prost(uint32, tag = "1")]
    pub to: u32,
    #[prost(uint64, tag = "2")]
    pub age_ms: u64,
    #[prost(string, tag = "3")]
    pub reason: ::prost::alloc::string::String,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct ContinuousBackup {
    /// The time since the last poll of the service.
    #[prost(uint64, tag = "1")]
    pub since_poll_ms: u64,
    /// The age of the latest moment that the service has stored.
    #[prost(uint64, tag = "2")]
    pub lag_ms: u64,
    /// The last poll has said that the service is stopped on purpose.
    #[prost(bool, tag = "3")]
    pub is_stopped: bool,
}
/// How far each long operation of a node is, in percent. Absent: the operation does not run.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Progress {
    #[prost(uint32, optional, tag = "1")]
    pub snapshot: ::core::option::Option<u32>,
    #[prost(uint32, optional, tag = "2")]
    pub backup: ::core::option::Option<u32>,
    #[prost(uint32, optional, tag = "3")]
    pub install: ::core::option::Option<u32>,
    #[prost(uint32, optional, tag = "4")]
    pub defragmentation: ::core::option::Option<u32>,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct StoredSnapshot {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    #[prost(uint64, tag = "3")]
    pub keys: u64,
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// In ms since 1970.
    #[prost(uint64, tag = "5")]
    pub taken_ms: u64,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct TakenBackup {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// In ms since 1970.
    #[prost(uint64, tag = "3")]
    pub ended_ms: u64,
}
/// Facts about a node for a support archive.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Report {
    #[prost(message, repeated, tag = "1")]
    pub facts: ::prost::alloc::vec::Vec<Fact>,
    /// The last lines of the node's own log.
    #[prost(string, repeated, tag = "2")]
    pub log: ::prost::alloc::vec::Vec<::prost::alloc::string::String>,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Fact {
    #[prost(string, tag = "1")]
    pub name: ::prost::alloc::string::String,
    #[prost(string, tag = "2")]
    pub value: ::prost::alloc::string::String,
}
/// The members of the cluster, according to the leader.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct MemberList {
    /// In ascending order of the ids.
    #[prost(message, repeated, tag = "1")]
    pub members: ::prost::alloc::vec::Vec<MemberStatus>,
    /// Whether a change is not complete yet.
    #[prost(bool, tag = "2")]
    pub is_changing: bool,
    /// The last committed log entry.
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct MemberStatus {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(string, tag = "2")]
    pub address: ::prost::alloc::string::String,
    #[prost(enumeration = "MemberRole", tag = "3")]
    pub role: i32,
    /// The voter that a joining node replaces. 0: none.
    #[prost(uint32, tag = "4")]
    pub replaces: u32,
    /// The last log index that is on the member's disk, as far as the leader knows.
    #[prost(uint64, tag = "5")]
    pub matched: u64,
    /// Why the member does not work as it should. Empty: it does.
    #[prost(string, tag = "6")]
    pub problem: ::prost::alloc::string::String,
    /// Absent for a member that has only an id and an address.
    #[prost(message, optional, tag = "7")]
    pub profile: ::core::option::Option<MemberProfile>,
    /// The code of `problem`.
    #[prost(string, tag = "8")]
    pub problem_code: ::prost::alloc::string::String,
    /// See AskMembers.
    #[prost(bool, tag = "9")]
    pub waits_to_stop: bool,
}
/// A member as etcd's clients list it.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct MemberProfile {
    /// Empty until an added member has started.
    #[prost(string, tag = "1")]
    pub name: ::prost::alloc::string::String,
    #[prost(string, repeated, tag = "2")]
    pub peer_urls: ::prost::alloc::vec::Vec<::prost::alloc::string::String>,
    #[prost(string, repeated, tag = "3")]
    pub client_urls: ::prost::alloc::vec::Vec<::prost::alloc::string::String>,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct GetDone {
    /// Absent if the key does not exist. For a key with an empty value, `found.value` is empty.
    #[prost(message, optional, tag = "1")]
    pub found: ::core::option::Option<Found>,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Found {
    #[prost(bytes = "bytes", tag = "1")]
    pub value: ::prost::bytes::Bytes,
    #[prost(uint64, tag = "2")]
    pub create_revision: u64,
    #[prost(uint64, tag = "3")]
    pub mod_revision: u64,
    #[prost(uint64, tag = "4")]
    pub version: u64,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct ListDone {
    /// In ascending order.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub keys: ::prost::alloc::vec::Vec<::prost::bytes::Bytes>,
    /// Whether more keys follow after the last one.
    #[prost(bool, tag = "2")]
    pub more: bool,
}
/// A page of a past revision can be empty although more keys follow.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct ScanPage {
    #[prost(enumeration = "ScanContent", tag = "1")]
    pub content: i32,
    #[prost(message, repeated, tag = "2")]
    pub pairs: ::prost::alloc::vec::Vec<Pair>,
    /// The number of keys in this page.
    #[prost(uint64, tag = "3")]
    pub count: u64,
    /// The first key of the next page. Ascending, it is the next `start`. Descending, the next `end` is this key with a zero
    /// byte appended. Absent: the range has no further key.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub next: ::core::option::Option<::prost::bytes::Bytes>,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Pair {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: ::prost::bytes::Bytes,
    #[prost(message, optional, tag = "2")]
    pub found: ::core::option::Option<Found>,
}
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct TransactionDone {
    /// Absent: all conditions held.
    #[prost(message, optional, tag = "1")]
    pub unmet: ::core::option::Option<Unmet>,
    /// One for each action of the list that has run.
    #[prost(message, repeated, tag = "2")]
    pub results: ::prost::alloc::vec::Vec<ActionDone>,
}
/// The first condition that did not hold.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Unmet {
    /// Its position in the transaction, from 0.
    #[prost(uint32, tag = "1")]
    pub condition: u32,
    /// Its key, with at most 256 bytes of the value. Absent: the key did not exist.
    #[prost(message, optional, tag = "2")]
    pub found: ::core::option::Option<Found>,
    /// The length of the whole value.
    #[prost(uint32, tag = "3")]
    pub value_bytes: u32,
}
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct ActionDone {
    #[prost(oneof = "action_done::Done", tags = "1, 2, 3, 4, 5, 6")]
    pub done: ::core::option::Option<action_done::Done>,
}
/// Nested message and enum types in `ActionDone`.
pub mod action_done {
    #[derive(Clone, PartialEq, ::prost::Oneof)]
    pub enum Done {
        #[prost(message, tag = "1")]
        Put(super::PutDone),
        #[prost(message, tag = "2")]
        Deleted(super::DeleteDone),
        /// The number after an Add.
        #[prost(sint64, tag = "3")]
        Number(i64),
        /// The number of keys that a range had.
        #[prost(uint64, tag = "4")]
        DeletedRange(u64),
        #[prost(message, tag = "5")]
        Got(super::GetDone),
        #[prost(message, tag = "6")]
        Scanned(super::ScanPage),
    }
}
/// The status of the node that answers.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Status {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(string, tag = "2")]
    pub cluster: ::prost::alloc::string::String,
    #[prost(enumeration = "Role", tag = "3")]
    pub role: i32,
    #[prost(uint64, tag = "4")]
    pub term: u64,
    /// The leader's id. 0: this node knows no leader.
    #[prost(uint32, tag = "5")]
    pub leader: u32,
    #[prost(string, tag = "6")]
    pub leader_address: ::prost::alloc::string::String,
    #[prost(uint64, tag = "7")]
    pub commit: u64,
    #[prost(uint64, tag = "8")]
    pub applied: u64,
    #[prost(uint64, tag = "9")]
    pub last: u64,
    #[prost(uint64, tag = "10")]
    pub revision: u64,
    #[prost(uint64, tag = "11")]
    pub keys: u64,
    #[prost(message, repeated, tag = "12")]
    pub peers: ::prost::alloc::vec::Vec<PeerStatus>,
    #[prost(string, tag = "13")]
    pub version: ::prost::alloc::string::String,
    #[prost(uint64, tag = "14")]
    pub uptime_ms: u64,
    /// The problems of this node, one sentence for each.
    #[prost(string, repeated, tag = "15")]
    pub problems: ::prost::alloc::vec::Vec<::prost::alloc::string::String>,
    #[prost(message, optional, tag = "16")]
    pub scrub: ::core::option::Option<ScrubStatus>,
    /// The digest of the state at `applied`. Nodes with the same `applied` have the same digest.
    #[prost(fixed64, tag = "17")]
    pub digest: u64,
    /// Whether this node leads and answers reads without asking the other nodes.
    #[prost(bool, tag = "18")]
    pub holds_lease: bool,
}
/// The progress of the node's check of its log for damage.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct ScrubStatus {
    /// The number of completed checks since the node started.
    #[prost(uint64, tag = "1")]
    pub passes: u64,
    /// Bytes that the current check has read. Equal to `bytes_total` if no check is running.
    #[prost(uint64, tag = "2")]
    pub bytes_done: u64,
    #[prost(uint64, tag = "3")]
    pub bytes_total: u64,
    /// The number of damaged places found since the node started.
    #[prost(uint64, tag = "4")]
    pub damaged: u64,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct PeerStatus {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(string, tag = "2")]
    pub address: ::prost::alloc::string::String,
    /// Why there is no connection to the peer. Empty: there is one.
    #[prost(string, tag = "3")]
    pub down_because: ::prost::alloc::string::String,
    /// The last log index that the leader knows to be on the peer's disk. Only the leader sends it.
    #[prost(uint64, optional, tag = "4")]
    pub matched: ::core::option::Option<u64>,
    /// Whether the peer counts in a majority. False if its data directory is not the one that the cluster knows.
    #[prost(bool, tag = "5")]
    pub counted: bool,
}
/// How long each stage of a request takes in the node that answers.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Latency {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// Empty if the node does not measure.
    #[prost(message, repeated, tag = "2")]
    pub stages: ::prost::alloc::vec::Vec<StageLatency>,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct StageLatency {
    #[prost(enumeration = "Stage", tag = "1")]
    pub stage: i32,
    /// For SEND_TO_ACK: the id of the follower that acknowledged. 0 for all other stages.
    #[prost(uint32, tag = "2")]
    pub peer: u32,
    /// In the last 30 to 60 seconds.
    #[prost(message, optional, tag = "3")]
    pub lately: ::core::option::Option<Percentiles>,
    /// Since the node started.
    #[prost(message, optional, tag = "4")]
    pub total: ::core::option::Option<Percentiles>,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Percentiles {
    #[prost(uint64, tag = "1")]
    pub count: u64,
    #[prost(uint64, tag = "2")]
    pub p50_ns: u64,
    #[prost(uint64, tag = "3")]
    pub p90_ns: u64,
    #[prost(uint64, tag = "4")]
    pub p99_ns: u64,
    /// The 99.9th percentile.
    #[prost(uint64, tag = "5")]
    pub p999_ns: u64,
    #[prost(uint64, tag = "6")]
    pub max_ns: u64,
}
/// The recent load of the node that answers. Its times are on that node's monotonic clock.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Load {
    /// Only a node that serves the live page takes samples.
    #[prost(bool, tag = "1")]
    pub is_sampling: bool,
    #[prost(uint64, tag = "2")]
    pub now_ms: u64,
    /// The oldest comes first.
    #[prost(message, repeated, tag = "3")]
    pub samples: ::prost::alloc::vec::Vec<LoadSample>,
    /// The node has later samples.
    #[prost(bool, tag = "4")]
    pub has_more: bool,
}
/// The requests of one interval. Those of live pages count only in `page_requests`.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct LoadSample {
    #[prost(uint64, tag = "1")]
    pub end_ms: u64,
    #[prost(uint64, tag = "2")]
    pub duration_ms: u64,
    #[prost(uint64, tag = "3")]
    pub reads: u64,
    #[prost(uint64, tag = "4")]
    pub writes: u64,
    #[prost(uint64, tag = "5")]
    pub errors: u64,
    #[prost(uint64, tag = "6")]
    pub page_requests: u64,
    /// The new revisions of the cluster. Absent: the node catches up.
    #[prost(uint64, optional, tag = "7")]
    pub revisions: ::core::option::Option<u64>,
    /// Histograms, with two numbers for each bucket: its end in microseconds, and its requests.
    #[prost(fixed32, repeated, tag = "8")]
    pub read_latency: ::prost::alloc::vec::Vec<u32>,
    #[prost(fixed32, repeated, tag = "9")]
    pub write_latency: ::prost::alloc::vec::Vec<u32>,
}
/// Asks for the slow requests of this node's clients.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskSlow {
    /// The node forgets them, and answers with an empty list.
    #[prost(bool, tag = "1")]
    pub reset: bool,
}
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct SlowList {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// A request is slow from this duration on. Absent: the node does not measure.
    #[prost(uint64, optional, tag = "2")]
    pub threshold_ns: ::core::option::Option<u64>,
    /// The newest comes first.
    #[prost(message, repeated, tag = "3")]
    pub requests: ::prost::alloc::vec::Vec<SlowRequest>,
    /// The largest comes first.
    #[prost(message, repeated, tag = "4")]
    pub shares: ::prost::alloc::vec::Vec<ClientShare>,
    /// The clients with the highest cost per second in the last hour. The highest comes first.
    #[prost(message, repeated, tag = "5")]
    pub peak_shares: ::prost::alloc::vec::Vec<PeakShare>,
}
/// A client's share at the time of its highest cost.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct PeakShare {
    #[prost(message, optional, tag = "1")]
    pub share: ::core::option::Option<ClientShare>,
    /// In ms since 1970.
    #[prost(uint64, tag = "2")]
    pub peak_ms: u64,
}
/// A client's part of the node's recent work. The user and the address are absent if the asker may not see them.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct ClientShare {
    #[prost(string, optional, tag = "1")]
    pub user: ::core::option::Option<::prost::alloc::string::String>,
    #[prost(string, optional, tag = "2")]
    pub address: ::core::option::Option<::prost::alloc::string::String>,
    #[prost(uint32, tag = "3")]
    pub permille: u32,
    #[prost(uint64, tag = "4")]
    pub cost_bytes_per_second: u64,
    /// Both are absent if the node has too few samples.
    #[prost(string, optional, tag = "5")]
    pub protocol: ::core::option::Option<::prost::alloc::string::String>,
    #[prost(string, optional, tag = "6")]
    pub usual_request: ::core::option::Option<::prost::alloc::string::String>,
}
/// The client, the user and the key are absent if the asker may not see them.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct SlowRequest {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// In ms since 1970.
    #[prost(uint64, tag = "2")]
    pub arrived_ms: u64,
    #[prost(string, optional, tag = "3")]
    pub client: ::core::option::Option<::prost::alloc::string::String>,
    #[prost(string, optional, tag = "4")]
    pub user: ::core::option::Option<::prost::alloc::string::String>,
    #[prost(string, tag = "5")]
    pub command: ::prost::alloc::string::String,
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub key: ::core::option::Option<::prost::bytes::Bytes>,
    #[prost(bool, tag = "7")]
    pub is_key_cut: bool,
    /// The number of requests that were handled as one.
    #[prost(uint32, tag = "8")]
    pub requests: u32,
    #[prost(message, optional, tag = "9")]
    pub timeline: ::core::option::Option<Timeline>,
    /// 0 unknown, 1 fsync, 2 link, 3 election, 4 snapshot, 5 large request, 6 pause, 7 processor quota, 8 slow client, 9 admission,
    /// 10 processor wait, 11 memory.
    #[prost(uint32, tag = "10")]
    pub cause: u32,
    #[prost(uint32, tag = "11")]
    pub cause_node: u32,
    #[prost(string, tag = "12")]
    pub sentence: ::prost::alloc::string::String,
    /// The cause is final.
    #[prost(bool, tag = "13")]
    pub is_settled: bool,
}
/// Makes the node trace the following requests of this connection. Wait for the answer before you send them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AskTrace {
    /// The node stops tracing, and answers with the timelines of the requests that it has answered meanwhile.
    #[prost(bool, tag = "1")]
    pub end: bool,
}
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Trace {
    #[prost(message, repeated, tag = "1")]
    pub timelines: ::prost::alloc::vec::Vec<Timeline>,
}
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Timeline {
    #[prost(uint64, tag = "1")]
    pub took_ns: u64,
    #[prost(message, repeated, tag = "2")]
    pub spans: ::prost::alloc::vec::Vec<Span>,
    /// The node that completed the majority. 0: none, or unknown.
    #[prost(uint32, tag = "3")]
    pub majority_by: u32,
    #[prost(message, optional, tag = "4")]
    pub batch: ::core::option::Option<Batch>,
}
/// The writes that share a log entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Batch {
    #[prost(uint64, tag = "1")]
    pub writes: u64,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Span {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    /// 1 decode, 2 inbox wait, 3 held, 4 forward, 5 append to durable, 6 fsync, 7 send to ack, 8 append to commit,
    /// 9 commit to apply, 10 consensus, 11 read by lease, 12 apply to reply, 13 unread, 14 admission wait.
    #[prost(uint32, tag = "2")]
    pub kind: u32,
    #[prost(uint32, tag = "3")]
    pub peer: u32,
    /// The time after the arrival of the request.
    #[prost(uint64, tag = "4")]
    pub start_ns: u64,
    #[prost(uint64, tag = "5")]
    pub took_ns: u64,
}
/// The identity of a node in a handshake.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct PeerIdentity {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// The node supports the feature levels from `level_min` to `level`.
    #[prost(uint32, tag = "2")]
    pub level: u32,
    #[prost(uint32, tag = "3")]
    pub level_min: u32,
    #[prost(string, tag = "4")]
    pub cluster_name: ::prost::alloc::string::String,
    /// 16 bytes, big-endian. Absent until the node's log names a cluster id.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub cluster_id: ::core::option::Option<::prost::bytes::Bytes>,
    /// The id of the node's data directory: 16 bytes, big-endian.
    #[prost(bytes = "bytes", tag = "6")]
    pub instance: ::prost::bytes::Bytes,
    /// HOST:PORT at which other nodes reach this node.
    #[prost(string, tag = "7")]
    pub address: ::prost::alloc::string::String,
    /// The largest amount of data, in bytes, for which the node has enough memory.
    #[prost(uint64, tag = "8")]
    pub data_bytes_max: u64,
    /// The log entry that names the node's members, if the node is one of them. Otherwise 0.
    #[prost(uint64, tag = "9")]
    pub members_index: u64,
    /// While the cluster has not formed: the ids in the node's options, including its own. All nodes must have the same.
    #[prost(uint32, repeated, tag = "10")]
    pub founders: ::prost::alloc::vec::Vec<u32>,
    /// The URL of the node's HTTP port. Empty: it has none.
    #[prost(string, tag = "11")]
    pub http_url: ::prost::alloc::string::String,
    /// The node knows the frame ReachedPeers. An older node would close the link.
    #[prost(bool, tag = "12")]
    pub takes_addresses: bool,
    /// The node keeps the cluster readable for this release. `level` is then the highest level to which it agrees, so that an older
    /// leader honours the hold too.
    #[prost(message, optional, tag = "13")]
    pub held_at: ::core::option::Option<Release>,
    /// Only with `held_at`: the highest level that the node's program can read.
    #[prost(uint32, tag = "14")]
    pub program_level: u32,
}
/// The first frame from the node that opens the connection. It must begin with the bytes of the magic number. A client's
/// frame never begins with them. So the first bytes tell a peer from a client.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct PeerHello {
    #[prost(fixed64, tag = "1")]
    pub magic: u64,
    #[prost(message, optional, tag = "2")]
    pub from: ::core::option::Option<PeerIdentity>,
    /// The id of the node that the sender wants to reach.
    #[prost(uint32, tag = "3")]
    pub to: u32,
    /// The sender's log lists a member with a data directory at the dialed address.
    #[prost(bool, tag = "4")]
    pub expects_directory: bool,
    /// A random number of the sender's process.
    #[prost(fixed64, tag = "5")]
    pub process: u64,
    /// Grows with each hello of this process, so that a delayed hello does not replace a later connection.
    #[prost(uint64, tag = "6")]
    pub attempt: u64,
    /// The sender wants no link, and `to` means nothing. A ClusterReport follows a reply without a refusal.
    #[prost(bool, tag = "7")]
    pub asks_members: bool,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct ClusterReport {
    /// The data of the node's last Members entry. Absent: its log has none.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub members: ::core::option::Option<::prost::bytes::Bytes>,
    /// The index of that entry, or 0. It is always sent, so that the frame is never empty.
    #[prost(uint64, optional, tag = "2")]
    pub index: ::core::option::Option<u64>,
    /// The node has links to a majority of the voters.
    #[prost(bool, tag = "3")]
    pub reaches_majority: bool,
    /// The cluster comes from a restore or a recovery.
    #[prost(bool, tag = "4")]
    pub follows_restore: bool,
    /// The feature level that the node has applied.
    #[prost(uint32, tag = "5")]
    pub level: u32,
}
/// The answer to PeerHello. A node may also send it later with a refusal, as the reason for which it ends the link. A
/// refusal is the last frame.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct PeerHelloReply {
    #[prost(fixed64, tag = "1")]
    pub magic: u64,
    #[prost(message, optional, tag = "2")]
    pub from: ::core::option::Option<PeerIdentity>,
    /// The reason for a refusal, as one sentence. Absent: the node accepts the link.
    #[prost(string, optional, tag = "3")]
    pub refusal: ::core::option::Option<::prost::alloc::string::String>,
    /// The committed log entry since which the refused node is no member. 0: unknown.
    #[prost(uint64, tag = "4")]
    pub removed_at: u64,
    /// The data directory that the member with the refused node's id has since that entry, in 16 bytes. Empty: none.
    #[prost(bytes = "bytes", tag = "5")]
    pub replaced_by: ::prost::bytes::Bytes,
    /// Whether the reason for the refusal is that two processes run with the refused node's id.
    #[prost(bool, optional, tag = "6")]
    pub is_duplicate_id: ::core::option::Option<bool>,
}
/// All frames after the handshake. Only the node that opened the connection sends them.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct PeerFrame {
    #[prost(oneof = "peer_frame::Frame", tags = "1, 2, 3, 4, 5, 6")]
    pub frame: ::core::option::Option<peer_frame::Frame>,
}
/// Nested message and enum types in `PeerFrame`.
pub mod peer_frame {
    #[derive(Clone, PartialEq, ::prost::Oneof)]
    pub enum Frame {
        #[prost(message, tag = "1")]
        Consensus(super::Consensus),
        #[prost(message, tag = "2")]
        Forward(super::Forward),
        #[prost(message, tag = "3")]
        ForwardReply(super::ForwardReply),
        #[prost(message, tag = "4")]
        Reached(super::ReachedPeers),
        /// From level 13 on.
        #[prost(message, tag = "5")]
        Note(super::PeerNote),
        /// From level 14 on. src/protocols/wire/subscribers.rs describes the bytes.
        #[prost(bytes, tag = "6")]
        Subscribers(::prost::bytes::Bytes),
    }
}
/// Evidence about slow and traced requests, turns for snapshots, and fitness reports. No safety depends on it.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct PeerNote {
    #[prost(oneof = "peer_note::Note", tags = "1, 2, 3, 5, 6")]
    pub note: ::core::option::Option<peer_note::Note>,
}
/// Nested message and enum types in `PeerNote`.
pub mod peer_note {
    #[derive(Clone, PartialEq, ::prost::Oneof)]
    pub enum Note {
        #[prost(message, tag = "1")]
        Incidents(super::Incidents),
        /// The id of the Forward that follows. The leader is to trace it.
        #[prost(uint64, tag = "2")]
        Trace(u64),
        #[prost(message, tag = "3")]
        Traced(super::Traced),
        /// The leader is to put the sender's profile into the log. From feature level 16 on.
        #[prost(message, tag = "5")]
        Profile(super::MemberProfile),
        /// The sender's new data directory, in 16 bytes, asks for a rejoin. From feature level 18 on.
        #[prost(bytes, tag = "6")]
        Rejoin(::prost::bytes::Bytes),
    }
}
/// Nodes take turns with their snapshots. With neither field, the sender needs no turn.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct SnapshotPhase {
    #[prost(bool, tag = "1")]
    pub is_writing: bool,
    /// The sender waits for its turn, and its newest snapshot ends with this entry.
    #[prost(uint64, optional, tag = "2")]
    pub waiting_after: ::core::option::Option<u64>,
}
/// All times are on the sender's clock.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Incidents {
    #[prost(uint64, tag = "1")]
    pub sent_ns: u64,
    #[prost(message, repeated, tag = "2")]
    pub incidents: ::prost::alloc::vec::Vec<Incident>,
    /// In place of incidents. It travels here because some versions of level 13 refuse a new kind of note.
    #[prost(message, optional, tag = "3")]
    pub snapshot: ::core::option::Option<SnapshotPhase>,
    /// In place of incidents: the leader answers no_space to a write that adds this much. 0 ends the alarm.
    #[prost(uint64, optional, tag = "4")]
    pub wanted_bytes: ::core::option::Option<u64>,
    /// In place of incidents.
    #[prost(message, optional, tag = "5")]
    pub fitness_report: ::core::option::Option<FitnessReport>,
    /// In place of incidents.
    #[prost(message, optional, tag = "6")]
    pub history_report: ::core::option::Option<HistoryReport>,
    /// In place of incidents.
    #[prost(message, optional, tag = "7")]
    pub history_fetch: ::core::option::Option<HistoryFetch>,
    /// In place of incidents: the sender's limit on the data, which has changed since its start.
    #[prost(uint64, optional, tag = "8")]
    pub data_bytes_max: ::core::option::Option<u64>,
}
/// A request for a block of the history, or its answer. src/core/api/monitoring/incident.rs describes the fields.
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct HistoryFetch {
    #[prost(uint64, tag = "1")]
    pub after: u64,
    #[prost(uint64, tag = "2")]
    pub skipped: u64,
    /// Absent in a request.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub block: ::core::option::Option<::prost::bytes::Bytes>,
}
/// The history that the sender holds, and its space. src/core/api/monitoring/incident.rs describes the fields.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct HistoryReport {
    #[prost(uint64, tag = "1")]
    pub capacity_bytes: u64,
    #[prost(bool, tag = "2")]
    pub is_limited_by_disk: bool,
    #[prost(uint64, tag = "3")]
    pub oldest: u64,
    #[prost(uint64, tag = "4")]
    pub plain_bytes: u64,
    #[prost(uint64, tag = "5")]
    pub stored_bytes: u64,
    #[prost(uint64, tag = "6")]
    pub wanted_oldest: u64,
}
/// How well the sender could lead. src/core/api/cluster/fitness.rs describes the fields.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct FitnessReport {
    #[prost(uint64, optional, tag = "1")]
    pub echo_ns: ::core::option::Option<u64>,
    #[prost(uint64, tag = "2")]
    pub suspended_term: u64,
    #[prost(uint32, tag = "3")]
    pub priority: u32,
    #[prost(bool, tag = "4")]
    pub is_ready: bool,
    #[prost(uint64, optional, tag = "5")]
    pub quorum_round_trip_ns: ::core::option::Option<u64>,
    #[prost(uint64, tag = "6")]
    pub median_delay_ns: u64,
    #[prost(uint64, tag = "7")]
    pub high_delay_ns: u64,
    #[prost(uint32, tag = "8")]
    pub used_millicores: u32,
    #[prost(uint32, tag = "9")]
    pub allowed_millicores: u32,
    #[prost(uint64, tag = "10")]
    pub bytes_per_second: u64,
    #[prost(bool, tag = "11")]
    pub has_light_writers: bool,
}
/// An interval in which something took long. src/core/api/monitoring/incident.rs describes the kinds and their figures.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Incident {
    #[prost(uint32, tag = "1")]
    pub kind: u32,
    #[prost(uint64, tag = "2")]
    pub from_ns: u64,
    #[prost(uint64, tag = "3")]
    pub to_ns: u64,
    #[prost(uint64, tag = "4")]
    pub figure: u64,
}
/// The leader's part of a forwarded request. Its ForwardReply follows.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Traced {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(message, optional, tag = "2")]
    pub timeline: ::core::option::Option<Timeline>,
}
/// The addresses at which the sender reaches its peers. Nodes that move at the same time find each other by them.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct ReachedPeers {
    #[prost(message, repeated, tag = "1")]
    pub peers: ::prost::alloc::vec::Vec<ReachedPeer>,
    /// Addresses in the log that belong to the cluster from which the sender's data were copied. The receiver must not dial them.
    #[prost(message, repeated, tag = "2")]
    pub inherited: ::prost::alloc::vec::Vec<ReachedPeer>,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct ReachedPeer {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(string, tag = "2")]
    pub address: ::prost::alloc::string::String,
}
/// A client's request, forwarded to the leader of `term`. The receiver refuses it if it does not lead in this term.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Forward {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(message, optional, tag = "3")]
    pub request: ::core::option::Option<ClientRequest>,
    /// The number of the client's credential. 0: the client has not logged in.
    #[prost(uint64, tag = "4")]
    pub caller: u64,
    /// Only for a script. The leader shares the time for scripts among their clients.
    #[prost(message, optional, tag = "5")]
    pub script_client: ::core::option::Option<ScriptClient>,
    /// Only for a read, from feature level 21 on. The leader answers it at its place among the forwarded writes.
    #[prost(bool, tag = "6")]
    pub is_interleaved: bool,
    /// 0: the client does not speak Redis's protocol. 1: it does. A larger number is also a checksum of the prefix in the request's keys.
    #[prost(uint32, tag = "7")]
    pub redis_mark: u32,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct ScriptClient {
    /// 16 bytes. An IPv4 address is mapped.
    #[prost(bytes = "bytes", tag = "1")]
    pub address: ::prost::bytes::Bytes,
    /// Distinguishes the connections of the forwarding node.
    #[prost(uint64, tag = "2")]
    pub connection: u64,
}
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct ForwardReply {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(message, optional, tag = "2")]
    pub reply: ::core::option::Option<ClientResponse>,
}
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Consensus {
    #[prost(uint32, tag = "1")]
    pub from: u32,
    #[prost(uint32, tag = "2")]
    pub to: u32,
    /// The sender's current term, in every message.
    #[prost(uint64, tag = "3")]
    pub term: u64,
    #[prost(
        oneof = "consensus::Body",
        tags = "4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20"
    )]
    pub body: ::core::option::Option<consensus::Body>,
}
/// Nested message and enum types in `Consensus`.
pub mod consensus {
    #[derive(Clone, PartialEq, ::prost::Oneof)]
    pub enum Body {
        #[prost(message, tag = "4")]
        PreVote(super::PreVote),
        #[prost(message, tag = "5")]
        PreVoteReply(super::PreVoteReply),
        #[prost(message, tag = "6")]
        Vote(super::Vote),
        #[prost(message, tag = "7")]
        VoteReply(super::VoteReply),
        #[prost(message, tag = "8")]
        Append(super::Append),
        #[prost(message, tag = "9")]
        AppendAccepted(super::AppendAccepted),
        #[prost(message, tag = "10")]
        AppendRejected(super::AppendRejected),
        #[prost(message, tag = "11")]
        Heartbeat(super::Heartbeat),
        #[prost(message, tag = "12")]
        HeartbeatReply(super::HeartbeatReply),
        #[prost(message, tag = "13")]
        Refill(super::Refill),
        #[prost(message, tag = "14")]
        Refilled(super::Refilled),
        #[prost(message, tag = "15")]
        ReadIndex(super::ReadIndex),
        #[prost(message, tag = "16")]
        ReadIndexReply(super::ReadIndexReply),
        /// From level 4 on.
        #[prost(message, tag = "17")]
        LogDropped(super::LogDropped),
        #[prost(message, tag = "18")]
        SnapshotWanted(super::SnapshotWanted),
        #[prost(message, tag = "19")]
        SnapshotPart(super::SnapshotPart),
        /// From level 5 on.
        #[prost(message, tag = "20")]
        TakeOver(super::TakeOver),
    }
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct PreVote {
    #[prost(uint64, tag = "1")]
    pub proposed: u64,
    #[prost(uint64, tag = "2")]
    pub last_index: u64,
    #[prost(uint64, tag = "3")]
    pub last_term: u64,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct PreVoteReply {
    #[prost(uint64, tag = "1")]
    pub proposed: u64,
    #[prost(bool, tag = "2")]
    pub granted: bool,
    #[prost(bool, tag = "3")]
    pub log_is_empty: bool,
    /// The voter's disk has lost part of its log.
    #[prost(bool, tag = "4")]
    pub suspect: bool,
    /// The voter would grant the vote after this time. 0: there is no such time.
    #[prost(uint32, tag = "5")]
    pub wait_ms: u32,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Vote {
    #[prost(uint64, tag = "1")]
    pub last_index: u64,
    #[prost(uint64, tag = "2")]
    pub last_term: u64,
    #[prost(bool, tag = "3")]
    pub transfer: bool,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct VoteReply {
    #[prost(bool, tag = "1")]
    pub granted: bool,
    #[prost(bool, tag = "2")]
    pub log_is_empty: bool,
    /// The voter's disk has lost part of its log.
    #[prost(bool, tag = "3")]
    pub suspect: bool,
    /// The data directory that has asked for the vote, in 16 bytes. Empty before feature level 18.
    #[prost(bytes = "bytes", tag = "4")]
    pub candidate: ::prost::bytes::Bytes,
}
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Append {
    #[prost(uint64, tag = "1")]
    pub prev_index: u64,
    #[prost(uint64, tag = "2")]
    pub prev_term: u64,
    /// Consecutive entries. The first one has the index `prev_index` + 1.
    #[prost(message, repeated, tag = "3")]
    pub entries: ::prost::alloc::vec::Vec<Entry>,
    #[prost(uint64, tag = "4")]
    pub commit: u64,
    #[prost(uint64, tag = "5")]
    pub round: u64,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Entry {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The kind of the entry. 1: no-op. 2: members. 3: commands. 4: feature level.
    #[prost(uint32, tag = "3")]
    pub kind: u32,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: ::prost::bytes::Bytes,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AppendAccepted {
    #[prost(uint64, tag = "1")]
    pub matched: u64,
    #[prost(uint64, tag = "2")]
    pub round: u64,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct AppendRejected {
    #[prost(uint64, tag = "1")]
    pub prev_index: u64,
    #[prost(uint64, tag = "2")]
    pub hint_index: u64,
    #[prost(uint64, tag = "3")]
    pub hint_term: u64,
    #[prost(uint64, tag = "4")]
    pub round: u64,
    /// The sender's disk has lost part of its log, perhaps entries that it had acknowledged.
    #[prost(bool, tag = "5")]
    pub suspect: bool,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Heartbeat {
    #[prost(uint64, tag = "1")]
    pub commit: u64,
    #[prost(uint64, tag = "2")]
    pub round: u64,
    /// Asks for the digest of the state after this entry. 0: asks for none.
    #[prost(uint64, tag = "3")]
    pub asked_index: u64,
    /// The digest on which a majority agrees.
    #[prost(message, optional, tag = "4")]
    pub agreed: ::core::option::Option<StateDigest>,
    /// Asks the receiver not to help another node to lead for this time. 0: asks for no promise.
    #[prost(uint32, tag = "5")]
    pub promise_ms: u32,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct HeartbeatReply {
    #[prost(uint64, tag = "1")]
    pub round: u64,
    /// The digest that the heartbeat asked for. Absent if the sender does not know it.
    #[prost(message, optional, tag = "2")]
    pub digest: ::core::option::Option<StateDigest>,
    /// The free space on the sender's disk. 0: enough. 1: only a reserve is left. 2: none.
    #[prost(uint32, tag = "3")]
    pub space: u32,
    /// The part of the requested promise that the sender grants. 0: no promise.
    #[prost(uint32, tag = "4")]
    pub promise_ms: u32,
    /// The free memory of the sender. 0: enough. 1: the data must not grow. 2: there is none for any put.
    #[prost(uint32, tag = "5")]
    pub memory: u32,
}
/// The digest of the key-value state after the entry at `index`. It is the same on all healthy nodes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct StateDigest {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(fixed64, tag = "2")]
    pub digest: u64,
}
/// A follower asks the leader up to which index it must apply the log before it answers its waiting reads.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct ReadIndex {
    /// The answer repeats this number.
    #[prost(fixed64, tag = "1")]
    pub token: u64,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct ReadIndexReply {
    #[prost(fixed64, tag = "1")]
    pub token: u64,
    /// The follower applies the log up to this index, which is committed.
    #[prost(uint64, tag = "2")]
    pub index: u64,
}
/// Asks for entries that the sender's disk has lost.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Refill {
    #[prost(message, repeated, tag = "1")]
    pub wanted: ::prost::alloc::vec::Vec<EntryId>,
    /// The answer repeats this number, so that the sender recognizes answers to older requests.
    #[prost(fixed64, tag = "2")]
    pub nonce: u64,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct EntryId {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
}
/// The answer to Refill: the requested entries that fit into a message, and those that the sender can't give.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Refilled {
    #[prost(message, repeated, tag = "1")]
    pub entries: ::prost::alloc::vec::Vec<Entry>,
    #[prost(message, repeated, tag = "2")]
    pub absent: ::prost::alloc::vec::Vec<Absent>,
    /// The end of the leader's log. Only a leader sends it.
    #[prost(message, optional, tag = "3")]
    pub barrier: ::core::option::Option<Barrier>,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Barrier {
    #[prost(fixed64, tag = "1")]
    pub nonce: u64,
    #[prost(uint64, tag = "2")]
    pub index: u64,
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Absent {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// 1: the sender never acknowledged the entry, or has replaced it since. 2: another entry is committed at this index.
    /// 3: the sender may have held the entry, but has lost it. 4: the sender has dropped the entry, because a snapshot
    /// includes it.
    #[prost(uint32, tag = "3")]
    pub absence: u32,
}
/// The leader's log begins after `start`, and the receiver needs an earlier entry. The receiver asks for a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct LogDropped {
    #[prost(uint64, tag = "1")]
    pub start: u64,
}
/// The leader hands over to the receiver, which is to campaign as soon as its log has the entry `last`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct TakeOver {
    #[prost(message, optional, tag = "1")]
    pub last: ::core::option::Option<EntryId>,
}
/// Asks for a part of a snapshot. A node asks for one part after the other.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct SnapshotWanted {
    /// A snapshot that ends before this entry does not help the sender.
    #[prost(uint64, tag = "1")]
    pub at_least: u64,
    /// The last entry of the snapshot of which the sender has the parts before `offset`. Absent for the first part. If that
    /// snapshot is gone, the answer is the first part of another one.
    #[prost(message, optional, tag = "2")]
    pub last: ::core::option::Option<EntryId>,
    #[prost(uint64, tag = "3")]
    pub offset: u64,
}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct SnapshotPart {
    #[prost(message, optional, tag = "1")]
    pub last: ::core::option::Option<EntryId>,
    /// The size of all parts together.
    #[prost(uint64, tag = "2")]
    pub bytes_total: u64,
    #[prost(uint64, tag = "3")]
    pub offset: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: ::prost::bytes::Bytes,
}
/// The data of a log entry of kind 3. A node that does not know the version or an operation stops. If it skipped the
/// operation, its state would differ from the state of the other nodes.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Envelope {
    #[prost(uint32, tag = "1")]
    pub version: u32,
    /// The cluster's own time, not wall-clock time. 0: the leader did not know the time yet.
    #[prost(uint64, tag = "2")]
    pub cluster_time_ms: u64,
    #[prost(message, repeated, tag = "3")]
    pub commands: ::prost::alloc::vec::Vec<Command>,
    /// The leader's wall clock, in ms since 1970. It is only a label for people. 0: unknown.
    #[prost(uint64, tag = "4")]
    pub date_ms: u64,
    /// From feature level 22 on: each command that may put a key comes from a client of Redis.
    #[prost(bool, tag = "5")]
    pub is_from_redis: bool,
}
/// One step of the state machine. Later features will use `group`, `principal` and `auth_revision`, which are empty now. A
/// session and a kind need version 2 of the envelope.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct Command {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    #[prost(uint64, tag = "2")]
    pub session: u64,
    #[prost(uint64, tag = "3")]
    pub sequence: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub principal: ::prost::bytes::Bytes,
    #[prost(uint64, tag = "5")]
    pub auth_revision: u64,
    #[prost(message, repeated, tag = "6")]
    pub operations: ::prost::alloc::vec::Vec<Operation>,
    #[prost(uint64, tag = "7")]
    pub confirmed: u64,
    /// Absent: the operations take effect at one revision.
    #[prost(oneof = "command::Kind", tags = "8, 9, 10, 11, 12, 13, 14, 15")]
    pub kind: ::core::option::Option<command::Kind>,
}
/// Nested message and enum types in `Command`.
pub mod command {
    /// Absent: the operations take effect at one revision.
    #[derive(Clone, PartialEq, ::prost::Oneof)]
    pub enum Kind {
        /// Each operation gets a revision of its own.
        #[prost(bool, tag = "8")]
        List(bool),
        #[prost(message, tag = "9")]
        Transaction(::prost::alloc::boxed::Box<super::Transaction>),
        /// Opens a session with an id greater than this number.
        #[prost(uint64, tag = "10")]
        OpenSession(u64),
        /// Drops the history before this revision.
        #[prost(uint64, tag = "11")]
        Trim(u64),
        /// This kind, the next one and PutExpiring need version 3 of the envelope.
        #[prost(message, tag = "12")]
        Lease(super::LoggedLease),
        #[prost(message, tag = "13")]
        Expire(super::Expire),
        /// From version 4 on: the `code` of `AskRoutine`. With a session, it needs version 5.
        #[prost(bytes, tag = "14")]
        Routine(::prost::bytes::Bytes),
        /// From version 7 on: the caller of the following commands of this envelope. This command has no result.
        #[prost(uint64, tag = "15")]
        Caller(u64),
    }
}
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct LoggedLease {
    #[prost(message, optional, tag = "1")]
    pub command: ::core::option::Option<LeaseCommand>,
    /// A granted lease gets an id greater than this number.
    #[prost(uint64, tag = "2")]
    pub after: u64,
}
/// Ends a bounded number of the keys and leases whose time is over.
#[derive(Clone, Copy, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Expire {}
#[derive(Clone, PartialEq, Eq, Hash, ::prost::Message)]
pub struct Operation {
    #[prost(oneof = "operation::Operation", tags = "1, 2")]
    pub operation: ::core::option::Option<operation::Operation>,
}
/// Nested message and enum types in `Operation`.
pub mod operation {
    #[derive(Clone, PartialEq, Eq, Hash, ::prost::Oneof)]
    pub enum Operation {
        #[prost(message, tag = "1")]
        Put(super::Put),
        #[prost(message, tag = "2")]
        Delete(super::Delete),
    }
}
/// Which node may answer a read. The read is linearizable in both cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, ::prost::Enumeration)]
#[repr(i32)]
pub enum ReadBy {
    /// Only the leader. Other nodes forward the read to it.
    Leader = 0,
    /// The node that gets the request. A follower asks the leader up to which index it must apply the log first.
    Any = 1,
}
impl ReadBy {
    /// String value of the enum field names used in the ProtoBuf definition.
    ///
    /// The values are not transformed in any way and thus are considered stable
    /// (if the ProtoBuf definition does not change) and safe for programmatic use.
    pub fn as_str_name(&self) -> &'static str {
        match self {
            Self::Leader => "READ_BY_LEADER",
            Self::Any => "READ_BY_ANY",
        }
    }
    /// Creates an enum from field names used in the ProtoBuf definition.
    pub fn from_str_name(value: &str) -> ::core::option::Option<Self> {
        match value {
            "READ_BY_LEADER" => Some(Self::Leader),
            "READ_BY_ANY" => Some(Self::Any),
            _ => None,
        }
    }
}
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, ::prost::Enumeration)]
#[repr(i32)]
pub enum ScanContent {
    Pairs = 0,
    /// The values in the answer are empty.
    Keys = 1,
    /// The answer has only the number of keys.
    Count = 2,
}
impl ScanContent {
    /// String value of the enum field names used in the ProtoBuf definition.
    ///
    /// The values are not transformed in any way and thus are considered stable
    /// (if the ProtoBuf definition does not change) and safe for programmatic use.
    pub fn as_str_name(&self) -> &'static str {
        match self {
            Self::Pairs => "SCAN_CONTENT_PAIRS",
            Self::Keys => "SCAN_CONTENT_KEYS",
            Self::Count => "SCAN_CONTENT_COUNT",
        }
    }
    /// Creates an enum from field names used in the ProtoBuf definition.
    pub fn from_str_name(value: &str) -> ::core::option::Option<Self> {
        match value {
            "SCAN_CONTENT_PAIRS" => Some(Self::Pairs),
            "SCAN_CONTENT_KEYS" => Some(Self::Keys),
            "SCAN_CONTENT_COUNT" => Some(Self::Count),
            _ => None,
        }
    }
}
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, ::prost::Enumeration)]
#[repr(i32)]
pub enum MemberRole {
    Unspecified = 0,
    Voter = 1,
    /// Gets the log, but does not count in a majority.
    Learner = 2,
    /// A learner that becomes a voter when it keeps up with the log.
    Joining = 3,
    /// A voter that a change in progress removes.
    Leaving = 4,
}
impl MemberRole {
    /// String value of the enum field names used in the ProtoBuf definition.
    ///
    /// The values are not transformed in any way and thus are considered stable
    /// (if the ProtoBuf definition does not change) and safe for programmatic use.
    pub fn as_str_name(&self) -> &'static str {
        match self {
            Self::Unspecified => "MEMBER_ROLE_UNSPECIFIED",
            Self::Voter => "VOTER",
            Self::Learner => "LEARNER",
            Self::Joining => "JOINING",
            Self::Leaving => "LEAVING",
        }
    }
    /// Creates an enum from field names used in the ProtoBuf definition.
    pub fn from_str_name(value: &str) -> ::core::option::Option<Self> {
        match value {
            "MEMBER_ROLE_UNSPECIFIED" => Some(Self::Unspecified),
            "VOTER" => Some(Self::Voter),
            "LEARNER" => Some(Self::Learner),
            "JOINING" => Some(Self::Joining),
            "LEAVING" => Some(Self::Leaving),
            _ => None,
        }
    }
}
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, ::prost::Enumeration)]
#[repr(i32)]
pub enum Role {
    Unspecified = 0,
    Follower = 1,
    PreCandidate = 2,
    Candidate = 3,
    Leader = 4,
    Uncounted = 5,
}
impl Role {
    /// String value of the enum field names used in the ProtoBuf definition.
    ///
    /// The values are not transformed in any way and thus are considered stable
    /// (if the ProtoBuf definition does not change) and safe for programmatic use.
    pub fn as_str_name(&self) -> &'static str {
        match self {
            Self::Unspecified => "ROLE_UNSPECIFIED",
            Self::Follower => "FOLLOWER",
            Self::PreCandidate => "PRE_CANDIDATE",
            Self::Candidate => "CANDIDATE",
            Self::Leader => "LEADER",
            Self::Uncounted => "UNCOUNTED",
        }
    }
    /// Creates an enum from field names used in the ProtoBuf definition.
    pub fn from_str_name(value: &str) -> ::core::option::Option<Self> {
        match value {
            "ROLE_UNSPECIFIED" => Some(Self::Unspecified),
            "FOLLOWER" => Some(Self::Follower),
            "PRE_CANDIDATE" => Some(Self::PreCandidate),
            "CANDIDATE" => Some(Self::Candidate),
            "LEADER" => Some(Self::Leader),
            "UNCOUNTED" => Some(Self::Uncounted),
            _ => None,
        }
    }
}
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, ::prost::Enumeration)]
#[repr(i32)]
pub enum Stage {
    Unspecified = 0,
    Decode = 1,
    InboxWait = 2,
    AppendToDurable = 3,
    Fsync = 4,
    SendToAck = 5,
    CommitToApply = 6,
    ApplyToReply = 7,
}
impl Stage {
    /// String value of the enum field names used in the ProtoBuf definition.
    ///
    /// The values are not transformed in any way and thus are considered stable
    /// (if the ProtoBuf definition does not change) and safe for programmatic use.
    pub fn as_str_name(&self) -> &'static str {
        match self {
            Self::Unspecified => "STAGE_UNSPECIFIED",
            Self::Decode => "DECODE",
            Self::InboxWait => "INBOX_WAIT",
            Self::AppendToDurable => "APPEND_TO_DURABLE",
            Self::Fsync => "FSYNC",
            Self::SendToAck => "SEND_TO_ACK",
            Self::CommitToApply => "COMMIT_TO_APPLY",
            Self::ApplyToReply => "APPLY_TO_REPLY",
        }
    }
    /// Creates an enum from field names used in the ProtoBuf definition.
    pub fn from_str_name(value: &str) -> ::core::option::Option<Self> {
        match value {
            "STAGE_UNSPECIFIED" => Some(Self::Unspecified),
            "DECODE" => Some(Self::Decode),
            "INBOX_WAIT" => Some(Self::InboxWait),
            "APPEND_TO_DURABLE" => Some(Self::AppendToDurable),
            "FSYNC" => Some(Self::Fsync),
            "SEND_TO_ACK" => Some(Self::SendToAck),
            "COMMIT_TO_APPLY" => Some(Self::CommitToApply),
            "APPLY_TO_REPLY" => Some(Self::ApplyToReply),
            _ => None,
        }
    }
}
