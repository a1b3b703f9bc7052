//! The service of `raftkv backup --every`. It makes backups for as long as it runs, and removes old ones.
//!
//! | event | effect |
//! |---|---|
//! | a backup is complete, read back, and confirmed by the node | the oldest backups of the same cluster are removed |
//! | a backup fails | the log says why; the next attempt follows within a minute, and nothing is removed |
//! | the newest backup or the directory is lost | the log says so; a backup begins as soon as the directory exists |
//! | a login fails | the service reads its secret again, and ends if its logins fail for 5 s |
//! | the service starts again | the next backup begins when the last one is as old as the interval, or at once if that is damaged |
//! | the caller cancels the service | the half-written backup is removed, and the service ends without an error |

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use raftkv_client::{Cause, Client, ErrorPolicy};

use crate::directory::{DirectoryState, LockedDirectory};
use crate::download::{Download, retry_on_node_failure};
use crate::encryption::{Encryption, Keyring};
use crate::error::{BackupError, ReadError};
use crate::file::{BackupFile, BackupInput};
use crate::host::{Cancellation, ServiceHost, ServiceSetup};
use crate::inventory::{CHECK_INTERVAL, Inventory};
use crate::names;
use crate::new_file::remove_abandoned;
use crate::relogin;

/// The pause after a failed backup, if the interval is not shorter.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The reason for a backup.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    Start,
    Interval,
    /// The newest backup is lost.
    Loss,
}

pub struct PeriodicService {
    client: Client,
    encryption: Encryption,
    cancellation: Cancellation,
    directory: LockedDirectory,
    host: Box<dyn ServiceHost>,
    policy: ErrorPolicy,
    every: Duration,
    /// `None` keeps all backups.
    keep: Option<usize>,
    inventory: Inventory,
    /// The backup whose loss causes another one at once.
    newest: Option<PathBuf>,
}

impl PeriodicService {
    pub fn new(setup: ServiceSetup, every: Duration, keep: Option<usize>) -> PeriodicService {
        let ServiceSetup { client, encryption, cancellation, directory, host } = setup;
        let inventory = Inventory::default();
        PeriodicService {
            client,
            encryption,
            cancellation,
            directory,
            host,
            policy: ErrorPolicy::default(),
            every,
            keep,
            inventory,
            newest: None,
        }
    }

    /// Runs until the cancellation. An error is the refused login that has ended the service; the log already has it.
    pub fn run(mut self) -> Result<(), BackupError> {
        if let Err(error) = remove_abandoned(self.directory.path(), |name| names::parts(name).is_some()) {
            log::warn!("a half-written backup of an earlier run can't be removed: {error}");
        }
        for name in self.names().unwrap_or_default().iter().filter(|name| names::parts(name).is_some()) {
            self.inventory.accept(&self.directory.path().join(name));
        }
        let mut trigger = Trigger::Start;
        while !self.cancellation.is_set() {
            let started = Instant::now();
            let due = match retry_on_node_failure(|why| log::warn!("{why}"), |failed| self.back_up(trigger, failed)) {
                Ok(pause) => {
                    trigger = Trigger::Interval;
                    self.policy.on_success();
                    started + pause
                }
                Err(BackupError::Interrupted) => break,
                Err(failure) if failure.is_login_refusal() => {
                    if !relogin::await_retry(&mut self.policy, &self.host.explain(&failure), &self.cancellation) {
                        return Err(failure);
                    }
                    continue;
                }
                Err(failure) => {
                    // Each missed backup is reported, and a refused login after it gets a new grace.
                    self.policy.on_failure(Cause::Temporary, Instant::now());
                    let pause = self.every.min(RETRY_AFTER);
                    let why = self.host.explain(&failure);
                    log::error!("no backup: {why}; another attempt follows in {} s", pause.as_secs());
                    Instant::now() + pause
                }
            };
            if self.await_loss(due) {
                trigger = Trigger::Loss;
            }
        }
        log::info!("stopped");
        Ok(())
    }

    /// Checks the files until `until`. Returns true as soon as the service can replace a lost backup.
    fn await_loss(&mut self, until: Instant) -> bool {
        while Instant::now() < until && !self.cancellation.is_set() {
            self.cancellation.sleep_until(until.min(Instant::now() + CHECK_INTERVAL));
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
    fn back_up(&mut self, trigger: Trigger, failed: &[String]) -> Result<Duration, BackupError> {
        self.directory.check()?;
        let waiting = self.host.begin_waiting(&self.client);
        let mut download = Download::begin(&mut self.client, failed)?;
        drop(waiting);
        let series = names::series(&download);
        if trigger == Trigger::Start
            && let Some((age, path)) = self.last_backup(&series).filter(|(age, _)| *age < self.every)
            && self.is_intact(&path)
        {
            self.newest = Some(path);
            let left = self.every - age;
            log::info!("the last backup is {} s old; the next one follows in {} s", age.as_secs(), left.as_secs());
            return Ok(left);
        }
        let name = names::name(&series, &download, !matches!(self.encryption, Encryption::None));
        let path = self.directory.path().join(&name);
        let progress = self.host.begin_download();
        let (stored, fingerprint) =
            download.save_and_read_back(&path, &self.encryption, &self.cancellation, progress)?;
        self.inventory.insert(&path, fingerprint);
        // A job that moves each backup to an archive must not cause backups without end.
        self.newest = (trigger != Trigger::Loss).then(|| path.clone());
        log::info!("{stored}");
        self.host.on_stored(&stored);
        match download.confirm() {
            Ok(()) => self.remove_outdated(&series, &name),
            // The node may have found out that its state is damaged. Then the older backups are the better ones.
            Err(error) => {
                log::warn!("raftkv status won't show this backup, and old ones stay: {}", error.message())
            }
        }
        Ok(self.every)
    }

    /// Verifies a backup of an earlier run. A young file may be damaged, because an overwrite renews its modification time.
    fn is_intact(&mut self, path: &Path) -> bool {
        let mut keyring = Keyring::from_encryption(std::mem::replace(&mut self.encryption, Encryption::None));
        let opened = BackupInput::from_file("the file".to_string(), path)
            .and_then(|input| BackupFile::open_image(input, &mut keyring));
        self.encryption = keyring.into_secret();
        let on_progress =
            |_, _| if self.cancellation.is_set() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) };
        let why = match opened.and_then(|mut file| file.verify(on_progress)) {
            Ok(()) => return true,
            // The service ends, and must not begin another backup.
            Err(_) if self.cancellation.is_set() => return true,
            Err(ReadError::Image { source, .. }) => source.to_string(),
            Err(error) => error.to_string(),
        };
        log::warn!("{} can't be verified, so a new backup follows: {why}", path.display());
        false
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let names = self.directory.path().read_dir()?.map(|entry| Ok(entry?.file_name().into_string().ok()));
        Ok(names.collect::<io::Result<Vec<_>>>()?.into_iter().flatten().collect())
    }

    /// The age and the path of the newest backup. `None`: the series has no backup, or the clock was set back.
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
