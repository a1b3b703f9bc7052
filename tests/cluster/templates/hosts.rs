//! Gives each node what a container has: a host name, a network, a volume and a user. Use it only in a secluded test.
//!
//! All nodes listen on the same ports, so each has its own network namespace. A bridge joins these namespaces. Their
//! addresses lie in 127.0.0.0/8, and no link leads out of the test.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::common::secluded::shell;
use crate::common::{RAFTKV, eventually, signal, temporary_directory};

const PATH: &str = "/run/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The test reaches its files here, because the mount over `/var/lib` may hide their own folder.
const FILES: &str = "/run/files";

pub struct Container {
    pub hostname: String,
    /// The name by which the other containers reach this one.
    pub dns_name: String,
    /// `USER:GROUP`, as numbers.
    pub user: String,
    /// The name of the volume, and its path in the container.
    pub volume: (String, String),
    pub arguments: Vec<String>,
    pub variables: BTreeMap<String, String>,
    /// Commands that succeed in a healthy container.
    pub probes: Vec<Vec<String>>,
}

pub struct Hosts {
    _directory: TempDir,
    nodes: BTreeMap<usize, Child>,
}

impl Hosts {
    pub fn prepare(containers: &[Container]) -> Hosts {
        let directory = temporary_directory();
        shell("mount -t tmpfs tmpfs /run");
        shell(&format!("mkdir /run/bin {FILES}"));
        File::create("/run/bin/raftkv").unwrap();
        for (from, to) in [(OsStr::new(RAFTKV), "/run/bin/raftkv"), (directory.path().as_os_str(), FILES)] {
            assert!(Command::new("mount").arg("--bind").arg(from).arg(to).status().unwrap().success());
        }
        shell("ip link add hub up type bridge");
        let mut names = "127.0.0.1 localhost\n".to_string();
        for (index, container) in containers.iter().enumerate() {
            let (host, address) = (format!("host{index}"), format!("127.1.0.{}", index + 1));
            names += &format!("{address} {}\n", container.dns_name);
            shell(&format!("ip netns add {host}"));
            shell(&format!("ip link add {host} type veth peer name eth0 netns {host}"));
            shell(&format!("ip link set {host} master hub up"));
            let setup = format!(
                "ip link set lo up; ip address delete 127.0.0.1/8 dev lo; ip address add 127.0.0.1/32 dev lo
                 echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet
                 ip address add {address}/24 dev eth0 scope global; ip link set eth0 up"
            );
            assert!(in_network(index).args(["sh", "-ec", &setup]).status().unwrap().success());
        }
        fs::write("/run/hosts", names).unwrap();
        shell("chmod 755 /run/bin /run/hosts");
        shell("mount --bind /run/hosts /etc/hosts");
        Hosts { _directory: directory, nodes: BTreeMap::new() }
    }

    pub fn start(&mut self, index: usize, container: &Container) {
        let Container { hostname, user, volume: (volume, mount_path), .. } = container;
        let (uid, gid) = user.split_once(':').unwrap();
        let script = format!(
            "hostname {hostname}; install -d -o {uid} -g {gid} {FILES}/{volume}
             mount -t tmpfs tmpfs /var/lib; mkdir {mount_path}; mount --bind {FILES}/{volume} {mount_path}
             exec setpriv --reuid {uid} --regid {gid} --clear-groups raftkv \"$@\""
        );
        let mut command = in_network(index);
        command.args(["unshare", "--uts", "--mount", "sh", "-ec", &script, "sh"]).args(&container.arguments);
        // Small segments spare the disk. All other variables are those of the template.
        command.envs(&container.variables).env("RAFTKV_NODE_SEGMENT_MIB", "4");
        let log = File::options().create(true).append(true).open(format!("{FILES}/log")).unwrap();
        self.nodes.insert(index, command.stderr(log).spawn().unwrap());
    }

    pub fn stop(&mut self, index: usize) {
        let mut node = self.nodes.remove(&index).unwrap();
        signal(&node, Signal::TERM);
        assert!(node.wait().unwrap().success());
    }

    pub fn delete_volume(&self, container: &Container) {
        fs::remove_dir_all(format!("{FILES}/{}", container.volume.0)).unwrap();
    }

    /// Runs a command beside a node. Returns its output, or its complaint.
    pub fn exec(&mut self, index: usize, words: &[impl AsRef<OsStr>]) -> Result<String, String> {
        assert!(self.nodes.values_mut().all(|node| node.try_wait().unwrap().is_none()), "a node has ended");
        let output = in_network(index).args(words).output().unwrap();
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Runs a client command beside a node, until it succeeds. The node may still be starting.
    pub fn raftkv(&mut self, index: usize, line: &str) -> String {
        let words: Vec<&str> = ["raftkv"].into_iter().chain(line.split(' ')).collect();
        eventually(&format!("`{line}` succeeds"), || self.exec(index, &words))
    }

    pub fn logs(&self) -> String {
        fs::read_to_string(format!("{FILES}/log")).unwrap_or_default()
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for node in self.nodes.values_mut() {
            let _ = node.kill().and_then(|()| node.wait());
        }
        if std::thread::panicking() {
            eprintln!("---- log of all nodes\n{}", self.logs());
            crate::common::diagnosis::print_load();
        }
    }
}

fn in_network(index: usize) -> Command {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", &format!("host{index}")]).env_clear().env("PATH", PATH).stdin(Stdio::null());
    command
}
