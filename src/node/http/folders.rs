//! `/v1/folder` and `/v1/databases`: the keys as folders that end with `/`, and Redis's databases.
//!
//! A listing has three steps. Its cost follows the number of entries, whatever the number of keys below them.
//!
//! 1. A read checks the right to the range, and makes this node catch up.
//! 2. The handler finds the names in this node's state, with one search in the tree for each name.
//! 3. One routine reads the counts, sizes and TTLs. The leader runs it, because TTLs need the cluster time.
//!
//! With `previews`, a further routine reads the small values. A transaction could read them too, but it would enter the log.

use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use raftkv_api::access::{Home, Identity, Permission, Right};
use raftkv_api::redis::DATABASES;
use raftkv_api::{Error, ErrorCode, Instruction, InstructionResult, KeyRange, Order, Outcome, Scan, check_key};
use raftkv_base::Revision;
use raftkv_kv::View;
use raftkv_redis::{RESERVED, Scope, database_of};
use serde_json::{Value, json};

use super::port::Site;
use super::query::Query;
use super::request::HttpRequest;
use super::response::{HttpError, HttpResponse};
use super::routes::{Handled, ask, respond, run_routine, unexpected};
use super::user::{has_right, with_identity};
use raftkv_json::bytes_json;

const PAGE_ENTRIES: u64 = 100;
/// Consensus can't apply entries during the search.
const PAGE_ENTRIES_MAX: u64 = 200;
/// The routine has each name four times, and must fit the limit of a transaction.
const PAGE_NAME_BYTES_MAX: usize = 128 * 1024;
/// A routine reads only whole values, so larger values get no preview.
const PREVIEWED_VALUE_BYTES_MAX: u64 = 32 * 1024;
/// Only this many keys of a page get a preview, so that their values fit the answer to one routine.
const PREVIEWS_MAX: usize = 20;
const PREVIEW_BYTES_MAX: usize = 1024;

#[derive(Debug, PartialEq, Eq)]
enum FolderEntry {
    Key(Bytes),
    Folder { prefix: Bytes, database: Option<u8> },
}

struct FolderQuery {
    prefix: Bytes,
    range: KeyRange,
    limit: u64,
    detail: Detail,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    Metadata,
    /// Also the start of each small value.
    Previews,
}

#[derive(Default)]
struct FolderPage {
    entries: Vec<FolderEntry>,
    /// The address of the next page.
    next: Option<String>,
}

pub fn list(request: &HttpRequest) -> Handled {
    let query = Query::parse(&request.query, &["prefix", "from", "limit", "key", "previews"])?;
    if let Some(key) = query.bytes("key") {
        Query::parse(&request.query, &["key"])?;
        check_key(&key)?;
        return describe(FolderPage { entries: vec![FolderEntry::Key(key)], next: None }, Detail::Metadata);
    }
    let limit = query.number("limit")?.unwrap_or(PAGE_ENTRIES);
    if !(1..=PAGE_ENTRIES_MAX).contains(&limit) {
        return Err(HttpError::bad(format!("limit is 1 to {PAGE_ENTRIES_MAX}")));
    }
    let prefix = query.bytes("prefix").unwrap_or_default();
    let range = KeyRange::prefix(&prefix).starting_at(&query.bytes("from").unwrap_or_default(), Order::Ascending);
    let detail = if query.flag("previews")? { Detail::Previews } else { Detail::Metadata };
    let folder = FolderQuery { prefix, range, limit, detail };
    run_routine(Instruction::RequireRead(folder.range.clone()), |confirmed, _| {
        with_identity(move |identity, site| describe(folder.read(&identity, confirmed.revision, site)?, folder.detail))
    })
}

impl FolderQuery {
    fn read(&self, identity: &Identity, confirmed: Revision, site: &Site) -> Result<FolderPage, Error> {
        let mut range = self.range.clone();
        identity.home.enter_range(&mut range);
        let needs = Instruction::RequireRead(range.clone());
        let search = |view: View<'_>| (view.revision() >= confirmed).then(|| self.search(view, range, &identity.home));
        let page = site.shared.served.read_intact(identity.caller, &needs, search).transpose()?.flatten();
        page.ok_or_else(|| Error::new(ErrorCode::Busy, "this node is catching up; try again, or ask another node"))
    }

    /// `range` has whole keys. The names of the page lack the home.
    fn search(&self, view: View<'_>, mut range: KeyRange, home: &Home) -> FolderPage {
        let mut page = FolderPage::default();
        let mut names = 0;
        let mut name_bytes = 0;
        while let Some(whole_key) = view.first_key_in(&range) {
            let mut key = Bytes::copy_from_slice(whole_key);
            home.leave_key(&mut key);
            names += 1;
            name_bytes += whole_key.len();
            if names > self.limit || name_bytes > PAGE_NAME_BYTES_MAX {
                let [prefix, from] = [&self.prefix, &key].map(|bytes| percent_encode(bytes, NON_ALPHANUMERIC));
                let previews = if self.detail == Detail::Previews { "&previews" } else { "" };
                page.next = Some(format!("/v1/folder?prefix={prefix}&limit={}&from={from}{previews}", self.limit));
                break;
            }
            let entry = FolderEntry::new(&key, self.prefix.len());
            let covered = match &entry {
                FolderEntry::Folder { prefix, .. } => KeyRange::prefix(prefix),
                FolderEntry::Key(key) => KeyRange::key(key),
            };
            range.start = covered.end.expect("a key has a successor, and a folder ends with a slash");
            home.enter_key(&mut range.start);
            // The empty key is the home itself, which its user can't name.
            let is_marker_key_of_redis = database_of(whole_key).is_none();
            if !key.is_empty() && !is_marker_key_of_redis {
                page.entries.push(entry);
            }
        }
        page
    }
}

impl FolderEntry {
    /// The entry that shows `key` in the listing of its first `prefix_bytes`. The slash before the number of a Redis
    /// database ends no folder. This holds whatever follows that slash, or else two folders would overlap.
    fn new(key: &Bytes, prefix_bytes: usize) -> FolderEntry {
        let rest = &key[prefix_bytes..];
        let precedes_database =
            |at: usize| rest[..at].strip_suffix(b"redis").is_some_and(|start| start.ends_with(&RESERVED));
        let Some(slash) = (0..rest.len()).find(|&at| rest[at] == b'/' && !precedes_database(at)) else {
            return FolderEntry::Key(key.clone());
        };
        let name = &rest[..=slash];
        let reserved = name.windows(RESERVED.len()).rposition(|window| window == RESERVED);
        let database =
            reserved.and_then(|at| database_of(&name[at..])).map(|(number, _)| number).filter(|number| *number > 0);
        FolderEntry::Folder { prefix: key.slice(..=prefix_bytes + slash), database }
    }

    fn instruction(&self) -> Instruction {
        match self {
            FolderEntry::Folder { prefix, .. } => Instruction::Count(KeyRange::prefix(prefix)),
            FolderEntry::Key(key) => Instruction::all(vec![
                Instruction::Scan { scan: Box::new(Scan::keys(KeyRange::key(key))), at: None },
                Instruction::Length(key.clone()),
                Instruction::TimeLeft(key.clone()),
            ]),
        }
    }

    /// `None`: the entry no longer exists.
    fn json(&self, result: &InstructionResult) -> Option<Value> {
        use InstructionResult::{Branch, Number, Page};
        match (self, result) {
            (FolderEntry::Folder { prefix, database }, Number(keys @ 1..)) => {
                let mut object = json!({ "folder": bytes_json(prefix), "keys": keys });
                if let Some(database) = database {
                    object["database"] = json!(database);
                }
                Some(object)
            }
            (FolderEntry::Key(key), Branch { results, .. }) => {
                let [Page { page, leases }, Number(value_bytes), Number(ttl_ms)] = &results[..] else { return None };
                let ((_, found), lease) = page.pairs.first().zip(leases.first())?;
                Some(json!({
                    "key": bytes_json(key),
                    "value_bytes": value_bytes,
                    "mod_revision": found.mod_revision.0,
                    "ttl_ms": u64::try_from(*ttl_ms).ok(),
                    "lease": lease.map(|id| id.to_string()),
                }))
            }
            _ => None,
        }
    }
}

fn describe(FolderPage { entries, next }: FolderPage, detail: Detail) -> Handled {
    run_routine(Instruction::all(entries.iter().map(FolderEntry::instruction).collect()), move |result, _| {
        let InstructionResult::Branch { results, .. } = result.returned else { return unexpected() };
        let mut objects = Vec::new();
        let mut small_keys = Vec::new();
        for (entry, result) in entries.iter().zip(&results) {
            let Some(object) = entry.json(result) else { continue };
            let is_small = object["value_bytes"].as_u64().is_some_and(|bytes| bytes <= PREVIEWED_VALUE_BYTES_MAX);
            if let FolderEntry::Key(key) = entry
                && is_small
                && small_keys.len() < PREVIEWS_MAX
            {
                small_keys.push((objects.len(), key.clone()));
            }
            objects.push(object);
        }
        let listing = json!({ "entries": objects, "next": next, "revision": result.revision.0 });
        if detail == Detail::Metadata || small_keys.is_empty() {
            return respond(HttpResponse::json(200, &listing));
        }
        add_previews(listing, small_keys)
    })
}

/// Each of the `keys` has the position of its entry. The read fails if the values have grown much meanwhile. The listing is
/// still right then, so it only lacks its previews.
fn add_previews(mut listing: Value, keys: Vec<(usize, Bytes)>) -> Handled {
    let gets = Instruction::all(keys.iter().map(|(_, key)| Instruction::Get(key.clone())).collect());
    ask(gets.into(), move |answer, _| {
        if let Ok(Outcome::Routine(result)) = answer
            && let InstructionResult::Branch { results, .. } = &result.returned
        {
            for ((position, _), result) in keys.iter().zip(results) {
                if let InstructionResult::Value(value) = result {
                    listing["entries"][*position]["preview"] = bytes_json(preview_of(value));
                }
            }
        }
        respond(HttpResponse::json(200, &listing))
    })
}

/// Cuts no character in two, because the text would then appear in hexadecimal.
fn preview_of(value: &[u8]) -> &[u8] {
    let start = &value[..value.len().min(PREVIEW_BYTES_MAX)];
    match str::from_utf8(start) {
        Err(error) if error.error_len().is_none() && start.len() < value.len() => &start[..error.valid_up_to()],
        _ => start,
    }
}

pub fn databases(request: &HttpRequest) -> Handled {
    Query::parse(&request.query, &[])?;
    with_identity(|identity, site| {
        let readable = readable_databases(&identity, site);
        let counts = readable.iter().map(|(_, range)| Instruction::Count(range.clone())).collect();
        run_routine(Instruction::all(counts), move |result, _| {
            let InstructionResult::Branch { results, .. } = result.returned else { return unexpected() };
            let databases = readable.iter().zip(results).filter_map(|((database, range), count)| {
                let InstructionResult::Number(keys @ 1..) = count else { return None };
                Some(json!({ "database": database, "prefix": bytes_json(&range.start), "keys": keys }))
            });
            respond(HttpResponse::json(200, &json!({ "databases": databases.collect::<Value>() })))
        })
    })
}

/// The ranges lack the user's home.
fn readable_databases(Identity { caller, home, .. }: &Identity, site: &Site) -> Vec<(u8, KeyRange)> {
    let access = site.shared.served.access();
    let key_prefix = if home.is_none() { Home(access.redis_prefix().clone()) } else { Home::default() };
    let readable = (0..DATABASES).filter_map(|database| {
        let mut range = Scope::range_of(database, true);
        key_prefix.enter_range(&mut range);
        let mut whole = range.clone();
        home.enter_range(&mut whole);
        has_right(&access, *caller, Right::Range(Permission::Read, &whole)).then_some((database, range))
    });
    readable.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_of_a_text_ends_after_a_whole_character() {
        assert_eq!(str::from_utf8(preview_of("€".repeat(1000).as_bytes())), Ok(&*"€".repeat(PREVIEW_BYTES_MAX / 3)));
        assert_eq!(preview_of(b"a\xe2\x82"), b"a\xe2\x82");
        assert_eq!(preview_of(&[0xff; 2000]).len(), PREVIEW_BYTES_MAX);
    }
}
