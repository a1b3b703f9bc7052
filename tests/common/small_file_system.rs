//! File systems of single tests, with little space. Only root can mount them.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

const BTRFS_BYTES: u64 = 256 << 20;

/// A mounted file system. It is unmounted when this is dropped, even if something still uses it.
pub struct SmallFileSystem(pub PathBuf);

impl SmallFileSystem {
    /// Mounts a file system in memory.
    pub fn mount(options: &str, at: &Path) -> Result<SmallFileSystem, String> {
        fs::create_dir_all(at).expect("a directory to mount on");
        mount(options, at)?;
        Ok(SmallFileSystem(at.to_path_buf()))
    }

    /// Mounts btrfs on a loop device. btrfs never overwrites in place unless it is told to.
    pub fn btrfs(at: &Path) -> Result<SmallFileSystem, String> {
        fs::create_dir_all(at).expect("a directory to mount on");
        let image = at.with_extension("img");
        File::create(&image).and_then(|file| file.set_len(BTRFS_BYTES)).expect("an image of zeros");
        run(Command::new("mkfs.btrfs").arg("--quiet").arg(&image))?;
        run(Command::new("mount").args(["-t", "btrfs", "-o", "loop"]).arg(&image).arg(at))?;
        Ok(SmallFileSystem(at.to_path_buf()))
    }

    /// Writes until not even a small file has space. Returns the folder to remove.
    pub fn fill(&self) -> PathBuf {
        let filler = self.0.join("filler");
        fs::create_dir(&filler).unwrap();
        let mut files = 0;
        for size in [1 << 20, 4096, 4096] {
            let zeros = vec![0; size];
            // If there is no space even for a name, the disk is full.
            while let Ok(mut file) = File::create(filler.join(files.to_string())) {
                files += 1;
                let mut is_empty = true;
                while file.write_all(&zeros).is_ok() {
                    is_empty = false;
                }
                let _ = file.sync_all();
                if is_empty {
                    break;
                }
            }
        }
        filler
    }
}

impl Drop for SmallFileSystem {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

/// Mounts a file system in memory, or changes it.
pub fn mount(options: &str, at: &Path) -> Result<(), String> {
    run(Command::new("mount").args(["-t", "tmpfs", "-o", options, "raftkv-test"]).arg(at))
}

/// Runs a command. The error is what it has said.
pub fn run(command: &mut Command) -> Result<(), String> {
    let name = command.get_program().to_string_lossy().into_owned();
    match command.output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!("{name}: {}", String::from_utf8_lossy(&output.stderr).trim())),
        Err(error) => Err(format!("{name}: {error}")),
    }
}
