//! The handshake between nodes, and the first frame of a connection, which tells a peer from a client.
//!
//! ```text
//! +------+------------------+------------------------------+
//! | 0x09 | "raftkv" 00 "P"  | further fields of the hello  |     0x09 is the tag of the field `magic`
//! +------+------------------+------------------------------+
//! ```
//!
//! Each side tells its identity. This file checks the form of a hello; `net` decides whether to accept the peer.

use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use raftkv_api::protobuf::client::{ClientRequest, decode_request};
use raftkv_api::protobuf::convert::{counter, instance_from_proto, instance_to_proto, node_id, sixteen_bytes};
use raftkv_api::protobuf::frame::{BadFrame, put_frame, take_frame};
use raftkv_api::protobuf::generated as proto;
use raftkv_api::release::UpgradeHold;
use raftkv_base::limits::{FRAME_BYTES_MAX, HELLO_BYTES_MAX};
use raftkv_base::{ClusterId, InstanceId, LogIndex, Members, NodeId};

const MAGIC: u64 = u64::from_le_bytes(*b"raftkv\0P");
const MAGIC_TAG: u8 = 0x09;

/// The identity of a node, which it sends in the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub id: NodeId,
    /// The node speaks the feature levels from `level_min` to `level`.
    pub level: u32,
    pub level_min: u32,
    pub hold: Option<UpgradeHold>,
    pub cluster_name: String,
    /// `None` until the node's log names a cluster.
    pub cluster: Option<ClusterId>,
    pub instance: InstanceId,
    /// `HOST:PORT` where others reach the node.
    pub address: Arc<str>,
    /// The largest amount of data, in bytes, for which the node has enough memory. 0: the node does not say.
    pub data_bytes_max: u64,
    /// The log entry that names the node's members, if the node is one of them. Otherwise 0.
    pub members_index: LogIndex,
    /// While the cluster has not formed: the ids in the node's options, including its own, ascending.
    pub founders: Vec<NodeId>,
    /// The URL of the node's HTTP port. Empty: it has none.
    pub http_url: String,
    /// The node knows [`PeerFrame::Reached`](crate::PeerFrame::Reached).
    pub takes_addresses: bool,
}

/// The first frame from the node that opened the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub from: Identity,
    /// The node that the sender wants to reach.
    pub to: NodeId,
    /// The sender's log lists a member with a data directory at the dialed address.
    pub expects_directory: bool,
    /// `None` from an older node.
    pub attempt: Option<HelloId>,
    /// The sender wants a [`ClusterReport`] in place of a link. It may know neither its own id nor the receiver's.
    pub asks_members: bool,
}

/// Identifies one hello. The network may deliver it after a later hello of the same process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HelloId {
    /// A random number of the sender's process.
    pub process: NonZeroU64,
    /// Grows with each hello of this process.
    pub number: u64,
}

impl Hello {
    /// A hello without the optional statements.
    pub fn new(from: Identity, to: NodeId) -> Hello {
        Hello { from, to, expects_directory: false, attempt: None, asks_members: false }
    }
}

/// The reply to a hello. After a refusal the connection closes. A node that ends an accepted link sends a second
/// reply, a refusal that names the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelloReply {
    pub from: Identity,
    /// The reason, as one sentence. `None`: the peer is welcome.
    pub refusal: Option<String>,
    /// The committed log entry since which the refused node is no member. 0: it may be one.
    pub removed_at: LogIndex,
    /// The data directory that has the refused node's id since that entry.
    pub replaced_by: Option<InstanceId>,
    /// Whether the refusal is about two processes with the refused node's id. `None` in a welcome.
    pub is_duplicate_id: Option<bool>,
}

/// Follows the welcome of a hello that asks for the members. Then the connection closes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterReport {
    /// `None`: the node's log names no members.
    pub members: Option<Arc<Members>>,
    /// The log entry that names the members.
    pub index: LogIndex,
    /// The node has links to a majority of the voters.
    pub reaches_majority: bool,
    /// The cluster comes from a restore or a recovery.
    pub follows_restore: bool,
    /// The feature level that the node has applied. A node of 0.3.5 reads it before it joins.
    pub level: u32,
}

/// The first frame of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FirstFrame {
    Client(ClientRequest),
    Hello(Hello),
}

/// Takes the first frame of a connection off `buffer`. `None`: the frame has not arrived in full.
pub fn take_first(buffer: &mut BytesMut) -> Result<Option<FirstFrame>, BadFrame> {
    let Some(frame) = take_frame(buffer, FRAME_BYTES_MAX)? else { return Ok(None) };
    // No client's frame begins with the magic number.
    let first = match is_hello(&frame) {
        true => FirstFrame::Hello(decode_hello(frame)?),
        false => FirstFrame::Client(decode_request(frame)?),
    };
    Ok(Some(first))
}

fn is_hello(frame: &[u8]) -> bool {
    frame.split_first().is_some_and(|(tag, rest)| *tag == MAGIC_TAG && rest.starts_with(&MAGIC.to_le_bytes()))
}

pub fn encode_hello(hello: &Hello, out: &mut BytesMut) {
    let message = proto::PeerHello {
        magic: MAGIC,
        from: Some(identity_to_proto(&hello.from)),
        to: hello.to.get(),
        expects_directory: hello.expects_directory,
        process: hello.attempt.map_or(0, |attempt| attempt.process.get()),
        attempt: hello.attempt.map_or(0, |attempt| attempt.number),
        asks_members: hello.asks_members,
    };
    put_frame(&message, out);
}

fn decode_hello(frame: Bytes) -> Result<Hello, BadFrame> {
    check_hello(&frame)?;
    let hello = proto::PeerHello::decode(frame)?;
    Ok(Hello {
        from: identity_from_proto(hello.from)?,
        to: node_id("the id that a hello is for", hello.to)?,
        expects_directory: hello.expects_directory,
        attempt: NonZeroU64::new(hello.process).map(|process| HelloId { process, number: hello.attempt }),
        asks_members: hello.asks_members,
    })
}

pub fn encode_hello_reply(reply: &HelloReply, out: &mut BytesMut) {
    let from = Some(identity_to_proto(&reply.from));
    let (refusal, removed_at) = (reply.refusal.clone(), reply.removed_at.0);
    let replaced_by = instance_to_proto(reply.replaced_by);
    let is_duplicate_id = reply.is_duplicate_id;
    put_frame(&proto::PeerHelloReply { magic: MAGIC, from, refusal, removed_at, replaced_by, is_duplicate_id }, out);
}

pub fn decode_hello_reply(frame: Bytes) -> Result<HelloReply, BadFrame> {
    check_hello(&frame)?;
    let reply = proto::PeerHelloReply::decode(frame)?;
    let (from, removed_at) = (identity_from_proto(reply.from)?, LogIndex(counter("an index", reply.removed_at)?));
    let replaced_by = instance_from_proto(&reply.replaced_by)?;
    Ok(HelloReply { from, refusal: reply.refusal, removed_at, replaced_by, is_duplicate_id: reply.is_duplicate_id })
}

pub fn encode_cluster_report(report: &ClusterReport, out: &mut BytesMut) {
    let ClusterReport { index, reaches_majority, follows_restore, level, .. } = *report;
    let members = report.members.as_deref().map(Members::encode);
    put_frame(&proto::ClusterReport { members, index: Some(index.0), reaches_majority, follows_restore, level }, out);
}

pub fn decode_cluster_report(frame: Bytes) -> Result<ClusterReport, BadFrame> {
    let proto::ClusterReport { members, index, reaches_majority, follows_restore, level } =
        proto::ClusterReport::decode(frame)?;
    let members = members.as_deref().map(Members::decode).transpose().map_err(BadFrame::new)?.map(Arc::new);
    let index = LogIndex(counter("an index", index.unwrap_or(0))?);
    Ok(ClusterReport { members, index, reaches_majority, follows_restore, level })
}

fn check_hello(frame: &[u8]) -> Result<(), BadFrame> {
    if !is_hello(frame) {
        return Err(BadFrame::new("not the hello of a raftkv node"));
    }
    if frame.len() > HELLO_BYTES_MAX {
        return Err(BadFrame::new(format!("a hello of {} bytes, the limit is {HELLO_BYTES_MAX}", frame.len())));
    }
    Ok(())
}

fn identity_to_proto(identity: &Identity) -> proto::PeerIdentity {
    proto::PeerIdentity {
        id: identity.id.get(),
        // An older leader reads only this field.
        level: identity.hold.map_or(identity.level, |hold| hold.level),
        held_at: identity.hold.map(|hold| hold.release.into()),
        program_level: identity.hold.map_or(0, |_| identity.level),
        level_min: identity.level_min,
        cluster_name: identity.cluster_name.clone(),
        cluster_id: identity.cluster.map(|cluster| Bytes::copy_from_slice(&cluster.0.to_be_bytes())),
        instance: Bytes::copy_from_slice(&identity.instance.0.to_be_bytes()),
        address: identity.address.to_string(),
        data_bytes_max: identity.data_bytes_max,
        members_index: identity.members_index.0,
        http_url: identity.http_url.clone(),
        takes_addresses: identity.takes_addresses,
        founders: identity.founders.iter().map(|id| id.get()).collect(),
    }
}

fn identity_from_proto(identity: Option<proto::PeerIdentity>) -> Result<Identity, BadFrame> {
    let identity = identity.ok_or_else(|| BadFrame::new("a hello without the identity of its sender"))?;
    let cluster = identity.cluster_id.map(|bytes| sixteen_bytes("a cluster id", &bytes)).transpose()?;
    Ok(Identity {
        id: node_id("the id in a hello", identity.id)?,
        level: identity.held_at.map_or(identity.level, |_| identity.program_level),
        hold: identity.held_at.map(|release| UpgradeHold { release: release.into(), level: identity.level }),
        level_min: identity.level_min,
        cluster_name: identity.cluster_name,
        cluster: cluster.map(ClusterId),
        instance: InstanceId(sixteen_bytes("an instance id", &identity.instance)?),
        address: identity.address.into(),
        http_url: identity.http_url,
        takes_addresses: identity.takes_addresses,
        data_bytes_max: identity.data_bytes_max,
        members_index: LogIndex(counter("an index", identity.members_index)?),
        founders: identity.founders.into_iter().filter_map(NodeId::new).collect(),
    })
}

#[cfg(test)]
mod tests {
    use raftkv_api::{IfNotLeading, Request};
    use raftkv_base::Random;

    use super::*;
    use crate::testing::{framed, only_frame};
    use crate::{encode_request, take_request, testing};

    #[test]
    fn hellos_and_their_replies_arrive_as_they_were_sent() {
        for seed in 0..2000 {
            let random = &mut Random::new(seed);
            let (hello, reply) = (testing::hello(random), testing::hello_reply(random));
            let mut out = BytesMut::new();
            encode_hello(&hello, &mut out);
            assert_eq!(take_first(&mut out), Ok(Some(FirstFrame::Hello(hello))), "seed {seed}");
            encode_hello_reply(&reply, &mut out);
            assert_eq!(decode_hello_reply(only_frame(out)), Ok(reply), "seed {seed}");
        }
    }

    #[test]
    fn an_older_node_reads_the_level_of_a_hold_as_the_level_of_the_program() {
        let from = Identity { level: 22, hold: "0.3.4".parse().ok(), ..testing::hello(&mut Random::new(1)).from };
        assert_eq!(identity_to_proto(&from).level, 20);
    }

    #[test]
    fn the_first_frame_tells_clients_from_peers() {
        let mut request = BytesMut::new();
        encode_request(1, &Request::Get { key: "k".into(), revision: None }, IfNotLeading::Forward, &mut request);
        let asked = take_request(&mut request.clone()).unwrap().unwrap();
        assert_eq!(take_first(&mut request), Ok(Some(FirstFrame::Client(asked))));
        let hello = testing::hello(&mut Random::new(1));
        let mut out = BytesMut::new();
        encode_hello(&hello, &mut out);
        assert!(take_request(&mut out.clone()).is_err());
        assert_eq!(take_first(&mut out), Ok(Some(FirstFrame::Hello(hello))));
    }

    #[test]
    fn a_hello_is_refused_without_its_magic_or_when_it_is_too_long() {
        let mut hello = testing::hello(&mut Random::new(1));
        let mut out = BytesMut::new();
        encode_hello(&hello, &mut out);
        let mut frame = only_frame(out).to_vec();
        frame[3] ^= 1;
        assert!(take_first(&mut framed(&frame)).is_err());
        hello.from.cluster_name = "x".repeat(HELLO_BYTES_MAX);
        let mut out = BytesMut::new();
        encode_hello(&hello, &mut out);
        assert!(take_first(&mut out).unwrap_err().to_string().contains("the limit is 4096"));
    }

    #[test]
    fn ids_of_another_length_are_refused() {
        let identity = testing::hello(&mut Random::new(1)).from;
        for (cluster_bytes, instance_bytes) in [(15, 16), (0, 16), (16, 17), (16, 0)] {
            let mut from = identity_to_proto(&identity);
            from.cluster_id = Some(vec![0; cluster_bytes].into());
            from.instance = vec![0; instance_bytes].into();
            let frame =
                proto::PeerHello { magic: MAGIC, from: Some(from), to: 1, ..Default::default() }.encode_to_vec();
            assert!(take_first(&mut framed(&frame)).is_err(), "{cluster_bytes} and {instance_bytes} bytes");
        }
    }
}
