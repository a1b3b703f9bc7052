//! Finds the base for a moment, and builds the state of that moment. Changes nothing on disk.
//!
//! The search takes the newest chain that has the moment. In it, the replay begins with the last sound base before the moment.

use std::collections::BTreeMap;
use std::path::Path;

use raftkv_base::Revision;
use raftkv_kv::Store;

use super::base::OpenBase;
use super::catalog::{Catalog, Part, without_base};
use super::changes::ChangesReader;
use super::continuity::last_date_ms;
use super::lost_access::AccessSummary;
use super::replay::{ChainReplay, Goal, Position, RestorePoint, Stop};
use crate::backup::crypt::{KeyArgs, Keyring};
use crate::backup::file::Refusal;
use crate::input::interrupt;
use crate::output::complain;
use crate::when::{When, local_date};

/// What the caller takes from a moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchPurpose {
    Keys,
    /// Also the users. They change without a revision, so only a date names the end of a span.
    Restore,
}

/// The state of the continuous backup in `directory` at `when`, or else the latest one. The state has its history and its
/// sessions. Warns on standard error about damage on the way. Damage that hides the latest state is an error.
pub(crate) fn state_at(
    directory: &Path,
    keys: &KeyArgs,
    when: Option<When>,
    purpose: SearchPurpose,
) -> Result<(Store, Position), Refusal> {
    let catalog = Catalog::read_backup(directory)?;
    let goal = match when {
        Some(When::Revision(revision)) => Goal::Revision(revision),
        Some(When::Date { unix_ms }) => Goal::Date(unix_ms),
        None => Goal::End,
    };
    let mut search = Search {
        goal,
        purpose,
        keyring: Keyring::new(keys),
        faults: Vec::new(),
        before: None,
        later: Vec::new(),
        latest_access: BTreeMap::new(),
        highest_revision: Revision::ZERO,
    };
    let mut has_lost_end = false;
    for chain in catalog.chains().rev() {
        if goal == Goal::End && !chain.iter().any(Part::is_base) {
            complain(&without_base(chain));
        }
        if goal != Goal::End && purpose == SearchPurpose::Restore {
            search.note_latest_access(chain)?;
        }
        match search.look_into(chain)? {
            Sought::Reached(replay) if has_lost_end => {
                search.before = Some(replay.position.point);
                break;
            }
            Sought::Reached(mut replay) => {
                search.warn(&catalog, &chain[0].series, &replay);
                replay.position.highest_revision = search.highest_revision;
                return Ok((replay.store, replay.position));
            }
            Sought::EndsEarlier if goal == Goal::End => break,
            // After the data directories were put back, an older chain has later revisions.
            Sought::EndsEarlier => {}
            Sought::BeginsLater => has_lost_end |= goal == Goal::End && chain.iter().any(Part::is_base),
        }
    }
    Err(search.refusal(directory, &catalog))
}

/// A date as the options take it, to the millisecond.
fn exact_date(date_ms: u64) -> String {
    format!("@{}.{:03}", date_ms / 1000, date_ms % 1000)
}

/// The relation of a chain to the goal.
enum Sought {
    Reached(Box<ChainReplay>),
    EndsEarlier,
    /// Or it has no sound base.
    BeginsLater,
}

struct Search {
    goal: Goal,
    purpose: SearchPurpose,
    keyring: Keyring,
    faults: Vec<Refusal>,
    /// The nearest moment before the goal.
    before: Option<RestorePoint>,
    /// The bases after the goal, the nearest last.
    later: Vec<Part>,
    /// The users at the last sound moment of each series.
    latest_access: BTreeMap<String, AccessSummary>,
    /// See [`Position::highest_revision`].
    highest_revision: Revision,
}

impl Search {
    /// Replays the end of the newest readable chain of a cluster. This comes before the search, so that only one state is in memory.
    fn note_latest_access(&mut self, chain: &[Part]) -> Result<(), Refusal> {
        if self.latest_access.contains_key(&chain[0].series) {
            return Ok(());
        }
        let load = |part| OpenBase::open(part, &mut self.keyring).and_then(|base| ChainReplay::begin(base, chain)).ok();
        let Some(mut replay) = chain.iter().rev().filter(|part| part.is_base()).find_map(load) else { return Ok(()) };
        if replay.run(Goal::End, &mut self.keyring)? != Stop::Reached {
            complain(
                "warning: damage hides the latest changes; they may have removed users, or turned authentication on",
            );
        }
        self.highest_revision = self.highest_revision.max(replay.position.point.revision);
        self.latest_access.insert(chain[0].series.clone(), AccessSummary::of(&replay.store));
        Ok(())
    }

    /// `replay` has reached the goal in a chain of `series`.
    fn warn(&mut self, catalog: &Catalog, series: &str, replay: &ChainReplay) {
        self.faults.iter().for_each(|fault| complain(&fault.message));
        if catalog.parts.last().is_some_and(|newest| newest.series == series) {
            self.warn_about_newer_cluster(catalog);
        } else {
            complain(&format!("this moment belongs to the earlier cluster {}", replay.position.cluster()));
        }
        let latest = self.latest_access.get(series);
        if let Some(warning) = latest.and_then(|latest| AccessSummary::of(&replay.store).warning(latest)) {
            complain(&warning);
        }
    }

    /// After a disaster, nodes may form an empty cluster without users, and the service then follows that cluster.
    fn warn_about_newer_cluster(&mut self, catalog: &Catalog) {
        let Some(Part { series: newest, .. }) = catalog.parts.last() else { return };
        let earlier = catalog.chains().take_while(|chain| chain[0].series != *newest);
        let earlier = Vec::from_iter(earlier.filter(|chain| chain.iter().any(Part::is_base)));
        let last_chains = earlier.chunk_by(|one, next| one[0].series == next[0].series).filter_map(<[_]>::last);
        let ways_out = Vec::from_iter(last_chains.filter_map(|chain| self.way_to_end_of(chain)));
        if !ways_out.is_empty() {
            complain(&format!(
                "warning: the latest moment belongs to a newer cluster ({newest}) than the rest of the directory, and may \
                 lack the earlier keys and users; {}",
                ways_out.join("; ")
            ));
        }
    }

    /// `None`: the cluster has never had a key, so it is no better choice.
    fn way_to_end_of(&mut self, earlier: &[Part]) -> Option<String> {
        if self.has_stayed_empty(earlier) {
            return None;
        }
        let way_out = match last_date_ms(earlier, &mut self.keyring).filter(|_| self.purpose == SearchPurpose::Restore)
        {
            Some(date_ms) => format!("--to {} restores the end of", exact_date(date_ms)),
            None => "raftkv verify shows the moments of".to_string(),
        };
        Some(format!("{way_out} the cluster {}", earlier[0].series))
    }

    /// Replays the chain only up to its first write. A cluster with users is not empty.
    fn has_stayed_empty(&mut self, chain: &[Part]) -> bool {
        let base =
            chain.iter().rfind(|part| part.is_base()).and_then(|part| OpenBase::open(part, &mut self.keyring).ok());
        let empty_base = base.filter(|base| RestorePoint::of_base(base).revision == Revision::ZERO);
        let Some(mut replay) = empty_base.and_then(|base| ChainReplay::begin(base, chain).ok()) else { return false };
        let stop = replay.run(Goal::Revision(Revision(1)), &mut self.keyring);
        matches!(stop, Ok(Stop::Short)) && replay.damage.is_empty() && replay.store.view().access().changes() == 0
    }

    fn look_into(&mut self, chain: &[Part]) -> Result<Sought, Refusal> {
        // A base of the wanted revision is later than its write. So it is only the second choice.
        let mut equal = Vec::new();
        let mut sought = Sought::BeginsLater;
        for part in chain.iter().rev().filter(|part| part.is_base()) {
            let Some(base) = self.open(part) else { continue };
            let point = RestorePoint::of_base(&base);
            let goal = self.goal;
            match goal {
                Goal::Revision(revision) if point.revision == revision => equal.push(part),
                Goal::Revision(revision) if point.revision > revision => self.note_later(part),
                Goal::Date(date_ms) if self.includes_later(&base, chain, date_ms) => self.note_later(part),
                _ => {
                    let Some(replay) = self.load(base, chain)? else { continue };
                    sought = self.replay(replay)?;
                    break;
                }
            }
        }
        while let Some(part) = equal.pop().filter(|_| !matches!(sought, Sought::Reached(_))) {
            let Some(base) = self.open(part) else { continue };
            if let Some(replay) = self.load(base, chain)? {
                sought = Sought::Reached(Box::new(replay));
            }
        }
        Ok(sought)
    }

    fn note_later(&mut self, base: &Part) {
        // After a nearer moment before the goal was found, older chains have no nearer one after it.
        if self.before.is_none() {
            self.later.push(base.clone());
        }
    }

    /// Whether `base` may include an entry after this date. The leader's clock can be ahead of the clock that has dated the base.
    fn includes_later(&mut self, base: &OpenBase, chain: &[Part], date_ms: u64) -> bool {
        if RestorePoint::of_base(base).date_ms > date_ms {
            return true;
        }
        let changes = chain.iter().find(|part| !part.is_base() && part.index == base.part.index);
        let reader = changes.and_then(|part| ChangesReader::open(&part.path, &mut self.keyring).ok());
        reader.is_some_and(|reader| reader.start.date_ms > date_ms)
    }

    fn open(&mut self, part: &Part) -> Option<OpenBase> {
        OpenBase::open(part, &mut self.keyring).map_err(|fault| self.faults.push(fault)).ok()
    }

    /// `None`: the base is damaged.
    fn load(&mut self, base: OpenBase, chain: &[Part]) -> Result<Option<ChainReplay>, Refusal> {
        match ChainReplay::begin(base, chain) {
            Err(refusal) if interrupt::has_come() => Err(refusal),
            loaded => Ok(loaded.map_err(|fault| self.faults.push(fault)).ok()),
        }
    }

    fn replay(&mut self, mut replay: ChainReplay) -> Result<Sought, Refusal> {
        let stop = replay.run(self.goal, &mut self.keyring)?;
        self.faults.extend(replay.damage.drain(..).map(|message| Refusal { code: "damaged", message }));
        let end = match stop {
            Stop::Reached => return Ok(Sought::Reached(Box::new(replay))),
            Stop::Short => replay.position.point,
            Stop::Diverged(checked) => checked,
        };
        self.before.get_or_insert(end);
        Ok(Sought::EndsEarlier)
    }

    /// Says how to get `end`, the last moment before the goal.
    fn advice(&self, end: RestorePoint, catalog: &Catalog) -> String {
        let has_newest_base = catalog.chains().next_back().is_some_and(|chain| chain.iter().any(Part::is_base));
        let has_one_cluster = catalog.parts.iter().all(|part| part.series == catalog.parts[0].series);
        match self.purpose {
            SearchPurpose::Keys => "to take it, name its revision".to_string(),
            SearchPurpose::Restore if !has_one_cluster && self.later.is_empty() => {
                "choose the cluster first: raftkv verify shows the moments of each".to_string()
            }
            SearchPurpose::Restore if has_newest_base && self.faults.is_empty() && self.later.is_empty() => {
                "to take it, leave out --to".to_string()
            }
            SearchPurpose::Restore => format!(
                "--to {} takes revision {}, but lacks all later changes, also of users and authentication",
                exact_date(end.date_ms),
                end.revision
            ),
        }
    }

    /// Names the nearest moments.
    fn refusal(mut self, directory: &Path, catalog: &Catalog) -> Refusal {
        let after = self.later.iter().rev().find_map(|part| {
            let mut base = OpenBase::open(part, &mut self.keyring).ok()?;
            base.check().ok().map(|()| RestorePoint::of_base(&base))
        });
        let nearest = match (self.before, after) {
            (Some(before), Some(after)) if self.purpose == SearchPurpose::Restore => {
                format!("the nearest moments are {before} and {after}; {}", self.advice(before, catalog))
            }
            (Some(before), Some(after)) => format!("the nearest moments are {before} and {after}"),
            (Some(before), None) => {
                self.warn_about_newer_cluster(catalog);
                format!("the latest moment is {before}; {}", self.advice(before, catalog))
            }
            (None, Some(after)) => format!("the earliest moment is {after}"),
            // No base can be read. All files then have the same fault, such as a wrong key.
            (None, None) if !self.faults.is_empty() => return self.faults.swap_remove(0),
            (None, None) => "raftkv verify shows its damage".to_string(),
        };
        self.faults.iter().for_each(|fault| complain(&fault.message));
        let wanted = match self.goal {
            Goal::Revision(revision) => format!("revision {revision}"),
            Goal::Date(date_ms) => local_date(date_ms),
            Goal::Base(_) | Goal::End => "its end, because damage hides the latest changes".to_string(),
        };
        Refusal {
            code: "no_such_moment",
            message: format!("{} can't restore {wanted}; {nearest}", directory.display()),
        }
    }
}
