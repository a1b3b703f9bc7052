//! Connections without the right certificate.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;

use bytes::BytesMut;
use raftkv::base::limits::{PEER_PROTOCOL_LEVEL, PEER_PROTOCOL_LEVEL_MIN};
use raftkv::base::{ClusterId, InstanceId, LogIndex};
use raftkv::wire::{self, Hello, HelloReply, Identity};
use socket2::{Domain, Socket, Type};

use crate::common::site::{Site, connect};
use crate::common::talk::netcat;
use crate::common::{id, require};

/// Greets node 1 as node 2, and claims to know the latest members of `cluster`.
fn greet_as_node_2(mut stream: impl Read + Write, cluster: Option<ClusterId>) -> HelloReply {
    let from = Identity {
        takes_addresses: false,
        hold: None,
        http_url: String::new(),
        id: id(2),
        level: PEER_PROTOCOL_LEVEL,
        level_min: PEER_PROTOCOL_LEVEL_MIN,
        cluster_name: "raftkv".into(),
        cluster,
        instance: InstanceId(2),
        address: "".into(),
        data_bytes_max: 0,
        members_index: LogIndex(1 << 40),
        founders: Vec::new(),
    };
    let (mut hello, mut length) = (BytesMut::new(), [0; 4]);
    wire::encode_hello(&Hello::new(from, id(1)), &mut hello);
    stream.write_all(&hello).and_then(|()| stream.read_exact(&mut length)).unwrap();
    let mut reply = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut reply).unwrap();
    wire::decode_hello_reply(reply.into()).unwrap()
}

fn is_closed(mut stream: TcpStream) -> bool {
    stream.read_to_end(&mut Vec::new()).err().is_none_or(|error| error.kind() == ErrorKind::ConnectionReset)
}

#[test]
fn only_the_certificate_of_a_node_passes_as_that_node() {
    let mut site = Site::prepare(2).secured();
    site.succeed(
        "raftkv certs new-cluster clients --nodes 2=two.test
                  cp clients/node2/ca.pem certs/node1/client-ca.pem; cp certs/node1/ca.pem clients/node2/",
    );
    site.cluster.spawn(1);
    site.cluster.await_log(1, "ready on", 1);
    let address = site.cluster.address(1);
    let greet = |folder| greet_as_node_2(site.talk_as(folder, &address).0.into_inner(), None).refusal;
    for (folder, why) in
        [("certs/client", "another purpose"), ("certs/node3", "lacks the name"), ("clients/node2", "another authority")]
    {
        site.talk_as(folder, &address).say("PING").hear("PONG");
        assert!(greet(folder).is_some_and(|refusal| refusal.contains(why)), "{folder}");
    }
    assert!(greet_as_node_2(connect(&address), None).refusal.unwrap().contains("without TLS"));
    assert_eq!(greet("certs/node2"), None);
}

#[test]
fn a_peer_needs_tls_1_3() {
    require!("openssl");
    let mut site = Site::prepare(2).secured();
    site.cluster.spawn(1);
    site.cluster.await_log(1, "ready on", 1);
    let [old, new] = ["-tls1_2", "-tls1_3"].map(|version| {
        let (own, other) = UnixStream::pair().unwrap();
        let mut openssl = Command::new("openssl");
        openssl.args(["s_client", "-quiet", version, "-connect", &site.cluster.address(1)]);
        openssl
            .args(["-CAfile", "ca.pem", "-cert", "cert.pem", "-key", "key.pem"])
            .current_dir(site.path("certs/node2"));
        openssl.stdin(OwnedFd::from(other.try_clone().unwrap())).stdout(OwnedFd::from(other));
        let mut child = openssl.spawn().unwrap();
        drop(openssl);
        let refusal = greet_as_node_2(own, None).refusal;
        child.kill().and_then(|()| child.wait()).unwrap();
        refusal
    });
    assert!(old.unwrap().contains("nodes need TLS 1.3"));
    assert_eq!(new, None);
}

#[test]
fn a_removed_node_stays_out_although_its_certificate_is_valid() {
    let mut site = Site::prepare(2).secured().start(&[]);
    site.cluster.await_log(1, "feature level", 1);
    site.expect("raftkv member remove 2 --force --certs certs/client", 0, "certs revoke DIR node2");
    site.cluster.kill(2);
    site.succeed("raftkv put k v --certs certs/client; raftkv snapshot --server $NODE --certs certs/client");
    site.cluster.kill(1);
    site.cluster.start_all();
    site.cluster.await_log(2, "no member", 1);
    site.cluster.kill(2);

    let greet =
        |cluster| greet_as_node_2(site.talk_as("certs/node2", &site.cluster.address(1)).0.into_inner(), cluster);
    let cluster = greet(None).from.cluster;
    assert!(cluster.is_some() && greet(cluster).refusal.is_some());
    site.cluster.join_again(2, 1);
    site.cluster.spawn(2);
    site.cluster.await_log(2, "never uses an id again", 1);
}

#[test]
fn no_request_runs_without_a_certificate() {
    require!("curl", "openssl");
    let site = Site::prepare(1).secured().start(&[]);
    assert!(netcat(&site.cluster, 1).say("PUT k v").line().starts_with("ERR tls_required"));
    site.expect("raftkv put k v", 1, "--certs DIR");
    site.expect("echo 'PUT k v' | openssl s_client -quiet -connect $NODE", 1, "certificate required");
    site.expect(
        "raftkv certs new-cluster other --nodes 1=a; raftkv put k v --certs other/client --timeout-ms 1500",
        3,
        "another authority",
    );
    site.expect(
        "cp certs/client/ca.pem other/client; raftkv put k v --certs other/client --timeout-ms 1500",
        3,
        "does not trust",
    );
    for curl in ["curl http://$HTTP", "curl --cacert certs/client/ca.pem https://$HTTP"] {
        site.expect(&format!("{curl}/v1/kv/k -X PUT -H 'X-Raftkv: 1' -d v"), 0, "tls_required");
        site.expect(&format!("{curl}/metrics"), 0, "tls_required");
        site.expect(&format!("{curl}/ready"), 0, "\"ok\":true");
    }
    assert_eq!(site.cluster.client().get("k"), Ok(None));
}

#[test]
fn a_handshake_that_never_ends_loses_its_slot() {
    let site = Site::prepare(1).secured().start(&[]);
    let mut known = site.talk_as("certs/client", &site.cluster.address(1));
    let mut streams = Vec::new();
    for address in [site.cluster.address(1), site.http(1)] {
        streams.extend([connect(&address), connect(&address)]);
        streams.last().unwrap().write_all(b"\x16\x03\x01\x20\x00\x01").unwrap();
    }
    // The deadline for ordinary requests must not pass first.
    streams.iter().for_each(|stream| stream.set_read_timeout(Some(raftkv::base::limits::HTTP_DEADLINE / 2)).unwrap());
    assert!(streams.into_iter().all(is_closed));
    known.say("PING").hear("PONG");
}

#[test]
fn an_anonymous_client_can_send_only_a_little() {
    let site = Site::prepare(1).secured().start(&[]);
    let _ = connect(&site.cluster.address(1)).write_all(&[&[0, 0xff, 0, 0][..], &[8; 100_000]].concat());
    site.cluster.await_log(1, "too much without a certificate", 1);
}

#[test]
fn the_unauthenticated_clients_of_one_address_take_only_their_share() {
    let site = Site::prepare(1).secured().start(&["--connections-max", "16"]);
    let address: SocketAddr = site.cluster.address(1).parse().unwrap();
    let anonymous = |_| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket
            .bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into())
            .and_then(|()| socket.connect(&address.into()))
            .unwrap();
        socket
    };
    let anonymous_clients: Vec<_> = (0..16).map(anonymous).collect();
    site.cluster.await_log(1, "its address has 8 connections", 1);
    let mut known = Vec::new();
    for _ in 0..8 {
        known.push(site.talk_as("certs/client", &address.to_string()));
        known.last_mut().unwrap().say("PING").hear("PONG");
    }
    drop(anonymous_clients);
}
