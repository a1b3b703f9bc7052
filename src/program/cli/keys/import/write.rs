//! The write of one imported key.
//!
//! A plain put would make a stored key with a TTL or lease permanent. So the writes travel as a routine, whose puts can keep
//! the lifetime. All writes of one list take effect at one revision.
//!
//! A put with a TTL would take a stored key off its lease. The key could then expire while its holder runs, and a lock would get
//! a second holder. So such a key keeps its lease, whatever TTL the input states.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::slice;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{
    Attribute, Comparison, Expiry, Instruction, InstructionResult, KeyRange, Operation, Outcome, RoutineCondition,
};
use raftkv_base::limits::COMMAND_OVERHEAD_BYTES;
use raftkv_client::{Client, Error};

use crate::keys::batched_writes::ListedWrite;
use crate::past::unexpected;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyWrite {
    pub key: Bytes,
    pub value: Bytes,
    /// `None`: the input states no TTL, so a stored key keeps its lifetime.
    pub ttl: Option<Duration>,
}

impl KeyWrite {
    /// The size in a routine. A TTL adds two conditions in three parts, and each condition names the key as a range.
    pub fn cost_bytes(&self) -> usize {
        let conditions_bytes = 4 * (self.key.len() + COMMAND_OVERHEAD_BYTES);
        Operation::cost_bytes_of(&self.key, &self.value) + self.ttl.map_or(0, |_| conditions_bytes)
    }

    fn put(&self, leased_keys: &BTreeSet<&Bytes>) -> Instruction {
        let expiry = match self.ttl {
            Some(ttl) if !leased_keys.contains(&self.key) => Expiry::AfterMs(ttl.as_millis() as u64),
            _ => Expiry::Kept,
        };
        Instruction::Put { key: self.key.clone(), value: self.value.clone(), expiry }
    }
}

impl ListedWrite for KeyWrite {
    /// The first routine expects no leases. If a routine's expectation is wrong, it writes nothing, and reports the leases.
    fn send_list(client: &mut Client, writes: &[KeyWrite]) -> Result<Vec<Outcome>, Error> {
        let keys_with_ttl: Vec<&Bytes> =
            writes.iter().filter(|write| write.ttl.is_some()).map(|write| &write.key).collect();
        // Sorted keys share their paths in each server's tree. The server's draft is a B-tree that searches each node from the front, so
        // descending keys are found fastest. The sort is stable, so the last write of a key still wins.
        let mut sorted = Vec::from_iter(writes);
        sorted.sort_by_key(|write| Reverse(&write.key));
        let mut leased_keys = BTreeSet::new();
        loop {
            let expectation = |key: &&Bytes| if leased_keys.contains(key) { has_lease(key) } else { has_no_lease(key) };
            let result = client.run_in_session(Instruction::If {
                conditions: keys_with_ttl.iter().map(expectation).collect(),
                then: sorted.iter().map(|write| write.put(&leased_keys)).collect(),
                otherwise: keys_with_ttl
                    .iter()
                    .map(|key| Instruction::when(vec![has_lease(key)], Vec::new()))
                    .collect(),
            })?;
            let InstructionResult::Branch { held, results } = result.returned else { return Err(unexpected()) };
            if held {
                return Ok(vec![Outcome::Put { revision: result.revision }; writes.len()]);
            }
            leased_keys =
                keys_with_ttl.iter().zip(results).filter(|(_, lease)| lease.has_held()).map(|(key, _)| *key).collect();
        }
    }

    fn send_alone(&self, client: &mut Client) -> Result<Outcome, Error> {
        Ok(KeyWrite::send_list(client, slice::from_ref(self))?.remove(0))
    }
}

fn has_lease(key: &[u8]) -> RoutineCondition {
    RoutineCondition::Each { range: KeyRange::key(key), how: Comparison::NotEqual, attribute: Attribute::Lease(0) }
}

fn has_no_lease(key: &[u8]) -> RoutineCondition {
    RoutineCondition::Each { range: KeyRange::key(key), how: Comparison::Equal, attribute: Attribute::Lease(0) }
}
