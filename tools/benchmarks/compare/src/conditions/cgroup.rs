//! Limits the volume or the processor time of one node, with a new cgroup. That needs root. No existing cgroup changes.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use limit::leftovers;
use rustix::fs::{major, minor};

use crate::write_file;

const ROOT: &str = "/sys/fs/cgroup";
/// The kernel's default, which Kubernetes keeps.
const PERIOD_US: u32 = 100_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Limit {
    /// The writes of one second.
    Volume {
        operations: u32,
        megabytes: u32,
    },
    Processor {
        percent_of_core: u32,
    },
}

/// Drop the cgroup only after its process has ended. The kernel refuses to remove it earlier.
pub struct Cgroup(PathBuf);

impl Cgroup {
    /// A limit on the volume applies to the disk of `directory`.
    pub fn create(limit: Limit, directory: &Path) -> io::Result<Cgroup> {
        let created = if Path::new(ROOT).join("cgroup.controllers").exists() {
            Cgroup::create_v2(limit, directory)
        } else {
            Cgroup::create_v1(limit, directory)
        };
        created.map_err(|error| io::Error::other(format!("a limit needs root, cgroups and a block device: {error}")))
    }

    fn create_v1(limit: Limit, directory: &Path) -> io::Result<Cgroup> {
        match limit {
            Limit::Volume { operations, megabytes } => {
                let disk = disk_of(directory)?;
                Cgroup::below(&own_cgroup_v1("blkio")?)?
                    .with("blkio.throttle.write_iops_device", format!("{disk} {operations}"))?
                    .with("blkio.throttle.write_bps_device", format!("{disk} {}", megabytes * 1_000_000))
            }
            Limit::Processor { percent_of_core } => Cgroup::below(&own_cgroup_v1("cpu")?)?
                .with("cpu.cfs_quota_us", (PERIOD_US / 100 * percent_of_core).to_string()),
        }
    }

    /// In version 2, a cgroup with processes can't limit its children. So the new cgroup lies below the root.
    fn create_v2(limit: Limit, directory: &Path) -> io::Result<Cgroup> {
        let cgroup = Cgroup::below(Path::new(ROOT))?;
        match limit {
            Limit::Volume { operations, megabytes } => cgroup
                .with("io.max", format!("{} wiops={operations} wbps={}", disk_of(directory)?, megabytes * 1_000_000)),
            Limit::Processor { percent_of_core } => {
                cgroup.with("cpu.max", (PERIOD_US / 100 * percent_of_core).to_string())
            }
        }
    }

    fn below(parent: &Path) -> io::Result<Cgroup> {
        Ok(Cgroup(leftovers::directory_in(parent)?.keep()))
    }

    fn with(self, file: &str, value: String) -> io::Result<Cgroup> {
        write_file(&self.0.join(file), &value)?;
        Ok(self)
    }

    /// The program joins the cgroup before it starts, as in a container. It can then see its limit.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ > "$0" && exec "$@""#]).arg(self.0.join("cgroup.procs")).arg(program);
        command
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.0) {
            eprintln!("{} could not be removed: {error}", self.0.display());
        }
    }
}

fn own_cgroup_v1(controller: &str) -> io::Result<PathBuf> {
    let path_in = |line: &str| {
        // A line has the form `NUMBER:CONTROLLER,CONTROLLER:/PATH`.
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        controllers.split(',').any(|name| name == controller).then(|| Path::new(ROOT).join(controller).join(path))
    };
    let found = fs::read_to_string("/proc/self/cgroup")?.lines().find_map(path_in);
    found.ok_or_else(|| io::Error::other(format!("the controller {controller} is missing")))
}

/// Returns `MAJOR:MINOR`. The kernel limits only whole disks, and no partitions.
fn disk_of(directory: &Path) -> io::Result<String> {
    let number = fs::metadata(directory)?.dev();
    let device = PathBuf::from(format!("/sys/dev/block/{}:{}", major(number), minor(number)));
    let file = device.join(if device.join("partition").exists() { "../dev" } else { "dev" });
    let disk = fs::read_to_string(file).map_err(|_| io::Error::other("--directory lies on no block device"))?;
    Ok(disk.trim().to_string())
}
