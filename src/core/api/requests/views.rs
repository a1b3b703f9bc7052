//! Exhaustive views of the released enums.
//!
//! The released enums are `non_exhaustive`, so a `match` in another crate needs a wildcard arm. That arm would hide a
//! new variant from `apply` and from the codecs. Such code matches on `value.view()` instead. A new variant then fails
//! to compile here, and after that in every `match` on the view.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_base::url::Url;
use raftkv_base::{InstanceId, LeaseId, LogIndex, NodeId, Revision, SessionId};

pub use crate::ErrorCodeView;
use crate::access::{Credentials, Identity, Secret};
use crate::requests::redis::ScriptCall;
use crate::{
    Action, ActionResult, ChangePage, Comparison, Error, Expected, Found, IfNotLeading, ImageChunk, KeyRange, Latency,
    LeaseCommand, LeaseResult, Lifetime, LogPage, LogPoll, MemberChange, MemberList, MemberRequest, NodeLoad,
    Operation, Outcome, RefusedChange, Report, Request, Routine, RoutineResult, Scan, ScanContent, ScanPage,
    SlowCommand, SlowList, Status, StoredData, TimeLeft, Timeline, TraceCommand, Transaction, TransactionResult,
    WatchPoll, WatchSetCall, WriteGroup, WriteId, Written,
};

/// Defines a view with the listed variants, and the method `view`. The first form borrows the fields, and the second
/// form copies them. The fields of a tuple need names here.
macro_rules! view {
    (&'a $of:ident => $view:ident<'a> {
        $($variant:ident $(($($item:ident: $item_type:ty),+))? $({ $($field:ident: $field_type:ty),+ })?,)+
    }) => {
        #[derive(Clone, Copy, Debug)]
        pub enum $view<'a> { $($variant $(($(&'a $item_type),+))? $({ $($field: &'a $field_type),+ })?,)+ }

        view!(@method $of, &Self => $view<'_>, $view { $($variant $(($($item),+))? $({ $($field),+ })?,)+ });
    };
    ($of:ident => $view:ident {
        $($variant:ident $(($($item:ident: $item_type:ty),+))? $({ $($field:ident: $field_type:ty),+ })?,)+
    }) => {
        #[derive(Clone, Copy, Debug)]
        pub enum $view { $($variant $(($($item_type),+))? $({ $($field: $field_type),+ })?,)+ }

        view!(@method $of, Self => $view, $view { $($variant $(($($item),+))? $({ $($field),+ })?,)+ });
    };
    (@method $of:ident, $receiver:ty => $result:ty, $view:ident {
        $($variant:ident $(($($item:ident),+))? $({ $($field:ident),+ })?,)+
    }) => {
        impl $of {
            #[doc(hidden)]
            #[inline(always)]
            pub fn view(self: $receiver) -> $result {
                match self {
                    $($of::$variant $(($($item),+))? $({ $($field),+ })? => {
                        $view::$variant $(($($item),+))? $({ $($field),+ })?
                    })+
                }
            }
        }
    };
}

view! {
    &'a Request => RequestView<'a> {
        Write(operation: Operation),
        Writes(operations: Vec<Operation>),
        Get { key: Bytes, revision: Option<Revision> },
        List { prefix: Bytes, after: Option<Bytes>, limit: usize, revision: Option<Revision> },
        Status,
        Scrub,
        Latency,
        Snapshot { at_least: LogIndex },
        Image { prefix: Bytes },
        ImageChunk { image: u64, chunk: u32 },
        Storage,
        Report,
        Slow(command: SlowCommand),
        Trace(command: TraceCommand),
        ChangeMembers { change: MemberChange, force: bool },
        Members,
        Transfer { to: Option<NodeId> },
        GetAt { key: Bytes, revision: Revision },
        Scan { scan: Scan, revision: Option<Revision> },
        Transaction(transaction: Transaction),
        OpenSession,
        Once { id: WriteId, write: Request },
        Lease(command: LeaseCommand),
        LeaseTimeLeft(lease: LeaseId),
        KeyTimeLeft(key: Bytes),
        Changes(poll: WatchPoll),
        WatchSet(call: WatchSetCall),
        Routine(routine: Routine),
        WriteGroup(group: WriteGroup),
        Login(credentials: Credentials),
        HashPassword(password: Secret),
        Script(call: Arc<ScriptCall>),
        WholeImage,
        ExportImage { prefix: Bytes },
        EtcdImage { taken_ms: u64, cluster_name: String, may_be_stale: bool },
        Log(poll: LogPoll),
        OfMember { node: NodeId, question: MemberRequest },
        Load { after_ms: u64 },
        MembersBeforeStop { node: NodeId },
        ChangeMembersWithReason { change: MemberChange, force: bool },
    }
}

view! {
    &'a Operation => OperationView<'a> {
        Put { key: Bytes, value: Bytes },
        Delete { key: Bytes },
    }
}

view! {
    &'a Expected => ExpectedView<'a> {
        Exists,
        Absent,
        Value(how: Comparison, operand: Bytes),
        Version(how: Comparison, operand: u64),
        Revision(how: Comparison, operand: Revision),
        Created(how: Comparison, operand: Revision),
        Number(how: Comparison, operand: i64),
    }
}

view! {
    &'a Action => ActionView<'a> {
        Put { key: Bytes, value: Bytes },
        Delete { key: Bytes },
        Add { key: Bytes, amount: i64 },
        DeleteRange(it: KeyRange),
        Get { key: Bytes },
        Scan(it: Scan),
        PutExpiring { key: Bytes, value: Bytes, lifetime: Lifetime },
    }
}

view! {
    &'a ActionResult => ActionResultView<'a> {
        Put,
        Deleted { existed: bool },
        Number(it: i64),
        DeletedRange { count: u64 },
        Value(it: Option<Found>),
        Scanned(it: ScanPage),
    }
}

view! {
    &'a Outcome => OutcomeView<'a> {
        Put { revision: Revision },
        Deleted { revision: Revision, existed: bool },
        Writes { revision: Revision, written: Vec<Written> },
        Value { revision: Revision, found: Option<Found> },
        Keys { revision: Revision, keys: Vec<Bytes>, more: bool },
        Status(it: Box<Status>),
        Latency(it: Box<Latency>),
        Snapshot { revision: Revision, index: LogIndex, bytes: u64, keys: u64 },
        ImageChunk(it: Box<ImageChunk>),
        Storage(it: Box<StoredData>),
        Report(it: Box<Report>),
        Slow(it: Box<SlowList>),
        Trace(it: Vec<Timeline>),
        Members(it: Box<MemberList>),
        Scanned { revision: Revision, page: Box<ScanPage> },
        Transaction(it: Box<TransactionResult>),
        Session { revision: Revision, id: SessionId },
        Lease { revision: Revision, result: LeaseResult },
        TimeLeft { revision: Revision, left: Option<TimeLeft> },
        Changes { revision: Revision, page: Box<ChangePage> },
        WatchSet { revision: Revision, page: Box<crate::WatchSetPage> },
        Routine(it: Box<RoutineResult>),
        WriteGroup(it: Vec<Result<Outcome, Error>>),
        LoggedIn(it: Arc<Identity>),
        Hashed(it: Secret),
        Script(it: Bytes),
        Log(it: Box<LogPage>),
        Load(it: Box<NodeLoad>),
        ChangeRefused(it: Box<RefusedChange>),
    }
}

view! {
    &'a MemberChange => MemberChangeView<'a> {
        Add { id: NodeId, address: Arc<str> },
        Join { id: NodeId, address: Arc<str>, instance: InstanceId },
        Remove { id: NodeId },
        Replace { old: NodeId, new: NodeId, address: Option<Arc<str>> },
        Promote { id: NodeId },
        Demote { id: NodeId },
        Move { id: NodeId, address: Arc<str> },
        AddByUrls { id: NodeId, peer_urls: Arc<[Url]>, stays_learner: bool },
        SetPeerUrls { id: NodeId, peer_urls: Arc<[Url]> },
    }
}

view! {
    Lifetime => LifetimeView {
        Ttl(it: Duration),
        Lease(it: LeaseId),
    }
}

view! {
    LeaseCommand => LeaseCommandView {
        Grant { ttl: Duration },
        Keep(it: LeaseId),
        End(it: LeaseId),
    }
}

view! {
    LeaseResult => LeaseResultView {
        Granted(it: LeaseId),
        Kept { ttl: Duration },
        Ended { keys: u64 },
    }
}

view! {
    ScanContent => ScanContentView {
        Pairs,
        Keys,
        Count,
    }
}

view! {
    Written => WrittenView {
        Put,
        Deleted { existed: bool },
    }
}

view! {
    IfNotLeading => IfNotLeadingView {
        Forward,
        Refuse,
        Read,
    }
}
