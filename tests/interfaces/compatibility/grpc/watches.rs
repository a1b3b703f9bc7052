//! The service Watch.

use raftkv_etcd::messages::mvccpb::Event;
use raftkv_etcd::messages::mvccpb::event::EventType;

use super::*;
use crate::common::eventually;

const PROGRESS: WatchRequest =
    WatchRequest { request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})) };

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().unwrap().mod_revision
}

/// Returns the events before the next progress message, and the revision of that message.
fn until_progress(client: &mut GrpcClient, stream: u32) -> (Vec<Event>, i64) {
    let mut events = Vec::new();
    loop {
        let answer: WatchResponse = client.receive(stream);
        assert!(!answer.canceled, "{answer:?}");
        if answer.watch_id == -1 {
            assert_eq!(answer.events, []);
            return (events, revision(&answer.header));
        }
        events.extend(answer.events);
    }
}

#[test]
fn a_large_delete_has_one_revision_and_is_split_only_into_fragments() {
    const KEYS: usize = 12_800;
    let (_site, mut client) = single_node();
    let value = "v".repeat(200);
    let filled = client.fill("k", KEYS, &value);
    let watch = |fragment| WatchCreateRequest { prev_kv: true, fragment, ..watch_of(range_below("k")) };
    let (whole, fragmented) = (client.watch(watch(false)), client.watch(watch(true)));
    let answer = client.delete(range_below("k"));
    assert_eq!((answer.deleted, revision(&answer.header)), (KEYS as i64, filled + 1));
    assert_eq!(client.range(range_below("k")).count, 0);

    let message: WatchResponse = client.receive(whole);
    assert_eq!((message.events.len(), message.fragment), (KEYS, false));
    for (number, event) in message.events.iter().enumerate() {
        assert_eq!((event.r#type(), revision_of(event)), (EventType::Delete, filled + 1));
        let previous = event.prev_kv.as_ref().unwrap();
        assert!(previous.key == numbered_key("k", number) && previous.value == value, "{event:?}");
    }

    let mut fragments: Vec<WatchResponse> = vec![client.receive(fragmented)];
    while fragments.last().unwrap().fragment {
        fragments.push(client.receive(fragmented));
    }
    assert!(fragments.len() > 1);
    assert!(fragments.iter().flat_map(|fragment| &fragment.events).eq(&message.events));
}

#[test]
fn progress_comes_on_an_idle_store_and_after_all_earlier_events() {
    let (_site, mut client) = single_node();
    let idle = client.watch(watch_of(range_of("quiet")));
    client.send(idle, &PROGRESS);
    assert_eq!(until_progress(&mut client, idle), (Vec::new(), 1));

    let filled = client.fill("k", 5000, "v");
    let lagging = client.open(WATCH);
    let from_start = WatchCreateRequest { start_revision: 1, ..watch_of(range_below("k")) };
    client.send_all(lagging, &[create(from_start), PROGRESS]);
    let (events, progress) = until_progress(&mut client, lagging);
    assert_eq!((events.len(), progress), (5000, filled));

    for _ in 0..2 {
        client.send(idle, &PROGRESS);
        assert_eq!(until_progress(&mut client, idle), (Vec::new(), filled));
    }
}

/// A node that knows no leader can't confirm its revision. So a round counts only if no election has disturbed it.
#[test]
fn progress_reaches_the_header_of_another_member() {
    let site = Site::prepare(3).start(LONG_TIMEOUT);
    let mut clients = [1, 2, 3].map(|node| GrpcClient::to(&site.http(node)));
    for (writer, watcher) in [(0, 1), (1, 2), (2, 0), (1, 0), (2, 1), (0, 2)].repeat(3) {
        eventually("a round has no election", || {
            let Ok(before) = clients[watcher].try_call::<RangeResponse>(RANGE, &range_of("a")) else { return false };
            let stream = clients[watcher].watch(watch_of(range_of("quiet")));
            let Ok(put) = clients[writer].try_call::<PutResponse>(PUT, &put_of("a", "v")) else { return false };
            clients[watcher].send(stream, &PROGRESS);
            let Ok(progress) = clients[watcher].try_receive::<WatchResponse>(stream) else { return false };
            clients[watcher].cancel(stream);
            let Ok(after) = clients[watcher].try_call::<RangeResponse>(RANGE, &range_of("a")) else { return false };
            let is_calm = before.header.unwrap().raft_term == after.header.unwrap().raft_term;
            assert!(!is_calm || revision(&progress.header) >= revision(&put.header), "{progress:?} after {put:?}");
            is_calm
        });
    }
}

#[test]
fn a_watch_gets_the_delete_at_the_revision_of_a_compaction() {
    let (_site, mut client) = single_node();
    client.put("a", "v");
    let deleted = revision(&client.delete(range_of("a")).header);
    client.put("b", "v");
    client.compact(deleted);
    let from = |start_revision| WatchCreateRequest { start_revision, prev_kv: true, ..watch_of(range_of("a")) };

    let stream = client.watch(from(deleted));
    let answer: WatchResponse = client.receive(stream);
    let [event] = &answer.events[..] else { panic!("{answer:?}") };
    assert_eq!((event.r#type(), revision_of(event)), (EventType::Delete, deleted));
    assert_eq!(event.prev_kv.as_ref().unwrap().value, "v");

    let stream = client.watch(from(deleted - 1));
    let answer: WatchResponse = client.receive(stream);
    assert_eq!((answer.canceled, answer.compact_revision), (true, deleted));
}

#[test]
fn a_quiet_watch_does_not_wait_for_the_backlog_of_a_busy_one() {
    const BACKLOG: usize = 16_000;
    let (site, mut writer) = single_node();
    writer.fill("busy", BACKLOG, &"v".repeat(100));
    // The small window holds the backlog back until the quiet watch has its event.
    let mut client = GrpcClient::with_window(&site.http(1), 1024);
    let stream = client.watch(WatchCreateRequest { watch_id: 2, ..watch_of(range_of("quiet")) });
    client
        .send(stream, &create(WatchCreateRequest { watch_id: 1, start_revision: 1, ..watch_of(range_below("busy")) }));
    assert!(client.receive::<WatchResponse>(stream).created);
    writer.put("quiet", "v");
    client.widen(stream, 1 << 30);
    let mut busy_events = 0;
    loop {
        let answer: WatchResponse = client.receive(stream);
        if answer.watch_id == 2 && !answer.events.is_empty() {
            break;
        }
        busy_events += answer.events.len();
        assert!(busy_events < BACKLOG, "the quiet watch has waited for all events of the busy one");
    }
}

#[test]
fn thousands_of_watches_share_a_stream() {
    const WATCHES: usize = 3000;
    let (_site, mut client) = single_node();
    let stream = client.open(WATCH);
    let creates: Vec<_> = (0..WATCHES).map(|number| create(watch_of(range_of(&numbered_key("k", number))))).collect();
    client.send_all(stream, &creates);
    for id in 0..WATCHES as i64 {
        let answer: WatchResponse = client.receive(stream);
        assert_eq!((answer.watch_id, answer.created), (id, true));
    }
    let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 0 });
    client.send(stream, &WatchRequest { request_union: Some(cancel) });
    let answer: WatchResponse = client.receive(stream);
    assert_eq!((answer.watch_id, answer.canceled), (0, true));
    // The watches outlast the client's half of the stream.
    client.end_input(stream);

    client.fill("k", WATCHES, "v");
    let mut notified = Vec::new();
    for _ in 1..WATCHES {
        let answer: WatchResponse = client.receive(stream);
        let [event] = &answer.events[..] else { panic!("{answer:?}") };
        assert_eq!(event.kv.as_ref().unwrap().key, numbered_key("k", answer.watch_id as usize));
        notified.push(answer.watch_id);
    }
    notified.sort();
    assert!(notified.into_iter().eq(1..WATCHES as i64));
}
