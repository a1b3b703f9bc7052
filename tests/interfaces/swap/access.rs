//! Authentication on members with plain peer URLs.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use bytes::BytesMut;
use raftkv::base::{InstanceId, LogIndex, NodeId};
use raftkv::events::KnownMembers;
use raftkv::net::{Me, MemberQuery};

use super::programs::lacks_etcd;
use super::{Member, free_address, initial_cluster, members, start_all};
use crate::common::{RAFTKV, eventually, require};

const TRUST: &str = "RAFTKV_ETCD_TRUST_UNVERIFIED_PEERS";
const ROOT: &str = "--user=root:secret";

/// `127.1` resolves to loopback without a name server. A node takes it for the name of any machine, like the name of a pod.
fn named_url(url: &str) -> String {
    url.replace("127.0.0.1", "127.1")
}

fn named(name: &str) -> Member {
    let mut member = Member::new(name);
    let url = named_url(&member.peer_url);
    member.flag(format!("--initial-advertise-peer-urls={url}")).flag(format!("--initial-cluster={name}={url}"));
    member
}

fn add_root(member: &Member) {
    member.etcdctl(&["user", "add", "root:secret"]);
    member.etcdctl(&["user", "grant-role", "root", "root"]);
}

fn enable(member: &Member) {
    add_root(member);
    member.etcdctl(&["auth", "enable"]);
}

fn assert_refused(member: &Member, arguments: &[&str]) {
    let output = member.try_etcdctl(arguments);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains(TRUST), "{arguments:?}: {said}");
}

fn query() -> MemberQuery {
    MemberQuery { id: NodeId::new(7).unwrap(), address: "".into(), certificates: None }
}

fn answers_a_peer(member: &Member) -> bool {
    query().ask(&member.peer_url.parse().unwrap()).is_ok()
}

/// The hello of a node that claims to know later members. A member takes such a node as a peer.
fn hello_of_guest(member: &Member) -> BytesMut {
    let answer = query().ask(&member.peer_url.parse().unwrap()).unwrap();
    let guest = Me {
        id: query().id,
        instance: InstanceId(7),
        cluster_name: answer.cluster_name,
        cluster: Some(answer.report.members.unwrap().cluster),
        advertise: free_address().into(),
        data_bytes_max: 0,
        known: KnownMembers::default(),
        http_url: String::new(),
        hold: None,
    };
    let mut hello = guest.hello(answer.node);
    hello.from.members_index = LogIndex(1_000_000);
    let mut encoded = BytesMut::new();
    raftkv::wire::encode_hello(&hello, &mut encoded);
    encoded
}

/// `None`: the member refuses the hello.
fn link(member: &Member, hello: &[u8]) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(member.peer_address()).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(hello).ok()?;
    let (mut input, mut chunk) = (BytesMut::new(), [0; 1024]);
    loop {
        if let Some(frame) = raftkv::wire::input::take_frame(&mut input, usize::MAX).unwrap() {
            return raftkv::wire::decode_hello_reply(frame).unwrap().refusal.is_none().then_some(stream);
        }
        let length = stream.read(&mut chunk).ok().filter(|length| *length > 0)?;
        input.extend_from_slice(&chunk[..length]);
    }
}

fn status(member: &Member) -> String {
    let mut command = Command::new(RAFTKV);
    command.args(["status", "--user=root", "--server", &member.peer_address()]).env("RAFTKV_PASSWORD", "secret");
    String::from_utf8_lossy(&command.output().unwrap().stdout).into_owned()
}

#[test]
fn a_single_member_allows_authentication_and_then_admits_no_peer() {
    require!("etcdctl");
    let mut member = named("a");
    member.start();
    let hello = hello_of_guest(&member);
    let mut earlier = link(&member, &hello).unwrap();
    enable(&member);
    earlier.write_all(&[0]).unwrap();
    let end = earlier.read(&mut [0]).map_err(|error| error.kind());
    assert!(matches!(end, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)), "{end:?}");

    for _ in 0..2 {
        assert!(!answers_a_peer(&member) && link(&member, &hello).is_none());
        let url = format!("http://{}", free_address());
        assert_refused(&member, &[ROOT, "member", "add", "b", "--peer-urls", &url]);
        assert_refused(&member, &[ROOT, "member", "add", "b", "--learner", "--peer-urls", &named_url(&url)]);
        member.etcdctl(&[ROOT, "put", "a", "1"]);
        assert!(!member.try_etcdctl(&["get", "a"]).status.success());
        member.kill();
        member.start();
    }
    let list = member.etcdctl(&[ROOT, "member", "list"]);
    let id = list.split(',').next().unwrap();
    member.etcdctl(&[ROOT, "member", "update", id, "--peer-urls", &named_url(&format!("http://{}", free_address()))]);
    assert!(!status(&member).contains(TRUST));
    member.etcdctl(&[ROOT, "auth", "disable"]);
    assert!(answers_a_peer(&member));
}

/// The log may hold the entry that enables authentication, and only its replay can tell.
#[test]
fn a_single_member_admits_no_peer_until_it_has_applied_its_log() {
    let mut member = named("a");
    member.start();
    let hello = hello_of_guest(&member);
    // A hello can miss the short replay, so the test may need several starts.
    eventually("a hello arrives during the replay", || {
        member.kill();
        member.spawn();
        while TcpStream::connect(member.peer_address()).is_err() {
            assert!(member.is_running());
            std::thread::yield_now();
        }
        link(&member, &hello).is_none()
    });
    member.wait_until_ready();
    assert!(link(&member, &hello).is_some());
}

#[test]
fn a_cluster_on_loopback_grows_with_authentication() {
    require!("etcdctl");
    let [mut first, mut second] = ["a", "b"].map(Member::new);
    first.start();
    enable(&first);
    assert_refused(&first, &[ROOT, "member", "add", "b", "--peer-urls", &named_url(&second.peer_url)]);
    first.etcdctl(&[ROOT, "member", "add", "b", "--peer-urls", &second.peer_url]);
    let cluster = format!("--initial-cluster=a={},b={}", first.peer_url, second.peer_url);
    second.flag(cluster).flag("--initial-cluster-state=existing").start();
    second.etcdctl(&[ROOT, "put", "a", "1"]);
}

#[test]
fn several_members_need_the_variable_and_their_status_warns() {
    require!("etcdctl");
    let mut all = ["a", "b"].map(named);
    let flag = format!("--initial-cluster={}", named_url(&initial_cluster(&all)));
    all.iter_mut().for_each(|member| _ = member.flag(&flag));
    start_all(&mut all);
    add_root(&all[0]);
    assert_refused(&all[0], &["auth", "enable"]);

    all.iter_mut().for_each(|member| member.variable(TRUST, "on").kill());
    start_all(&mut all);
    assert!(!status(&all[0]).contains(TRUST));
    all[0].etcdctl(&["auth", "enable"]);
    all[1].etcdctl(&[ROOT, "put", "a", "1"]);
    assert!(status(&all[0]).contains(TRUST), "{}", status(&all[0]));
    let url = named_url(&format!("http://{}", free_address()));
    all[0].etcdctl(&[ROOT, "member", "add", "c", "--learner", "--peer-urls", &url]);
}

#[test]
fn a_takeover_follows_the_same_rule() {
    if lacks_etcd() {
        return;
    }
    for count in [1, 2] {
        let mut all = members(count);
        for member in &mut all {
            // Go's own resolver would ask a name server for 127.1.
            member.variable("GODEBUG", "netdns=cgo").program = "etcd".into();
        }
        start_all(&mut all);
        let list = all[0].etcdctl(&["member", "list"]);
        let id = list.lines().find(|line| line.contains(&all[0].peer_url)).unwrap().split(',').next().unwrap();
        enable(&all[0]);
        all[0].etcdctl(&[ROOT, "member", "update", id, "--peer-urls", &named_url(&all[0].peer_url)]);
        for member in &mut all {
            eventually("the member has the new URL", || member.etcdctl(&[ROOT, "member", "list"]).contains("127.1:"));
        }
        for member in &mut all {
            member.stop();
            member.program = member.dir().join("etcd");
        }
        if count > 1 {
            all.iter_mut().for_each(|member| assert!(member.refusal().contains(TRUST)));
            all.iter_mut().for_each(|member| _ = member.variable(TRUST, "on"));
        }
        start_all(&mut all);
        all[0].etcdctl(&[ROOT, "put", "a", "1"]);
        assert_eq!(answers_a_peer(&all[0]), count > 1);
    }
}
