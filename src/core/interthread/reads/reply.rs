//! Builds the reply to a read from the state at one revision. Pure. Consensus calls it, and so do the threads that
//! read by lease.

use raftkv_api::{Error, ErrorCode, KeyRange, Leader, Order, Outcome, Reply, Request, Scan};
use raftkv_base::limits::{FRAME_BYTES_MAX, RESULT_KEYS_MAX};
use raftkv_base::{Revision, lowered};

use super::Permit;
use super::refusals::{check_watch_start, revision_error, routine_outcome};

/// The bytes of a frame that are reserved for everything except the keys of a listing.
const FRAME_SLACK_BYTES: usize = 4 * 1024;

pub fn reply(permit: &Permit<'_, Request>, leader: Option<Leader>) -> Reply {
    Reply { result: read(permit), leader }
}

fn read(permit: &Permit<'_, Request>) -> Result<Outcome, Error> {
    let view = permit.view();
    match permit.read() {
        Request::Get { key, revision } => get(view, key, *revision),
        Request::GetAt { key, revision } => {
            view.check_revision(*revision).map_err(revision_error)?;
            get(view, key, Some(*revision))
        }
        Request::Scan { scan, revision } => {
            let revision = revision.unwrap_or(view.revision());
            Ok(Outcome::Scanned { revision, page: Box::new(view.scan(scan, revision).map_err(revision_error)?) })
        }
        Request::List { prefix, after, limit, revision } => match revision.filter(|at| *at != view.revision()) {
            None => list(view, prefix, after.as_deref(), *limit),
            Some(at) => {
                let mut range = KeyRange::prefix(prefix);
                if let Some(key) = after {
                    range = range.after(key, Order::Ascending);
                }
                list_past(view, &Scan::keys(range).limit(*limit as u64), at)
            }
        },
        // The time 0 does no harm, because a routine that needs the cluster time does not come here. Consensus answers
        // it.
        Request::Routine(routine) => routine_outcome(view.read_routine(routine, 0, permit.listed_owner())),
        Request::Changes(poll) => {
            if !poll.is_for_etcd() {
                check_watch_start(&poll.watch, view.revision())?;
            }
            let page = view.changes(poll, &mut 0).map_err(revision_error)?;
            Ok(Outcome::Changes { revision: view.revision(), page: Box::new(page) })
        }
        _ => unreachable!("writes go through the log, and the other requests read no key"),
    }
}

fn get(view: raftkv_kv::View<'_>, key: &[u8], at: Option<Revision>) -> Result<Outcome, Error> {
    let found = view.get_at(key, at).map_err(revision_error)?.map(|record| record.found());
    Ok(Outcome::Value { revision: at.unwrap_or(view.revision()), found })
}

fn list(view: raftkv_kv::View<'_>, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Result<Outcome, Error> {
    let keys_max = if limit == 0 { RESULT_KEYS_MAX } else { limit.min(RESULT_KEYS_MAX) };
    let raftkv_kv::KeyPage { revision, keys, more } =
        view.list(prefix, after, keys_max, lowered!("listing_bytes_max", FRAME_BYTES_MAX - FRAME_SLACK_BYTES));
    if more && limit == 0 {
        let message =
            format!("the listing exceeds the frame limit of {FRAME_BYTES_MAX} bytes; ask for pages with a limit");
        return Err(Error::new(ErrorCode::ResultTooLarge, message));
    }
    Ok(Outcome::Keys { revision, keys, more })
}

/// Lists the keys of a past revision. The client of a listing continues after the last key of a page. So an empty page
/// that is not the last one is an error here, unlike in a scan.
fn list_past(view: raftkv_kv::View<'_>, scan: &Scan, revision: Revision) -> Result<Outcome, Error> {
    let page = view.scan(scan, revision).map_err(revision_error)?;
    let more = page.next.is_some();
    if more && (scan.limit == 0 || page.count == 0) {
        let message = format!("one answer can't cover the keys of the past revision {revision}; ask with a scan");
        return Err(Error::new(ErrorCode::ResultTooLarge, message));
    }
    Ok(Outcome::Keys { revision, keys: page.pairs.into_iter().map(|(key, _)| key).collect(), more })
}
