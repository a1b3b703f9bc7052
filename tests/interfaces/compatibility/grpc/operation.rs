//! Probes, reflection, members, and the connection in gRPC while nodes stop.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

use raftkv::base::Stage;
use raftkv_etcd::Method;
use raftkv_etcd::messages::grpc_health_v1::health_check_response::ServingStatus;
use raftkv_etcd::messages::grpc_health_v1::{HealthCheckRequest, HealthCheckResponse};
use raftkv_etcd::messages::grpc_reflection_v1::server_reflection_request::MessageRequest;
use raftkv_etcd::messages::grpc_reflection_v1::server_reflection_response::MessageResponse;
use raftkv_etcd::messages::grpc_reflection_v1::{ServerReflectionRequest, ServerReflectionResponse};
use rustix::process::Signal;

use super::client::{CallEnd, await_port, ended};
use super::*;
use crate::common::{WAIT_MAX, eventually, require};
use crate::compatibility::original::Original;

const HEALTH: &str = "/grpc.health.v1.Health/Check";

fn health(client: &mut GrpcClient) -> ServingStatus {
    client.call::<HealthCheckResponse>(HEALTH, &HealthCheckRequest::default()).status()
}

#[test]
fn an_unknown_method_is_unimplemented_and_the_connection_goes_on() {
    let (_site, mut client) = single_node();
    assert_eq!(client.refusal("/etcdserverpb.KV/Unknown", &()).0, 12);
    let CallEnd(code, sentence) = client.refusal("/etcdserverpb.Maintenance/Downgrade", &());
    assert!(code == 12 && sentence.contains("raftkv backup"), "{sentence}");
    assert_eq!(client.refusal(HEALTH, &HealthCheckRequest { service: "other".into() }), ended(5, "unknown service"));
    assert_eq!(health(&mut client), ServingStatus::Serving);
}

#[test]
fn reflection_lists_the_services_and_finds_their_files() {
    let (_site, mut client) = single_node();
    let stream = client.open("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo");
    let mut ask = |request| {
        client.send(stream, &ServerReflectionRequest { message_request: Some(request), ..Default::default() });
        client.receive::<ServerReflectionResponse>(stream).message_response.unwrap()
    };
    let answer = ask(MessageRequest::ListServices(String::new()));
    let MessageResponse::ListServicesResponse(list) = answer else { panic!("{answer:?}") };
    for name in ["etcdserverpb.KV", "etcdserverpb.Watch", "v3lockpb.Lock", "grpc.health.v1.Health"] {
        assert!(list.service.iter().any(|service| service.name == name), "{name} is not in {list:?}");
        let answer = ask(MessageRequest::FileContainingSymbol(name.into()));
        assert!(matches!(answer, MessageResponse::FileDescriptorResponse(_)), "{name}: {answer:?}");
    }
    assert!(matches!(ask(MessageRequest::FileContainingSymbol("other.KV".into())), MessageResponse::ErrorResponse(_)));
}

#[test]
fn a_client_that_requires_a_leader_is_refused_without_one() {
    let mut site = Site::prepare(3).start(&[]);
    let mut client = GrpcClient::to(&site.http(1));
    client.metadata.push(("hasleader", "true"));
    let mut stream = 0;
    eventually("a watch begins", || {
        stream = client.begin(WATCH, &create(watch_of(range_of("a"))));
        client.try_receive::<WatchResponse>(stream).is_ok()
    });
    site.cluster.kill(2);
    site.cluster.kill(3);
    assert_eq!(client.end_of(stream).0, UNAVAILABLE);
    // Without the metadata, this read needs no leader.
    let local = RangeRequest { serializable: true, ..range_of("a") };
    eventually("the node refuses", || {
        client.try_call::<()>(RANGE, &local) == Err(ended(UNAVAILABLE, "etcdserver: no leader"))
    });
    eventually("the node is healthy", || client.try_call::<()>(HEALTH, &()).is_ok());
}

#[test]
fn a_node_without_its_peers_sends_the_calls_and_watches_of_go_elsewhere() {
    const CANCELED: u32 = 1;
    let mut site = Site::prepare(3).start(&[]);
    let mut client = GrpcClient::to(&site.http(1));
    client.metadata.push(("client-api-version", "3.6"));
    eventually("the node serves a read", || client.try_call::<()>(RANGE, &range_of("a")).is_ok());
    let stream = client.watch(watch_of(range_of("a")));
    site.cluster.kill(2);
    site.cluster.kill(3);
    let CallEnd(code, sentence) = client.end_of(stream);
    assert!(code == UNAVAILABLE && sentence.contains("cut off"), "{code}: {sentence}");
    assert_eq!(client.refusal(PUT, &put_of("a", "v")), ended(CANCELED, "etcdserver: no leader"));
    assert_eq!(client.refusal(RANGE, &range_of("a")), ended(CANCELED, "etcdserver: no leader"));
    site.cluster.spawn(2);
    let mut found = None;
    eventually("the node has a quorum again", || {
        found = client.try_call::<RangeResponse>(RANGE, &range_of("a")).ok();
        found.is_some()
    });
    assert_eq!(found.unwrap().count, 0, "a redirected put is never applied");
}

#[test]
fn the_member_list_has_the_url_of_a_member_that_is_down() {
    let mut site = Site::prepare(3).start(&[]);
    let expected = [1, 2, 3].map(|node| vec![format!("http://{}", site.http(node))]);
    let lists_all = |address: &str| {
        let list: MemberListResponse = GrpcClient::to(address).call("/etcdserverpb.Cluster/MemberList", &());
        list.members.iter().map(|member| &member.client_ur_ls).eq(&expected)
    };
    eventually("all nodes know all URLs", || (1..=3).all(|node| lists_all(&site.http(node))));
    let asked = site.cluster.leader() % 3 + 1;
    site.cluster.kill(asked % 3 + 1);
    assert!(lists_all(&site.http(asked)));

    site.cluster.client().put("a", "v").unwrap();
    site.cluster.kill(asked);
    site.cluster.spawn(asked);
    site.cluster.leader();
    eventually("the restarted node knows all URLs", || lists_all(&site.http(asked)));
}

#[test]
fn a_clean_stop_sends_goaway_and_ends_the_watches() {
    let (mut site, mut client) = single_node();
    let stream = client.watch(watch_of(range_of("a")));
    site.cluster.signal(1, Signal::TERM);
    assert_eq!(client.await_goaway(), (stream, 0));
    assert_eq!(client.end_of(stream), ended(UNAVAILABLE, "etcdserver: server stopped"));
    drop(client);
    assert_eq!(site.cluster.end(1), Some(0));
}

/// raftkv's own client always has a certificate, so openssl carries this connection.
fn connect_without_certificate(site: &Site) -> (Original, GrpcClient) {
    await_port(&site.http(1));
    let (near, far) = UnixStream::pair().unwrap();
    near.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let mut openssl = Command::new("openssl");
    openssl.args(["s_client", "-quiet", "-verify_return_error", "-alpn", "h2", "-connect", &site.http(1)]);
    openssl.arg("-CAfile").arg(site.path("certs/client/ca.pem")).stderr(Stdio::null());
    openssl.stdin(OwnedFd::from(far.try_clone().unwrap())).stdout(OwnedFd::from(far));
    (Original(openssl.spawn().unwrap()), GrpcClient::over(near, frames::WINDOW_BYTES_MAX))
}

#[test]
fn a_client_without_a_certificate_gets_only_the_health() {
    require!("openssl");
    let site = Site::prepare(1).secured().start(LONG_TIMEOUT);
    let (_openssl, mut anonymous) = connect_without_certificate(&site);
    assert_eq!(health(&mut anonymous), ServingStatus::Serving);
    for path in Method::all().map(Method::path).filter(|path| *path != HEALTH) {
        assert_eq!(anonymous.refusal(path, &put_of("a", "v")).0, 16, "{path}");
    }
    assert_eq!(site.cluster.client().get("a").unwrap(), None);
}

#[test]
fn the_first_and_the_last_stage_count_the_requests_of_the_http_port() {
    const PUTS: u64 = 50;
    let (site, mut client) = single_node();
    for _ in 0..PUTS {
        client.put("a", "b");
    }
    let operator = site.cluster.client();
    eventually("both stages count the puts", || {
        let latency = operator.latency(&site.cluster.address(1)).unwrap();
        let counts = |stage| latency.stages.iter().any(|said| said.stage == stage && said.total.count >= PUTS);
        counts(Stage::Decode) && counts(Stage::ApplyToReply)
    });
}
