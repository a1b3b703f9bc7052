//! The program under the name `etcd`.

mod access;
mod calls;
mod data_place;
pub mod flags;
mod grammar;
mod hold;
mod layout;
mod leases;
mod log_folder;
mod members;
mod metrics;
mod platforms;
mod ports;
mod programs;
mod quota;
mod rehearsal;
mod released_data;
mod restores;
mod takeover;
mod tls;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::common::{RAFTKV, diagnosis, eventually, free_ports, temporary_directory};

pub const READY: &str = "ready to serve client requests";

/// One process with etcd's flags. A drop kills it.
pub struct Member {
    pub name: String,
    pub peer_url: String,
    pub client_url: String,
    /// At first, a link to raftkv with the name `etcd`.
    pub program: PathBuf,
    /// They follow the flags for the name, the data directory and the URLs, and so override them.
    pub flags: Vec<String>,
    variables: Vec<(String, String)>,
    directory: TempDir,
    child: Option<Child>,
}

pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_ports(1)[0])
}

fn address_in(url: &str) -> String {
    url.split_once("://").unwrap().1.to_string()
}

impl Member {
    /// The member does not run yet.
    pub fn new(name: &str) -> Member {
        let directory = temporary_directory();
        let program = directory.path().join("etcd");
        std::os::unix::fs::symlink(RAFTKV, &program).unwrap();
        Member {
            name: name.to_string(),
            peer_url: format!("http://{}", free_address()),
            client_url: format!("http://{}", free_address()),
            program,
            flags: Vec::new(),
            variables: Vec::new(),
            directory,
            child: None,
        }
    }

    /// The working directory of the member and of its `etcdctl`.
    pub fn dir(&self) -> &Path {
        self.directory.path()
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir().join("data")
    }

    pub fn client_address(&self) -> String {
        address_in(&self.client_url)
    }

    pub fn peer_address(&self) -> String {
        address_in(&self.peer_url)
    }

    pub fn flag(&mut self, flag: impl AsRef<str>) -> &mut Member {
        self.flags.push(flag.as_ref().to_string());
        self
    }

    pub fn variable(&mut self, name: &str, value: impl AsRef<str>) -> &mut Member {
        self.variables.push((name.to_string(), value.as_ref().to_string()));
        self
    }

    /// The program with its variables, and without flags.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.current_dir(self.dir()).stdin(Stdio::null()).env_remove("RUST_LOG").env_remove("NOTIFY_SOCKET");
        command.env("RAFTKV_NODE_SEGMENT_MIB", "4").envs(self.variables.clone());
        command
    }

    pub fn command_with_flags(&self) -> Command {
        let mut command = self.command();
        command.args(["--name", &self.name, "--data-dir"]).arg(self.data_dir());
        command.args(["--listen-peer-urls", &self.peer_url, "--initial-advertise-peer-urls", &self.peer_url]);
        command.args(["--listen-client-urls", &self.client_url, "--advertise-client-urls", &self.client_url]);
        command.args(&self.flags);
        command
    }

    pub fn spawn(&mut self) {
        self.spawn_command(self.command_with_flags());
    }

    pub fn spawn_command(&mut self, mut command: Command) {
        assert!(self.child.is_none(), "{} is already running", self.name);
        let log = File::create(self.dir().join("log")).unwrap();
        self.child = Some(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    }

    pub fn start(&mut self) {
        self.spawn();
        self.wait_until_ready();
    }

    /// The output since the last start.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir().join("log")).unwrap_or_default()
    }

    pub fn wait_until_ready(&mut self) {
        self.wait_for_log(READY);
    }

    pub fn wait_for_log(&mut self, text: &str) {
        eventually(&format!("{} logs {text:?}", self.name), || {
            let was_running = self.is_running();
            let is_logged = self.log().contains(text);
            assert!(is_logged || was_running, "{} has ended without {text:?}", self.name);
            is_logged
        });
    }

    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| child.try_wait().unwrap().is_none())
    }

    pub fn pid(&self) -> Pid {
        Pid::from_child(self.child.as_ref().expect("the member was started"))
    }

    pub fn stop(&mut self) -> ExitStatus {
        kill_process(self.pid(), Signal::TERM).unwrap();
        self.wait()
    }

    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    pub fn wait(&mut self) -> ExitStatus {
        eventually(&format!("{} ends", self.name), || !self.is_running());
        self.child.take().expect("the member was started").wait().unwrap()
    }

    /// Expects that the start fails. Returns the log.
    pub fn refusal(&mut self) -> String {
        self.spawn();
        assert!(!self.wait().success());
        self.log()
    }

    pub fn try_etcdctl(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new("etcdctl");
        command.current_dir(self.dir()).env("ETCDCTL_API", "3");
        command.args(["--endpoints", &self.client_url, "--dial-timeout=60s", "--command-timeout=60s"]);
        command.args(arguments).output().expect("etcdctl is installed")
    }

    pub fn etcdctl(&self, arguments: &[&str]) -> String {
        let output = self.try_etcdctl(arguments);
        assert!(output.status.success(), "etcdctl {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("---- log of {}\n{}", self.name, self.log());
            diagnosis::print_load();
        }
    }
}

/// The value of `--initial-cluster`.
pub fn initial_cluster(members: &[Member]) -> String {
    let entries: Vec<String> = members.iter().map(|member| format!("{}={}", member.name, member.peer_url)).collect();
    entries.join(",")
}

/// The members `m1`, `m2` and so on of a new cluster. They don't run yet.
pub fn members(count: usize) -> Vec<Member> {
    let mut members: Vec<Member> = (1..=count).map(|number| Member::new(&format!("m{number}"))).collect();
    let flag = format!("--initial-cluster={}", initial_cluster(&members));
    for member in &mut members {
        member.flag(&flag);
    }
    members
}

pub fn start_all(members: &mut [Member]) {
    members.iter_mut().for_each(Member::spawn);
    members.iter_mut().for_each(Member::wait_until_ready);
}
