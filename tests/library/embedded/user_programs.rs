//! Programs like those that users have written for the previous release. They must still compile and run.
//!
//! Every struct literal here names all fields, so a new public field would break it. Use nothing in this file that the
//! previous release lacks.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftkv::api::{ErrorCode, ReadBy};
use raftkv::base::{NodeId, limits};
use raftkv::client::{Client, ClientSettings};
use raftkv::disk::MemoryDisk;
use raftkv::net::NetLimits;
use raftkv::node::embedded::{EmbeddedError, Storage};
use raftkv::node::settings::{Leases, Tuning};
use raftkv::node::{EmbeddedClient, EmbeddedCluster, EmbeddedSettings, Node, NodeError, Settings};
use raftkv::workers::end::End;

const MINUTE: Duration = Duration::from_secs(60);

fn tuning() -> Tuning {
    Tuning {
        election_timeout_min: Duration::from_millis(150),
        election_timeout_max: Duration::from_millis(300),
        heartbeat: Duration::from_millis(50),
        leases: Some(Leases { promise: None, drift_percent: 10 }),
        request_timeout: Duration::from_secs(5),
        persist_stall: Duration::from_secs(2),
        scrub_interval: None,
        spin: None,
        segment_bytes: 4 * 1024 * 1024,
        log_memory_bytes_max: 1024 * 1024,
        uncommitted_bytes_max: 1024 * 1024,
        measure_stages: true,
    }
}

fn net_limits() -> NetLimits {
    NetLimits {
        connections_max: 100,
        connection_buffered_bytes_max: limits::CONNECTION_BUFFERED_BYTES_MAX,
        buffered_bytes_max: limits::BUFFERED_BYTES_MAX,
        jam_deadline: limits::JAM_DEADLINE,
        connection_requests_max: limits::CONNECTION_REQUESTS_MAX,
        requests_max: 100,
        hello_deadline: limits::HELLO_DEADLINE,
        reserve_hello_deadline: limits::RESERVE_HELLO_DEADLINE,
        frame_deadline: limits::FRAME_DEADLINE,
        write_deadline: limits::WRITE_DEADLINE,
        linger_deadline: limits::LINGER_DEADLINE,
        page_keys: limits::PAGE_KEYS_DEFAULT,
        encoded_bytes_target: limits::ENCODED_BYTES_TARGET,
        read_chunk_bytes: limits::READ_CHUNK_BYTES,
        turn_reads_max: limits::TURN_READS_MAX,
        turn_connections_max: limits::TURN_CONNECTIONS_MAX,
        turn_client_bytes_max: limits::TURN_CLIENT_BYTES_MAX,
        turn_connection_bytes_max: limits::TURN_CONNECTION_BYTES_MAX,
        turn_peer_bytes_max: limits::TURN_PEER_BYTES_MAX,
        turn_accepts_max: limits::TURN_ACCEPTS_MAX,
        turn_events_max: limits::TURN_EVENTS_MAX,
        accept_retry: limits::ACCEPT_RETRY,
        peer_credit_bytes_max: limits::PEER_CREDIT_BYTES_MAX,
        link_queue_bytes_max: limits::LINK_QUEUE_BYTES_MAX,
        link_write_deadline: limits::LINK_WRITE_DEADLINE,
        dial_deadline: limits::DIAL_DEADLINE,
        dial_backoff_min: limits::DIAL_BACKOFF_MIN,
        dial_backoff_max: limits::DIAL_BACKOFF_MAX,
    }
}

fn client_settings() -> ClientSettings {
    ClientSettings {
        timeout: MINUTE,
        dial_timeout: Duration::from_secs(1),
        read_by: ReadBy::Leader,
        seed: 7,
        interrupt: Some(Arc::new(AtomicBool::new(false))),
    }
}

#[test]
fn a_program_with_a_node_and_a_client() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let settings = Settings {
        id: NodeId::new(1).unwrap(),
        listen: "127.0.0.1:0".to_string(),
        advertise: "127.0.0.1:0".to_string(),
        peers: Vec::new(),
        cluster_name: "mine".to_string(),
        data_dir: directory.path().join("node1"),
        tuning: tuning(),
        net: net_limits(),
        warnings: Vec::new(),
    };
    let node = match Node::start(&settings) {
        Ok(node) => node,
        Err(NodeError::Configuration(why)) => panic!("{why}"),
        Err(error) => panic!("{error}"),
    };
    let mut client = Client::new(vec![node.address().to_string()], client_settings());
    client.put("static", "text").unwrap();
    client.put(String::from("owned"), vec![1, 2, 3]).unwrap();
    client.put(Bytes::from_static(b"bytes"), BytesMut::from("more")).unwrap();
    client.put(b"slice".as_slice(), Vec::new()).unwrap();
    let found = client.get("owned").unwrap().expect("it was put");
    assert_eq!(found.value, vec![1, 2, 3]);
    assert_eq!(client.list("", Some("owned".into()), 10).unwrap().keys, ["slice", "static"]);
    assert!(client.delete("static").unwrap());
    assert_eq!(client.list_all("", None, None).map(|page| page.unwrap().keys.len()).sum::<usize>(), 3);
    node.stopper().stop();
    assert_eq!(node.wait(), End::Stopped);
}

#[test]
fn a_program_with_an_embedded_cluster() {
    let disks: Vec<MemoryDisk> = (0..3).map(|_| MemoryDisk::new()).collect();
    let storage = Storage::Disks(Arc::new(move |id| disks[id.get() as usize - 1].attach()));
    let started = EmbeddedCluster::start(EmbeddedSettings { nodes: 3, storage, tuning: tuning(), seed: 1 });
    let mut cluster = match started {
        Ok(cluster) => cluster,
        Err(EmbeddedError::Open { id, source }) => panic!("{id}: {source}"),
        Err(error) => panic!("{error}"),
    };
    let leader = cluster.wait_for_leader(MINUTE).expect("a leader");
    let mut client: EmbeddedClient = cluster.client(leader);
    client.set_timeout(MINUTE);
    client.put("static", "text").unwrap();
    client.put(String::from("owned"), vec![1, 2, 3]).unwrap();
    client.put(Bytes::from_static(b"bytes"), BytesMut::from("more")).unwrap();
    client.put(b"slice".as_slice(), Vec::new()).unwrap();
    // A read accepts any reference to bytes in a read.
    let key = format!("own{}", "ed");
    assert_eq!(client.get(&key).unwrap().expect("it was put").value, vec![1, 2, 3]);
    assert_eq!(client.get_with(key.as_str(), |value| value.map(<[u8]>::len)), Ok(Some(3)));
    assert_eq!(client.list("", Some("owned".into()), 10).unwrap(), (vec!["slice".into(), "static".into()], false));
    assert_eq!(client.delete(key), Ok(true));
    assert_eq!(client.put("", "v").unwrap_err().code, ErrorCode::BadArguments);
    cluster.kill(leader);
    cluster.restart(leader).unwrap();
    assert!(cluster.wait_for_leader(MINUTE).is_some());
    assert_eq!(cluster.ended(leader), None);
}
