//! `/v1/watch`: a watch as server-sent events. Pure.
//!
//! The `id` of the stream is the last complete revision. A browser sends it back after a broken connection.
//!
//! A browser's `EventSource` connects again after the end of a stream, but gives up after any other status than 200. So
//! it gets a transient error as a stream that ends at once.

use std::fmt::Write;
use std::time::Duration;

use bytes::BytesMut;
use raftkv_api as api;
use raftkv_api::{CapacityLimit, ChangePage, ErrorCode, KeyRange, Order, Outcome, PageForm, Watch, WatchCursor};
use raftkv_base::Revision;
use raftkv_etcd::CallShape;
use raftkv_net::PortState;

use super::port::Site;
use super::query::{self, Query};
use super::request::HttpRequest;
use super::response::{HttpError, HttpResponse};
use super::routes::{Handled, HttpStep, ask, respond, unexpected};
use raftkv_json::change_json;

/// Each poll ends with an `id`, which also keeps proxies from closing a quiet stream.
const POLL_WAIT: Duration = Duration::from_secs(10);

const EVENT_STREAM: &str = "text/event-stream";

/// A watch before its first page. The head waits for that page, so that an error at the start can get its own status.
struct StartingWatch {
    is_event_source: bool,
    last_id: Option<u64>,
}

impl StartingWatch {
    fn refuse(&self, error: HttpError) -> Handled {
        if !self.is_event_source || !error.is_transient() {
            return Err(error);
        }
        // By the standard, an event without an id makes a new connection forget the last id.
        let id = self.last_id.map(|id| format!("id: {id}\n")).unwrap_or_default();
        respond(HttpResponse::new(200, EVENT_STREAM, id + &end_event(&error)))
    }
}

fn end_event(error: &HttpError) -> String {
    format!("event: end\ndata: {}\n\n", error.json())
}

/// Refuses a long-lived call if such calls already take most connections. Otherwise they could take all, and health
/// probes would fail. Watches have the lower limit, so that they leave connections for keep-alives and locks.
pub fn check_long_lived_limit(shape: CallShape, port: &PortState, site: &Site) -> Result<(), api::Error> {
    let (call, parts) = if matches!(shape, CallShape::Dialogue | CallShape::Blocking) {
        ("keep-alive or lock", 64)
    } else {
        ("watch", 8)
    };
    if shape == CallShape::Watch && port.memory.are_requests_full() {
        site.shared.refusals.count(CapacityLimit::Buffers);
        let why = "open calls take the memory of the HTTP port; ask another node, or give this node more memory";
        return Err(api::Error::new(ErrorCode::Busy, why));
    }
    if site.connections_max.is_none_or(|slots| port.long_lived_connections < slots - slots / parts) {
        return Ok(());
    }
    site.shared.refusals.count(CapacityLimit::HttpWatches);
    let way_out = "ask another node, or raise --http-connections-max and the limit on open files";
    Err(api::Error::new(ErrorCode::Busy, format!("this port has no room for a further {call}; {way_out}")))
}

pub fn stream_head(content_type: &str) -> HttpResponse {
    HttpResponse::without_body(200).with("Content-Type", content_type).with("X-Accel-Buffering", "no")
}

pub fn watch(request: &HttpRequest, port: &PortState, site: &Site) -> Handled {
    let query = Query::parse(&request.query, &["prefix", "key", "start", "before", "from", "previous"])?;
    let mut range = match (query.bytes("key"), query.bytes("prefix")) {
        (Some(key), None) => api::check_key(&key).map(|()| KeyRange::key(key))?,
        (None, prefix) => KeyRange::prefix(prefix.unwrap_or_default()),
        (Some(_), Some(_)) => return Err(HttpError::bad("a watch has either a key or a prefix")),
    };
    range = query.bytes("start").iter().fold(range, |range, key| range.starting_at(key, Order::Ascending));
    range = query.bytes("before").iter().fold(range, |range, key| range.before(key, Order::Ascending));
    let last = request.header("last-event-id").map(|id| query::number("Last-Event-ID", id)).transpose()?;
    let from = last.map(|last| last + 1).or(query.number("from")?).map(Revision);
    let cursor = WatchCursor::new(Watch::new(range, from, query.flag("previous")?));
    let is_event_source =
        request.header("accept").is_some_and(|types| types.to_ascii_lowercase().contains(EVENT_STREAM));
    let opening = StartingWatch { is_event_source, last_id: last };
    match check_long_lived_limit(CallShape::Watch, port, site) {
        Ok(()) => poll(cursor, Some(opening)),
        Err(error) => opening.refuse(error.into()),
    }
}

fn poll(mut cursor: WatchCursor, opening: Option<StartingWatch>) -> Handled {
    ask(cursor.request(POLL_WAIT), move |outcome, _| match outcome {
        Ok(Outcome::Changes { revision, page }) => {
            let mut out = BytesMut::new();
            let head = opening.map(|_| Box::new(stream_head(EVENT_STREAM)));
            let encode = |out: &mut BytesMut| write_events(&page, out).expect("the buffer grows");
            page.write_as(PageForm::ServerSentEvents, &mut out, encode);
            cursor.advance(revision, &page);
            Ok(HttpStep::Stream { head, part: out.into(), next: Some(Box::new(poll(cursor, None)?)) })
        }
        Ok(_) => unexpected(),
        Err(error) => match opening {
            Some(opening) => opening.refuse(error.into()),
            None if cursor.survive(&error) => poll(cursor, None),
            None => Ok(HttpStep::Stream { head: None, part: end_event(&error.into()).into(), next: None }),
        },
    })
}

fn write_events(ChangePage { changes, next, .. }: &ChangePage, out: &mut BytesMut) -> std::fmt::Result {
    for (at, change) in changes.iter().enumerate() {
        let more = changes.get(at + 1).map_or(*next, |following| following.revision) == change.revision;
        if !more {
            writeln!(out, "id: {}", change.revision)?;
        }
        writeln!(out, "data: {}\n", change_json(change, more))?;
    }
    if changes.is_empty() { writeln!(out, "id: {}\n", next.prev()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use raftkv_api::Change;

    use super::*;

    #[test]
    fn a_revision_gets_its_id_only_on_the_page_with_its_last_change() {
        let change = Change::new(Revision(7), "a".into(), None, None);
        for (next, more) in [(7, true), (8, false)] {
            let mut out = BytesMut::new();
            write_events(&ChangePage::new(vec![change.clone()], Revision(next), "".into()), &mut out).unwrap();
            let events = str::from_utf8(&out).unwrap();
            assert_eq!((events.contains(r#""more":true"#), events.starts_with("id: 7\n")), (more, !more), "{events}");
        }
    }
}
