//! Finds the programs that are compared, and builds those of this repository.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

pub struct Programs {
    pub raftkv: PathBuf,
    pub limit: PathBuf,
    pub compare_etcd: PathBuf,
    /// `None`: not installed.
    pub etcd: Option<PathBuf>,
    pub redis: Option<PathBuf>,
    /// Further arguments for each node of raftkv.
    pub raftkv_arguments: Vec<String>,
}

impl Programs {
    /// Builds the programs of this repository, and looks for Redis. `with_etcd` adds etcd.
    pub fn find(raftkv_arguments: Vec<String>) -> io::Result<Programs> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        // The programs must land beside this program, so they need its profile.
        let profile = if cfg!(debug_assertions) { "dev" } else { "release" };
        cargo(&root, &["build", "--profile", profile, "--locked", "-p", "raftkv", "-p", "limit"])?;
        let own = std::env::current_exe()?;
        let beside = |name: &str| own.with_file_name(name);
        Ok(Programs {
            raftkv: beside("raftkv"),
            limit: beside("limit"),
            compare_etcd: root.join("tools/compare-etcd/target/release/compare-etcd"),
            etcd: None,
            redis: installed("redis-server"),
            raftkv_arguments,
        })
    }

    /// Adds etcd if it is installed, and builds `compare-etcd`, which drives it.
    pub fn with_etcd(self) -> io::Result<Programs> {
        let etcd = installed("etcd");
        if etcd.is_some() {
            let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
            cargo(&root.join("tools/compare-etcd"), &["build", "--release", "--locked"])?;
        }
        Ok(Programs { etcd, ..self })
    }
}

fn cargo(directory: &Path, arguments: &[&str]) -> io::Result<()> {
    let status = Command::new("cargo").args(arguments).current_dir(directory).status()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("cargo {} failed", arguments.join(" ")))) }
}

/// Looks for a program in the search path.
pub fn installed(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|folder| folder.join(name)).find(|file| file.is_file())
}
