//! `raftkv backup --every`: makes backups for as long as it runs, and removes old ones.
//!
//! | event | effect |
//! |---|---|
//! | a backup is complete, read back, and confirmed by the node | the oldest backups of the same cluster are removed |
//! | a backup fails | the log says why; the next attempt follows within a minute, and nothing is removed |
//! | the newest backup or the directory is lost | the log says so; a backup begins as soon as the directory exists |
//! | a login fails | the service reads its secret again, and ends if the next login fails too |
//! | the service starts again | the next backup begins when the last one is as old as the interval, or at once if that is damaged |
//! | SIGTERM, SIGINT or SIGHUP | the half-written backup is removed, and the process ends with status 0 |

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use log::LevelFilter;
use raftkv_client::{Client, Patience};
use raftkv_disk::ImageReader;

use super::copy::{Begun, Failure, Tally, begin_again};
use super::crypt::{Encryption, Keyring, open_with};
use super::directory::{DirectoryState, LockedDirectory};
use super::inventory::{CHECK_INTERVAL, Fingerprint, Inventory};
use super::relogin::Relogin;
use super::{Backup, names};
use crate::Exit;
use crate::input::interrupt::Interrupt;
use crate::output::emit_json;
use crate::output::new_file::{IfExists, NewFile, remove_abandoned};
use crate::output::progress::Progress;

/// The pause after a failed backup, if the interval is not shorter.
const RETRY_AFTER: Duration = Duration::from_secs(60);
const READ_BYTES: usize = 256 * 1024;

/// The parts that both kinds of services have.
pub struct ServiceSetup {
    pub client: Client,
    pub encryption: Encryption,
    pub interrupt: Interrupt,
    pub directory: LockedDirectory,
    pub json: bool,
}

/// The reason for a backup.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    Start,
    Interval,
    /// The newest backup is lost.
    Loss,
}

pub struct Service {
    client: Client,
    encryption: Encryption,
    interrupt: Interrupt,
    directory: LockedDirectory,
    json: bool,
    every: Duration,
    /// `None` keeps all backups.
    keep: Option<usize>,
    inventory: Inventory,
    /// The backup whose loss causes another one at once.
    newest: Option<PathBuf>,
}

impl Service {
    pub fn new(setup: ServiceSetup, every: Duration, keep: Option<usize>) -> Service {
        let ServiceSetup { client, encryption, interrupt, directory, json } = setup;
        let inventory = Inventory::default();
        Service { client, encryption, interrupt, directory, json, every, keep, inventory, newest: None }
    }

    pub fn run(mut self) -> Exit {
        if let Err(error) = remove_abandoned(self.directory.path(), |name| names::parts(name).is_some()) {
            log::warn!("a half-written backup of an earlier run can't be removed: {error}");
        }
        for name in self.names().unwrap_or_default().iter().filter(|name| names::parts(name).is_some()) {
            self.inventory.accept(&self.directory.path().join(name));
        }
        let mut occasion = Occasion::Start;
        let mut relogin = Relogin::new();
        while !self.interrupt.is_set() {
            let begun = Instant::now();
            let due = match begin_again(|why| log::warn!("{why}"), |failed| self.back_up(occasion, failed)) {
                Ok(pause) => {
                    occasion = Occasion::Interval;
                    relogin.on_success();
                    begun + pause
                }
                Err(Failure::Interrupted) => break,
                Err(failure) if failure.is_login_refusal() => {
                    if !relogin.prepare_retry(&failure, &mut self.client, &self.interrupt) {
                        return failure.exit();
                    }
                    continue;
                }
                Err(failure) => {
                    let pause = self.every.min(RETRY_AFTER);
                    log::error!("no backup: {}; another attempt follows in {} s", failure.sentence(), pause.as_secs());
                    Instant::now() + pause
                }
            };
            if self.await_loss(due) {
                occasion = Occasion::Loss;
            }
        }
        log::info!("stopped");
        Exit::Done
    }

    /// Checks the files until `until`. Returns true as soon as the service can replace a lost backup.
    fn await_loss(&mut self, until: Instant) -> bool {
        let flag = self.interrupt.flag();
        while Instant::now() < until && !self.interrupt.is_set() {
            Patience { until, interrupt: Some(&flag) }.pause(CHECK_INTERVAL);
            let Ok(state) = self.directory.check() else { continue };
            let lost = self.inventory.take_lost();
            if state == DirectoryState::Replaced || self.newest.as_ref().is_some_and(|newest| lost.contains(newest)) {
                return true;
            }
        }
        false
    }

    /// Makes a backup, unless the service has just started and the last one is still young. Returns the time from the begin
    /// of this call to the next backup.
    fn back_up(&mut self, occasion: Occasion, failed: &[String]) -> Result<Duration, Failure> {
        self.directory.check()?;
        let mut begun = Begun::begin(&mut self.client, failed)?;
        let series = names::series(&begun);
        if occasion == Occasion::Start
            && let Some((age, path)) = self.last_backup(&series).filter(|(age, _)| *age < self.every)
            && self.is_intact(&path)
        {
            self.newest = Some(path);
            let left = self.every - age;
            log::info!("the last backup is {} s old; the next one follows in {} s", age.as_secs(), left.as_secs());
            return Ok(left);
        }
        let name = names::name(&series, &begun, !matches!(self.encryption, Encryption::None));
        let path = self.directory.path().join(&name);
        let file = NewFile::create(&path, IfExists::Refuse)?;
        let progress = io::stderr().is_terminal().then(|| Progress::new("backup"));
        let tally = begun.write_to(file, &self.encryption, &self.interrupt, progress)?;
        let (bytes, checksum) = (tally.bytes, tally.checksum());
        tally.output.publish()?;
        self.inventory.insert(&path, read_back(&path, checksum, &self.interrupt)?);
        // A job that moves each backup to an archive must not cause backups without end.
        self.newest = (occasion != Occasion::Loss).then(|| path.clone());
        let stored = Backup::new(path.display().to_string(), &begun, bytes);
        log::info!("{}", stored.sentence());
        if self.json {
            emit_json(&stored.json());
        }
        match begun.confirm() {
            Ok(()) => self.remove_outdated(&series, &name),
            // The node may have found out that its state is damaged. Then the older backups are the better ones.
            Err(error) => log::warn!("raftkv status won't show this backup, and old ones stay: {}", error.message()),
        }
        Ok(self.every)
    }

    /// Reads a backup of an earlier run with the service's own key. Damage while no service ran even renews the file's age.
    fn is_intact(&mut self, path: &Path) -> bool {
        let mut keyring = Keyring::of(std::mem::replace(&mut self.encryption, Encryption::None));
        let checked = read_whole(path, &mut keyring, &self.interrupt);
        self.encryption = keyring.into_secret();
        checked
            .inspect_err(|why| log::warn!("{} can't be verified, so a new backup follows: {why}", path.display()))
            .is_ok()
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let names = self.directory.path().read_dir()?.map(|entry| Ok(entry?.file_name().into_string().ok()));
        Ok(names.collect::<io::Result<Vec<_>>>()?.into_iter().flatten().collect())
    }

    /// Returns its age and its path. `None`: there is no backup of this cluster, or the clock was set back.
    fn last_backup(&self, series: &str) -> Option<(Duration, PathBuf)> {
        let names = self.names().ok()?;
        let same = names.iter().filter(|name| names::parts(name).is_some_and(|(of, ..)| of == series));
        let with_age = |path: PathBuf| Some((path.metadata().ok()?.modified().ok()?.elapsed().ok()?, path));
        same.map(|name| self.directory.path().join(name)).filter_map(with_age).min()
    }

    fn remove_outdated(&mut self, series: &str, new: &str) {
        let Some(keep) = self.keep else { return };
        let names = self.names().unwrap_or_else(|error| {
            log::warn!("old backups stay, because {} can't be read: {error}", self.directory.path().display());
            Vec::new()
        });
        for name in names::outdated(names, series, new, keep) {
            match self.inventory.remove_file(&self.directory.path().join(&name)) {
                Ok(()) => log::info!("removed the old backup {name}"),
                Err(error) => log::warn!("the old backup {name} can't be removed: {error}"),
            }
        }
    }
}

fn read_whole(path: &Path, keyring: &mut Keyring, interrupt: &Interrupt) -> Result<(), String> {
    let file = File::open(path).map_err(|error| error.to_string())?;
    let mut image = ImageReader::open(open_with(file, "the file", keyring)?).map_err(|error| error.to_string())?;
    while !interrupt.is_set() && image.next(|_| ()).map_err(|error| error.to_string())? {}
    Ok(())
}

/// Compares the file on the disk with what was written. Removes it if it differs, because it would take the place of an
/// older and intact backup.
pub fn read_back(path: &Path, written: u32, interrupt: &Interrupt) -> Result<Fingerprint, Failure> {
    let fingerprint = Fingerprint::of(path)?;
    let why = match checksum_on_disk(path, interrupt) {
        Ok(read) if read == written => return Ok(fingerprint),
        Err(Failure::Output(error)) => error.to_string(),
        Err(failure) => return Err(failure),
        Ok(_) => "it holds other bytes than were written".to_string(),
    };
    std::fs::remove_file(path)?;
    Err(io::Error::other(format!("{}: {why}; check this disk", path.display())).into())
}

fn checksum_on_disk(path: &Path, interrupt: &Interrupt) -> Result<u32, Failure> {
    let mut file = File::open(path)?;
    // Without this, the system would answer from its memory. The file is durable, so nothing is lost.
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    let (mut tally, mut buffer) = (Tally::new(io::sink()), vec![0; READ_BYTES]);
    loop {
        if interrupt.is_set() {
            return Err(Failure::Interrupted);
        }
        match file.read(&mut buffer)? {
            0 => return Ok(tally.checksum()),
            count => tally.write_all(&buffer[..count])?,
        }
    }
}

/// Each line has the time in UTC and the level, like the log of a node.
pub fn logger() -> env_logger::Builder {
    let mut builder = env_logger::Builder::new();
    let filters = crate::output::log_filter::for_crates(&std::env::var("RUST_LOG").unwrap_or_default());
    builder.filter_level(LevelFilter::Info).parse_filters(&filters);
    builder.parse_write_style(&std::env::var("RUST_LOG_STYLE").unwrap_or_default());
    builder.format(|line, record| writeln!(line, "{} {:5} {}", line.timestamp_millis(), record.level(), record.args()));
    builder
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_the_disk_has_changed_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let interrupt = Interrupt::default();
        let path = folder.path().join("backup");
        std::fs::write(&path, "content").unwrap();
        let written = crc32fast::hash(b"content");
        read_back(&path, written, &interrupt).unwrap();
        assert!(
            read_back(&path, written ^ 1, &interrupt).unwrap_err().sentence().contains("other bytes than were written")
        );
        assert!(!path.exists());
    }
}
