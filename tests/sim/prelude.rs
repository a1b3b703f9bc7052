//! The vocabulary that most files of the simulator share. A name that belongs to one subject is imported from its own module.

pub use std::cell::{Cell, RefCell};
pub use std::collections::{BTreeMap, BTreeSet, VecDeque};
pub use std::fmt;
pub use std::sync::Arc;
pub use std::time::Duration;

pub use bytes::{Bytes, BytesMut};
pub use raftkv_api::access::Caller;
pub use raftkv_api::{
    Action, ErrorCode, Expiry, Found, IfNotLeading, Instruction, InstructionResult, KeyRange, LeaseCommand,
    LeaseResult, Lifetime, Operation, Outcome, Reply, Request, RoutineCondition, Transaction, Watch,
};
pub use raftkv_base::{
    Entry, EntryId, EntryKind, InstanceId, LeaseId, LogIndex, Member, Members, Moment, NodeId, Random, Revision, Role,
    SessionId, Term,
};
pub use raftkv_replica::Replica;
pub use raftkv_workers::background::BackgroundEvent;
pub use raftkv_workers::consensus::ConsensusEvent;

pub use crate::agents::FIRST_AGENT;
pub use crate::chance::Chance;
pub use crate::checkers::members::is_quorum;
pub use crate::checkers::replies::revision_of;
pub use crate::checkers::rights::UNLIMITED;
pub use crate::checkers::{Verdict, Violation, ensure, excuse};
pub use crate::checks::Checks;
pub use crate::client::{SocketInput, take_frame};
pub use crate::drills::Drill;
pub use crate::faults::Fault;
pub use crate::features::Feature;
pub use crate::keys::{BULK_PREFIX, SHARED_KEYS, UNREAD};
pub use crate::model::lifetimes::Mortal;
pub use crate::model::{Answer, Model, State, range_of_prefix};
pub use crate::nemesis::DRIFT_PPM;
pub use crate::network::ProcessId;
pub use crate::node::{Actor, Node, ProcessState};
pub use crate::operator::slot_of;
pub use crate::plan::{MICRO, MILLI, NEVER, Nemesis, Plan, SECOND};
pub use crate::rejoins::Standing;
pub(crate) use crate::trace::{Kind, note};
pub use crate::workload::Workload;
pub use crate::world::{Event, Phase, ProcessEvent, Time, Timer, World};

/// Defines an enum without fields, and the constant `ALL` with its variants in their order.
macro_rules! listed_enum {
    ($(#[$meta:meta])* pub enum $name:ident { $($variant:ident,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($variant,)* }

        impl $name {
            pub const ALL: [$name; [$($name::$variant),*].len()] = [$($name::$variant),*];
        }
    };
}
pub(crate) use listed_enum;
