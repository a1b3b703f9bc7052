//! Finds the programs that are compared, and builds those of this repository.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::systems::System;

/// The programs must land beside this program, so they need its profile.
const PROFILE: &str = if cfg!(debug_assertions) { "dev" } else { "release" };

/// Debian's package libzookeeper-java has this archive, which names all others that a server needs.
const ZOOKEEPER_ARCHIVE: &str = "/usr/share/java/zookeeper.jar";

#[derive(Clone)]
pub struct Programs {
    pub raftkv: PathBuf,
    pub limit: PathBuf,
    /// `None`: not installed.
    pub etcd: Option<PathBuf>,
    pub redis: Option<PathBuf>,
    pub nats: Option<PathBuf>,
    /// The archive for `java`.
    pub zookeeper: Option<PathBuf>,
    /// Further arguments for each node of raftkv.
    pub raftkv_arguments: Vec<String>,
    /// The user has supplied the programs, so nothing is built.
    pub is_prebuilt: bool,
}

impl Programs {
    /// Takes the programs of this repository from the directory `prebuilt`, or builds them. Looks for the other stores.
    pub fn find(prebuilt: Option<&Path>, raftkv_arguments: Vec<String>) -> io::Result<Programs> {
        let directory = prebuilt.map_or_else(build, std::path::absolute)?;
        Ok(Programs {
            raftkv: existing(&directory.join("raftkv"))?,
            limit: directory.join("limit"),
            etcd: installed("etcd"),
            redis: installed("redis-server"),
            nats: installed("nats-server"),
            zookeeper: installed_zookeeper(),
            raftkv_arguments,
            is_prebuilt: prebuilt.is_some(),
        })
    }

    pub fn has(&self, system: System) -> bool {
        match system {
            System::Raftkv => true,
            System::Echo | System::Relay | System::ThreadedRelay => self.limit.is_file(),
            System::Etcd => self.etcd.is_some(),
            System::Redis => self.redis.is_some(),
            System::Nats => self.nats.is_some(),
            System::ZooKeeper => self.zookeeper.is_some(),
        }
    }

    /// The name with the version, such as `etcd 3.5.16`. raftkv adds its commit. `None`: the system is missing, or is no store.
    pub fn version(&self, system: System) -> Option<String> {
        let ask = |program: &PathBuf| first_line(Command::new(program).arg("--version"));
        let line = match system {
            System::Raftkv => return ask(&self.raftkv),
            System::Echo | System::Relay | System::ThreadedRelay => return None,
            System::Etcd => ask(self.etcd.as_ref()?)?,
            System::Redis => ask(self.redis.as_ref()?)?,
            System::Nats => ask(self.nats.as_ref()?)?,
            System::ZooKeeper => first_line(
                Command::new("java").arg("-cp").arg(self.zookeeper.as_ref()?).arg("org.apache.zookeeper.Version"),
            )?,
        };
        let number =
            line.split(|letter: char| !letter.is_ascii_digit() && letter != '.').find(|part| part.contains('.'))?;
        Some(format!("{} {number}", system.name()))
    }

    /// Prefers the etcdctl beside etcd, which has the same version.
    pub fn etcdctl(&self) -> io::Result<PathBuf> {
        let beside = self.etcd.as_ref().and_then(|etcd| existing(&etcd.with_file_name("etcdctl")).ok());
        let missing = || io::Error::other("etcdctl is neither beside etcd nor in the search path");
        beside.or_else(|| installed("etcdctl")).ok_or_else(missing)
    }
}

/// `None`: the command can't run, or prints nothing.
pub fn first_line(command: &mut Command) -> Option<String> {
    let output = command.output().ok()?;
    Some(String::from_utf8_lossy(&output.stdout).lines().next()?.trim().to_string())
}

/// The absolute path of a program. The error names a missing program before any server starts.
pub fn existing(program: &Path) -> io::Result<PathBuf> {
    if !program.is_file() {
        return Err(io::Error::new(io::ErrorKind::NotFound, format!("{}: no such program", program.display())));
    }
    std::path::absolute(program)
}

pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// Builds raftkv and limit, and returns their directory.
fn build() -> io::Result<PathBuf> {
    let arguments = ["build", "--profile", PROFILE, "--locked", "-p", "raftkv", "-p", "limit"];
    if !Command::new("cargo").args(arguments).current_dir(repository()).status()?.success() {
        return Err(io::Error::other(format!("cargo {} failed", arguments.join(" "))));
    }
    Ok(std::env::current_exe()?.with_file_name(""))
}

/// Looks for a program in the search path.
pub fn installed(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|folder| folder.join(name)).find(|file| file.is_file())
}

fn installed_zookeeper() -> Option<PathBuf> {
    installed("java").and_then(|_| existing(Path::new(ZOOKEEPER_ARCHIVE)).ok())
}
