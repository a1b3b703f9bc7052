//! Queries about the past and their answers as bytes. `packing` describes the single values.
//!
//! ```text
//! query       | 0 versions | key | option: revision |      | 1 revision at | date |
//!             | 2 differences | range | option: revision | option: revision |
//! answer      | 0 | list of versions | option: revision |      | 1 | dated revision |
//!             | 2 | list of: key, option: state, option: state | option: next key | cluster time |
//! version     | revision | option: date | author | option: value |
//! author      | 0 unknown, 1 anonymous, 3 removed user, 4 rescue, 5 expiry |      | 2 | name |
//! dated revision   | 0 | revision |      | 1 ambiguous | revision | revision |      | 2 too old | option: date |
//! state       | value | 0 never |      | value | 1 | deadline |      | value | 2 | lease |
//! ```

use raftkv_base::limits::SCAN_VISITS_MAX;
use raftkv_base::{LeaseId, Revision};

use super::{
    Author, DatedRevision, Difference, DifferencePage, KeyState, KeyVersion, PastAnswer, PastExpiry, PastQuery,
    VersionPage,
};
use crate::Value;
use crate::encoding::packing::{Pack, Unpacker};

impl Author {
    fn pack<'o>(&self, out: &'o mut Vec<u8>) -> &'o mut Vec<u8> {
        match self {
            Author::Unknown => out.tag(0),
            Author::Anonymous => out.tag(1),
            Author::User(name) => out.tag(2).sized(name.as_bytes()),
            Author::RemovedUser => out.tag(3),
            Author::Rescue => out.tag(4),
            Author::Expiry => out.tag(5),
        }
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<Author> {
        Some(match from.tag()? {
            0 => Author::Unknown,
            1 => Author::Anonymous,
            2 => Author::User(str::from_utf8(from.sized()?).ok()?.to_string()),
            3 => Author::RemovedUser,
            4 => Author::Rescue,
            5 => Author::Expiry,
            _ => return None,
        })
    }
}

impl KeyState {
    pub fn pack<'o>(out: &'o mut Vec<u8>, state: &KeyState) -> &'o mut Vec<u8> {
        out.sized(&state.value);
        match state.expiry {
            PastExpiry::Never => out.tag(0),
            PastExpiry::DeadlineMs(ms) => out.tag(1).number(ms),
            PastExpiry::Lease(id) => out.tag(2).number(id.0),
        }
    }

    pub fn unpack(from: &mut Unpacker<'_>) -> Option<KeyState> {
        let value = from.sized()?.into();
        let expiry = match from.tag()? {
            0 => PastExpiry::Never,
            1 => PastExpiry::DeadlineMs(from.number()?),
            2 => PastExpiry::Lease(LeaseId(from.number()?)),
            _ => return None,
        };
        Some(KeyState { value, expiry })
    }
}

fn pack_revision(out: &mut Vec<u8>, revision: Revision) -> &mut Vec<u8> {
    out.number(revision.0)
}

impl PastQuery {
    pub(crate) fn pack<'o>(&self, out: &'o mut Vec<u8>) -> &'o mut Vec<u8> {
        match self {
            PastQuery::Versions { key, until } => out.tag(0).sized(key).option(*until, pack_revision),
            PastQuery::RevisionAt { date_ms } => out.tag(1).number(*date_ms),
            PastQuery::Differences { range, from, to } => {
                out.tag(2).range(range).option(*from, pack_revision).option(*to, pack_revision)
            }
        }
    }

    pub(crate) fn unpack(from: &mut Unpacker<'_>) -> Option<PastQuery> {
        Some(match from.tag()? {
            0 => PastQuery::Versions { key: from.bytes()?, until: from.option(Unpacker::revision)? },
            1 => PastQuery::RevisionAt { date_ms: from.number()? },
            2 => PastQuery::Differences {
                range: from.range()?,
                from: from.option(Unpacker::revision)?,
                to: from.option(Unpacker::revision)?,
            },
            _ => return None,
        })
    }
}

impl PastAnswer {
    pub(crate) fn pack<'o>(&self, out: &'o mut Vec<u8>) -> &'o mut Vec<u8> {
        match self {
            PastAnswer::Versions(page) => {
                out.tag(0).list(&page.versions, pack_version).option(page.next, pack_revision)
            }
            PastAnswer::Revision(dated) => pack_dated(out.tag(1), *dated),
            PastAnswer::Differences(page) => {
                out.tag(2).list(&page.differences, pack_difference);
                out.option(page.next.as_deref(), Pack::sized).number(page.cluster_time_ms)
            }
        }
    }

    pub(crate) fn unpack(from: &mut Unpacker<'_>) -> Option<PastAnswer> {
        Some(match from.tag()? {
            0 => PastAnswer::Versions(VersionPage {
                versions: from.list(SCAN_VISITS_MAX, unpack_version)?,
                next: from.option(Unpacker::revision)?,
            }),
            1 => PastAnswer::Revision(unpack_dated(from)?),
            2 => PastAnswer::Differences(DifferencePage {
                differences: from.list(SCAN_VISITS_MAX, unpack_difference)?,
                next: from.option(Unpacker::bytes)?,
                cluster_time_ms: from.number()?,
            }),
            _ => return None,
        })
    }
}

fn pack_version<'o>(out: &'o mut Vec<u8>, version: &KeyVersion) -> &'o mut Vec<u8> {
    out.number(version.revision.0).option(version.date_ms, Pack::number);
    version.author.pack(out).option(version.value.as_deref(), Pack::sized)
}

fn unpack_version(from: &mut Unpacker<'_>) -> Option<KeyVersion> {
    Some(KeyVersion {
        revision: from.revision()?,
        date_ms: from.option(Unpacker::number)?,
        author: Author::unpack(from)?,
        value: from.option(|from| from.sized().map(Value::from))?,
    })
}

fn pack_dated(out: &mut Vec<u8>, dated: DatedRevision) -> &mut Vec<u8> {
    match dated {
        DatedRevision::Found(revision) => out.tag(0).number(revision.0),
        DatedRevision::Ambiguous { first, last } => out.tag(1).number(first.0).number(last.0),
        DatedRevision::TooOld { oldest_date_ms } => out.tag(2).option(oldest_date_ms, Pack::number),
    }
}

fn unpack_dated(from: &mut Unpacker<'_>) -> Option<DatedRevision> {
    Some(match from.tag()? {
        0 => DatedRevision::Found(from.revision()?),
        1 => DatedRevision::Ambiguous { first: from.revision()?, last: from.revision()? },
        2 => DatedRevision::TooOld { oldest_date_ms: from.option(Unpacker::number)? },
        _ => return None,
    })
}

fn pack_difference<'o>(out: &'o mut Vec<u8>, Difference { key, old, new }: &Difference) -> &'o mut Vec<u8> {
    out.sized(key).option(old.as_ref(), KeyState::pack).option(new.as_ref(), KeyState::pack)
}

fn unpack_difference(from: &mut Unpacker<'_>) -> Option<Difference> {
    Some(Difference { key: from.bytes()?, old: from.option(KeyState::unpack)?, new: from.option(KeyState::unpack)? })
}
