//! Conversion of requests and answers between the program's types and prost's structs. Frames of clients use it, and so
//! do frames in which peers forward requests.

use bytes::Bytes;
use raftkv_base::limits::{FRAME_BYTES_MAX, RESULT_KEYS_MAX, WRITES_MAX};
use raftkv_base::{InstanceId, LeaseId, LogIndex, NodeId, Revision, SessionId};

use super::frame::BadFrame;
use super::load::{load_from_proto, load_to_proto};
use super::reports::{
    latency_from_proto, latency_to_proto, report_from_proto, report_to_proto, status_from_proto, status_to_proto,
    storage_from_proto, storage_to_proto,
};
use super::transactions::{
    found_from_proto, found_to_proto, page_from_proto, page_to_proto, result_from_proto, result_to_proto,
    scan_from_proto, scan_to_proto, transaction_from_proto, transaction_to_proto,
};
use super::{generated as proto, leases, members, routines, slow, watches, write_groups};
use crate::access::{Credentials, Home, Identity, Secret};
use crate::requests::redis::ScriptCall;
use crate::{
    Error, ErrorCode, IfNotLeading, ImageChunk, Leader, MemberRequest, Operation, Outcome, Reply, Request, SlowCommand,
    TraceCommand, WriteId, Written,
};

/// Refuses numbers in the upper half of their range, so that later additions can't overflow.
pub fn counter(what: &str, number: u64) -> Result<u64, BadFrame> {
    if number > u64::MAX / 2 {
        return Err(BadFrame::new(format!("{what} {number} is beyond anything that can be reached")));
    }
    Ok(number)
}

pub fn node_id(what: &str, number: u32) -> Result<NodeId, BadFrame> {
    NodeId::new(number).ok_or_else(|| BadFrame::new(format!("{what} is 0; a node's id is 1 or more")))
}

pub fn request_to_proto(id: u64, request: &Request, if_not_leading: IfNotLeading) -> proto::ClientRequest {
    use proto::client_request::Operation as Op;
    let by = match if_not_leading {
        IfNotLeading::Read => proto::ReadBy::Any.into(),
        IfNotLeading::Forward | IfNotLeading::Refuse => proto::ReadBy::Leader.into(),
    };
    let revision_number = |revision: &Option<Revision>| revision.map(|revision| revision.0);
    let operation = match request {
        Request::Write(Operation::Put { key, value }) => Op::Put(proto::Put { key: key.clone(), value: value.clone() }),
        Request::Write(Operation::Delete { key }) => Op::Delete(proto::Delete { key: key.clone() }),
        Request::Writes(operations) => {
            Op::Writes(proto::Writes { operations: operations.iter().map(operation_to_proto).collect() })
        }
        Request::Get { key, revision } => {
            Op::Get(proto::Get { key: key.clone(), revision: revision_number(revision), by, strict: false })
        }
        Request::GetAt { key, revision } => {
            Op::Get(proto::Get { key: key.clone(), revision: Some(revision.0), by, strict: true })
        }
        Request::Scan { scan, revision } => {
            Op::Scan(proto::AskScan { scan: Some(scan_to_proto(scan)), revision: revision_number(revision), by })
        }
        Request::Transaction(transaction) => Op::Transaction(transaction_to_proto(transaction)),
        Request::OpenSession => Op::OpenSession(proto::OpenSession {}),
        Request::Once { id, write } => Op::Once(once_to_proto(*id, write)),
        Request::List { prefix, after, limit, revision } => Op::List(proto::List {
            prefix: prefix.clone(),
            after: after.clone(),
            limit: *limit as u64,
            revision: revision_number(revision),
            by,
        }),
        Request::Lease(command) => Op::Lease(leases::command_to_proto(*command)),
        Request::LeaseTimeLeft(id) => Op::LeaseTimeLeft(id.0),
        Request::KeyTimeLeft(key) => Op::KeyTimeLeft(key.clone()),
        Request::Changes(poll) => Op::Changes(watches::poll_to_proto(poll)),
        Request::WatchSet(call) => Op::WatchSet(watches::set_call_to_proto(call)),
        Request::Routine(routine) => Op::Routine(proto::AskRoutine { code: routines::encode(routine), by }),
        Request::WriteGroup(group) => Op::Run(write_groups::group_to_proto(group)),
        Request::Login(credentials) => Op::Login(proto::Login {
            user: credentials.user.clone(),
            secret: Bytes::copy_from_slice(credentials.secret.expose()),
        }),
        Request::HashPassword(password) => Op::HashPassword(Bytes::copy_from_slice(password.expose())),
        Request::Script(call) => Op::Script(call.encode()),
        Request::Status => Op::Status(proto::AskStatus { load_after_ms: None }),
        Request::Load { after_ms } => Op::Status(proto::AskStatus { load_after_ms: Some(*after_ms) }),
        Request::Scrub => Op::Scrub(proto::AskScrub {}),
        Request::Latency => Op::Latency(proto::AskLatency {}),
        Request::Snapshot { at_least } => Op::Snapshot(proto::AskSnapshot { at_least: at_least.0 }),
        Request::Image { prefix } => Op::Image(proto::AskImage { prefix: prefix.clone(), for_export: false }),
        Request::ExportImage { prefix } => Op::Image(proto::AskImage { prefix: prefix.clone(), for_export: true }),
        Request::ImageChunk { image, chunk } => Op::ImageChunk(proto::AskImageChunk { image: *image, chunk: *chunk }),
        Request::OfMember { node, question } => {
            let (question, load_after_ms) = match *question {
                MemberRequest::Status => (1, None),
                MemberRequest::Load { after_ms } => (1, Some(after_ms)),
                MemberRequest::Storage => (2, None),
                MemberRequest::Slow => (3, None),
            };
            Op::OfMember(proto::AskMember { node: node.get(), question, load_after_ms })
        }
        Request::EtcdImage { taken_ms, cluster_name, may_be_stale: _ } => {
            Op::EtcdImage(proto::AskEtcdImage { taken_ms: *taken_ms, cluster_name: cluster_name.clone() })
        }
        Request::WholeImage => Op::WholeImage(proto::AskWholeImage {}),
        Request::Log(poll) => Op::Log(super::log::poll_to_proto(poll)),
        Request::Storage => Op::Storage(proto::AskStorage {}),
        Request::Report => Op::Report(proto::AskReport {}),
        Request::Slow(command) => Op::Slow(proto::AskSlow { reset: *command == SlowCommand::Reset }),
        Request::Trace(command) => Op::Trace(proto::AskTrace { end: *command == TraceCommand::End }),
        Request::ChangeMembers { change, force } => Op::ChangeMembers(members::change_to_proto(change, *force)),
        Request::ChangeMembersWithReason { change, force } => {
            Op::ChangeMembers(proto::ChangeMembers { wants_reason: true, ..members::change_to_proto(change, *force) })
        }
        Request::Members => Op::Members(proto::AskMembers { waits_to_stop: 0 }),
        Request::MembersBeforeStop { node } => Op::Members(proto::AskMembers { waits_to_stop: node.get() }),
        Request::Transfer { to } => Op::Transfer(proto::AskTransfer { to: to.map_or(0, NodeId::get) }),
    };
    let no_forward = if_not_leading == IfNotLeading::Refuse;
    proto::ClientRequest { command: Bytes::new(), request_id: id, no_forward, operation: Some(operation) }
}

/// A request that fits no session is left out, and the node refuses the message.
fn once_to_proto(WriteId { session, number, confirmed }: WriteId, write: &Request) -> proto::Once {
    use proto::client_request::Operation as Op;
    use proto::once::Write;
    let write = match request_to_proto(0, write, IfNotLeading::Forward).operation {
        Some(Op::Put(put)) => Some(Write::Put(put)),
        Some(Op::Delete(delete)) => Some(Write::Delete(delete)),
        Some(Op::Lease(command)) => Some(Write::Lease(command)),
        Some(Op::Writes(writes)) => Some(Write::Writes(writes)),
        Some(Op::Transaction(transaction)) => Some(Write::Transaction(transaction)),
        Some(Op::Routine(asked)) => Some(Write::Routine(asked.code)),
        _ => None,
    };
    proto::Once { session: session.0, number, confirmed, write }
}

fn once_from_proto(proto::Once { session, number, confirmed, write }: proto::Once) -> Option<Request> {
    use proto::client_request::Operation as Op;
    use proto::once::Write;
    let write = request_from_proto(match write? {
        Write::Put(put) => Op::Put(put),
        Write::Delete(delete) => Op::Delete(delete),
        Write::Lease(command) => Op::Lease(command),
        Write::Writes(writes) => Op::Writes(writes),
        Write::Transaction(transaction) => Op::Transaction(transaction),
        Write::Routine(code) => Op::Routine(proto::AskRoutine { code, ..Default::default() }),
    })?;
    Some(Request::Once { id: WriteId { session: SessionId(session), number, confirmed }, write: Box::new(write) })
}

pub fn operation_to_proto(operation: &Operation) -> proto::Operation {
    use proto::operation::Operation as Op;
    let operation = match operation.clone() {
        Operation::Put { key, value } => Op::Put(proto::Put { key, value }),
        Operation::Delete { key } => Op::Delete(proto::Delete { key }),
    };
    proto::Operation { operation: Some(operation) }
}

/// `None`: this version does not know the operation.
pub fn operation_from_proto(operation: proto::Operation) -> Option<Operation> {
    use proto::operation::Operation as Op;
    Some(match operation.operation? {
        Op::Put(proto::Put { key, value }) => Operation::Put { key, value },
        Op::Delete(proto::Delete { key }) => Operation::Delete { key },
    })
}

/// The `by` of a read takes precedence over the `no_forward` of the request. Only the node that gets the request for an
/// image can answer it.
pub fn if_not_leading(request: &proto::ClientRequest) -> IfNotLeading {
    use proto::client_request::Operation as Op;
    match request.operation {
        Some(
            Op::Get(proto::Get { by, .. })
            | Op::List(proto::List { by, .. })
            | Op::Scan(proto::AskScan { by, .. })
            | Op::Routine(proto::AskRoutine { by, .. }),
        ) if by == proto::ReadBy::Any as i32 => IfNotLeading::Read,
        Some(Op::Image(_) | Op::WholeImage(_) | Op::EtcdImage(_) | Op::Log(_) | Op::Changes(_) | Op::WatchSet(_)) => {
            IfNotLeading::Read
        }
        _ if request.no_forward => IfNotLeading::Refuse,
        _ => IfNotLeading::Forward,
    }
}

/// `None`: this version does not know the request, or a part of it. The caller checks the limits.
pub fn request_from_proto(operation: proto::client_request::Operation) -> Option<Request> {
    use proto::client_request::Operation as Op;
    Some(match operation {
        Op::Put(proto::Put { key, value }) => Request::Write(Operation::Put { key, value }),
        Op::Delete(proto::Delete { key }) => Request::Write(Operation::Delete { key }),
        Op::Writes(proto::Writes { operations }) => {
            Request::Writes(operations.into_iter().map(operation_from_proto).collect::<Option<_>>()?)
        }
        Op::Transaction(transaction) => transaction_from_proto(transaction)?.into(),
        Op::OpenSession(proto::OpenSession {}) => Request::OpenSession,
        Op::Once(once) => once_from_proto(once)?,
        Op::Scan(proto::AskScan { scan, revision, .. }) => Request::Scan {
            scan: Box::new(scan_from_proto(scan.unwrap_or_default())?),
            revision: revision.map(Revision),
        },
        Op::Get(proto::Get { key, revision: Some(revision), strict: true, .. }) => {
            Request::GetAt { key, revision: Revision(revision) }
        }
        Op::Get(proto::Get { key, revision, .. }) => Request::Get { key, revision: revision.map(Revision) },
        Op::List(proto::List { prefix, after, limit, revision, .. }) => Request::List {
            prefix,
            after,
            limit: usize::try_from(limit).unwrap_or(usize::MAX),
            revision: revision.map(Revision),
        },
        Op::Lease(command) => Request::Lease(leases::command_from_proto(command)?),
        Op::LeaseTimeLeft(id) => Request::LeaseTimeLeft(LeaseId(id)),
        Op::KeyTimeLeft(key) => Request::KeyTimeLeft(key),
        Op::Changes(poll) => Request::Changes(Box::new(watches::poll_from_proto(poll))),
        Op::WatchSet(call) => Request::WatchSet(Box::new(watches::set_call_from_proto(call))),
        Op::Routine(asked) => Request::Routine(routines::decode(&asked.code)?.into()),
        Op::Run(group) => Request::WriteGroup(write_groups::group_from_proto(&group)?.into()),
        Op::Login(proto::Login { user, secret }) => Request::Login(Box::new(Credentials::password(user, secret))),
        Op::HashPassword(password) => Request::HashPassword(Secret::new(password)),
        Op::Script(code) => Request::Script(ScriptCall::decode(&code)?.into()),
        Op::Status(proto::AskStatus { load_after_ms: None }) => Request::Status,
        Op::Status(proto::AskStatus { load_after_ms: Some(after_ms) }) => Request::Load { after_ms },
        Op::Scrub(proto::AskScrub {}) => Request::Scrub,
        Op::Latency(proto::AskLatency {}) => Request::Latency,
        Op::Snapshot(proto::AskSnapshot { at_least }) => Request::Snapshot { at_least: LogIndex(at_least) },
        Op::Image(proto::AskImage { prefix, for_export: false }) => Request::Image { prefix },
        Op::Image(proto::AskImage { prefix, for_export: true }) => Request::ExportImage { prefix },
        Op::ImageChunk(proto::AskImageChunk { image, chunk }) => Request::ImageChunk { image, chunk },
        Op::OfMember(proto::AskMember { node, question, load_after_ms }) => Request::OfMember {
            node: NodeId::new(node)?,
            question: match (question, load_after_ms) {
                (1, None) => MemberRequest::Status,
                (1, Some(after_ms)) => MemberRequest::Load { after_ms },
                (2, None) => MemberRequest::Storage,
                (3, None) => MemberRequest::Slow,
                _ => return None,
            },
        },
        Op::EtcdImage(proto::AskEtcdImage { taken_ms, cluster_name }) => {
            Request::EtcdImage { taken_ms, cluster_name, may_be_stale: false }
        }
        Op::WholeImage(proto::AskWholeImage {}) => Request::WholeImage,
        Op::Log(poll) => Request::Log(Box::new(super::log::poll_from_proto(poll))),
        Op::Storage(proto::AskStorage {}) => Request::Storage,
        Op::Report(proto::AskReport {}) => Request::Report,
        Op::Slow(proto::AskSlow { reset }) => Request::Slow(if reset { SlowCommand::Reset } else { SlowCommand::List }),
        Op::Trace(proto::AskTrace { end }) => Request::Trace(if end { TraceCommand::End } else { TraceCommand::Begin }),
        Op::ChangeMembers(asked) => members::request_from_proto(asked)?,
        Op::Members(proto::AskMembers { waits_to_stop }) => {
            NodeId::new(waits_to_stop).map_or(Request::Members, |node| Request::MembersBeforeStop { node })
        }
        Op::Transfer(proto::AskTransfer { to }) => Request::Transfer { to: NodeId::new(to) },
    })
}

/// The answer that replaces an answer with too many keys or bytes.
pub fn result_too_large(reply: &Reply) -> Reply {
    let message = format!(
        "the answer would pass {FRAME_BYTES_MAX} bytes or {RESULT_KEYS_MAX} keys; ask for pages, with a limit and \
         the last key of the page before"
    );
    Reply::refused(ErrorCode::ResultTooLarge, message, reply.leader.clone())
}

/// `None`: the answer has too many keys.
pub fn reply_to_proto(id: u64, reply: &Reply) -> Option<proto::ClientResponse> {
    if matches!(&reply.result, Ok(Outcome::Keys { keys, .. }) if keys.len() > RESULT_KEYS_MAX) {
        return None;
    }
    let mut response = proto::ClientResponse { request_id: id, ..result_to_response(&reply.result) };
    if let Some(leader) = &reply.leader {
        response.leader_hint = leader.id.get();
        response.leader_address = leader.address.to_string();
    }
    Some(response)
}

/// An answer without an id and without a leader.
pub(super) fn result_to_response(result: &Result<Outcome, Error>) -> proto::ClientResponse {
    let mut response = proto::ClientResponse::default();
    match result {
        Ok(Outcome::ChangeRefused(refused)) => return members::refusal_to_proto(refused),
        Ok(outcome) => {
            response.success = true;
            response.revision = revision_of(outcome).0;
            response.outcome = Some(outcome_to_proto(outcome));
            if let Outcome::LoggedIn(identity) = outcome {
                response.home = identity.home.0.clone();
            }
        }
        Err(error) => {
            response.error = Bytes::copy_from_slice(error.message.as_bytes());
            response.error_code = error.code as u32;
        }
    }
    response
}

fn revision_of(outcome: &Outcome) -> Revision {
    match outcome {
        Outcome::Put { revision }
        | Outcome::Deleted { revision, .. }
        | Outcome::Writes { revision, .. }
        | Outcome::Value { revision, .. }
        | Outcome::Keys { revision, .. }
        | Outcome::Scanned { revision, .. }
        | Outcome::Session { revision, .. }
        | Outcome::Lease { revision, .. }
        | Outcome::TimeLeft { revision, .. }
        | Outcome::Changes { revision, .. }
        | Outcome::WatchSet { revision, .. }
        | Outcome::Snapshot { revision, .. } => *revision,
        Outcome::Transaction(result) => result.revision,
        Outcome::Routine(result) => result.revision,
        Outcome::Status(status) => status.revision,
        Outcome::ImageChunk(chunk) => chunk.revision,
        Outcome::Log(page) => page.revision,
        // Each result has its own revision.
        Outcome::WriteGroup(_) => Revision(0),
        // These belong to no revision.
        Outcome::Latency(_)
        | Outcome::Load(_)
        | Outcome::Slow(_)
        | Outcome::Trace(_)
        | Outcome::Storage(_)
        | Outcome::Report(_)
        | Outcome::Members(_)
        | Outcome::ChangeRefused(_)
        | Outcome::LoggedIn(_)
        | Outcome::Script(_)
        | Outcome::Hashed(_) => Revision(0),
    }
}

fn outcome_to_proto(outcome: &Outcome) -> proto::client_response::Outcome {
    use proto::client_response::Outcome as Out;
    match outcome {
        Outcome::Put { .. } => Out::Put(proto::PutDone {}),
        Outcome::Deleted { existed, .. } => Out::Deleted(proto::DeleteDone { existed: *existed }),
        Outcome::Writes { written, .. } => {
            Out::Writes(proto::WritesDone { written: written.iter().copied().map(Written::to_byte).collect() })
        }
        Outcome::Value { found, .. } => Out::Got(proto::GetDone { found: found.as_ref().map(found_to_proto) }),
        Outcome::Scanned { page, .. } => Out::Scanned(page_to_proto(page)),
        Outcome::Transaction(result) => Out::Transaction(result_to_proto(result)),
        Outcome::Lease { result, .. } => Out::Lease(leases::result_to_proto(*result)),
        Outcome::TimeLeft { left, .. } => Out::TimeLeft(leases::left_to_proto(*left)),
        Outcome::Changes { page, .. } => Out::Changes(watches::page_to_proto(page)),
        Outcome::WatchSet { page, .. } => Out::WatchSet(watches::set_page_to_proto(page)),
        Outcome::Routine(result) => Out::Routine(routines::encode_result(result)),
        Outcome::WriteGroup(results) => Out::Run(write_groups::results_to_proto(results)),
        Outcome::Session { id, .. } => Out::Session(id.0),
        Outcome::Keys { keys, more, .. } => Out::Listed(proto::ListDone { keys: keys.clone(), more: *more }),
        Outcome::Status(status) => Out::Status(Box::new(status_to_proto(status))),
        Outcome::Latency(said) => Out::Latency(latency_to_proto(said)),
        Outcome::Load(load) => Out::Load(load_to_proto(load)),
        Outcome::Snapshot { index, bytes, keys, .. } => {
            Out::Snapshot(proto::SnapshotDone { index: index.0, bytes: *bytes, keys: *keys })
        }
        Outcome::ImageChunk(chunk) => Out::ImageChunk(Box::new(image_chunk_to_proto(chunk))),
        Outcome::Log(page) => Out::Log(super::log::page_to_proto(page)),
        Outcome::Storage(storage) => Out::Storage(Box::new(storage_to_proto(storage))),
        Outcome::Report(report) => Out::Report(report_to_proto(report)),
        Outcome::Slow(list) => Out::Slow(slow::list_to_proto(list)),
        Outcome::Trace(timelines) => {
            Out::Trace(proto::Trace { timelines: timelines.iter().map(slow::timeline_to_proto).collect() })
        }
        Outcome::Members(list) => Out::Members(members::list_to_proto(list)),
        Outcome::ChangeRefused(_) => unreachable!("`result_to_response` encodes a refusal as an error"),
        Outcome::LoggedIn(identity) => Out::LoggedIn(identity.user.clone()),
        Outcome::Script(answer) => Out::Script(answer.clone()),
        Outcome::Hashed(hash) => Out::Hashed(Bytes::copy_from_slice(hash.expose())),
    }
}

/// Leaves out the revision, which the answer has.
fn image_chunk_to_proto(chunk: &ImageChunk) -> proto::ImageChunk {
    let ImageChunk { image, chunk, data, is_last, index, revision: _, keys, bytes } = chunk;
    let (data, index) = (data.clone(), index.0);
    proto::ImageChunk { image: *image, chunk: *chunk, data, is_last: *is_last, index, keys: *keys, bytes: *bytes }
}

fn image_chunk_from_proto(revision: Revision, chunk: proto::ImageChunk) -> ImageChunk {
    let proto::ImageChunk { image, chunk, data, is_last, index, keys, bytes } = chunk;
    ImageChunk { image, chunk, data, is_last, index: LogIndex(index), revision, keys, bytes }
}

fn unknown_result() -> BadFrame {
    BadFrame::new("an answer has a result that this version does not know")
}

fn written_from_byte(byte: &u8) -> Result<Written, BadFrame> {
    let unknown = || BadFrame::new(format!("a write has the outcome {byte}, which this version does not know"));
    Written::from_byte(*byte).ok_or_else(unknown)
}

/// Checks the number of writes before it allocates memory for them.
fn all_written(bytes: &[u8]) -> Result<Vec<Written>, BadFrame> {
    if bytes.len() > WRITES_MAX {
        return Err(BadFrame::new(format!("an answer to {} writes, the limit is {WRITES_MAX}", bytes.len())));
    }
    bytes.iter().map(written_from_byte).collect()
}

/// The request's id and the reply.
pub fn reply_from_proto(response: proto::ClientResponse) -> Result<(u64, Reply), BadFrame> {
    let leader =
        NodeId::new(response.leader_hint).map(|id| Leader { id, address: response.leader_address.as_str().into() });
    let result = match response.error_code {
        0 => {
            let outcome = response.outcome.ok_or_else(|| BadFrame::new("an answer with neither outcome nor error"))?;
            Ok(outcome_from_proto(Revision(response.revision), outcome, Home(response.home))?)
        }
        number => members::refusal_from_proto(error_from_proto(number, &response.error)?, response.change_refusal),
    };
    Ok((response.request_id, Reply { result, leader }))
}

/// An unknown code becomes `outcome_unknown`, because the write may have been applied.
fn error_from_proto(number: u32, message: &[u8]) -> Result<Error, BadFrame> {
    let message = std::str::from_utf8(message).map_err(|_| BadFrame::new("an error's sentence is not UTF-8"))?;
    Ok(match ErrorCode::from_number(number) {
        Some(code) => Error::new(code, message),
        None => Error::new(ErrorCode::OutcomeUnknown, format!("error {number}, unknown to this version: {message}")),
    })
}

fn outcome_from_proto(
    revision: Revision,
    outcome: proto::client_response::Outcome,
    home: Home,
) -> Result<Outcome, BadFrame> {
    use proto::client_response::Outcome as Out;
    Ok(match outcome {
        Out::Put(proto::PutDone {}) => Outcome::Put { revision },
        Out::Deleted(proto::DeleteDone { existed }) => Outcome::Deleted { revision, existed },
        Out::Writes(proto::WritesDone { written }) => Outcome::Writes { revision, written: all_written(&written)? },
        Out::Got(proto::GetDone { found }) => Outcome::Value { revision, found: found.map(found_from_proto) },
        Out::Scanned(page) => {
            Outcome::Scanned { revision, page: Box::new(page_from_proto(page).ok_or_else(unknown_result)?) }
        }
        Out::Transaction(done) => {
            Outcome::Transaction(Box::new(result_from_proto(revision, done).ok_or_else(unknown_result)?))
        }
        Out::Lease(done) => {
            Outcome::Lease { revision, result: leases::result_from_proto(done).ok_or_else(unknown_result)? }
        }
        Out::TimeLeft(left) => Outcome::TimeLeft { revision, left: leases::left_from_proto(left) },
        Out::Changes(page) => Outcome::Changes { revision, page: Box::new(watches::page_from_proto(page)) },
        Out::WatchSet(page) => Outcome::WatchSet { revision, page: Box::new(watches::set_page_from_proto(page)) },
        Out::Routine(bytes) => {
            Outcome::Routine(routines::decode_result(revision, &bytes).ok_or_else(unknown_result)?.into())
        }
        Out::Run(done) => Outcome::WriteGroup(write_groups::results_from_proto(done)?),
        Out::Session(id) => Outcome::Session { revision, id: SessionId(id) },
        Out::Listed(proto::ListDone { keys, more }) => Outcome::Keys { revision, keys, more },
        Out::Status(status) => Outcome::Status(Box::new(status_from_proto(*status)?)),
        Out::Latency(said) => Outcome::Latency(Box::new(latency_from_proto(said)?)),
        Out::Load(load) => Outcome::Load(Box::new(load_from_proto(&load))),
        Out::Snapshot(proto::SnapshotDone { index, bytes, keys }) => {
            Outcome::Snapshot { revision, index: LogIndex(index), bytes, keys }
        }
        Out::ImageChunk(chunk) => Outcome::ImageChunk(Box::new(image_chunk_from_proto(revision, *chunk))),
        Out::Log(page) => Outcome::Log(Box::new(super::log::page_from_proto(revision, page)?)),
        Out::Storage(storage) => Outcome::Storage(Box::new(storage_from_proto(&storage))),
        Out::Report(report) => Outcome::Report(Box::new(report_from_proto(report))),
        Out::Slow(list) => Outcome::Slow(Box::new(slow::list_from_proto(list)?)),
        Out::Trace(trace) => Outcome::Trace(trace.timelines.into_iter().map(slow::timeline_from_proto).collect()),
        Out::Members(list) => Outcome::Members(Box::new(members::list_from_proto(list)?)),
        Out::LoggedIn(user) => Outcome::LoggedIn(Identity { user, home, ..Identity::default() }.into()),
        Out::Script(answer) => Outcome::Script(answer),
        Out::Hashed(hash) => Outcome::Hashed(Secret::new(hash)),
    })
}

/// The id of a data directory in 16 bytes, or no bytes for `None`.
pub fn instance_to_proto(instance: Option<InstanceId>) -> Bytes {
    instance.map_or_else(Bytes::new, |instance| Bytes::copy_from_slice(&instance.0.to_be_bytes()))
}

pub fn instance_from_proto(bytes: &[u8]) -> Result<Option<InstanceId>, BadFrame> {
    if bytes.is_empty() {
        return Ok(None);
    }
    Ok(Some(InstanceId(sixteen_bytes("an instance id", bytes)?)))
}

/// `what` names the value in the error, with its article.
pub fn sixteen_bytes(what: &str, bytes: &[u8]) -> Result<u128, BadFrame> {
    let array = bytes.try_into().map_err(|_| BadFrame::new(format!("{what} of {} bytes; it has 16", bytes.len())))?;
    Ok(u128::from_be_bytes(array))
}
