//! Random queries about the past and about the log, and their answers.

use std::time::Duration;

use raftkv_base::{ClusterId, Entry, EntryId, EntryKind, LeaseId, LogIndex, Random, Term};

use super::data::range;
use super::{bytes, flag, maybe, number, one_of, revision, several, text};
use crate::history::past::{
    Author, DatedRevision, Difference, DifferencePage, KeyState, KeyVersion, PastAnswer, PastExpiry, PastQuery,
    VersionPage,
};
use crate::{LogPage, LogPoll};

fn entry_id(random: &mut Random) -> EntryId {
    EntryId { index: LogIndex(random.below(1 << 40)), term: Term(random.below(1 << 20)) }
}

pub fn log_poll(random: &mut Random) -> LogPoll {
    LogPoll { after: entry_id(random), lag: Duration::from_millis(number(random)), is_last: random.below(2) == 0 }
}

pub fn log_page(random: &mut Random) -> LogPage {
    let entry = |random: &mut Random| {
        let EntryId { index, term } = entry_id(random);
        Entry { index, term, kind: one_of([EntryKind::Noop, EntryKind::Commands], random), data: bytes(random, 0) }
    };
    LogPage {
        cluster: ClusterId(u128::from(random.next()) << 40),
        entries: several(random, entry),
        applied: entry_id(random).index,
        revision: revision(random),
        digest: random.next(),
        date_ms: number(random),
        is_gone: flag(random),
        after_checksum: maybe(random, |random| random.next() as u32),
    }
}

pub fn past_query(random: &mut Random) -> PastQuery {
    match random.below(3) {
        0 => PastQuery::Versions { key: bytes(random, 1), until: maybe(random, revision) },
        1 => PastQuery::RevisionAt { date_ms: number(random) },
        _ => {
            PastQuery::Differences { range: range(random), from: maybe(random, revision), to: maybe(random, revision) }
        }
    }
}

pub fn past_answer(random: &mut Random) -> PastAnswer {
    match random.below(3) {
        0 => PastAnswer::Versions(VersionPage { versions: several(random, version), next: maybe(random, revision) }),
        1 => {
            let (first, last, oldest_date_ms) = (revision(random), revision(random), maybe(random, number));
            let found = [
                DatedRevision::Found(first),
                DatedRevision::Ambiguous { first, last },
                DatedRevision::TooOld { oldest_date_ms },
            ];
            PastAnswer::Revision(one_of(found, random))
        }
        _ => PastAnswer::Differences(DifferencePage {
            differences: several(random, difference),
            next: maybe(random, |random| bytes(random, 1)),
            cluster_time_ms: number(random),
        }),
    }
}

fn version(random: &mut Random) -> KeyVersion {
    use Author::*;
    KeyVersion {
        revision: revision(random),
        date_ms: maybe(random, number),
        author: one_of([Unknown, Anonymous, User(text(random)), RemovedUser, Rescue, Expiry], random),
        value: maybe(random, |random| bytes(random, 0)[..].into()),
    }
}

fn difference(random: &mut Random) -> Difference {
    let state = |random: &mut Random| {
        let expiry =
            [PastExpiry::Never, PastExpiry::DeadlineMs(number(random)), PastExpiry::Lease(LeaseId(number(random)))];
        KeyState { value: bytes(random, 0)[..].into(), expiry: one_of(expiry, random) }
    };
    Difference { key: bytes(random, 1), old: maybe(random, state), new: maybe(random, state) }
}
