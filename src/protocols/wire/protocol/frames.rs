//! Protobuf messages in frames. A frame holds a typed request, or a text command of a legacy client: a client of the
//! original program.

use bytes::{Bytes, BytesMut};
use raftkv_api::{CloseReason, Error, ErrorCode, IfNotLeading, Reply, Request, SimpleRead, SimpleRequest};
use raftkv_base::NodeId;

use super::{Next, PendingReplies, Protocol, ReplyLength, ReplyRemainder};
use crate::{ClientRequest, CompoundRequest, Style, input};

#[derive(Debug)]
pub struct Frames {
    /// The id of this node. Each reply contains it.
    replying_node: NodeId,
    open: PendingReplies<PendingFrame>,
}

#[derive(Debug)]
struct PendingFrame {
    id: u64,
    form: FrameForm,
}

#[derive(Debug)]
enum FrameForm {
    Typed,
    /// The reply has the form that legacy clients expect.
    Legacy,
    /// A wrong command from a legacy client. Only a leader answers with this error, and other nodes answer that they
    /// don't lead. So the connection asks for the status in place of the command, to learn which node leads.
    Refused(Box<Error>),
}

impl Frames {
    pub fn new(replying_node: NodeId) -> Frames {
        Frames { replying_node, open: PendingReplies::default() }
    }

    /// Opens the reply to a decoded frame, and returns the frame's request.
    pub fn on_request(&mut self, asked: ClientRequest) -> Next {
        let ClientRequest { id, style, if_not_leading, request } = asked;
        let (form, request, if_not_leading) = match (request, style) {
            (Ok(request), Style::Typed) => (FrameForm::Typed, request, if_not_leading),
            (Ok(request), Style::Legacy) => (FrameForm::Legacy, request, if_not_leading),
            (Err(error), Style::Legacy) => (FrameForm::Refused(Box::new(error)), Request::Status, IfNotLeading::Refuse),
            (Err(error), Style::Typed) => return Next::Reply(refusal(self.replying_node, id, error)),
        };
        self.open.push(PendingFrame { id, form });
        Next::Request { request, if_not_leading, length: ReplyLength::Whole }
    }

    /// The memory of the open replies.
    #[inline]
    pub fn held_bytes(&self) -> usize {
        self.open.held_bytes()
    }

    /// Frees the memory that an idle connection does not need.
    #[inline]
    pub fn release_drained(&mut self) {
        self.open.release_drained();
    }
}

impl Protocol for Frames {
    fn next(&mut self, input: &mut BytesMut, _: bool) -> Next {
        if input.is_empty() {
            return Next::Incomplete;
        }
        match input::take_with(input, crate::take_request) {
            Ok(None) => Next::Incomplete,
            Ok(Some(asked)) => self.on_request(asked),
            Err(error) => Next::Last { reply: bad_frame(self.replying_node, error.0), reason: CloseReason::BadFrame },
        }
    }

    fn simple<'a>(&self, input: &'a [u8]) -> Option<SimpleRequest<'a>> {
        crate::simple_request(input)
    }

    fn simple_get<'a>(&self, input: &'a [u8]) -> Option<SimpleRequest<'a>> {
        crate::simple_get(input)
    }

    fn compound<'a>(&self, input: &'a [u8]) -> Option<CompoundRequest<'a>> {
        crate::compound_request(input)
    }

    fn open_simple(&mut self, id: u64) {
        self.open.push(PendingFrame { id, form: FrameForm::Typed });
    }

    fn reply_to_simple(&mut self, id: u64, read: &SimpleRead<'_>, out: &mut BytesMut) {
        crate::encode_simple_read(id, read, self.replying_node, out);
    }

    fn reply(&mut self, reply: &Reply, out: &mut BytesMut) -> ReplyRemainder {
        let PendingFrame { id, form } = self.open.oldest();
        match form {
            FrameForm::Typed => crate::encode_reply(*id, Style::Typed, reply, self.replying_node, out),
            FrameForm::Legacy => crate::encode_reply(*id, Style::Legacy, reply, self.replying_node, out),
            FrameForm::Refused(error) => {
                let reply = refusal_of_leader(error, reply, self.replying_node);
                crate::encode_reply(*id, Style::Legacy, &reply, self.replying_node, out);
            }
        }
        self.open.close_oldest();
        ReplyRemainder::Nothing
    }
}

/// The last reply after a malformed frame. The connection must end, because the start of the next frame is unknown. The
/// reply has the id 0, because the id of the request is unknown too.
pub fn bad_frame(replying_node: NodeId, why: String) -> Bytes {
    log::debug!("net: {why}");
    refusal(replying_node, 0, Error::new(ErrorCode::BadFrame, why))
}

fn refusal(replying_node: NodeId, id: u64, error: Error) -> Bytes {
    let mut out = BytesMut::new();
    crate::encode_reply(id, Style::Typed, &Reply { result: Err(error), leader: None }, replying_node, &mut out);
    out.freeze()
}

/// The reply to a wrong command from a legacy client: see [`FrameForm::Refused`]. `status` names the leader.
fn refusal_of_leader(error: &Error, status: &Reply, replying_node: NodeId) -> Reply {
    let leads = status.leader.as_ref().is_some_and(|leader| leader.id == replying_node);
    match &status.result {
        Ok(_) if leads => Reply { result: Err(error.clone()), leader: status.leader.clone() },
        Ok(_) => Reply::refused(ErrorCode::NotLeader, "this node does not lead", status.leader.clone()),
        Err(_) => status.clone(),
    }
}
