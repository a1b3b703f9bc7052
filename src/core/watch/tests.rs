//! The tests play consensus and the event loop. The tests of the crate `replica` run the engine beside a real replica.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use raftkv_api::{
    ChangePage, Command, CommandKind, ErrorCode, IfNotLeading, Instruction, Operation, Outcome, PageForm, RecordParts,
    Reply, Request, Routine, Watch, WatchCursor, WatchPoll, WatchSetCall,
};
use raftkv_base::limits::{ETCD_LEVEL, EXPIRY_LEVEL, LEAN_STORAGE_LEVEL, POLL_WAIT_MAX, SCAN_VISITS_MAX};
use raftkv_base::{Moment, Revision};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{ConnectionId, FromNet, Origin, Requester};
use raftkv_interthread::watch_index::{EngineId, WatchMode, WatchStatus};
use raftkv_kv::{CompressionPolicy, HistoryCompressor, Store, StoreBuilder};

use crate::connection_sets::TURN_INDEXED_WATCHES_MAX;
use crate::single::IDLE_SETS_MAX;
use crate::{WatchBudget, WatchEngine, WatchRoute};

const UNLIMITED: WatchBudget = WatchBudget::UNLIMITED;

/// The client, the revisions of the changes in its page, and its next revision.
type Page = (u32, Vec<u64>, u64);

struct Rig {
    shared: Arc<SharedState>,
    engine: WatchEngine,
    now: Moment,
    to_consensus: Vec<FromNet>,
}

/// Each thousand clients share an address.
fn origin(client: u32) -> Origin {
    let requester = Requester::new(Default::default(), [127, 0, 0, (client / 1000) as u8].into());
    Origin { requester, ..Origin::single(ConnectionId { slot: client, generation: 0 }, 0) }
}

fn route(client: u32, request: Request) -> WatchRoute {
    let if_not_leading = IfNotLeading::Read;
    WatchRoute::from_event(FromNet::Request {
        origin: origin(client),
        request,
        if_not_leading,
        delivered_at: Moment::ZERO,
    })
}

fn page_of(reply: &Reply) -> &ChangePage {
    let Ok(Outcome::Changes { page, .. }) = &reply.result else { panic!("{reply:?}") };
    page
}

fn summary((origin, reply): (Origin, Reply)) -> Page {
    let page = page_of(&reply);
    let revisions = page.changes.iter().map(|change| change.revision.0).collect();
    (origin.address.connection().unwrap().slot, revisions, page.next.0)
}

impl Rig {
    /// The state is at revision 1.
    fn new() -> Rig {
        let shared = Arc::<SharedState>::default();
        shared.served.write().store.on_level(EXPIRY_LEVEL);
        let engine = WatchEngine::new(EngineId(0), Arc::clone(&shared));
        let mut rig = Rig { shared, engine, now: Moment(1), to_consensus: Vec::new() };
        rig.put("first");
        assert_eq!(rig.shared.served.store().view().revision(), Revision(1));
        rig
    }

    fn apply(&mut self, command: Command) {
        let mut state = self.shared.served.write();
        let before = state.store.view().revision();
        state.store.apply(&command);
        self.shared.watch_index.lock().on_applied(before, state.store.view());
    }

    fn put(&mut self, key: &'static str) {
        self.apply(Operation::Put { key: key.into(), value: "v".into() }.into());
    }

    fn set_mode(&mut self, mode: WatchMode) {
        self.shared.watch_index.lock().publish(WatchStatus { mode, ..WatchStatus::default() });
    }

    fn submit(&mut self, client: u32, request: Request) {
        let WatchRoute::Engine(origin, request) = route(client, request) else { panic!("the engine serves it") };
        self.engine.on_request(self.now, origin, request, &mut |event| self.to_consensus.push(event));
    }

    fn watch(&mut self, client: u32, watch: Watch, from: u64, wait: Duration) {
        let poll = WatchPoll::from_watch(watch.from_revision(Revision(from))).waiting(wait);
        self.submit(client, Request::Changes(Box::new(poll)));
    }

    fn poll(&mut self, client: u32, key: &str, from: u64) {
        self.watch(client, Watch::key(key), from, POLL_WAIT_MAX);
    }

    fn serve(&mut self, budget: WatchBudget) -> Vec<(Origin, Reply)> {
        self.shared.watch_index.lock().take_signaled().for_each(|_| self.engine.on_signal());
        let mut answers = Vec::new();
        self.engine.serve(self.now, budget, &mut answers, &mut |event| self.to_consensus.push(event));
        self.engine.check_invariants();
        answers
    }

    fn pages(&mut self) -> Vec<Page> {
        let mut pages = Vec::from_iter(self.serve(UNLIMITED).into_iter().map(summary));
        pages.sort();
        pages
    }

    /// The clients from 0 up to `clients` wait for a change of `k` from revision 2 on.
    fn with_watchers(clients: u32) -> Rig {
        let mut rig = Rig::new();
        (0..clients).for_each(|client| rig.poll(client, "k", 2));
        assert_eq!(rig.pages(), []);
        rig
    }
}

#[test]
fn a_watch_from_now_goes_to_consensus() {
    let request = WatchCursor::new(Watch::key("k")).request(POLL_WAIT_MAX);
    assert!(matches!(route(0, request), WatchRoute::Consensus(_)));
}

#[test]
fn watchers_of_the_same_keys_share_the_encoding_of_one_page_across_batches() {
    let mut rig = Rig::with_watchers(3);
    rig.put("k");
    let mut out = BytesMut::new();
    for encoding in ["a", "b", "c"] {
        let [(_, reply)] = &rig.serve(WatchBudget { bytes_max: 1, ..UNLIMITED })[..] else { panic!("one answer fits") };
        page_of(reply).write_as(PageForm::Lines, &mut out, |out| out.extend_from_slice(encoding.as_bytes()));
        rig.put("other");
    }
    assert_eq!(out, "aaa");
    assert!(rig.to_consensus.is_empty());
}

#[test]
fn without_memory_only_a_large_page_waits_and_no_change_is_lost() {
    let short = WatchBudget { page_bytes_max: 1000, ..UNLIMITED };
    let mut rig = Rig::with_watchers(2);
    rig.poll(2, "small", 2);
    rig.apply(Operation::Put { key: "k".into(), value: vec![0; 100_000].into() }.into());
    rig.put("small");
    assert_eq!(rig.served_clients(short), [2]);
    assert!(rig.engine.deadline() < Some(rig.now + Duration::from_secs(1)));
    rig.engine.end_wait(origin(1).address);
    assert_eq!(Vec::from_iter(rig.serve(short).into_iter().map(summary)), [(1, vec![], 2)]);
    assert_eq!(rig.pages(), [(0, vec![2], 4)]);
}

#[test]
fn polls_of_other_keys_or_options_get_their_own_pages() {
    let mut rig = Rig::new();
    ["k", "k", "l"].into_iter().for_each(|key| rig.put(key));
    let watches = [Watch::key("k"), Watch::key("k").with_previous(), Watch::key("l"), Watch::key("k")];
    (0..).zip(watches).for_each(|(client, watch)| rig.watch(client, watch, 3, POLL_WAIT_MAX));
    let answers = rig.serve(UNLIMITED);
    let changes = answers.iter().flat_map(|(_, reply)| &page_of(reply).changes);
    let seen = Vec::from_iter(changes.map(|change| (change.revision.0, change.previous.is_some())));
    assert_eq!(seen, [(3, false), (3, true), (4, false), (3, false)]);
}

#[test]
fn a_watcher_gets_no_change_that_it_has_already() {
    let mut rig = Rig::new();
    (0..2).for_each(|_| rig.put("k"));
    (2..=4).for_each(|from| rig.poll(from as u32, "k", from));
    assert_eq!(rig.pages(), [(2, vec![2, 3], 4), (3, vec![3], 4)]);
    rig.put("k");
    assert_eq!(rig.pages(), [(4, vec![4], 5)]);
}

#[test]
fn only_a_poll_that_is_older_than_a_page_shares_it_after_a_further_change() {
    let mut rig = Rig::with_watchers(2);
    rig.put("k");
    assert_eq!(rig.serve(WatchBudget { polls_max: 1, ..UNLIMITED }).len(), 1);
    rig.put("k");
    rig.poll(2, "k", 2);
    assert_eq!(rig.pages(), [(1, vec![2], 3), (2, vec![2, 3], 4)]);
}

/// A search of either stretch would use up the visits of a page.
#[test]
fn a_search_skips_the_changes_of_other_keys_before_and_after_its_own() {
    let mut rig = Rig::with_watchers(1);
    let others = 2 * SCAN_VISITS_MAX as u64;
    (0..=2 * others).for_each(|number| rig.put(if number == others { "k" } else { "other" }));
    assert_eq!(rig.pages(), [(0, vec![2 + others], 3 + 2 * others)]);
}

#[test]
fn only_the_watchers_whose_wait_is_over_get_an_empty_page() {
    let mut rig = Rig::with_watchers(2);
    rig.watch(2, Watch::key("k"), 2, Duration::from_secs(1));
    rig.put("other");
    rig.engine.end_wait(origin(1).address);
    assert_eq!(rig.pages(), [(1, vec![], 3)]);
    rig.now = rig.engine.deadline().unwrap();
    assert_eq!(rig.pages(), [(2, vec![], 3)]);
}

#[test]
fn a_poll_whose_wait_is_over_loses_neither_its_progress_nor_a_change() {
    let mut rig = Rig::with_watchers(1);
    rig.engine.end_wait(origin(0).address);
    rig.put("other");
    rig.apply(CommandKind::Trim { oldest: Revision(2) }.into());
    rig.put("k");
    assert_eq!(rig.pages(), [(0, vec![3], 4)]);
}

#[test]
fn the_next_poll_of_a_connection_ends_its_earlier_poll() {
    let mut rig = Rig::with_watchers(1);
    rig.poll(0, "l", 2);
    assert_eq!(rig.pages(), [(0, vec![], 2)]);
    rig.put("l");
    assert_eq!(rig.pages(), [(0, vec![2], 3)]);
}

#[test]
fn an_error_reaches_only_the_watcher_that_it_concerns() {
    let mut rig = Rig::new();
    rig.put("k");
    rig.apply(CommandKind::Trim { oldest: Revision(2) }.into());
    rig.poll(0, "k", 2);
    rig.poll(1, "k", 3);
    let [(refused, reply)] = &rig.serve(UNLIMITED)[..] else { panic!("the other watcher waits") };
    assert_eq!((*refused, reply.result.as_ref().unwrap_err().code), (origin(0), ErrorCode::RevisionCompacted));
}

#[test]
fn a_node_without_further_changes_gives_waiting_polls_their_progress_and_passes_new_polls_on() {
    let mut rig = Rig::with_watchers(2);
    rig.put("other");
    rig.set_mode(WatchMode::Closed);
    rig.poll(2, "k", 2);
    assert_eq!(rig.pages(), [(0, vec![], 3), (1, vec![], 3)]);
    assert!(matches!(rig.to_consensus[..], [FromNet::Request { origin: passed, .. }] if passed == origin(2)));
}

#[test]
fn a_diverged_state_gives_no_watcher_a_change() {
    let mut rig = Rig::with_watchers(2);
    rig.put("k");
    rig.set_mode(WatchMode::Unreadable);
    assert_eq!(rig.pages(), []);
    assert_eq!(rig.to_consensus.len(), 2);
}

#[test]
fn the_ranges_of_finished_watches_leave_the_index() {
    let mut rig = Rig::new();
    for key in 0..=IDLE_SETS_MAX {
        rig.poll(0, &key.to_string(), 2);
        rig.engine.close(origin(0).address);
        assert_eq!(rig.pages().len(), 1);
    }
    assert_eq!([b"0", b"1"].map(|key| rig.shared.watch_index.lock().is_watched(key)), [false, true]);
    rig.now = rig.engine.deadline().unwrap();
    rig.pages();
    assert!(!rig.shared.watch_index.has_sets() && !rig.engine.is_active());
}

#[test]
fn a_set_changes_only_after_its_confirmation_and_frees_its_memory_with_its_engine() {
    let mut rig = Rig::new();
    let call = WatchSetCall { add: vec![(1, Watch::key("k"))], ..WatchSetCall::default() };
    rig.submit(0, Request::WatchSet(Box::new(call)));
    assert!(rig.serve(UNLIMITED).is_empty() && rig.to_consensus.len() == 1);
    let confirmation =
        Reply { result: Ok(Outcome::WatchSet { revision: Revision(1), page: Box::default() }), leader: None };
    assert!(!rig.engine.takes_reply(&origin(1), &confirmation));
    assert!(rig.engine.takes_reply(&origin(0), &confirmation));
    assert_eq!(rig.serve(UNLIMITED), [(origin(0), confirmation)]);
    assert!(rig.shared.watch_index.lock().sets_bytes() > 0);
    drop(rig.engine);
    assert_eq!(rig.shared.watch_index.lock().sets_bytes(), 0);
    assert!(!rig.shared.watch_index.lock().is_watched(b"k"));
}

/// Client 0 adds the watches of three turns, and one turn has passed. Only the last watch has the key `last`.
fn rig_within_a_large_change() -> Rig {
    let mut rig = Rig::new();
    let keys = (1..3 * TURN_INDEXED_WATCHES_MAX).map(|number| number.to_string()).chain(["last".to_string()]);
    let call = WatchSetCall { add: (0..).zip(keys.map(Watch::key)).collect(), ..WatchSetCall::default() };
    rig.submit(0, Request::WatchSet(Box::new(call)));
    let result = Ok(Outcome::WatchSet { revision: Revision(1), page: Box::default() });
    assert!(rig.engine.takes_reply(&origin(0), &Reply { result, leader: None }));
    assert!(rig.serve(UNLIMITED).is_empty() && rig.engine.has_work());
    assert!(!rig.shared.watch_index.lock().is_watched(b"last"));
    rig
}

#[test]
fn without_memory_the_poll_of_a_set_waits_and_keeps_its_event() {
    let mut rig = rig_within_a_large_change();
    while rig.serve(UNLIMITED).is_empty() {}
    rig.put("last");
    rig.submit(
        0,
        Request::WatchSet(Box::new(WatchSetCall { number: 1, wait: POLL_WAIT_MAX, ..WatchSetCall::default() })),
    );
    assert!(rig.serve(WatchBudget { page_bytes_max: 0, ..UNLIMITED }).is_empty() && rig.engine.awaits_memory());
    let [(_, reply)] = &rig.serve(UNLIMITED)[..] else { panic!("the poll gets one answer") };
    assert!(matches!(&reply.result, Ok(Outcome::WatchSet { page, .. }) if page.events.len() == 1), "{reply:?}");
}

#[test]
fn a_large_change_of_a_set_takes_several_turns_and_misses_no_event() {
    for turns_before_poll in 0..=2 {
        let mut rig = rig_within_a_large_change();
        rig.put("last");
        let mut answers = Vec::from_iter((0..turns_before_poll).flat_map(|_| rig.serve(UNLIMITED)));
        rig.submit(0, Request::WatchSet(Box::new(WatchSetCall { number: 1, ..WatchSetCall::default() })));
        while rig.engine.has_work() {
            answers.extend(rig.serve(UNLIMITED));
        }
        let mut revisions_and_events = Vec::from_iter(answers.iter().map(|(_, reply)| {
            let Ok(Outcome::WatchSet { revision, page }) = &reply.result else { panic!("{reply:?}") };
            (revision.0, page.events.len())
        }));
        revisions_and_events.sort();
        assert_eq!(revisions_and_events, [(1, 0), (2, 1)], "{turns_before_poll}");
    }
}

#[test]
fn a_connection_that_closes_within_a_change_frees_all_its_memory() {
    let mut rig = rig_within_a_large_change();
    rig.engine.close(origin(0).address);
    assert_eq!(rig.serve(UNLIMITED).len(), 1);
    assert_eq!(rig.shared.watch_index.lock().sets_bytes(), 0);
}

/// The polls alternate between two keys. A search for each would use up the visits of a batch.
#[test]
fn equal_polls_pass_the_changes_of_other_keys_with_one_search() {
    let mut rig = Rig::new();
    (0..SCAN_VISITS_MAX / 2).for_each(|_| rig.put("other"));
    (0..10).for_each(|client| rig.poll(client, ["k", "l"][client as usize % 2], 2));
    assert!(rig.serve(WatchBudget { polls_max: 1, ..UNLIMITED }).is_empty());
    rig.put("other");
    rig.poll(10, "first", 1);
    assert_eq!(Vec::from_iter(rig.pages().into_iter().map(|(client, ..)| client)), [10]);
}

#[test]
fn a_large_entry_takes_a_matching_range_out_of_the_index_and_loses_no_change() {
    let mut rig = Rig::new();
    rig.watch(0, Watch::prefix("k"), 2, POLL_WAIT_MAX);
    assert_eq!(rig.pages(), []);
    let operations = (0..600).map(|number| Operation::Put { key: format!("k{number}").into(), value: "v".into() });
    rig.apply(Command { operations: operations.collect(), ..Command::default() });
    assert!(!rig.shared.watch_index.lock().is_watched(b"k"));
    rig.put("k");
    assert_eq!(rig.pages(), [(0, [vec![2; 600], vec![3]].concat(), 4)]);
}

#[test]
fn a_compaction_refuses_a_new_poll_although_another_watcher_of_its_keys_goes_on() {
    let mut rig = Rig::with_watchers(1);
    rig.shared.served.write().store.on_level(ETCD_LEVEL);
    (0..4).for_each(|_| rig.put("other"));
    rig.apply(CommandKind::Routine(Routine::new(Instruction::Compact(Revision(5))).into()).into());
    rig.apply(CommandKind::Trim { oldest: Revision(4) }.into());
    rig.poll(1, "k", 2);
    let [(refused, reply)] = &rig.serve(UNLIMITED)[..] else { panic!("the other watcher waits") };
    assert_eq!((*refused, reply.result.as_ref().unwrap_err().code), (origin(1), ErrorCode::RevisionCompacted));
}

#[test]
fn shared_pages_that_fill_their_memory_are_dropped_and_read_again() {
    let mut rig = Rig::new();
    (0..9).for_each(|_| rig.apply(Operation::Put { key: "k".into(), value: vec![0; 1 << 20].into() }.into()));
    (0..).zip((2..=10).chain([2])).for_each(|(client, from)| rig.poll(client, "k", from));
    let mut out = BytesMut::new();
    for encoding in b'0'..=b'9' {
        let [(_, reply)] = &rig.serve(WatchBudget { polls_max: 1, ..UNLIMITED })[..] else { panic!("one answer fits") };
        page_of(reply).write_as(PageForm::Lines, &mut out, |out| out.extend_from_slice(&[encoding]));
    }
    assert_eq!(out, "0123456789", "the last poll must not find the page of the first one");
}

impl Rig {
    /// The clients that one batch answers, in their order.
    fn served_clients(&mut self, budget: WatchBudget) -> Vec<u32> {
        self.serve(budget).iter().map(|(origin, _)| origin.address.connection().unwrap().slot).collect()
    }
}

#[test]
fn polls_that_fit_one_batch_keep_their_order() {
    let mut rig = Rig::new();
    let clients = [0, 1000, 1, 2000, 2];
    clients.into_iter().for_each(|client| rig.poll(client, "first", 1));
    assert_eq!(rig.served_clients(WatchBudget { polls_max: 5, ..UNLIMITED }), clients);
}

#[test]
fn a_thousand_watchers_of_one_address_do_not_delay_another_watcher() {
    let mut rig = Rig::with_watchers(1001);
    rig.put("k");
    let mut served = rig.served_clients(WatchBudget { polls_max: 64, ..UNLIMITED });
    assert!(served.contains(&1000), "{served:?}");
    served.extend(rig.served_clients(UNLIMITED));
    served.retain(|client| *client != 1000);
    assert_eq!(served, Vec::from_iter(0..1000));
}

#[test]
fn two_addresses_with_a_backlog_get_equal_bytes_of_events() {
    let mut rig = Rig::new();
    for (first, key, bytes) in [(0, "large", 400_000), (1000, "small", 100_000)] {
        rig.apply(Operation::Put { key: key.into(), value: vec![0; bytes].into() }.into());
        (first..first + 50).for_each(|client| rig.poll(client, key, 2));
    }
    let served = (0..51).flat_map(|_| rig.served_clients(WatchBudget { bytes_max: 1, ..UNLIMITED }));
    let large = served.filter(|client| *client < 1000).count();
    assert!((10..=12).contains(&large), "{large}");
}

#[test]
fn the_change_of_a_set_passes_the_changes_of_another_address() {
    let mut rig = Rig::new();
    for client in 980..=1000 {
        let call = WatchSetCall { add: vec![(1, Watch::key("k"))], ..WatchSetCall::default() };
        rig.submit(client, Request::WatchSet(Box::new(call)));
        let result = Ok(Outcome::WatchSet { revision: Revision(1), page: Box::default() });
        assert!(rig.engine.takes_reply(&origin(client), &Reply { result, leader: None }));
    }
    assert_eq!(Vec::from_iter((0..3).flat_map(|_| rig.served_clients(UNLIMITED))), [980, 1000, 981]);
}

/// Compresses the history, and then changes the current values on which its deltas rest.
fn damage_deltas(store: &mut Store) {
    let batch = HistoryCompressor::new(CompressionPolicy::default()).step(store.view(), u64::MAX).unwrap();
    store.take_compressed(batch);
    let frozen = store.freeze();
    let mut builder = StoreBuilder::new(frozen.revision()).level_and_time(LEAN_STORAGE_LEVEL, 0);
    for record in frozen.records_after(None) {
        builder.push(RecordParts { value: b"wrong", ..record.parts() }).unwrap();
    }
    frozen.auxiliary_items(&mut Default::default(), |item| builder.push_item(item).is_ok());
    *store = builder.finish();
}

#[test]
fn a_damaged_value_ends_its_watches_without_a_gap_and_spares_the_others() {
    let mut rig = Rig::new();
    rig.shared.served.write().store.on_level(LEAN_STORAGE_LEVEL);
    let value = String::from_iter((0..500).map(|number| number.to_string()));
    (0..2).for_each(|_| rig.apply(Operation::Put { key: "k".into(), value: value.clone().into() }.into()));
    damage_deltas(&mut rig.shared.served.write().store);
    rig.poll(0, "k", 1);
    assert_eq!(rig.serve(UNLIMITED).remove(0).1.result.unwrap_err().code, ErrorCode::RevisionCompacted);

    let add = [(1, "k"), (2, "first")].map(|(id, key)| (id, Watch::key(key).from_revision(Revision(1))));
    rig.submit(1, Request::WatchSet(Box::new(WatchSetCall { add: add.into(), ..WatchSetCall::default() })));
    let result = Ok(Outcome::WatchSet { revision: Revision(3), page: Box::default() });
    assert!(rig.engine.takes_reply(&origin(1), &Reply { result, leader: None }));
    let (mut served, mut ended) = (Vec::new(), Vec::new());
    let mut number = 0;
    for _ in 0..4 {
        for (_, reply) in rig.serve(UNLIMITED) {
            let Ok(Outcome::WatchSet { page, .. }) = reply.result else { panic!("{reply:?}") };
            served.extend(page.events.into_iter().flat_map(|(_, ids)| ids));
            ended.extend(page.ended.into_iter().map(|(id, error)| (id, error.code)));
            number += 1;
            rig.submit(1, Request::WatchSet(Box::new(WatchSetCall { number, ..WatchSetCall::default() })));
        }
    }
    assert_eq!((served, ended), (vec![2], vec![(1, ErrorCode::RevisionCompacted)]));
}

#[test]
fn a_watch_that_has_missed_lost_revisions_ends_although_they_come_back() {
    let mut rig = Rig::new();
    rig.shared.served.write().store.on_level(LEAN_STORAGE_LEVEL);
    (0..2).for_each(|_| rig.put("k"));
    let mut frozen = rig.shared.served.store().freeze();
    frozen.take_history();
    let mut builder = StoreBuilder::new(frozen.revision()).level_and_time(LEAN_STORAGE_LEVEL, 0);
    frozen.records_after(None).for_each(|record| builder.push(record.parts()).unwrap());
    frozen.auxiliary_items(&mut Default::default(), |item| builder.push_item(item).is_ok());
    let whole = std::mem::replace(&mut rig.shared.served.write().store, builder.finish());

    let add = vec![(1, Watch::key("k").from_revision(Revision(1)))];
    rig.submit(1, Request::WatchSet(Box::new(WatchSetCall { add, ..WatchSetCall::default() })));
    let result = Ok(Outcome::WatchSet { revision: Revision(3), page: Box::default() });
    assert!(rig.engine.takes_reply(&origin(1), &Reply { result, leader: None }));
    let count_ended = |rig: &mut Rig, number| {
        let (_, reply) = rig.serve(UNLIMITED).remove(0);
        let Ok(Outcome::WatchSet { page, .. }) = reply.result else { panic!("{reply:?}") };
        rig.submit(1, Request::WatchSet(Box::new(WatchSetCall { number, ..WatchSetCall::default() })));
        page.ended.len()
    };
    assert_eq!([1, 2].map(|number| count_ended(&mut rig, number)), [0, 0]);
    rig.shared.served.write().store = whole;
    assert_eq!(count_ended(&mut rig, 3), 1);
}
