//! Finds the keys below a prefix that differ between an old state and one revision of the cluster, in the order of the keys.
//!
//! | the old state is in | the comparison runs in | memory |
//! |---|---|---|
//! | the history | the leader, which sends only the differences | one page |
//! | a backup | this process, which reads all keys below the prefix | the whole backup |

use std::collections::VecDeque;
use std::path::Path;

use raftkv_api::access::Home;
use raftkv_api::past::{DatedRevision, Difference, DifferencePage, PastAnswer, PastQuery};
use raftkv_api::{ErrorCode, Instruction, InstructionResult, KeyRange, Outcome, Request};
use raftkv_backup::BackupFile;
use raftkv_base::Revision;
use raftkv_client::Client;
use raftkv_kv::Store;

use super::{Failure, key_without_backup, present_keys, query_past, run, unexpected, with_way_to_backups};
use crate::access::own;
use crate::backup::file::{Refusal, open_backup};
use crate::backup::key_args::KeyArgs;
use crate::backup::restore_points::ambiguous_date_text;
use crate::output::print_error;
use crate::output::progress::Progress;
use crate::output::readable::precise_date;
use crate::when::When;

/// The keys of a client: those of one cluster, within the home of its user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySpace {
    /// The id of the cluster.
    pub cluster: String,
    pub home: Home,
}

impl KeySpace {
    pub fn from_client(client: &mut Client) -> Result<KeySpace, Failure> {
        let Outcome::Status(status) = client.call(&Request::Status)? else { return Err(unexpected().into()) };
        let cluster = status.cluster_name_and_id().1.unwrap_or_default().to_string();
        let home = own::user(client)?.map(|user| Home(user.home)).unwrap_or_default();
        Ok(KeySpace { cluster, home })
    }
}

/// The state of a backup, in memory.
pub struct LoadedBackup {
    store: Store,
    cluster: String,
    /// For people.
    name: String,
    /// The user has named no moment of a continuous backup.
    is_latest_moment: bool,
}

impl LoadedBackup {
    /// `when` needs the directory of a continuous backup.
    fn load(path: &Path, when: Option<When>, keys: &KeyArgs) -> Result<LoadedBackup, Failure> {
        let BackupFile { name, bytes, mut image, position, .. } = open_backup(path, when, keys)?;
        let mut progress = Progress::new("reading the backup");
        let on_progress = |done| {
            progress.at(done, bytes);
            Ok(())
        };
        let store = image.load(on_progress).map_err(|error| Refusal::new(&name, error))?;
        let (revision, date) = (store.view().revision(), precise_date(image.head().taken_ms));
        let name = format!("revision {revision} of the backup {name}, from {date} (local time)");
        let cluster = image.about().members.1.cluster.to_string();
        Ok(LoadedBackup { store, cluster, name, is_latest_moment: position.is_some() && when.is_none() })
    }

    /// The keys of a range, as differences from an empty state.
    fn page(&self, mut range: KeyRange, home: &Home) -> DifferencePage {
        let view = self.store.view();
        if !home.is_none() {
            home.enter_range(&mut range);
        }
        let query = PastQuery::Differences { range, from: None, to: None };
        let Ok(PastAnswer::Differences(mut page)) = view.query_past(&query, 0) else {
            unreachable!("each state has its own revision")
        };
        let keys = page.differences.iter_mut().map(|difference| &mut difference.key);
        keys.chain(&mut page.next).for_each(|key| home.leave_key(key));
        page
    }
}

/// Where the old state comes from.
pub enum OldState {
    History(When),
    Backup(Box<LoadedBackup>),
}

impl OldState {
    /// The arguments have a moment, a backup, or both.
    pub fn open(when: Option<When>, backup: Option<&Path>, keys: &KeyArgs) -> Result<OldState, Failure> {
        match (backup, when) {
            (Some(path), _) => Ok(OldState::Backup(Box::new(LoadedBackup::load(path, when, keys)?))),
            (None, Some(when)) if !keys.is_given() => Ok(OldState::History(when)),
            (None, _) => Err(key_without_backup()),
        }
    }
}

/// A revision, with a text for people that also names the date that has led to it.
pub struct NamedRevision {
    pub revision: Revision,
    pub name: String,
}

impl NamedRevision {
    /// `None` stands for the present.
    pub fn find(client: &mut Client, when: Option<When>) -> Result<NamedRevision, Failure> {
        let revision = match when {
            None => run(client, Instruction::nothing())?.revision,
            Some(When::Revision(revision)) => revision,
            Some(When::Date { unix_ms }) => {
                let revision = revision_at(client, unix_ms)?;
                let name = format!("revision {revision}, the state at {} (local time)", precise_date(unix_ms));
                return Ok(NamedRevision { revision, name });
            }
        };
        Ok(NamedRevision { revision, name: format!("revision {revision}") })
    }
}

fn revision_at(client: &mut Client, date_ms: u64) -> Result<Revision, Failure> {
    let result = run(client, PastQuery::RevisionAt { date_ms }.into())?;
    let InstructionResult::Past(answer) = result.returned else { return Err(unexpected().into()) };
    let date = precise_date(date_ms);
    match *answer {
        PastAnswer::Revision(DatedRevision::Found(revision)) => Ok(revision),
        PastAnswer::Revision(DatedRevision::Ambiguous { first, last }) => {
            Err(Failure::new(ErrorCode::BadArguments.as_str(), ambiguous_date_text(&date, first, last)))
        }
        PastAnswer::Revision(DatedRevision::TooOld { oldest_date_ms }) => {
            let first_date = oldest_date_ms.map(|ms| format!(", and its first date is {}", precise_date(ms)));
            let message = format!(
                "the history has no date as early as {date} (local time): it begins at revision {}{}; name a revision, or take \
                 an older state from a backup with --from-backup",
                result.oldest,
                first_date.unwrap_or_default()
            );
            Err(Failure::new(ErrorCode::RevisionCompacted.as_str(), message))
        }
        PastAnswer::Versions(_) | PastAnswer::Differences(_) => Err(unexpected().into()),
    }
}

/// The differences of one source that the comparison has not reached yet.
struct Unread {
    differences: VecDeque<Difference>,
    /// The keys of the later pages.
    rest: Option<KeyRange>,
}

impl Unread {
    fn from_range(range: &KeyRange) -> Unread {
        Unread { differences: VecDeque::new(), rest: Some(range.clone()) }
    }

    /// Reads pages until one has a difference, or none is left.
    fn fill(&mut self, mut read: impl FnMut(KeyRange) -> Result<DifferencePage, Failure>) -> Result<(), Failure> {
        while self.differences.is_empty()
            && let Some(range) = self.rest.take()
        {
            let page = read(range.clone())?;
            self.differences = page.differences.into();
            self.rest = page.next.map(|start| KeyRange { start, ..range });
        }
        Ok(())
    }
}

enum OldSide {
    History(Revision),
    Backup { backup: Box<LoadedBackup>, home: Home, unread: Unread },
}

pub struct StateComparison {
    old: OldSide,
    in_cluster: Unread,
    range: KeyRange,
    /// The user has named no new moment.
    is_with_present: bool,
    /// The history has dropped the new revision, so each page has the revision of its own time.
    follows_present: bool,
    /// Names the old state for people.
    pub old_name: String,
    pub new: NamedRevision,
    /// The cluster time of the last page.
    pub cluster_time_ms: u64,
    /// Whether the leases and the deadlines of the old state mean the same in the cluster.
    pub shares_ends: bool,
}

impl StateComparison {
    /// `new` is a moment in the history, or else the present.
    pub fn begin(
        client: &mut Client,
        range: KeyRange,
        old: OldState,
        new: Option<When>,
    ) -> Result<StateComparison, Failure> {
        let (old, old_name, shares_ends) = match old {
            OldState::History(when) => {
                let NamedRevision { revision, name } = NamedRevision::find(client, Some(when))?;
                (OldSide::History(revision), name, true)
            }
            OldState::Backup(backup) => {
                let KeySpace { cluster, home } = KeySpace::from_client(client)?;
                let is_own = backup.cluster == cluster;
                let name = format!("{}{}", backup.name, if is_own { "" } else { ", which another cluster has made" });
                (OldSide::Backup { backup, home, unread: Unread::from_range(&range) }, name, is_own)
            }
        };
        let (is_with_present, new) = (new.is_none(), NamedRevision::find(client, new)?);
        let present = run(client, Instruction::nothing())?.revision;
        // The client would ask again and again for a revision that does not exist yet.
        let asked = if let OldSide::History(revision) = old { revision.max(new.revision) } else { new.revision };
        if asked > present {
            let message = format!(
                "revision {asked} does not exist yet, the current one is {present}; a date looks like 2026-12-24 or @1798133400"
            );
            return Err(Failure::new(ErrorCode::RevisionFuture.as_str(), message));
        }
        Ok(StateComparison {
            old,
            in_cluster: Unread::from_range(&range),
            range,
            is_with_present,
            follows_present: false,
            old_name,
            new,
            cluster_time_ms: 0,
            shares_ends,
        })
    }

    pub fn range(&self) -> &KeyRange {
        &self.range
    }

    pub fn old_revision(&self) -> Revision {
        match &self.old {
            OldSide::History(revision) => *revision,
            OldSide::Backup { backup, .. } => backup.store.view().revision(),
        }
    }

    pub fn next(&mut self, client: &mut Client) -> Result<Option<Difference>, Failure> {
        loop {
            self.fill_from_cluster(client)?;
            let OldSide::Backup { backup, home, unread } = &mut self.old else {
                return Ok(self.in_cluster.differences.pop_front());
            };
            unread.fill(|range| Ok(backup.page(range, home)))?;
            let next = merge_first(&mut unread.differences, &mut self.in_cluster.differences);
            if next.as_ref().is_none_or(|difference| difference.old != difference.new) {
                return Ok(next);
            }
        }
    }

    /// Names the likely slip of a user whose comparison has found no difference.
    pub fn explain_equality(&self, client: &mut Client) -> Result<(), Failure> {
        let keys = present_keys(client, self.range.clone())?;
        if keys.differences.is_empty() && keys.next.is_none() {
            print_error("no key matches, then or now; letter case counts, and * is no wildcard");
        } else if matches!(&self.old, OldSide::Backup { backup, .. } if backup.is_latest_moment) {
            print_error("the latest moment of the backup includes the latest changes; name an earlier moment");
        }
        Ok(())
    }

    fn fill_from_cluster(&mut self, client: &mut Client) -> Result<(), Failure> {
        let from = if let OldSide::History(revision) = self.old { Some(revision) } else { None };
        self.in_cluster.fill(|range| {
            let mut read = |to| query_past(client, PastQuery::Differences { range: range.clone(), from, to });
            let answer = match read((!self.follows_present).then_some(self.new.revision)) {
                Err(error) if from.is_some() => return Err(with_way_to_backups(error)),
                Err(error) if self.is_with_present && error.is(ErrorCode::RevisionCompacted) => {
                    print_error(&format!(
                        "the history has dropped {}; further keys count as they are now",
                        self.new.name
                    ));
                    self.follows_present = true;
                    read(None)?
                }
                answer => answer?,
            };
            let PastAnswer::Differences(page) = answer else { return Err(unexpected().into()) };
            self.cluster_time_ms = page.cluster_time_ms;
            Ok(page)
        })
    }
}

/// Takes the least key of two states. Each list has the differences of its state from an empty one.
fn merge_first(old: &mut VecDeque<Difference>, new: &mut VecDeque<Difference>) -> Option<Difference> {
    let key = old.front().into_iter().chain(new.front()).map(|first| &first.key).min()?.clone();
    let [old, new] = [old, new].map(|side| side.pop_front_if(|first| first.key == key)?.new);
    Some(Difference { key, old, new })
}
