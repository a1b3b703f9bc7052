//! Simple requests: the small reads and writes of one key that make up nearly all traffic.
//!
//! These types borrow their keys and values from a connection's input or from a log entry. So a node parses, logs and
//! applies them without an allocation. Each has the same meaning as its general form, [`SimpleWrite::to_command`].

use bytes::Bytes;
use raftkv_base::Revision;
use raftkv_base::limits::{
    COMMAND_OVERHEAD_BYTES, ENVELOPE_VERSION, KEY_BYTES_MAX, OLD_TRANSACTION_BYTES_MAX, OLD_VALUE_BYTES_MAX,
    ROUTINES_ENVELOPE_VERSION, SESSION_OVERHEAD_BYTES, TRANSACTIONS_ENVELOPE_VERSION,
};

use crate::{
    Action, Command, CommandKind, Comparison, Expected, Expiry, IfNotLeading, Instruction, Leader, Operation, Record,
    Request, Routine,
};

/// The longest simple request on a connection, and the longest value in the answer to a simple read. Larger values are
/// shared and not copied, so they take the general way.
pub const SIMPLE_BYTES_MAX: usize = 4 * 1024;

/// A simple request at the front of a connection's input. Its keys and values are within their limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SimpleRequest<'a> {
    pub action: SimpleAction<'a>,
    pub if_not_leading: IfNotLeading,
    /// The id that the answer repeats. 0 in a protocol without ids.
    pub id: u64,
    /// The length of the request in the input.
    pub input_bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimpleAction<'a> {
    /// Reads the current value of this key.
    Get(&'a [u8]),
    Write(SimpleWrite<'a>),
}

/// A write without a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimpleWrite<'a> {
    Put {
        key: &'a [u8],
        value: &'a [u8],
    },
    Delete {
        key: &'a [u8],
    },
    /// A transaction with one condition on the key, and one put.
    PutIf {
        key: &'a [u8],
        value: &'a [u8],
        expected: SimpleExpected,
    },
    /// A routine with one [`Instruction::Put`].
    PutExpiring {
        key: &'a [u8],
        value: &'a [u8],
        ttl_ms: u64,
    },
    /// A routine with one [`Instruction::Add`].
    Add {
        key: &'a [u8],
        amount: i64,
    },
}

/// Each [`Expected`] that compares no value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimpleExpected {
    Exists,
    Absent,
    Version(Comparison, u64),
    Revision(Comparison, Revision),
    Created(Comparison, Revision),
}

impl SimpleExpected {
    #[inline]
    pub fn from_expected(expected: &Expected) -> Option<SimpleExpected> {
        Some(match *expected {
            Expected::Exists => SimpleExpected::Exists,
            Expected::Absent => SimpleExpected::Absent,
            Expected::Version(how, version) => SimpleExpected::Version(how, version),
            Expected::Revision(how, revision) => SimpleExpected::Revision(how, revision),
            Expected::Created(how, revision) => SimpleExpected::Created(how, revision),
            Expected::Value(..) | Expected::Number(..) => return None,
        })
    }

    #[inline]
    pub fn to_expected(self) -> Expected {
        match self {
            SimpleExpected::Exists => Expected::Exists,
            SimpleExpected::Absent => Expected::Absent,
            SimpleExpected::Version(how, version) => Expected::Version(how, version),
            SimpleExpected::Revision(how, revision) => Expected::Revision(how, revision),
            SimpleExpected::Created(how, revision) => Expected::Created(how, revision),
        }
    }
}

/// The answer to a simple read.
#[derive(Clone, Copy, Debug)]
pub struct SimpleRead<'a> {
    /// `None`: the key is absent.
    pub record: Option<&'a Record>,
    pub revision: Revision,
    pub leader: Option<&'a Leader>,
}

impl<'a> SimpleRequest<'a> {
    /// `None`: the key or the value is beyond its limits. The general way then finds the error.
    #[inline(always)]
    pub fn checked(action: SimpleAction<'a>, if_not_leading: IfNotLeading, input_bytes: usize) -> Option<Self> {
        let is_valid = match action {
            SimpleAction::Get(key) => is_key(key),
            SimpleAction::Write(write) => write.is_valid(),
        };
        (is_valid && input_bytes <= SIMPLE_BYTES_MAX).then_some(SimpleRequest {
            action,
            if_not_leading,
            id: 0,
            input_bytes,
        })
    }
}

impl SimpleAction<'_> {
    /// The request with copies of the key and the value, for a request that must outlive the input.
    pub fn to_request(&self) -> Request {
        match self {
            SimpleAction::Get(key) => Request::Get { key: Bytes::copy_from_slice(key), revision: None },
            SimpleAction::Write(write) => write.to_command().into_request(),
        }
    }
}

#[inline]
fn is_key(key: &[u8]) -> bool {
    (1..=KEY_BYTES_MAX).contains(&key.len())
}

impl<'a> SimpleWrite<'a> {
    #[inline]
    pub fn key(&self) -> &'a [u8] {
        use SimpleWrite::*;
        let (Put { key, .. } | Delete { key } | PutIf { key, .. } | PutExpiring { key, .. } | Add { key, .. }) = *self;
        key
    }

    #[inline]
    fn value_bytes(&self) -> usize {
        match self {
            SimpleWrite::Put { value, .. }
            | SimpleWrite::PutIf { value, .. }
            | SimpleWrite::PutExpiring { value, .. } => value.len(),
            SimpleWrite::Delete { .. } | SimpleWrite::Add { .. } => 0,
        }
    }

    /// True: the general form passes all checks of limits, at every feature level.
    #[inline]
    pub fn is_valid(&self) -> bool {
        is_key(self.key())
            && self.value_bytes() <= OLD_VALUE_BYTES_MAX
            && self.cost_bytes() <= OLD_TRANSACTION_BYTES_MAX
    }

    /// Equals [`Command::version`].
    #[inline]
    pub fn version(&self) -> u32 {
        match self {
            SimpleWrite::Put { .. } | SimpleWrite::Delete { .. } => ENVELOPE_VERSION,
            SimpleWrite::PutIf { .. } => TRANSACTIONS_ENVELOPE_VERSION,
            SimpleWrite::PutExpiring { .. } | SimpleWrite::Add { .. } => ROUTINES_ENVELOPE_VERSION,
        }
    }

    /// Equals [`Command::cost_bytes`].
    #[inline]
    pub fn cost_bytes(&self) -> usize {
        let kind_bytes = match self {
            SimpleWrite::Put { .. } | SimpleWrite::Delete { .. } => 0,
            SimpleWrite::PutIf { key, .. } => SESSION_OVERHEAD_BYTES + key.len() + COMMAND_OVERHEAD_BYTES,
            SimpleWrite::PutExpiring { .. } | SimpleWrite::Add { .. } => SESSION_OVERHEAD_BYTES,
        };
        self.key().len() + self.value_bytes() + COMMAND_OVERHEAD_BYTES + kind_bytes
    }

    /// Equals [`Command::keys_max`].
    #[inline]
    pub fn keys_max(&self) -> usize {
        if let SimpleWrite::PutIf { .. } = self { 2 } else { 1 }
    }

    /// The general form. It has the same bytes in the log, and the same effect.
    pub fn to_command(&self) -> Command {
        let (key, own) = (Bytes::copy_from_slice(self.key()), Bytes::copy_from_slice);
        let instruction = match *self {
            SimpleWrite::Put { value, .. } => return Operation::Put { key, value: own(value) }.into(),
            SimpleWrite::Delete { .. } => return Operation::Delete { key }.into(),
            SimpleWrite::PutIf { value, expected, .. } => {
                let put = Action::Put { key, value: own(value) };
                return Command::from_write(put.into_request(vec![expected.to_expected()]));
            }
            SimpleWrite::PutExpiring { value, ttl_ms, .. } => {
                Instruction::Put { key, value: own(value), expiry: Expiry::AfterMs(ttl_ms) }
            }
            SimpleWrite::Add { amount, .. } => Instruction::Add { key, amount },
        };
        CommandKind::Routine(Routine::new(instruction).into()).into()
    }
}
