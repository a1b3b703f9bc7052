//! A follower without threads, whose clock, lag and faults the test controls.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf;
use prost::Message;
use raftkv_api::access::{AccessMode, Identity, Secret};
use raftkv_api::{Command, CommandKind, Error, ErrorCode, Leader, Outcome, ReplyResult, Request, Status, access};
use raftkv_base::limits::PEER_PROTOCOL_LEVEL;
use raftkv_base::{ClusterId, Members, Moment, NodeId, Revision, Role};
use raftkv_interthread::call_limits::CallLimits;
use raftkv_interthread::counters::WatchCounters;
use raftkv_interthread::defragment_calls::DefragmentCalls;
use raftkv_interthread::open_lists::OpenLists;
use raftkv_interthread::quota::SharedQuota;
use raftkv_interthread::watch_index::{EngineId, WatchIndex};
use raftkv_kv::{CommandResult, Store, View};

use crate::messages::etcdserverpb::ResponseHeader;
use crate::{
    Call, CallAttempt, CallError, CallHost, CallOptions, CallProgress, ClientLibrary, Dialect, Method, ReadNeeds,
    ReturningCalls, TokenUser,
};

/// A call that is still ready after this many runs spins.
const RUNS_MAX: usize = 100;
pub const GRPC: CallOptions =
    CallOptions { dialect: Dialect::Grpc, requires_leader: false, library: ClientLibrary::Other };

/// It gets the result of a write before it has applied it, as the follower of an older leader does.
/// A linearizable read makes it catch up.
pub struct Follower {
    pub leader: Store,
    own: Store,
    unapplied: Vec<Command>,
    known_revision: Cell<Revision>,
    pub last_write: Option<Request>,
    pub now: Moment,
    pub leaderless_since: Option<Moment>,
    pub has_lost_leader: bool,
    pub is_quorum_silent: bool,
    pub hears_no_majority: bool,
    pub awaits_vote: bool,
    pub reports_stall: bool,
    /// The node loses its leader directly after the next write.
    pub loses_leader_after_write: bool,
    /// The number of writes that the node has got, whatever their result.
    pub asked_writes: usize,
    returning_calls: RefCell<ReturningCalls>,
    pub election_timeout: Duration,
    /// The next requests fail with these errors, the last one first.
    pub failures: Vec<ErrorCode>,
    pub is_readable: bool,
    /// The node's rules deny all reads until it has applied this revision.
    pub denies_before: Revision,
    /// The node lags so far that its leader answers the confirmations, and it does not catch up.
    pub lags: bool,
    /// Writes get their results, but confirmations time out.
    pub is_stalled: bool,
    /// Polls go to a leader that has lost the history before this revision.
    pub lost_before: Revision,
    /// Writes wait in `queued`, each with its deadline.
    pub is_overloaded: bool,
    pub queued: Vec<(Request, Option<Moment>)>,
    pub visits: usize,
    /// The memory for one answer.
    pub free_bytes: usize,
    watch_index: WatchIndex,
    pub limits: CallLimits,
    pub watch_counters: Arc<WatchCounters>,
    quota: SharedQuota,
    defragment_calls: DefragmentCalls,
    open_lists: Arc<OpenLists>,
    /// The poll that waits for a change.
    poll: Option<Request>,
}

/// One call, as its client sees it.
pub struct Caller {
    pub call: Call,
    pub end: Option<Result<(), CallError>>,
}

impl Follower {
    pub fn new() -> Follower {
        let [leader, own] = [(); 2].map(|()| {
            let mut store = Store::new();
            store.on_level(PEER_PROTOCOL_LEVEL);
            store
        });
        let (unapplied, known_revision) = Default::default();
        let now = Moment::ZERO + Duration::from_secs(1);
        Follower {
            leader,
            own,
            unapplied,
            known_revision,
            last_write: None,
            now,
            leaderless_since: None,
            has_lost_leader: false,
            is_quorum_silent: false,
            hears_no_majority: false,
            awaits_vote: false,
            reports_stall: false,
            loses_leader_after_write: false,
            asked_writes: 0,
            returning_calls: RefCell::default(),
            election_timeout: Duration::from_millis(150),
            failures: Vec::new(),
            is_readable: true,
            denies_before: Revision::ZERO,
            lags: false,
            is_stalled: false,
            lost_before: Revision::ZERO,
            is_overloaded: false,
            queued: Vec::new(),
            visits: 0,
            free_bytes: usize::MAX,
            watch_index: WatchIndex::default(),
            limits: CallLimits::default(),
            watch_counters: Arc::default(),
            quota: SharedQuota::default(),
            defragment_calls: DefragmentCalls::default(),
            open_lists: Arc::default(),
            poll: None,
        }
    }

    /// Begins a call, and runs it until it waits.
    pub fn begin(&mut self, path: &str, request: &impl Message) -> Caller {
        self.begin_with(GRPC, path, request)
    }

    pub fn begin_with(&mut self, options: CallOptions, path: &str, request: &impl Message) -> Caller {
        let mut caller = Caller { call: Call::new(Method::at(path.as_bytes()).unwrap(), options, None), end: None };
        self.send(&mut caller, request);
        caller
    }

    pub fn send(&mut self, caller: &mut Caller, message: &impl Message) {
        caller.call.on_message(message.encode_to_vec().into());
        self.run(caller);
    }

    #[track_caller]
    pub fn call<A: Message + Default>(&mut self, path: &str, request: &impl Message) -> A {
        let mut caller = self.begin(path, request);
        assert_eq!(caller.end, Some(Ok(())), "{path}");
        caller.receive().expect("the call has an answer")
    }

    /// Runs the call until it waits for a change, for its client, or for the clock.
    pub fn run(&mut self, caller: &mut Caller) {
        for _ in 0..RUNS_MAX {
            if let Some(answer) = self.answer_poll() {
                caller.call.on_reply(0, answer);
            }
            if !caller.call.is_ready() {
                return;
            }
            if let CallProgress::Ended(end) = caller.call.run(self) {
                caller.end = Some(end);
            }
        }
        panic!("the call spins");
    }

    /// Lets `time` pass, and ends the pause of the call.
    pub fn pass(&mut self, time: Duration, caller: &mut Caller) {
        self.now = self.now + time;
        caller.call.on_pause_end();
        self.run(caller);
    }

    /// Runs `work`, which no waiting poll notices before its end.
    pub fn meanwhile(&mut self, work: impl FnOnce(&mut Follower)) {
        let poll = self.poll.take();
        work(self);
        self.catch_up();
        self.poll = poll;
    }

    /// The leader drops the history before `oldest`.
    pub fn trim(&mut self, oldest: Revision) {
        let command = CommandKind::Trim { oldest }.into();
        self.leader.apply(&command);
        self.unapplied.push(command);
    }

    fn status(&self) -> Status {
        let id = |number| NodeId::new(number).unwrap();
        Status {
            id: id(1),
            cluster: "test".to_string(),
            role: Role::Follower,
            term: Default::default(),
            leader: self.leaderless_since.is_none().then(|| Leader { id: id(2), address: "leader.test:1".into() }),
            commit: Default::default(),
            applied: Default::default(),
            last: Default::default(),
            revision: self.own.view().revision(),
            keys: 0,
            digest: 0,
            peers: Vec::new(),
            problems: vec!["its certificate expires soon".to_string()],
            scrub: Default::default(),
            version: String::new(),
            uptime: Duration::ZERO,
            holds_lease: false,
        }
    }

    fn catch_up(&mut self) {
        if self.lags {
            return;
        }
        for command in self.unapplied.drain(..) {
            let before = self.own.view().revision();
            self.own.apply(&command);
            self.watch_index.lock().on_applied(before, self.own.view());
        }
    }

    fn answer_poll(&mut self) -> Option<ReplyResult> {
        let Some(Request::Changes(poll)) = &self.poll else { return None };
        let revision = self.own.view().revision();
        let quiet_after = poll.set.and_then(|set| self.watch_index.lock().follow(set, revision, EngineId(0)));
        let may_wait = !poll.wait.is_zero() && poll.watch.from > quiet_after;
        let answer = match self.own.view().changes(poll, &mut 0) {
            _ if self.has_lost_leader => Err(Error::new(ErrorCode::NoLeader, "there is no leader")),
            _ if poll.watch.from.is_some_and(|from| from < self.lost_before) => {
                Err(Error::new(ErrorCode::RevisionCompacted, "lost"))
            }
            Ok(page) if page.next > revision && may_wait => return None,
            Ok(page) => Ok(Outcome::Changes { revision, page: Box::new(page) }),
            Err(error) => Err(Error::new(ErrorCode::RevisionCompacted, error.to_string())),
        };
        self.poll = None;
        Some(answer)
    }

    pub fn write(&mut self, request: Request) -> Outcome {
        self.last_write = Some(request.clone());
        let command = Command::from_write(request);
        let result = self.leader.apply(&command);
        self.unapplied.push(command);
        match result {
            CommandResult::Routine(Ok(result)) => Outcome::Routine(result),
            CommandResult::Transaction(result) => Outcome::Transaction(result),
            CommandResult::Lease { revision, result } => Outcome::Lease { revision, result },
            CommandResult::Written { revision, .. } => Outcome::Put { revision },
            other => panic!("no test expects {other:?}"),
        }
    }
}

impl Caller {
    pub fn receive<A: Message + Default>(&mut self) -> Option<A> {
        let output = self.call.output();
        let length = output.get(1..5)?.get_u32() as usize;
        output.advance(5);
        Some(A::decode(output.split_to(length)).unwrap())
    }
}

impl CallHost for Follower {
    fn watch_index(&self) -> WatchIndex {
        self.watch_index.clone()
    }

    fn watch_counters(&self) -> Arc<WatchCounters> {
        Arc::clone(&self.watch_counters)
    }

    fn now(&self) -> Moment {
        self.now
    }

    fn note_read(&self, _: &[u8]) {}

    fn unix_ms(&self) -> u64 {
        0
    }

    fn header(&self) -> ResponseHeader {
        ResponseHeader::default()
    }

    fn members(&self) -> Arc<Members> {
        Arc::new(Members::new(ClusterId(1), Vec::new()))
    }

    fn url_of(&self, _: NodeId) -> Option<String> {
        None
    }

    fn leaderless_since(&self) -> Option<Moment> {
        self.leaderless_since
    }

    fn has_lost_leader(&self) -> bool {
        self.has_lost_leader
    }

    fn lacks_quorum(&self) -> bool {
        self.is_quorum_silent || self.leaderless_since.is_some()
    }

    fn hears_no_majority(&self) -> bool {
        self.hears_no_majority
    }

    fn is_returning(&self, attempt: &CallAttempt) -> bool {
        self.returning_calls.borrow_mut().note(0, attempt, self.now)
    }

    fn election_timeout(&self) -> Duration {
        self.election_timeout
    }

    fn answers_within(&self) -> Duration {
        Duration::from_secs(1)
    }

    fn known_revision(&self) -> Revision {
        self.known_revision.get()
    }

    fn note_revision(&self, revision: Revision) {
        self.known_revision.set(self.known_revision.get().max(revision));
    }

    fn count_refusal(&self, _: raftkv_api::CapacityLimit) {}

    fn is_removed(&self) -> bool {
        false
    }

    fn awaits_vote(&self) -> bool {
        self.awaits_vote
    }

    #[expect(clippy::misnamed_getters, reason = "the field of this name holds back answers, without a report")]
    fn is_stalled(&self) -> bool {
        self.reports_stall
    }

    fn is_diverged(&self) -> bool {
        !self.is_readable
    }

    fn is_full(&self) -> bool {
        false
    }

    fn quota(&self) -> &SharedQuota {
        &self.quota
    }

    fn open_lists(&self) -> &Arc<OpenLists> {
        &self.open_lists
    }

    fn defragment_calls(&self) -> &DefragmentCalls {
        &self.defragment_calls
    }

    fn limits(&self) -> &CallLimits {
        &self.limits
    }

    fn event_bytes_max(&self) -> usize {
        self.free_bytes
    }

    fn count_memory_wait(&self) {}

    fn request_answer_memory(&self, bytes: usize) -> bool {
        bytes <= self.free_bytes
    }

    fn read(&self, _: access::Caller, _: &ReadNeeds, read: &mut dyn FnMut(View<'_>)) -> Result<(), Error> {
        if self.own.view().revision() < self.denies_before {
            return Err(Error::new(ErrorCode::PermissionDenied, "the user lacks the right"));
        }
        if self.is_readable {
            read(self.own.view());
        }
        Ok(())
    }

    fn intact_revision(&self) -> Option<Revision> {
        self.is_readable.then(|| self.own.view().revision())
    }

    fn access_changes(&self) -> u64 {
        0
    }

    fn access_mode(&self) -> AccessMode {
        AccessMode::Off
    }

    fn ignores_logins(&self) -> bool {
        true
    }

    fn user_of_token(&mut self, _: &Secret) -> TokenUser {
        TokenUser::Unknown
    }

    fn certified_user(&mut self) -> Option<Arc<Identity>> {
        None
    }

    fn check_users_confirmed(&self, answer: ReplyResult) -> Result<(), Error> {
        answer.map(drop)
    }

    fn may_lack_home(&self) -> bool {
        false
    }

    fn check_prefixes_known(&self, _: &ReplyResult) -> Result<(), Error> {
        Ok(())
    }

    fn doubt_about_certificate(&self) -> Option<Error> {
        None
    }

    fn sign_login(&self, _: access::Caller) -> Option<String> {
        None
    }

    fn enforce(&self, _: access::Caller, _: &ReadNeeds) -> Result<(), Error> {
        Ok(())
    }

    fn may_bypass_consensus(&self, _: access::Caller, _: &ReadNeeds) -> bool {
        true
    }

    fn clock_at_turn(&self) -> Moment {
        self.now
    }

    fn sample_clock(&self) -> Moment {
        self.now
    }

    fn confirm_by_lease(&mut self) -> Option<Revision> {
        None
    }

    fn count_visits(&mut self, _: access::Caller, visits: usize) {
        self.visits += visits;
    }

    fn is_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    fn withdraw(&mut self) -> usize {
        std::mem::take(&mut self.queued).len()
    }

    fn ask(&mut self, _: u16, _: access::Caller, request: Request, deadline: Option<Moment>) -> Option<ReplyResult> {
        self.asked_writes += usize::from(request.is_write());
        if self.is_overloaded && request.is_write() {
            self.queued.push((request, deadline));
            return None;
        }
        if let Request::Changes(_) = request {
            self.poll = Some(request);
            return None;
        }
        if request == Request::Status {
            return Some(Ok(Outcome::Status(Box::new(self.status()))));
        }
        if let Some(code) = self.failures.pop() {
            return Some(Err(Error::new(code, "the test has planned this failure")));
        }
        if self.leaderless_since.is_some() {
            return Some(Err(Error::new(ErrorCode::NoLeader, "there is no leader")));
        }
        if request.is_write() {
            if self.loses_leader_after_write {
                self.leaderless_since = Some(self.now);
            }
            return Some(Ok(self.write(request)));
        }
        if self.is_stalled {
            return Some(Err(Error::new(ErrorCode::Timeout, "the node applies nothing")));
        }
        self.catch_up();
        Some(Ok(Outcome::Value { revision: self.leader.view().revision(), found: None }))
    }

    fn end_wait(&mut self) {
        if let Some(Request::Changes(poll)) = &mut self.poll {
            poll.wait = Duration::ZERO;
        }
    }
}
