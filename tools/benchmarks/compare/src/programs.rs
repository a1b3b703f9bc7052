//! Finds the programs that are compared, and builds those of this repository.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

/// The programs must land beside this program, so they need its profile.
const PROFILE: &str = if cfg!(debug_assertions) { "dev" } else { "release" };

/// Debian's package libzookeeper-java has this archive, which names all others that a server needs.
const ZOOKEEPER_ARCHIVE: &str = "/usr/share/java/zookeeper.jar";

#[derive(Clone)]
pub struct Programs {
    pub raftkv: PathBuf,
    pub limit: PathBuf,
    pub compare_etcd: PathBuf,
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
    /// Takes the programs of this repository from the directory `prebuilt`, or builds them. Looks for Redis, NATS and
    /// ZooKeeper. `with_etcd` adds etcd.
    pub fn find(prebuilt: Option<&Path>, raftkv_arguments: Vec<String>) -> io::Result<Programs> {
        let programs = Programs::find_raftkv(prebuilt, raftkv_arguments)?;
        Ok(Programs { limit: existing(&programs.limit)?, ..programs })
    }

    /// Like `find`, but `prebuilt` may lack `limit`.
    pub fn find_raftkv(prebuilt: Option<&Path>, raftkv_arguments: Vec<String>) -> io::Result<Programs> {
        let (directory, compare_etcd) = match prebuilt {
            Some(directory) => (directory.to_path_buf(), directory.join("compare-etcd")),
            None => {
                let root = repository();
                cargo(&root, &["build", "--profile", PROFILE, "--locked", "-p", "raftkv", "-p", "limit"])?;
                let beside = std::env::current_exe()?.with_file_name("");
                (beside, root.join("tools/benchmarks/compare-etcd/target/release/compare-etcd"))
            }
        };
        Ok(Programs {
            raftkv: existing(&directory.join("raftkv"))?,
            limit: directory.join("limit"),
            compare_etcd,
            etcd: None,
            redis: installed("redis-server"),
            nats: installed("nats-server"),
            zookeeper: installed_zookeeper(),
            raftkv_arguments,
            is_prebuilt: prebuilt.is_some(),
        })
    }

    /// Adds etcd if it is installed, and `compare-etcd`, which drives it.
    pub fn with_etcd(self) -> io::Result<Programs> {
        let Some(etcd) = installed("etcd") else { return Ok(self) };
        self.with_etcd_at(etcd)
    }

    /// Adds this etcd, and `compare-etcd`.
    pub fn with_etcd_at(self, etcd: PathBuf) -> io::Result<Programs> {
        Ok(Programs { etcd: Some(etcd), ..self.with_grpc_client()? })
    }

    /// Adds `compare-etcd` alone.
    pub fn with_grpc_client(self) -> io::Result<Programs> {
        if !self.is_prebuilt {
            cargo(
                &repository().join("tools/benchmarks/compare-etcd"),
                &["build", "--release", "--locked", "--target-dir", "target"],
            )?;
        }
        Ok(Programs { compare_etcd: existing(&self.compare_etcd)?, ..self })
    }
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

/// Runs each build once in this process. `page` changes files of the repository, and must not build between its sections.
fn cargo(directory: &Path, arguments: &[&str]) -> io::Result<()> {
    static DONE: Mutex<Vec<(PathBuf, String)>> = Mutex::new(Vec::new());
    let mut done = DONE.lock().expect("a build does not panic");
    let build = (directory.to_path_buf(), arguments.join(" "));
    if done.contains(&build) {
        return Ok(());
    }
    if !Command::new("cargo").args(arguments).current_dir(directory).status()?.success() {
        return Err(io::Error::other(format!("cargo {} failed", build.1)));
    }
    done.push(build);
    Ok(())
}

/// Looks for a program in the search path.
pub fn installed(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|folder| folder.join(name)).find(|file| file.is_file())
}

pub fn installed_zookeeper() -> Option<PathBuf> {
    installed("java").and_then(|_| existing(Path::new(ZOOKEEPER_ARCHIVE)).ok())
}
