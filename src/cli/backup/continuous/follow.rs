//! The loop of `raftkv backup --follow`: asks a node for the next entries, stores them, and begins a base when one is due.
//!
//! | event | effect |
//! |---|---|
//! | a page arrives | it is durable before the next poll. An empty page is stored once a second |
//! | no node has the next entry, the last one differs, or another cluster answers | a new chain begins with a new base |
//! | the last base, later changes or the directory are lost | the same, as soon as the directory exists |
//! | the interval is over, or the changes have outgrown the last base | a thread writes a base, and the changes go on |
//! | a regular base is complete, and the changes have reached it | outdated files are removed |
//! | a base fails | the changes go on; the next attempt follows after a growing pause |
//! | the first poll is refused for its login, its rights or the version of the nodes | the process ends |
//! | a later login fails | the service reads its secret again, and ends if the next login fails too |
//! | any other failure | the log says why; the next attempt follows after a second |
//! | SIGTERM, SIGINT or SIGHUP | a half-written base is removed, and the process ends with status 0 |

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raftkv_api::{ErrorCode, LogPage, LogPoll};
use raftkv_base::{EntryId, LogIndex};
use raftkv_client::{LogFollower, Patience};

use super::base::{BaseJob, OpenBase, StoredBase};
use super::catalog::{Catalog, Namer, Part, PartKind};
use super::changes::FileStart;
use super::continuity::check_since_last_base;
use super::journal::ChangesJournal;
use crate::Exit;
use crate::backup::copy::{Begun, Failure};
use crate::backup::crypt::{Encryption, Keyring};
use crate::backup::directory::{DirectoryState, LockedDirectory};
use crate::backup::inventory::{CHECK_INTERVAL, Inventory};
use crate::backup::names;
use crate::backup::relogin::Relogin;
use crate::backup::service::ServiceSetup;
use crate::input::interrupt::Interrupt;
use crate::output::new_file::remove_abandoned;
use crate::output::{complain, emit_json, is_from_older_node};

/// Fewer changes than this cause no extra base, because a restore applies them within seconds.
pub const CHANGES_BYTES_MIN: u64 = 256 * 1024 * 1024;
const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// The interval of the pages that prove that an idle cluster has not changed.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a failed base doubles up to this time.
const BASE_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The log repeats a lasting failure after this time.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// When bases are taken and removed.
pub struct Schedule {
    pub every: Duration,
    /// `None` keeps all files.
    pub keep: Option<usize>,
    pub changes_bytes_min: u64,
}

pub fn follow(setup: ServiceSetup, schedule: Schedule) -> Exit {
    let ServiceSetup { client, encryption, interrupt, directory, json } = setup;
    let mut inventory = Inventory::default();
    let (chain, encryption) = match resume(directory.path(), encryption, &schedule, &mut inventory) {
        Ok(prepared) => prepared,
        Err(why) => {
            complain(&why);
            return Exit::Refused;
        }
    };
    let service = FollowService {
        log: LogFollower::new(client),
        encryption: Arc::new(encryption),
        interrupt,
        directory,
        inventory,
        checked_at: Instant::now(),
        relogin: Relogin::new(),
        schedule,
        json,
        chain,
        job: None,
        node_clock: None,
        lag: (Duration::ZERO, Instant::now()),
        base_failures: BaseFailures::default(),
    };
    service.run()
}

/// Reads what an earlier run has left.
fn resume(
    directory: &Path,
    encryption: Encryption,
    schedule: &Schedule,
    inventory: &mut Inventory,
) -> Result<(Option<Chain>, Encryption), String> {
    if let Err(error) = remove_abandoned(directory, |name| Part::parse(name.into()).is_some()) {
        log::warn!("a half-written base of an earlier run can't be removed: {error}");
    }
    let catalog = Catalog::read(directory).map_err(|error| error.to_string())?;
    catalog.parts.iter().for_each(|part| inventory.accept(&part.path));
    let refusal = |why: &str| {
        format!("--follow {}: {why}; go on as the backup was begun, or use a new directory", directory.display())
    };
    let has_key = !matches!(encryption, Encryption::None);
    let mut keyring = Keyring::of(encryption);
    let resumed = ChangesJournal::resume(directory, &catalog, &mut keyring).map_err(|why| refusal(&why))?;
    let is_encrypted = match &resumed {
        Some(resumed) => Some(resumed.is_encrypted),
        None => OpenBase::is_newest_encrypted(&catalog, &mut keyring).map_err(|why| refusal(&why))?,
    };
    if has_key && is_encrypted == Some(false) {
        return Err(refusal("its files are not encrypted"));
    }
    let mut chain = resumed.map(|resumed| Chain::new(resumed.journal, &catalog, schedule));
    if let (Some(chain), Some(parts)) = (&mut chain, catalog.chains().next_back())
        && let Err(why) = check_since_last_base(parts, &mut keyring)
    {
        log::warn!("{why}; a new base begins");
        chain.base_bytes = None;
    }
    Ok((chain, keyring.into_encryption().map_err(|error| error.to_string())?))
}

/// The chain that grows.
struct Chain {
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
    owes_removal: bool,
    /// When the last page was stored.
    stored_at: Option<Instant>,
}

impl Chain {
    fn new(journal: ChangesJournal, catalog: &Catalog, schedule: &Schedule) -> Chain {
        let Namer { series, chain, .. } = &journal.namer;
        let last_base = catalog.parts.iter().rfind(|part| part.chain == *chain && part.is_base());
        let regular_due = Instant::now() + catalog.time_to_base(series, schedule.every);
        let age =
            catalog.parts.iter().filter(|part| part.chain == *chain).filter_map(Part::age).max().unwrap_or_default();
        Chain {
            base_bytes: last_base.map(Part::bytes),
            base_index: last_base.map_or(LogIndex::ZERO, |base| base.index),
            is_broken: false,
            age,
            journal,
            regular_due,
            owes_removal: false,
            stored_at: None,
        }
    }

    fn needs(&self, part: &Part) -> bool {
        part.chain == self.journal.namer.chain && part.index >= self.base_index
    }

    /// Why `page` does not continue this chain.
    fn gap_before(&self, page: &LogPage) -> Option<&'static str> {
        if self.journal.cluster() != page.cluster {
            Some("another cluster answers")
        } else if page.is_gone {
            Some("no node has the next entry")
        } else if self.journal.is_contradicted_by(page) {
            Some("the nodes have gone back to an earlier state")
        } else {
            self.is_broken.then_some("files of the backup are lost")
        }
    }

    fn due_base(&self, schedule: &Schedule) -> Option<PartKind> {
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
    fn note(&mut self, failure: Failure) {
        if matches!(failure, Failure::Interrupted) {
            return;
        }
        self.pause = (2 * self.pause).clamp(RETRY_PAUSE, BASE_PAUSE_MAX);
        self.retry_at = Some(Instant::now() + self.pause);
        log::error!("no base: {}; another attempt follows in {} s", failure.sentence(), self.pause.as_secs());
        if let Failure::Node { address, .. } = failure {
            self.address = Some(address);
        }
    }
}

struct FollowService {
    log: LogFollower,
    encryption: Arc<Encryption>,
    interrupt: Interrupt,
    directory: LockedDirectory,
    inventory: Inventory,
    /// When the service has last checked all files.
    checked_at: Instant,
    relogin: Relogin,
    schedule: Schedule,
    json: bool,
    chain: Option<Chain>,
    job: Option<BaseJob>,
    /// The date in the last page, and when it arrived. Bases get their dates from the cluster, like the entries.
    node_clock: Option<(u64, Instant)>,
    /// The lag at some moment. It grows with the time since then.
    lag: (Duration, Instant),
    base_failures: BaseFailures,
}

impl FollowService {
    fn run(mut self) -> Exit {
        if let Some(chain) = &self.chain {
            log::info!("the changes go on after entry {}", chain.journal.last().index);
            let now_ms = raftkv_clock::unix_ms(std::time::SystemTime::now());
            self.lag.0 = Duration::from_millis(now_ms.saturating_sub(chain.journal.checked_ms.unwrap_or(now_ms)));
            if chain.base_bytes.is_none() {
                self.lag.0 = self.lag.0.max(chain.age);
            }
        }
        let mut reported: Option<Instant> = None;
        let mut exit = Exit::Done;
        while !self.interrupt.is_set() {
            let next_turn = match self.turn() {
                Ok(next_turn) => {
                    self.relogin.on_success();
                    if reported.take().is_some() {
                        log::info!("the changes are stored again");
                    }
                    next_turn
                }
                Err(Failure::Interrupted) => break,
                Err(failure) if self.node_clock.is_none() && is_lasting(&failure) => {
                    complain(&sentence(&failure));
                    return failure.exit();
                }
                Err(failure) if failure.is_login_refusal() => {
                    if !self.relogin.prepare_retry(&failure, self.log.client(), &self.interrupt) {
                        exit = failure.exit();
                        break;
                    }
                    reported = None;
                    continue;
                }
                Err(failure) => {
                    if reported.is_none_or(|at| at.elapsed() >= REPEAT_INTERVAL) {
                        log::error!("no changes are stored: {}; the attempts go on", sentence(&failure));
                        reported = Some(Instant::now());
                    }
                    Instant::now() + RETRY_PAUSE
                }
            };
            let flag = self.interrupt.flag();
            let patience = Patience { until: next_turn, interrupt: Some(&flag) };
            patience.pause(next_turn.saturating_duration_since(Instant::now()));
        }
        self.finish_base();
        log::info!("stopped");
        exit
    }

    /// Fails while the directory is lost.
    fn check_files(&mut self) -> Result<(), Failure> {
        let is_replaced = self.directory.check()? == DirectoryState::Replaced;
        if is_replaced || self.checked_at.elapsed() >= CHECK_INTERVAL {
            let mut lost = self.inventory.take_lost().into_iter().filter_map(Part::parse);
            self.checked_at = Instant::now();
            if let Some(chain) = &mut self.chain {
                chain.is_broken |= is_replaced || lost.any(|part| chain.needs(&part));
            }
        }
        Ok(())
    }

    /// Returns the time of the next turn.
    fn turn(&mut self) -> Result<Instant, Failure> {
        if self.job.as_ref().is_some_and(BaseJob::is_finished) {
            self.finish_base();
        }
        // The polls go on without a directory, so that the nodes show a running service whose lag grows.
        let checked = self.check_files();
        let asked_at = Instant::now();
        let journal = self.chain.as_ref().map(|chain| &chain.journal);
        let (cluster, after) =
            (journal.map(ChangesJournal::cluster), journal.map_or(EntryId::default(), ChangesJournal::last));
        let page = self.log.poll(cluster, LogPoll { after, lag: self.lag.0 + self.lag.1.elapsed() })?;
        self.node_clock = Some((page.date_ms, Instant::now()));
        checked?;
        if self.chain.as_ref().is_none_or(|chain| chain.gap_before(&page).is_some()) {
            self.begin_chain(&page)?;
            return Ok(Instant::now());
        }
        let is_complete = self.store(page, asked_at)?;
        self.remove_outdated();
        if let Err(failure) = self.begin_due_base() {
            self.base_failures.note(failure);
        }
        Ok(if is_complete { asked_at + POLL_INTERVAL } else { asked_at })
    }

    /// Returns whether the page is complete.
    fn store(&mut self, page: LogPage, asked_at: Instant) -> Result<bool, Failure> {
        let chain = self.chain.as_mut().expect("the page continues a chain");
        let is_complete = chain.journal.is_completed_by(&page);
        if !page.entries.is_empty() || chain.stored_at.is_none_or(|at| at.elapsed() >= IDLE_INTERVAL) {
            chain.journal.store(page, &self.encryption, &mut self.inventory)?;
            chain.stored_at = Some(asked_at);
        }
        if is_complete && chain.base_bytes.is_some() {
            self.lag = (Duration::ZERO, asked_at);
        }
        Ok(is_complete)
    }

    /// `page` does not continue the present chain, if there is one.
    fn begin_chain(&mut self, page: &LogPage) -> Result<(), Failure> {
        self.finish_base();
        let catalog = Catalog::read(self.directory.path())?;
        let begun = self.begin_image()?;
        let mut namer = Namer::of_new_chain(self.directory.path(), &catalog, names::series(&begun));
        if let Some(earlier) = &self.chain {
            namer.skip(&earlier.journal.namer);
            let why = earlier.gap_before(page).expect("the page does not continue the chain");
            log::warn!("a gap follows entry {}, because {why}; a new base begins", earlier.journal.last().index);
        }
        let start = FileStart { cluster: begun.cluster, after: begun.last, date_ms: 0, checksum: None };
        let chain = Chain::new(ChangesJournal::new(namer, start), &catalog, &self.schedule);
        let kind = chain.due_base(&self.schedule).expect("a new chain has no base");
        self.chain = Some(chain);
        self.start_job(begun, kind)
    }

    fn begin_due_base(&mut self) -> Result<(), Failure> {
        let may_begin = self.job.is_none() && self.base_failures.retry_at.is_none_or(|at| Instant::now() >= at);
        let Some(chain) = self.chain.as_ref().filter(|_| may_begin) else { return Ok(()) };
        let Some(kind) = chain.due_base(&self.schedule) else { return Ok(()) };
        let (cluster, last) = (chain.journal.cluster(), chain.journal.last());
        let begun = self.begin_image()?;
        if begun.cluster != cluster || begun.last.index < last.index {
            let why = "its state does not belong to the stored changes".to_string();
            return Err(Failure::Node { address: begun.address().to_string(), why });
        }
        self.start_job(begun, kind)
    }

    /// Prefers the node that gives the pages, because the changes wait until a node answers.
    fn begin_image(&mut self) -> Result<Begun, Failure> {
        let (date_ms, since) = self.node_clock.expect("a page comes before each base");
        let source = self.log.address().map(str::to_string);
        let client = self.log.client();
        let poor: Vec<String> = match &self.base_failures.address {
            Some(failed) => vec![failed.clone()],
            None => client.addresses().iter().filter(|address| Some(*address) != source.as_ref()).cloned().collect(),
        };
        Begun::begin_whole(client, &poor, || date_ms.saturating_add(since.elapsed().as_millis() as u64))
    }

    fn start_job(&mut self, begun: Begun, kind: PartKind) -> Result<(), Failure> {
        let chain = self.chain.as_mut().expect("a base belongs to a chain");
        let path = chain.journal.on_base_begun(kind, begun.index());
        self.job = Some(BaseJob::start(begun, path, kind, Arc::clone(&self.encryption), self.interrupt.clone())?);
        Ok(())
    }

    /// Waits for the base that is being written, if there is one.
    fn finish_base(&mut self) {
        let (Some(job), Some(chain)) = (self.job.take(), &mut self.chain) else { return };
        let kind = job.kind;
        let StoredBase { backup, path, fingerprint, is_confirmed } = match job.finish() {
            Ok(stored) => stored,
            Err(failure) => return self.base_failures.note(failure),
        };
        log::info!("{}", backup.sentence());
        if self.json {
            emit_json(&backup.json());
        }
        self.base_failures = BaseFailures::default();
        self.inventory.insert(&path, fingerprint);
        chain.base_bytes = Some(backup.bytes);
        chain.base_index = backup.index;
        chain.journal.bytes_since_base = 0;
        if kind == PartKind::RegularBase {
            chain.regular_due = Instant::now() + self.schedule.every;
            chain.owes_removal = is_confirmed;
        }
    }

    fn remove_outdated(&mut self) {
        let chain = self.chain.as_mut().filter(|chain| chain.owes_removal && chain.journal.has_passed_bases());
        let (Some(chain), Some(keep)) = (chain, self.schedule.keep) else { return };
        chain.owes_removal = false;
        let catalog = match Catalog::read(self.directory.path()) {
            Ok(catalog) => catalog,
            Err(error) => return log::warn!("old files stay: {error}"),
        };
        for part in catalog.outdated(&chain.journal.namer.series, keep) {
            match self.inventory.remove_file(&part.path) {
                Ok(()) => log::info!("removed the old file {}", part.name()),
                Err(error) => log::warn!("the old file {} can't be removed: {error}", part.name()),
            }
        }
    }
}

/// Whether only the operator can remove the cause.
fn is_lasting(failure: &Failure) -> bool {
    let Failure::NoImage(error) = failure else { return false };
    error.is_login_refusal() || error.is(ErrorCode::PermissionDenied) || is_from_older_node(error)
}

fn sentence(failure: &Failure) -> String {
    match failure {
        Failure::NoImage(error) if is_from_older_node(error) => {
            "the nodes run an older version of raftkv, which gives no changes; upgrade the cluster".to_string()
        }
        failure => failure.sentence(),
    }
}
