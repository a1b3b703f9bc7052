//! Events and requests as single lines, for people who read a trace.

use raftkv_interthread::events::FromNet;
use raftkv_raft::{Body, Message};

use crate::prelude::*;

/// An event on one line.
pub struct Shown<'a>(pub &'a FromNet);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let FromNet::Raft { message: Message { from, .. } }
        | FromNet::Forwarded { from, .. }
        | FromNet::ForwardReply { from, .. } = self.0
        {
            write!(f, "from n{from}: ")?;
        }
        match self.0 {
            FromNet::Raft { message } => match &message.body {
                Body::Append { prev_index, prev_term, entries, commit, .. } => {
                    let (count, term) = (entries.len(), message.term);
                    write!(f, "term {term} Append {count} after ({prev_index}, {prev_term}), commit {commit}")
                }
                Body::SnapshotPart(part) => {
                    let (last, bytes, term) = (part.last.index, part.data.len(), message.term);
                    write!(f, "term {term} SnapshotPart up to {last}: {bytes} bytes at {}", part.offset)
                }
                body => write!(f, "term {} {body:?}", message.term),
            },
            FromNet::Forwarded { id, term, request, .. } => {
                write!(f, "forward {id} for term {term}: {}", Brief(request))
            }
            FromNet::ForwardReply { id, reply, .. } => write!(f, "answer to forward {id}: {:?}", reply.result),
            other => write!(f, "{other:?}"),
        }
    }
}

/// A request on one line.
pub struct Brief<'a>(pub &'a Request);

impl fmt::Display for Brief<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |bytes: &Bytes| String::from_utf8_lossy(&bytes[..bytes.len().min(12)]).into_owned();
        match self.0 {
            Request::Write(Operation::Put { key, value }) => write!(f, "put {} {}", text(key), text(value)),
            Request::Write(Operation::Delete { key }) => write!(f, "delete {}", text(key)),
            Request::Get { key, revision: None } => write!(f, "get {}", text(key)),
            Request::List { after, limit, revision: None, .. } => {
                write!(f, "list {limit} after {:?}", after.as_ref().map(text))
            }
            Request::Writes(operations) => operations.iter().enumerate().try_for_each(|(index, operation)| {
                let separator = if index > 0 { ", " } else { "" };
                write!(f, "{separator}{}", Brief(&Request::Write(operation.clone())))
            }),
            other => write!(f, "{other:?}"),
        }
    }
}
