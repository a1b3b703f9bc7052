//! The start with etcd's flags: their sources, the log, readiness, tokens and exit statuses.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use raftkv_auth::secrets::unverified_claim;
use serde_json::{Value, json};

use super::{Member, READY, members, start_all};
use crate::common::{RAFTKV, WAIT_MAX, eventually, require};
use crate::compatibility::rest::Gateway;

const PUT: &str = r#"kv/put {"key": "YQ==", "value": "MQ=="}"#;

fn gateway(member: &Member) -> Gateway {
    Gateway::to(&member.client_address())
}

/// The exit status, and both outputs.
fn run(command: &mut Command) -> (i32, String) {
    let output = command.output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// systemd's side of `Type=notify`.
pub struct ServiceManager {
    socket: UnixDatagram,
    _folder: tempfile::TempDir,
}

impl ServiceManager {
    pub fn from_member(member: &mut Member) -> ServiceManager {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        member.variable("NOTIFY_SOCKET", path.to_str().unwrap());
        let socket = UnixDatagram::bind(path).unwrap();
        socket.set_read_timeout(Some(WAIT_MAX)).unwrap();
        ServiceManager { socket, _folder: folder }
    }

    pub fn next_notice(&self) -> String {
        let mut notice = [0; 64];
        let bytes = self.socket.recv(&mut notice).unwrap();
        String::from_utf8_lossy(&notice[..bytes]).trim().to_string()
    }
}

#[test]
#[cfg(target_os = "linux")]
fn the_notices_reach_an_abstract_socket_under_both_names_of_the_program() {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::SocketAddr;

    let mut member = Member::new("a");
    let folder = tempfile::tempdir().unwrap();
    let name = folder.path().to_str().unwrap();
    member.variable("NOTIFY_SOCKET", format!("@{name}"));
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name).unwrap()).unwrap();
    socket.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let systemd = ServiceManager { socket, _folder: folder };
    let assert_notices = |member: &mut Member| {
        assert_eq!(systemd.next_notice(), "READY=1");
        member.stop();
        assert_eq!(systemd.next_notice(), "STOPPING=1");
    };
    member.spawn();
    assert_notices(&mut member);

    member.program = RAFTKV.into();
    let mut node = member.command();
    node.args(["node", "--id=1", "--data-dir=node", "--listen", &member.peer_address()]);
    member.spawn_command(node);
    assert_notices(&mut member);
}

#[test]
fn a_member_is_ready_only_with_a_leader_and_then_serves_at_once() {
    let mut members = members(3);
    let systemd = ServiceManager::from_member(&mut members[0]);
    members.iter_mut().for_each(Member::spawn);
    assert_eq!(systemd.next_notice(), "READY=1");
    gateway(&members[0]).succeed(PUT);
    members[1..].iter_mut().for_each(Member::wait_until_ready);
    members.iter_mut().for_each(Member::kill);

    members[0].spawn();
    members[0].wait_for_log("ready on");
    assert_ne!(gateway(&members[0]).status_of("maintenance/status {}"), 404);
    assert_eq!(members[0].stop().code(), Some(0));
    assert_eq!(systemd.next_notice(), "STOPPING=1");
    assert!(!members[0].log().contains(READY));

    start_all(&mut members[..2]);
    assert_eq!(gateway(&members[0]).succeed(r#"kv/range {"key": "YQ==", "serializable": true}"#)["count"], "1");
    assert_eq!(run(Command::new(RAFTKV).args(["get", "a", "--server", &members[1].peer_address()])), (0, "1\n".into()));
}

#[test]
fn a_file_starts_a_node_that_logs_lines_of_json_to_each_output() {
    let mut member = Member::new("a");
    let file = json!({
        "name": "first",
        "listen-peer-urls": member.peer_url,
        "initial-advertise-peer-urls": member.peer_url,
        "listen-client-urls": member.client_url,
        "advertise-client-urls": member.client_url,
        "snapshot-count": 5,
        "log-outputs": ["stdout", "copy"],
    });
    fs::write(member.dir().join("etcd.yaml"), file.to_string()).unwrap();
    member.flag("--config-file=etcd.yaml").variable("RAFTKV_NODE_NET_THREADS", "2").start();
    let version = gateway(&member).succeed("maintenance/status {}")["version"].take();
    assert!(
        run(member.command().arg("--version")).1.starts_with(&format!("etcd Version: {}\n", version.as_str().unwrap()))
    );
    member.stop();
    let log = member.log();
    assert!(member.dir().join("first.etcd").is_dir() && log.contains("2 threads serve"));
    assert_eq!(log.matches("snapshot-count is ignored").count(), 1);
    assert_eq!(fs::read_to_string(member.dir().join("copy")).unwrap(), log);
    for line in log.lines() {
        let entry: Value = serde_json::from_str(line).unwrap();
        assert!(["level", "ts", "caller", "msg"].iter().all(|field| entry[field].is_string()), "{line}");
    }
}

#[test]
fn a_refused_start_has_the_status_of_etcd_and_writes_no_data() {
    for (flag, status, said) in [
        ("--colour", 2, "flag provided but not defined: -colour"),
        ("word", 1, "'word' is not a valid flag"),
        ("--proxy=on", 1, "no proxy mode"),
        ("--config-file=absent", 1, "the configuration file absent"),
        ("--log-level=fatal", 1, "RAFTKV_NODE_ID conflicts"),
        ("--log-outputs=file", 1, "RAFTKV_NODE_ID conflicts"),
        ("--log-format=console", 1, "\tfatal\t"),
    ] {
        let mut member = Member::new("a");
        member.flag(flag).variable("RAFTKV_NODE_ID", "1").spawn();
        assert_eq!(member.wait().code(), Some(status), "{flag}");
        assert!(member.log().contains(said) && !member.data_dir().exists(), "{flag}");
    }
}

#[test]
fn a_message_names_the_variable_for_an_option_and_keeps_the_text_of_a_path() {
    let mut member = Member::new("a");
    member.variable("RAFTKV_NODE_AUDIT_LOG", "absent --listen x/audit").spawn();
    assert_eq!(member.wait().code(), Some(1));
    let log = member.log();
    assert!(log.contains("RAFTKV_NODE_AUDIT_LOG absent --listen x/audit can't be opened"), "{log}");
}

#[test]
fn the_log_names_the_variable_for_an_option_of_a_node() {
    let mut member = Member::new("a");
    member.variable("RAFTKV_NODE_SPIN_US", "0").start();
    member.stop();
    let log = member.log();
    assert!(log.contains("as RAFTKV_NODE_SPIN_US says"), "{log}");
}

#[test]
fn the_name_of_the_program_chooses_the_command_line() {
    use std::os::unix::process::CommandExt;
    for (name, first_word) in
        [("/bin/etcd", "etcd "), ("etcd-v3.5", "etcd "), ("etcd_a", "etcd "), ("etcd/etcdctl", "raftkv ")]
    {
        assert!(run(Command::new(RAFTKV).arg0(name).arg("--version")).1.starts_with(first_word), "{name}");
    }
}

#[test]
fn the_help_has_each_flag_of_the_installed_etcd() {
    require!("etcd");
    let (_, own) = run(Command::new(RAFTKV).args(["etcd", "--help"]));
    let (_, original) = run(Command::new("etcd").arg("--help"));
    for flag in original.lines().filter_map(|line| line.split_whitespace().next()).filter(|word| word.starts_with("--"))
    {
        assert!(own.split([' ', ',']).any(|word| word == flag), "{flag}");
    }
}

/// Returns the header with a token of root.
fn log_in(member: &Member) -> String {
    let answer = gateway(member).succeed(r#"auth/authenticate {"name": "root", "password": "test"}"#);
    format!("Authorization: {}\r\n", answer["token"].as_str().unwrap())
}

fn enable_authentication(member: &Member) {
    gateway(member).succeed(r#"auth/user/add {"name": "root", "password": "test"}"#);
    gateway(member).succeed(r#"auth/user/grant {"user": "root", "role": "root"}"#);
    gateway(member).succeed("auth/enable {}");
}

#[test]
fn by_default_a_token_begins_with_five_minutes() {
    let now_s = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let mut member = Member::new("a");
    member.start();
    enable_authentication(&member);
    let before_s = now_s();
    let header = log_in(&member);
    let until_s = unverified_claim(header.split_whitespace().last().unwrap().as_bytes()).unwrap().until_s;
    assert!((before_s + 300..=now_s() + 302).contains(&until_s), "{until_s}");
    assert_eq!(gateway(&member).code_of(PUT, &header), 0);
}

#[test]
fn a_token_ends_with_its_key_or_its_lifetime() {
    let mut member = Member::new("a");
    fs::write(member.dir().join("key"), "one").unwrap();
    member.flag("--auth-token=jwt,priv-key=key,sign-method=HS256,ttl=1h").start();
    enable_authentication(&member);
    let token = log_in(&member);
    assert_eq!(gateway(&member).code_of(PUT, &token), 0);

    member.kill();
    fs::write(member.dir().join("key"), "two").unwrap();
    member.flag("--auth-token=jwt,priv-key=key,sign-method=HS256,ttl=1ms").start();
    let unauthenticated = 16;
    assert_eq!(gateway(&member).code_of(PUT, &token), unauthenticated);
    let token = log_in(&member);
    eventually("the token expires", || gateway(&member).code_of(PUT, &token) == unauthenticated);
}

#[test]
fn only_the_variable_turns_lease_reads_on() {
    for (variable, uses_lease) in [(None, false), (Some("on"), true), (Some("off"), false)] {
        let mut member = Member::new("one");
        if let Some(value) = variable {
            member.variable("RAFTKV_NODE_LEASE_READS", value);
        }
        member.start();
        gateway(&member).succeed(PUT);
        let log = member.log();
        assert_eq!(log.contains("reads by a lease"), uses_lease, "{variable:?}: {log}");
    }
}
