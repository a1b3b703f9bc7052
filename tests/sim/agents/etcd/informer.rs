//! An agent that keeps a cache as Kubernetes does. It lists a range in pages at one revision, and watches the range from there.
//! It resumes the watch on other nodes, and lists again after a compaction. Further watches come and go on the same stream.
//!
//! Beside the stream, the agent reads the current revision all the time. These *probes* show that the node works, and which events
//! it has. A stream that stays silent beside quick probes has starved.

use raftkv_etcd::messages::etcdserverpb::{WatchCancelRequest, WatchProgressRequest, WatchRequest};
use raftkv_interthread::status::NodeCondition;

use super::calls::{INVALID_TOKEN, REFUSAL, decode};
use super::channel::CallMetadata;
use super::prelude::*;
use super::semantics::{Pairs, pairs_at, select};
use super::session::{EndedCall, EtcdSession};
use super::watches::{ALL_WATCHES, TIMELY, WatchChecker, revision_of};
use super::workload::EtcdWorkload;
use crate::agents::call::note;
use crate::availability::unchanged_since;
use crate::bounds::{ABANDONED_STREAM_MAX, CATCH_UP_PAGES_MAX, DELIVERY_MAX, ETCD_PROBE_MAX};

/// The id of the cache's watch. No other watch reaches it.
const CACHE_WATCH: i64 = 1 << 20;
const WATCHES_MAX: usize = 6;
/// A stream with such a backlog only has to advance. With short slices, it needs a turn of the loop for each revision.
const BACKLOG_REVISIONS_MIN: i64 = 32;

#[derive(Default, PartialEq)]
enum CacheState {
    #[default]
    Empty,
    Listing,
    Unwatched,
    Watched,
}

#[derive(Default)]
struct Cache {
    state: CacheState,
    key: Bytes,
    range_end: Bytes,
    pairs: Pairs,
    revision: i64,
}

struct OpenStream {
    id: StreamId,
    checker: WatchChecker,
    opened: Outset,
    /// The agent sends no message before this time. Each message wakes the stream, and so would hide a lost signal.
    quiet_until: Time,
    disturbed_at: Option<Time>,
    /// The time and the revision of the recent probes' answers.
    probes: VecDeque<(Time, i64)>,
    requires_leader: bool,
    /// The start of the node's time without a leader, and since when that has been a reason to end the stream.
    abandoned: Option<(Moment, Time)>,
}

#[derive(Default)]
pub struct Informer {
    cache: Cache,
    /// The home of the user who has chosen the cache's range.
    home: Bytes,
    stream: Option<OpenStream>,
}

impl Cache {
    fn next_page(&mut self, world: &mut World, user: &EtcdUser) -> EtcdRequest {
        if self.state == CacheState::Empty {
            let (key, range_end) = EtcdWorkload::new(world, user).readable_range();
            *self = Cache { state: CacheState::Listing, key, range_end, ..Cache::default() };
        }
        let page = KvRequest::RequestRange(RangeRequest {
            key: self.pairs.keys().last().map_or(self.key.clone(), |last| [last, &b"\0"[..]].concat().into()),
            range_end: self.range_end.clone(),
            limit: world.random.within(1, 6).cast_signed(),
            revision: self.revision,
            ..RangeRequest::default()
        });
        if world.random.one_in(4) { EtcdRequest::RangeStream(page.into()) } else { page.into() }
    }

    fn on_page(&mut self, world: &World, page: RangeResponse) -> Verdict {
        if self.revision == 0 {
            self.revision = page.header.unwrap_or_default().revision;
        }
        self.pairs.extend(page.kvs.into_iter().map(|pair| (pair.key.clone(), pair)));
        if page.more {
            return Ok(());
        }
        self.state = if self.revision == 0 { CacheState::Empty } else { CacheState::Unwatched };
        self.check(world)
    }

    fn watch(&mut self) -> RequestUnion {
        self.state = CacheState::Watched;
        RequestUnion::CreateRequest(WatchCreateRequest {
            key: self.key.clone(),
            range_end: self.range_end.clone(),
            start_revision: self.revision + 1,
            prev_kv: true,
            progress_notify: true,
            watch_id: CACHE_WATCH,
            ..WatchCreateRequest::default()
        })
    }

    fn on_response(&mut self, world: &World, response: WatchResponse) -> Verdict {
        self.revision = response.events.last().map_or(response.header.unwrap_or_default().revision, revision_of);
        for event in response.events {
            let (kind, pair) = (event.r#type(), event.kv.unwrap_or_default());
            match kind {
                EventType::Put => self.pairs.insert(pair.key.clone(), pair),
                EventType::Delete => self.pairs.remove(&pair.key),
            };
        }
        self.check(world)
    }

    fn check(&self, world: &World) -> Verdict {
        let stored = select(&pairs_at(&world.checks.model, self.revision), &self.key, &self.range_end);
        ensure("etcd: an informer's cache equals the model", self.pairs.values().eq(&stored), || {
            format!("at revision {}, the cache has {:?}, and the model has {stored:?}", self.revision, self.pairs)
        })
    }
}

impl OpenStream {
    fn open(world: &mut World, session: &mut EtcdSession) -> OpenStream {
        let requires_leader = world.random.one_in(3);
        OpenStream {
            id: session.channel.begin("/etcdserverpb.Watch/Watch", CallMetadata { timeout_ms: None, requires_leader }),
            checker: WatchChecker::default(),
            requires_leader,
            abandoned: None,
            opened: Outset::now(world, session.channel.conn, session.user.caller),
            quiet_until: 0,
            disturbed_at: None,
            probes: VecDeque::new(),
        }
    }

    fn send(&mut self, world: &mut World, session: &mut EtcdSession, mut request: RequestUnion) {
        note(world, session.channel.conn, Kind::Ask, &request);
        self.checker.on_sent(request.clone(), Outset::now(world, session.channel.conn, session.user.caller));
        if let RequestUnion::CreateRequest(create) = &mut request {
            session.user.shorten([&mut create.key, &mut create.range_end]);
        }
        session.channel.grpc().send(self.id, &WatchRequest { request_union: Some(request) }.encode_to_vec());
    }

    fn send_some(&mut self, world: &mut World, session: &mut EtcdSession) {
        let ids = Vec::from_iter(self.checker.ids());
        for _ in 0..world.random.within(1, 3) {
            let request = match (world.random.below(3), ids.get(world.random.index(WATCHES_MAX))) {
                (0, _) => RequestUnion::ProgressRequest(WatchProgressRequest {}),
                (_, Some(&watch_id)) => RequestUnion::CancelRequest(WatchCancelRequest { watch_id }),
                (_, None) => RequestUnion::CreateRequest(EtcdWorkload::new(world, &session.user).watch()),
            };
            self.send(world, session, request);
        }
        self.quiet_until = world.now + world.random.skewed(50 * MILLI, 6 * SECOND);
    }

    /// A node that is cut off gets no events. It must end the stream, if the client then moves to another node.
    fn check_abandoned(&mut self, world: &mut World, session: &EtcdSession) -> Verdict {
        let conditions: &[NodeCondition] = if self.requires_leader {
            &[NodeCondition::LeaderLost]
        } else if session.channel.is_go {
            &[NodeCondition::LeaderLost, NodeCondition::CutOff]
        } else {
            return Ok(());
        };
        let leaderless_since = world.leaderless_since(session.channel.conn, conditions);
        let Some(noticed_at) = unchanged_since(&mut self.abandoned, leaderless_since, world.now) else { return Ok(()) };
        let deadline = noticed_at + ABANDONED_STREAM_MAX;
        ensure("etcd: a node that is cut off ends its streams", world.now <= deadline, || {
            format!("the node of {:?} has {conditions:?} since {noticed_at} ns", self.opened)
        })
    }

    /// `revision` is `None` if the probe was slow, or has failed.
    fn on_probe(&mut self, world: &mut World, conn: u32, revision: Option<i64>) -> Verdict {
        let troubled_at = if revision.is_some() { world.stream_troubled_at(conn) } else { world.now };
        self.disturbed_at = self.disturbed_at.max(Some(troubled_at).filter(|at| *at >= self.opened.at));
        // A request of the stream may have been lost, and must time out first.
        let recovery = world.plan.request_timeout.as_nanos() as Time + DELIVERY_MAX;
        let Some(revision) = revision.filter(|_| self.disturbed_at.is_none_or(|at| at + recovery < world.now)) else {
            self.probes.clear();
            self.checker.on_disturbance();
            return excuse(TIMELY);
        };
        self.probes.push_back((world.now, revision));
        let delivery_max =
            DELIVERY_MAX + world.plan.distant.map_or(0, |distant| CATCH_UP_PAGES_MAX * 2 * distant.delay);
        let due = self.probes.partition_point(|(at, _)| at + delivery_max < world.now);
        let Some((then, revision)) = self.probes.drain(..due).next_back() else { return Ok(()) };
        self.checker.check_notified(world.now, world.plan.etcd_progress_interval, revision)?;
        self.checker.check_delivered(&world.checks, then, revision)
    }
}

impl Informer {
    pub fn act(&mut self, world: &mut World, session: &mut EtcdSession) -> Verdict {
        if self.home != session.user.home {
            *self = Informer { home: session.user.home.clone(), ..Informer::default() };
        }
        if self.cache.state == CacheState::Unwatched {
            let stream = self.stream.get_or_insert_with(|| OpenStream::open(world, session));
            stream.send(world, session, self.cache.watch());
        }
        if let Some(stream) = self.stream.as_mut().filter(|stream| stream.quiet_until <= world.now) {
            stream.send_some(world, session);
        }
        if session.open_calls() == 0 {
            let request = if self.cache.state == CacheState::Watched {
                KvRequest::RequestRange(RangeRequest { key: self.cache.key.clone(), ..RangeRequest::default() }).into()
            } else {
                self.cache.next_page(world, &session.user)
            };
            session.call(world, request, None);
        }
        session.channel.flush(world);
        self.stream.as_mut().map_or(Ok(()), |stream| stream.check_abandoned(world, session))
    }

    /// A real client has no timeout for its watch, and relies on the node to end it.
    pub fn awaits_end_of_stream(&self) -> bool {
        self.stream.as_ref().is_some_and(|stream| stream.abandoned.is_some())
    }

    pub fn on_stream_lost(&mut self) {
        self.stream = None;
        if self.cache.state == CacheState::Watched {
            self.cache.state = CacheState::Unwatched;
        }
    }

    pub fn on_received(
        &mut self,
        world: &mut World,
        session: &mut EtcdSession,
        id: StreamId,
        received: Received,
    ) -> Verdict {
        let Some(stream) = self.stream.as_mut().filter(|stream| stream.id == id) else {
            let ended = session.on_received(world, id, received)?;
            return ended.map_or(Ok(()), |ended| self.on_read(world, session.channel.conn, ended));
        };
        let opened = stream.opened;
        let troubled_at = world.stream_troubled_at(session.channel.conn);
        // A new leader confirms no read while its first entry waits for disk space.
        let has_full_disk = world.checks.refusals.has_full_disk(opened.at);
        let mut response: WatchResponse = match received {
            Received::Message(message) => decode(&message),
            Received::End(result) => {
                note(world, session.channel.conn, Kind::Answer, &result);
                let is_denial = result.as_ref().is_err_and(|status| status.is_denial());
                let has_lost_right = is_denial && stream.checker.has_denied_watch(&world.checks);
                self.on_stream_lost();
                if has_lost_right {
                    return Ok(());
                }
                if is_denial {
                    return opened.on_denied(&world.checks, &Instruction::nothing().into());
                }
                let has_reason = result.as_ref().is_err_and(|status| {
                    status.is_about_cluster(world) || (has_full_disk && status.cause.starts_with("no_space"))
                });
                return ensure(REFUSAL, has_reason, || format!("a stream of watches ends with {result:?}"));
            }
            Received::Reset { .. } => return ensure(REFUSAL, false, || "a stream of watches is reset".into()),
        };
        let pairs = response.events.iter_mut().flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv));
        session.user.complete(pairs);
        note(world, session.channel.conn, Kind::Answer, &response);
        // The stream would refuse each further watch too.
        if response.created && response.cancel_reason.ends_with(INVALID_TOKEN.1) {
            session.channel.grpc().cancel(id);
            session.channel.flush(world);
            self.on_stream_lost();
            return opened.on_denied(&world.checks, &Instruction::nothing().into());
        }
        let has_new_trouble = troubled_at >= opened.at && Some(troubled_at) > stream.disturbed_at;
        if has_new_trouble || session.longest_wait(world.now) > ETCD_PROBE_MAX {
            stream.checker.on_disturbance();
        }
        let latest = response.events.last().zip(stream.probes.back());
        let lag_revisions = latest.map_or(0, |(event, (_, probed))| probed - revision_of(event));
        if lag_revisions >= BACKLOG_REVISIONS_MIN {
            stream.probes.clear();
            stream.checker.on_disturbance();
        } else if lag_revisions > 0 {
            stream.checker.on_lag(world.now);
        }
        let Some(response) = stream.checker.join_fragments(response)? else { return Ok(()) };
        stream.checker.on_response(&world.checks, &response, if has_full_disk { world.now } else { troubled_at })?;
        let is_open = stream.checker.ids().any(|id| id == CACHE_WATCH);
        if is_open && !response.created && [CACHE_WATCH, ALL_WATCHES].contains(&response.watch_id) {
            return self.cache.on_response(world, response);
        }
        if self.cache.state == CacheState::Watched && !is_open && !stream.checker.is_creating(CACHE_WATCH) {
            self.cache.state = CacheState::Empty;
        }
        Ok(())
    }

    /// A page counts as a probe, too.
    fn on_read(&mut self, world: &mut World, conn: u32, EndedCall { call, result }: EndedCall) -> Verdict {
        let Some(KvResponse::ResponseRange(page)) = call.kv_response() else { unreachable!("an informer only reads") };
        if let Some(stream) = &mut self.stream {
            let is_quick = result.is_ok() && world.now <= call.outset.at + ETCD_PROBE_MAX;
            stream.on_probe(world, conn, page.header.filter(|_| is_quick).map(|header| header.revision))?;
        }
        match result {
            _ if self.cache.state != CacheState::Listing => {}
            Ok(()) => self.cache.on_page(world, page)?,
            Err(status) if status.is_about_cluster(world) => {}
            Err(_) => self.cache.state = CacheState::Empty,
        }
        Ok(())
    }
}
