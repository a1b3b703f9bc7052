//! The program against a real node with users.

use std::io::{BufRead, BufReader};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, Stdio};
use std::time::Duration;

use raftkv_api::access::{AccessChange, NewUser, Secret};
use raftkv_api::{Instruction, KeyRange};
use raftkv_auth::secrets::hash_password;
use raftkv_base::NodeId;
use raftkv_client::{Client, ClientSettings};
use raftkv_server::node::{Node, Settings};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

const PASSWORD: &str = "a \"long\" password";

/// The node has the user `shop` with the home `shop/`. Authentication is off, so a load without a login would write other keys.
fn start() -> (TempDir, Node, Client) {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    // The node must advertise its real port. No outgoing connection takes that port meanwhile, because they use 127.0.0.1.
    let address = std::net::TcpListener::bind("127.0.0.77:0").unwrap().local_addr().unwrap();
    let settings =
        Settings::new(NodeId::new(1).unwrap(), address.to_string(), Vec::new(), directory.path().join("node"));
    let node = Node::start(&settings).unwrap();
    let settings = ClientSettings { timeout: Duration::from_secs(60), ..ClientSettings::default() };
    let mut client = Client::new(vec![node.address().to_string()], settings);
    let password = Some(hash_password(&Secret::new(PASSWORD), 4, [0; 16]));
    let user = NewUser { name: "shop".into(), password, home: "shop/".into(), ..NewUser::default() };
    client.call(&Instruction::from(AccessChange::AddUser(user)).into()).unwrap();
    (directory, node, client)
}

fn loadgen(node: &Node, options: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
    let line = format!("--servers {} --user shop --keys 10 --connections 4 --warmup-s 0 {options}", node.address());
    command.args(line.split(' ')).env("RAFTKV_PASSWORD", PASSWORD);
    command
}

#[test]
fn each_protocol_writes_only_after_its_login() {
    let (_directory, node, mut client) = start();
    for protocol in ["frames", "lines", "resp"] {
        let mut command = loadgen(&node, &format!("--protocol {protocol} --preload --duration-s 0.1"));
        let output = command.output().unwrap();
        assert!(output.status.success(), "{protocol}: {output:?}");
        assert_eq!(client.delete_range(KeyRange::prefix("shop/load/")), Ok(10));
        let output = command.env("RAFTKV_PASSWORD", "wrong").output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{protocol}: {output:?}");
        assert_eq!(client.count(KeyRange::prefix(""), None), Ok(0));
    }
}

#[test]
fn the_help_and_the_messages_use_the_installed_name() {
    for name in ["loadgen", "raftkv-loadgen"] {
        let run = |option| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
            let output = command.arg0(format!("/usr/bin/{name}")).arg(option).output().unwrap();
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
        };
        assert!(run("--help").contains(&format!("Examples:\n  {name} --")), "{name}");
        assert!(run("--version").starts_with(name), "{name}");
        assert!(run("--operations=2").starts_with(&format!("{name}: ")), "{name}");
    }
}

#[test]
fn ctrl_c_gives_the_summary_and_names_the_keys() {
    let (_directory, node, _) = start();
    let mut child = loadgen(&node, "--rate 100 --duration-s 60 --json -")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    lines.next().expect("the first second has passed");
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let rest: Vec<String> = lines.collect();
    assert!(rest.len() < 59 && rest.last().unwrap().contains("\"connections\":4"), "{rest:?}");
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.signal(), Some(Signal::INT.as_raw()));
    assert!(
        String::from_utf8(output.stderr).unwrap().contains("raftkv delete load/00000000000 --before load/00000000010")
    );
}
