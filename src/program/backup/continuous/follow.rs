//! The loop of `raftkv backup --follow`: asks a node for the next entries, stores them, and begins a base when one is due.
//!
//! | event | effect |
//! |---|---|
//! | a page arrives | it is durable before the next poll. An empty page is stored once a second |
//! | no node has the next entry, or a successor of the cluster answers | a new backup chain begins with a new base |
//! | the last base, later changes or the directory are lost | the same, as soon as the directory exists |
//! | the nodes have another history than the directory | the service ends, and stores nothing of it |
//! | the interval is over, or the changes have outgrown the last base | a thread writes a base, and the changes go on |
//! | a regular base is complete, and the changes have reached it | outdated files are removed, except the last state before a gap without proven continuity |
//! | a base fails | the changes go on; the next attempt follows after a growing pause |
//! | the first poll is refused for its login, its rights or the version of the nodes | the service ends |
//! | a later login fails | the service reads its secret again, and ends if its logins fail for 5 s |
//! | any other failure | the log says why; the next attempt follows after a second |
//! | the caller cancels the service | a half-written base is removed, the nodes learn of the stop, and the service ends without an error |

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftkv_api::{ErrorCode, LogPage, LogPoll};
use raftkv_base::{EntryId, LogIndex};
use raftkv_client::{Cause, ErrorPolicy, LogFollower};

use super::base::{BaseJob, OpenBase, StoredBase};
use super::catalog::{BackupPart, Catalog, PartKind, PartNamer};
use super::changes::FileStart;
use super::continuity::{HistoryPosition, check_since_last_base, start_of};
use super::gaps::{Continuity, StoredKeys, check_gaps};
use super::journal::ChangesJournal;
use super::stored_history::{OtherHistory, StoredHistory};
use crate::directory::{DirectoryState, LockedDirectory};
use crate::download::Download;
use crate::encryption::{Encryption, Keyring};
use crate::error::{BackupError, ReadError};
use crate::host::{Cancellation, ServiceHost, ServiceSetup};
use crate::inventory::{CHECK_INTERVAL, Inventory};
use crate::names;
use crate::new_file::remove_abandoned;
use crate::relogin;

/// Fewer changes than this cause no extra base, because a restore applies them within seconds.
pub const CHANGES_BYTES_MIN: u64 = 256 * 1024 * 1024;
const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// The interval of the pages that prove that an idle cluster has not changed.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a failed base doubles up to this time.
const BASE_PAUSE_MAX: Duration = Duration::from_secs(60);

/// When bases are taken and removed.
pub struct BaseSchedule {
    pub every: Duration,
    /// `None` keeps all files.
    pub keep: Option<usize>,
    pub changes_bytes_min: u64,
}

/// Why the service has ended before its cancellation.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Resume(#[from] ResumeError),
    #[error(transparent)]
    OtherHistory(OtherHistory),
    /// The cluster has refused the login or the rights of the first poll.
    #[error(transparent)]
    Denied(BackupError),
    /// The cluster keeps refusing a later login. The log already has this error.
    #[error(transparent)]
    LoginLost(BackupError),
}

/// Why the service can't continue the files of an earlier run.
#[derive(Debug, thiserror::Error)]
pub enum ResumeError {
    #[error(transparent)]
    Unreadable(ReadError),
    #[error("its files are not encrypted")]
    NotEncrypted,
}

/// Runs the service until its cancellation.
pub fn follow(setup: ServiceSetup, schedule: BaseSchedule) -> Result<(), FollowError> {
    let ServiceSetup { client, encryption, cancellation, directory, host } = setup;
    let mut inventory = Inventory::default();
    let mut keyring = Keyring::from_encryption(encryption);
    let catalog = read_catalog(directory.path(), &mut inventory)?;
    let chain = resume(directory.path(), &catalog, &mut keyring, &schedule)?;
    let history = StoredHistory::read(directory.path(), &catalog, &mut keyring);
    let gaps = if schedule.keep.is_some() { check_gaps(&catalog, &mut keyring, &cancellation) } else { Ok(Vec::new()) };
    // Only the cancellation ends the check early.
    let Ok(gaps) = gaps else { return Ok(()) };
    let kept_chains =
        gaps.iter().filter(|gap| gap.continuity != Continuity::Proven).map(|gap| gap.earlier_chain).collect();
    let service = FollowService {
        log: LogFollower::new(client),
        encryption: Arc::new(keyring.encryption_for_new_files()?),
        keyring,
        kept_chains,
        cancellation,
        directory,
        inventory,
        checked_at: Instant::now(),
        policy: ErrorPolicy::default(),
        schedule,
        host,
        chain,
        history,
        job: None,
        node_clock: None,
        lag: (Duration::ZERO, Instant::now()),
        base_failures: BaseFailures::default(),
    };
    service.run()
}

/// Lists the complete files that earlier runs have left.
fn read_catalog(directory: &Path, inventory: &mut Inventory) -> io::Result<Catalog> {
    if let Err(error) = remove_abandoned(directory, |name| BackupPart::parse(name.into()).is_some()) {
        log::warn!("a half-written base of an earlier run can't be removed: {error}");
    }
    let catalog = Catalog::read(directory)?;
    catalog.parts.iter().for_each(|part| inventory.accept(&part.path));
    Ok(catalog)
}

/// Finds the end of the backup chain that an earlier run has left.
fn resume(
    directory: &Path,
    catalog: &Catalog,
    keyring: &mut Keyring,
    schedule: &BaseSchedule,
) -> Result<Option<BackupChain>, ResumeError> {
    let resumed = ChangesJournal::resume(directory, catalog, keyring).map_err(ResumeError::Unreadable)?;
    let is_encrypted = match &resumed {
        Some(resumed) => Some(resumed.is_encrypted),
        None => OpenBase::is_newest_encrypted(catalog, keyring).map_err(ResumeError::Unreadable)?,
    };
    if keyring.has_secret() && is_encrypted == Some(false) {
        return Err(ResumeError::NotEncrypted);
    }
    let mut chain = resumed.map(|resumed| BackupChain::new(resumed.journal, catalog, schedule));
    if let (Some(chain), Some(parts)) = (&mut chain, catalog.chains().next_back())
        && let Err(why) = check_since_last_base(parts, keyring)
    {
        log::warn!("{why}; a new base begins");
        chain.base_bytes = None;
    }
    Ok(chain)
}

/// The backup chain to which the service appends.
struct BackupChain {
    journal: ChangesJournal,
    /// The size of the last base. `None`: no base is complete, so nothing can be restored yet.
    base_bytes: Option<u64>,
    /// The index of the last base. The latest moment needs no earlier file.
    base_index: LogIndex,
    /// A file that the latest moment needs is lost, so further changes are of no use.
    is_broken: bool,
    /// The age of its oldest file when the service began. Without a base, nothing since then can be restored.
    age: Duration,
    regular_due: Instant,
    /// A regular base has made older files outdated.
    is_removal_due: bool,
    /// When the last page was stored.
    stored_at: Option<Instant>,
}

impl BackupChain {
    fn new(journal: ChangesJournal, catalog: &Catalog, schedule: &BaseSchedule) -> BackupChain {
        let PartNamer { series, chain, .. } = &journal.namer;
        let last_base = catalog.parts.iter().rfind(|part| part.chain == *chain && part.is_base());
        let regular_due = Instant::now() + catalog.time_to_base(series, schedule.every);
        let age = catalog
            .parts
            .iter()
            .filter(|part| part.chain == *chain)
            .filter_map(BackupPart::age)
            .max()
            .unwrap_or_default();
        BackupChain {
            base_bytes: last_base.map(BackupPart::bytes),
            base_index: last_base.map_or(LogIndex::ZERO, |base| base.index),
            is_broken: false,
            age,
            journal,
            regular_due,
            is_removal_due: false,
            stored_at: None,
        }
    }

    fn needs(&self, part: &BackupPart) -> bool {
        part.chain == self.journal.namer.chain && part.index >= self.base_index
    }

    /// Why `page` does not continue this backup chain.
    fn gap_before(&self, page: &LogPage) -> Option<&'static str> {
        if self.journal.cluster() != page.cluster {
            Some("a restore or a recovery has replaced the cluster")
        } else if page.is_gone {
            Some("no node has the next entry")
        } else {
            self.is_broken.then_some("files of the backup are lost")
        }
    }

    fn due_base(&self, schedule: &BaseSchedule) -> Option<PartKind> {
        let is_outgrown = |bytes: u64| self.journal.bytes_since_base > bytes.max(schedule.changes_bytes_min);
        if Instant::now() >= self.regular_due {
            Some(PartKind::RegularBase)
        } else {
            self.base_bytes.is_none_or(is_outgrown).then_some(PartKind::ExtraBase)
        }
    }
}

/// The attempts since the last complete base.
#[derive(Default)]
struct BaseFailures {
    pause: Duration,
    retry_at: Option<Instant>,
    /// The node that has failed last. Its memory may be damaged.
    address: Option<String>,
}

impl BaseFailures {
    fn record(&mut self, failure: BackupError, host: &dyn ServiceHost) {
        if matches!(failure, BackupError::Interrupted) {
            return;
        }
        self.pause = (2 * self.pause).clamp(RETRY_PAUSE, BASE_PAUSE_MAX);
        self.retry_at = Some(Instant::now() + self.pause);
        log::error!("no base: {}; another attempt follows in {} s", host.explain(&failure), self.pause.as_secs());
        if let BackupError::Node { address, .. } = failure {
            self.address = Some(address);
        }
    }
}

struct FollowService {
    log: LogFollower,
    encryption: Arc<Encryption>,
    keyring: Keyring,
    /// The backup chains before the gaps without proven continuity. Their ends may be the only copies of the true history, so they stay.
    kept_chains: BTreeSet<u64>,
    cancellation: Cancellation,
    directory: LockedDirectory,
    inventory: Inventory,
    /// When the service has last checked all files.
    checked_at: Instant,
    policy: ErrorPolicy,
    schedule: BaseSchedule,
    host: Box<dyn ServiceHost>,
    chain: Option<BackupChain>,
    history: StoredHistory,
    job: Option<BaseJob>,
    /// The date in the last page, and when it arrived. Bases get their dates from the cluster, like the entries.
    node_clock: Option<(u64, Instant)>,
    /// The lag of the backup, and when it was measured. The time since then adds to the lag.
    lag: (Duration, Instant),
    base_failures: BaseFailures,
}

impl FollowService {
    fn run(mut self) -> Result<(), FollowError> {
        if let Some(chain) = &self.chain {
            log::info!("the changes go on after entry {}", chain.journal.last().index);
            let now_ms = raftkv_clock::unix_ms(std::time::SystemTime::now());
            self.lag.0 = Duration::from_millis(now_ms.saturating_sub(chain.journal.checked_ms.unwrap_or(now_ms)));
            if chain.base_bytes.is_none() {
                self.lag.0 = self.lag.0.max(chain.age);
            }
        }
        let mut result = Ok(());
        while !self.cancellation.is_set() {
            let next_turn = match self.turn() {
                Ok(ControlFlow::Break(other)) => {
                    result = Err(FollowError::OtherHistory(other));
                    break;
                }
                Ok(ControlFlow::Continue(next_turn)) => {
                    if self.policy.on_success() {
                        log::info!("the changes are stored again");
                    }
                    next_turn
                }
                Err(BackupError::Interrupted) => break,
                Err(failure) if self.node_clock.is_none() && lacks_access(&failure) => {
                    return Err(FollowError::Denied(failure));
                }
                Err(failure) if failure.is_login_refusal() => {
                    if !relogin::await_retry(&mut self.policy, &self.host.explain(&failure), &self.cancellation) {
                        result = Err(FollowError::LoginLost(failure));
                        break;
                    }
                    continue;
                }
                Err(failure) => {
                    // An operator can repair each of these causes, such as a full disk, while the service runs.
                    if self.policy.on_failure(Cause::Temporary, Instant::now()).should_report {
                        log::error!("no changes are stored: {}; the attempts go on", self.host.explain(&failure));
                    }
                    Instant::now() + RETRY_PAUSE
                }
            };
            self.cancellation.sleep_until(next_turn);
        }
        self.finish_base();
        if result.is_ok() && self.node_clock.is_some() {
            self.log.announce_stop(self.next_poll());
        }
        log::info!("stopped");
        result
    }

    /// Fails while the directory is lost.
    fn check_files(&mut self) -> Result<(), BackupError> {
        let is_replaced = self.directory.check()? == DirectoryState::Replaced;
        if is_replaced || self.checked_at.elapsed() >= CHECK_INTERVAL {
            let mut lost = self.inventory.take_lost().into_iter().filter_map(BackupPart::parse);
            self.checked_at = Instant::now();
            if let Some(chain) = &mut self.chain {
                chain.is_broken |= is_replaced || lost.any(|part| chain.needs(&part));
            }
        }
        Ok(())
    }

    fn next_poll(&self) -> LogPoll {
        let after = self.chain.as_ref().map_or(EntryId::default(), |chain| chain.journal.last());
        LogPoll { after, lag: self.lag.0 + self.lag.1.elapsed(), is_last: false }
    }

    /// Returns the time of the next turn.
    fn turn(&mut self) -> Result<ControlFlow<OtherHistory, Instant>, BackupError> {
        if self.job.as_ref().is_some_and(BaseJob::is_finished) {
            self.finish_base();
        }
        // The polls go on without a directory, so that the nodes show a running service whose lag grows.
        let checked = self.check_files();
        let asked_at = Instant::now();
        let cluster = self.chain.as_ref().map(|chain| chain.journal.cluster());
        let page = self.log.poll(cluster, self.next_poll())?;
        self.node_clock = Some((page.date_ms, Instant::now()));
        checked?;
        if let Some(chain) = self.chain.as_ref().filter(|chain| chain.journal.is_contradicted_by(&page)) {
            return Ok(ControlFlow::Break(self.history.on_reset(&chain.journal.namer.series)?));
        }
        if self.chain.as_ref().is_none_or(|chain| chain.gap_before(&page).is_some()) {
            return Ok(self.begin_chain(&page)?.map_continue(|()| Instant::now()));
        }
        let is_complete = self.store(page, asked_at)?;
        self.remove_outdated();
        if let Err(failure) = self.begin_due_base() {
            self.base_failures.record(failure, &*self.host);
        }
        Ok(ControlFlow::Continue(if is_complete { asked_at + POLL_INTERVAL } else { asked_at }))
    }

    /// Returns whether the page is complete.
    fn store(&mut self, page: LogPage, asked_at: Instant) -> Result<bool, BackupError> {
        let chain = self.chain.as_mut().expect("the page continues a chain");
        let is_complete = chain.journal.is_completed_by(&page);
        let (cluster, revision) = (page.cluster, page.revision);
        if chain.stored_at.is_none() {
            self.history.on_continued(&chain.journal.namer.series)?;
        }
        if !page.entries.is_empty() || chain.stored_at.is_none_or(|at| at.elapsed() >= IDLE_INTERVAL) {
            chain.journal.store(page, &self.encryption, &mut self.inventory)?;
            chain.stored_at = Some(asked_at);
        }
        if is_complete {
            self.history.on_stored(HistoryPosition { cluster, last: chain.journal.last(), revision });
        }
        if is_complete && chain.base_bytes.is_some() {
            self.lag = (Duration::ZERO, asked_at);
        }
        Ok(is_complete)
    }

    /// `page` does not continue the present backup chain, if there is one.
    fn begin_chain(&mut self, page: &LogPage) -> Result<ControlFlow<OtherHistory>, BackupError> {
        self.finish_base();
        let catalog = Catalog::read(self.directory.path())?;
        let gap = self.check_gap(&catalog, page)?;
        if let Some((earlier, Continuity::Contradicted)) = gap {
            return Ok(ControlFlow::Break(self.history.on_reset(&earlier.series)?));
        }
        let download = self.begin_image()?;
        let series = names::series(&download);
        let position =
            HistoryPosition { cluster: download.cluster, last: download.last, revision: download.revision() };
        if let Some(other) = self.history.refusal(&series, position)? {
            return Ok(ControlFlow::Break(other));
        }
        self.history.on_stored(position);
        let mut namer = PartNamer::for_new_chain(self.directory.path(), &catalog, series);
        if let Some(earlier) = &self.chain {
            namer.skip(&earlier.journal.namer);
            let why = earlier.gap_before(page).expect("the page does not continue the chain");
            log::warn!("a gap follows entry {}, because {why}; a new base begins", earlier.journal.last().index);
        }
        if let Some((earlier, Continuity::Unproven)) = gap {
            log::warn!("the continuity across the gap is unproven; see raftkv manual backups#gaps");
            self.kept_chains.insert(earlier.chain);
        }
        let start = FileStart { cluster: download.cluster, after: download.last, date_ms: 0, checksum: None };
        let chain = BackupChain::new(ChangesJournal::new(namer, start), &catalog, &self.schedule);
        let kind = chain.due_base(&self.schedule).expect("a new chain has no base");
        self.chain = Some(chain);
        self.start_job(download, kind).map(ControlFlow::Continue)
    }

    /// Compares the nodes' state with the last stored state of their cluster, if there is one. Also returns a file of its backup chain.
    fn check_gap<'a>(
        &mut self,
        catalog: &'a Catalog,
        page: &LogPage,
    ) -> Result<Option<(&'a BackupPart, Continuity)>, BackupError> {
        let Some(earlier) = catalog.restorable_chains().next_back() else { return Ok(None) };
        if start_of(earlier, &mut self.keyring).is_some_and(|start| start.cluster != page.cluster) {
            return Ok(None);
        }
        let Some(stored) = StoredKeys::at_end_of(earlier, &mut self.keyring, &self.cancellation) else {
            return Ok(Some((&earlier[0], Continuity::Unproven)));
        };
        // A refusal must store nothing, so the base needs a download of its own.
        let download = self.begin_image()?;
        if download.cluster != stored.cluster {
            return Ok(None);
        }
        Ok(Some((&earlier[0], stored.compare(&download.load(&self.cancellation)?))))
    }

    fn begin_due_base(&mut self) -> Result<(), BackupError> {
        let may_begin = self.job.is_none() && self.base_failures.retry_at.is_none_or(|at| Instant::now() >= at);
        let Some(chain) = self.chain.as_ref().filter(|_| may_begin) else { return Ok(()) };
        let Some(kind) = chain.due_base(&self.schedule) else { return Ok(()) };
        let (cluster, last) = (chain.journal.cluster(), chain.journal.last());
        let download = self.begin_image()?;
        if download.cluster != cluster || download.last.index < last.index {
            let why = "its state does not belong to the stored changes".to_string();
            return Err(BackupError::Node { address: download.address().to_string(), why });
        }
        self.start_job(download, kind)
    }

    /// Prefers the node that gives the pages, because the changes wait until a node answers.
    fn begin_image(&mut self) -> Result<Download, BackupError> {
        let (date_ms, since) = self.node_clock.expect("a page comes before each base");
        let source = self.log.address().map(str::to_string);
        let client = self.log.client();
        let avoided: Vec<String> = match &self.base_failures.address {
            Some(failed) => vec![failed.clone()],
            None => client.addresses().iter().filter(|address| Some(*address) != source.as_ref()).cloned().collect(),
        };
        Download::begin_whole(client, &avoided, || date_ms.saturating_add(since.elapsed().as_millis() as u64))
    }

    fn start_job(&mut self, download: Download, kind: PartKind) -> Result<(), BackupError> {
        let chain = self.chain.as_mut().expect("a base belongs to a chain");
        let path = chain.journal.on_base_begun(kind, download.index());
        self.job = Some(BaseJob::start(download, path, kind, Arc::clone(&self.encryption), self.cancellation.clone())?);
        Ok(())
    }

    /// Waits for the base that is being written, if there is one.
    fn finish_base(&mut self) {
        let (Some(job), Some(chain)) = (self.job.take(), &mut self.chain) else { return };
        let kind = job.kind;
        let StoredBase { backup, path, fingerprint, is_confirmed } = match job.finish() {
            Ok(stored) => stored,
            Err(failure) => return self.base_failures.record(failure, &*self.host),
        };
        log::info!("{backup}");
        self.host.on_stored(&backup);
        self.base_failures = BaseFailures::default();
        self.inventory.insert(&path, fingerprint);
        chain.base_bytes = Some(backup.bytes);
        chain.base_index = backup.index;
        chain.journal.bytes_since_base = 0;
        if kind == PartKind::RegularBase {
            chain.regular_due = Instant::now() + self.schedule.every;
            chain.is_removal_due = is_confirmed;
        }
    }

    fn remove_outdated(&mut self) {
        let chain = self.chain.as_mut().filter(|chain| chain.is_removal_due && chain.journal.has_passed_bases());
        let (Some(chain), Some(keep)) = (chain, self.schedule.keep) else { return };
        chain.is_removal_due = false;
        let catalog = match Catalog::read(self.directory.path()) {
            Ok(catalog) => catalog,
            Err(error) => return log::warn!("old files stay: {error}"),
        };
        for part in catalog.outdated(&chain.journal.namer.series, keep) {
            if self.kept_chains.contains(&part.chain) && catalog.is_at_end_of_chain(part) {
                log::warn!(
                    "the old file {} stays, because later data may have another history; see raftkv manual backups#gaps",
                    part.name()
                );
                continue;
            }
            match self.inventory.remove_file(&part.path) {
                Ok(()) => log::info!("removed the old file {}", part.name()),
                Err(error) => log::warn!("the old file {} can't be removed: {error}", part.name()),
            }
        }
    }
}

/// Whether the service lacks a login or a right. Only the operator can change that.
fn lacks_access(failure: &BackupError) -> bool {
    let BackupError::NoImage(error) = failure else { return false };
    error.is_login_refusal() || error.is(ErrorCode::PermissionDenied)
}
