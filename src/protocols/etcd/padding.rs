//! Completes a response whose pairs the node has freed, and then fails the call. Runs on an event loop of the HTTP port.
//!
//! gRPC's library for Go ignores a status that arrives in the middle of a message. It reports INTERNAL instead, and
//! etcd's client does not repeat the read. So the message gets its announced length, with an unknown field of zeros in
//! place of the missing pairs. The library discards that message when it sees the status.
//!
//! Only a unary call may do this. The client of a stream would take the incomplete message for a result.
//!
//! ```text
//! | key of the field, 1 byte | length, a varint that is stretched to 5 bytes | zeros |
//! ```

use std::collections::VecDeque;

use bytes::{BufMut, BytesMut};

use crate::call::OUTPUT_BYTES_TARGET;
use crate::status::CallError;
use crate::step::{Context, StepResult, WakeOn, wait};

/// Field 15, with a length. No response that holds pairs has this field.
const FIELD_KEY: u8 = (15 << 3) | 2;
/// Each pair is longer, because it has two revisions and a version.
const HEAD_BYTES: usize = 6;

/// The rest of a message. Each piece has encoded bytes, and the number of zeros that follow them.
#[derive(Default)]
pub(crate) struct PaddedRest(VecDeque<(Vec<u8>, usize)>);

impl PaddedRest {
    pub fn push_encoded(&mut self, encoded: &[u8]) {
        self.0.push_back((encoded.to_vec(), 0));
    }

    pub fn push_padding(&mut self, bytes: usize) {
        let zeros = bytes - HEAD_BYTES;
        let mut head = vec![FIELD_KEY];
        head.extend([0, 7, 14, 21].map(|shift| (zeros >> shift) as u8 | 0x80));
        head.push((zeros >> 28) as u8);
        self.0.push_back((head, zeros));
    }

    pub fn send_and_fail(mut self, status: CallError, cx: &mut Context<'_>) -> StepResult {
        self.write_some(&mut cx.call.out);
        if self.0.is_empty() { Err(status) } else { wait(WakeOn::NextTurn, |cx| self.send_and_fail(status, cx)) }
    }

    fn write_some(&mut self, out: &mut BytesMut) {
        while out.len() < OUTPUT_BYTES_TARGET
            && let Some((encoded, zeros)) = self.0.pop_front()
        {
            out.extend_from_slice(&encoded);
            out.put_bytes(0, zeros.min(OUTPUT_BYTES_TARGET));
            if zeros > OUTPUT_BYTES_TARGET {
                self.0.push_front((Vec::new(), zeros - OUTPUT_BYTES_TARGET));
            }
        }
    }
}
