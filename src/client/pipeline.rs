//! The client's protocol on one connection: encodes requests, decodes answers, and matches each answer to its request.
//!
//! This module does no input or output. So both the blocking [`super::Connection`] and a load generator with thousands
//! of non-blocking sockets can use it.
//!
//! Answers arrive in the order of the requests. If an answer has an unexpected id, the client and the node disagree
//! about the requests. The connection then can't be used any more.

use std::collections::VecDeque;

use bytes::BytesMut;
use raftkv_api::{Applied, IfNotLeading, Leader, Reply, Request, protobuf};

/// The unanswered requests of one connection, and the bytes in both directions.
#[derive(Debug, Default)]
pub struct Pipeline {
    last_id: u64,
    /// The ids of the unanswered requests, oldest first.
    waiting: VecDeque<u64>,
    outgoing: BytesMut,
    incoming: BytesMut,
    /// The most recent leader in any answer. If a later answer names the same leader, the decoder reuses this address
    /// string, and saves an allocation.
    leader: Option<Leader>,
    /// If the node can't decode a request, it refuses that request and stops reading. This field stores the refusal.
    /// The pipeline returns the same refusal for all later requests.
    refusal: Option<Reply>,
}

impl Pipeline {
    /// Encodes `request`, and appends it to the outgoing bytes. Returns the request's id. The first id is 1.
    pub fn queue(&mut self, request: &Request, if_not_leading: IfNotLeading) -> u64 {
        self.last_id += 1;
        self.waiting.push_back(self.last_id);
        protobuf::encode_request(self.last_id, request, if_not_leading, &mut self.outgoing);
        self.last_id
    }

    /// The bytes to write to the socket. The caller removes the bytes that it has written.
    pub fn outgoing(&mut self) -> &mut BytesMut {
        &mut self.outgoing
    }

    /// The received bytes. The caller appends the bytes that it has read from the socket.
    pub fn incoming(&mut self) -> &mut BytesMut {
        &mut self.incoming
    }

    /// The next answer, if all of it has arrived. After an error, the connection can't be used any more.
    pub fn take_reply(&mut self) -> Result<Option<(u64, Reply)>, String> {
        if let Some(refusal) = &self.refusal {
            return Ok(self.waiting.pop_front().map(|id| (id, refusal.clone())));
        }
        let answer = protobuf::take_reply(&mut self.incoming, &mut self.leader).map_err(|error| error.to_string())?;
        let Some((id, reply)) = answer else { return Ok(None) };
        match self.waiting.pop_front() {
            Some(expected) if expected == id => Ok(Some((id, reply))),
            // If a node can't decode a request, it first answers all earlier requests. Then it sends a refusal with id
            // 0, and stops reading.
            Some(expected) if id == 0 && is_certain_refusal(&reply) => {
                self.refusal = Some(reply.clone());
                Ok(Some((expected, reply)))
            }
            Some(expected) => Err(format!("it answered request {id}, but request {expected} was next")),
            None => Err(format!("it answered request {id}, but no request waits for an answer")),
        }
    }

    /// Whether [`Pipeline::take_reply`] has taken all received bytes.
    pub(super) fn has_consumed_input(&self) -> bool {
        self.incoming.is_empty()
    }

    /// The number of requests without an answer.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }
}

/// Whether `reply` is an error whose code means "certainly not applied".
fn is_certain_refusal(reply: &Reply) -> bool {
    reply.result.as_ref().is_err_and(|error| error.code.applied() == Applied::No)
}
