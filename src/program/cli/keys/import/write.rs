//! The write of one imported key.
//!
//! A plain put would make a stored key with a TTL or lease permanent. So the writes travel as a routine, whose puts can keep
//! the lifetime. All writes of one list take effect at one revision.

use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{Expiry, Instruction, Operation, Outcome};
use raftkv_client::{Client, Error};

use crate::keys::batched_writes::ListedWrite;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyWrite {
    pub key: Bytes,
    pub value: Bytes,
    /// `None`: the input states no TTL, so a stored key keeps its lifetime.
    pub ttl: Option<Duration>,
}

impl KeyWrite {
    /// A plain put with the same size and the same limits.
    pub fn as_put(&self) -> Operation {
        Operation::Put { key: self.key.clone(), value: self.value.clone() }
    }

    fn instruction(&self) -> Instruction {
        let expiry = self.ttl.map_or(Expiry::Kept, |ttl| Expiry::AfterMs(ttl.as_millis() as u64));
        Instruction::Put { key: self.key.clone(), value: self.value.clone(), expiry }
    }
}

impl ListedWrite for KeyWrite {
    fn send_list(client: &mut Client, writes: &[KeyWrite]) -> Result<Vec<Outcome>, Error> {
        let result = client.run_in_session(Instruction::all(writes.iter().map(KeyWrite::instruction).collect()))?;
        Ok(vec![Outcome::Put { revision: result.revision }; writes.len()])
    }

    fn send_alone(&self, client: &mut Client) -> Result<Outcome, Error> {
        Ok(Outcome::Put { revision: client.run_in_session(self.instruction())?.revision })
    }
}
