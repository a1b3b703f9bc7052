//! The order and the pace in which one node checks passwords. A worker thread computes one hash at a time.
//!
//! | attempt | event | next state |
//! |---|---|---|
//! | new | a pending attempt has the same address, user and password | shares its answer |
//! | new | its queue is full | it, or an attempt of a more suspect address, is refused as busy |
//! | new, paced | its buckets have capacity, and the password is the remembered one | right |
//! | new, paced | the same, with another password, at a known address of the user | wrong |
//! | new, paced | the same, otherwise | hashing |
//! | hashing | the result | right, which refunds its buckets; or wrong |
//! | paced, hashing | its deadline | refused as busy |
//!
//! Each attempt that is not known to be right costs time in the rate-limit *buckets* of its address and of its user. So a guesser waits, and
//! nobody is locked out. An address is *known* after the user has logged in from it. It has a bucket of its own for that user, so
//! guesses from other addresses don't delay it.
//!
//! Waiting attempts take their turns by the *suspicion* of their addresses: the wrong passwords of the last minutes, and the attempts
//! that wait. So a user at a new address goes before the guessers, unless they have a fresh address for each guess.
//!
//! A password that can't be right needs no hash, so a flood of guesses takes little processor time. Its answer waits as long.
//!
//! The pace comes before the look at the remembered password. Otherwise a quick answer would tell a guesser at any rate.

use core::net::{IpAddr, Ipv6Addr};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftkv_api::access::{Caller, Secret};
use raftkv_base::Moment;

use crate::rights::ROOT;
use crate::secrets::{self, DECOY_HASH};

/// The wrong passwords that a bucket takes without a wait.
const BURST: u32 = 10;
/// Most different attempts that wait: of one user from an address that is not known, from one address, and in all.
const OF_USER_AT_ADDRESS_MAX: usize = 8;
const OF_ADDRESS_MAX: usize = 64;
const PACED_MAX: usize = 1024;
const HASHING_MAX: usize = 64;
/// Most pairs of an address and a user that the node knows.
const KNOWN_MAX: usize = 65_536;
/// An address is forgotten this long after its last wrong password.
const FAILURES_KEPT: Duration = Duration::from_secs(600);

/// Work for the worker thread.
#[derive(Debug)]
pub enum PasswordJob {
    Verify {
        password: Secret,
        hash: Secret,
    },
    Hash {
        password: Secret,
    },
    /// The password is wrong. The answer should take as long as a hash.
    Decoy,
}

#[derive(Debug)]
pub enum JobResult {
    Verified(bool),
    Hashed(Secret),
}

impl PasswordJob {
    /// Slow. `salt` must be random.
    pub fn run(&self, salt: [u8; 16]) -> JobResult {
        match self {
            PasswordJob::Verify { password, hash } => JobResult::Verified(secrets::verify_password(password, hash)),
            PasswordJob::Decoy => {
                secrets::verify_password(&Secret::default(), &Secret::new(DECOY_HASH));
                JobResult::Verified(false)
            }
            PasswordJob::Hash { password } => JobResult::Hashed(secrets::hash_password(password, secrets::COST, salt)),
        }
    }
}

#[derive(Debug)]
pub struct LoginAttempt {
    pub address: IpAddr,
    pub user: String,
    pub password: Secret,
    /// See [`Access::password_of`](crate::Access::password_of).
    pub stored: Option<(Caller, Secret)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PasswordVerdict {
    Right(Caller),
    Wrong,
    /// The node has not checked the password.
    Busy,
    Hashed(Secret),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RateBucket {
    Address(IpAddr),
    User(String),
    Known(IpAddr, Caller),
}

impl RateBucket {
    /// The time that one wrong password costs.
    fn cost(&self) -> Duration {
        Duration::from_millis(match self {
            RateBucket::Address(_) => 250,
            RateBucket::User(_) => 500,
            RateBucket::Known(..) => 50,
        })
    }
}

#[derive(Debug)]
struct PendingAttempt<W> {
    attempt: LoginAttempt,
    /// A keyed hash of the user and the bytes of the password that count. `None`: the password is new, and needs its hash.
    digest: Option<[u8; 32]>,
    is_rescue: bool,
    buckets: Vec<RateBucket>,
    waiters: Vec<W>,
    deadline: Moment,
}

impl<W> PendingAttempt<W> {
    fn caller(&self) -> Option<Caller> {
        self.attempt.stored.as_ref().map(|(caller, _)| *caller)
    }

    fn is_known(&self) -> bool {
        matches!(self.buckets[..], [RateBucket::Known(..)])
    }
}

/// `W` names the receiver of an answer.
#[derive(Debug)]
pub struct Logins<W> {
    key: Secret,
    rescue: Option<[u8; 32]>,
    /// The digest of the right password for each credential that has been used at this node.
    remembered: BTreeMap<Caller, [u8; 32]>,
    known: BTreeSet<(Caller, IpAddr)>,
    /// The time at which each bucket has paid for its wrong passwords.
    paid_at: BTreeMap<RateBucket, Moment>,
    /// The number of wrong passwords of each address, and the time of the last one. Each has taken a turn of the worker.
    failures: BTreeMap<IpAddr, (usize, Moment)>,
    failures_swept_at: Moment,
    paced: Vec<PendingAttempt<W>>,
    hashing: Vec<PendingAttempt<W>>,
    /// The worker has had its job since that time.
    running: Option<(PendingAttempt<W>, Moment)>,
    answers: Vec<(W, PasswordVerdict)>,
}

/// One machine can use all addresses of its IPv6 network.
fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
        address => address,
    }
}

impl<W> Logins<W> {
    /// `key` must be random. With the password `rescue`, root logs in as [`Caller::RESCUE`].
    pub fn new(key: Secret, rescue: Option<&Secret>) -> Logins<W> {
        let mut logins = Logins {
            key,
            rescue: None,
            remembered: BTreeMap::new(),
            known: BTreeSet::new(),
            paid_at: BTreeMap::new(),
            failures: BTreeMap::new(),
            failures_swept_at: Moment::ZERO,
            paced: Vec::new(),
            hashing: Vec::new(),
            running: None,
            answers: Vec::new(),
        };
        logins.rescue = rescue.map(|password| logins.digest(ROOT, password.expose()));
        logins
    }

    pub fn is_idle(&self) -> bool {
        self.paced.is_empty() && self.hashing.is_empty() && self.running.is_none() && self.answers.is_empty()
    }

    pub fn has_rescue(&self) -> bool {
        self.rescue.is_some()
    }

    fn digest(&self, user: &str, password: &[u8]) -> [u8; 32] {
        secrets::keyed_hash(&self.key, &[user.as_bytes(), password])
    }

    pub fn add(&mut self, now: Moment, mut attempt: LoginAttempt, waiter: W, deadline: Moment) {
        attempt.address = source_of(attempt.address);
        let of_all_bytes = self.digest(&attempt.user, attempt.password.expose());
        let is_rescue = self.rescue == Some(of_all_bytes);
        let cut = attempt.stored.as_ref().and_then(|(_, hash)| secrets::cut_for(&attempt.password, hash));
        let digest = Some(cut.map_or(of_all_bytes, |counted| self.digest(&attempt.user, counted)));
        let is_same = |pending: &&mut PendingAttempt<W>| {
            pending.digest == digest
                && pending.is_rescue == is_rescue
                && pending.attempt.address == attempt.address
                && pending.attempt.stored == attempt.stored
        };
        let running = self.running.as_mut().map(|(pending, _)| pending);
        if let Some(pending) = self.paced.iter_mut().chain(&mut self.hashing).chain(running).find(is_same) {
            return pending.waiters.push(waiter);
        }
        let buckets = match &attempt.stored {
            Some((caller, _)) if self.known.contains(&(*caller, attempt.address)) => {
                vec![RateBucket::Known(attempt.address, *caller)]
            }
            _ => vec![RateBucket::Address(attempt.address), RateBucket::User(attempt.user.clone())],
        };
        let pending = PendingAttempt { attempt, digest, is_rescue, buckets, waiters: vec![waiter], deadline };
        if !self.find_slot_for(&pending) {
            return self.answer(pending, PasswordVerdict::Busy);
        }
        // Only a tick gives out the turns for which others wait.
        let shares_queue = |earlier: &PendingAttempt<W>| {
            earlier.buckets == pending.buckets || !(earlier.is_known() || pending.is_known())
        };
        if self.paced.iter().any(shares_queue) {
            self.paced.push(pending);
        } else {
            self.examine(now, pending);
        }
    }

    /// Asks for the hash of a new password.
    pub fn add_new_password(&mut self, password: Secret, waiter: W, deadline: Moment) {
        let attempt =
            LoginAttempt { address: Ipv6Addr::UNSPECIFIED.into(), user: String::new(), password, stored: None };
        let pending = PendingAttempt {
            attempt,
            digest: None,
            is_rescue: false,
            buckets: Vec::new(),
            waiters: vec![waiter],
            deadline,
        };
        if self.hashing.len() >= 2 * HASHING_MAX {
            return self.answer(pending, PasswordVerdict::Busy);
        }
        self.hashing.push(pending);
    }

    fn find_slot_for(&mut self, new: &PendingAttempt<W>) -> bool {
        let count = |is_counted: &dyn Fn(&PendingAttempt<W>) -> bool| {
            self.paced.iter().filter(|pending| is_counted(pending)).count()
        };
        let is_within_share = count(&|pending| pending.buckets[0] == new.buckets[0]) < OF_ADDRESS_MAX
            && (new.is_known() || count(&|pending| pending.buckets == new.buckets) < OF_USER_AT_ADDRESS_MAX);
        if !is_within_share || count(&|pending| pending.is_known() == new.is_known()) < PACED_MAX {
            return is_within_share;
        }
        let suspicion = self.suspicion();
        let of = |pending: &PendingAttempt<W>| suspicion.get(&pending.attempt.address).copied().unwrap_or(0);
        let candidates = self.paced.iter().enumerate().filter(|(_, pending)| pending.is_known() == new.is_known());
        let worst = candidates.max_by_key(|(_, pending)| of(pending)).filter(|(_, pending)| of(pending) > of(new) + 1);
        let Some((at, _)) = worst else { return false };
        let evicted = self.paced.remove(at);
        self.answer(evicted, PasswordVerdict::Busy);
        true
    }

    /// For each address with an attempt that waits.
    fn suspicion(&self) -> BTreeMap<IpAddr, usize> {
        let mut suspicion = BTreeMap::new();
        for address in self.paced.iter().chain(&self.hashing).map(|pending| pending.attempt.address) {
            *suspicion.entry(address).or_insert_with(|| self.failures.get(&address).map_or(0, |(count, _)| *count)) +=
                1;
        }
        suspicion
    }

    fn debt(&self, now: Moment, bucket: &RateBucket) -> Duration {
        self.paid_at.get(bucket).map_or(Duration::ZERO, |paid_at| paid_at.since(now))
    }

    fn examine(&mut self, now: Moment, pending: PendingAttempt<W>) {
        let has_capacity = pending.buckets.iter().all(|bucket| self.debt(now, bucket) < BURST * bucket.cost());
        if !has_capacity || (!pending.is_known() && self.hashing.len() >= HASHING_MAX) {
            return self.paced.push(pending);
        }
        if pending.is_rescue {
            return self.answer(pending, PasswordVerdict::Right(Caller::RESCUE));
        }
        if let Some(caller) = pending.caller().filter(|caller| self.remembered.get(caller) == pending.digest.as_ref()) {
            return self.accept(pending, caller);
        }
        for bucket in &pending.buckets {
            let paid_at = self.paid_at.entry(bucket.clone()).or_insert(now);
            *paid_at = now.max(*paid_at) + bucket.cost();
        }
        if pending.is_known() { self.answer(pending, PasswordVerdict::Wrong) } else { self.hashing.push(pending) }
    }

    fn accept(&mut self, pending: PendingAttempt<W>, caller: Caller) {
        self.remembered.extend(pending.digest.map(|digest| (caller, digest)));
        if self.known.len() < KNOWN_MAX {
            self.known.insert((caller, pending.attempt.address));
        }
        self.answer(pending, PasswordVerdict::Right(caller));
    }

    fn answer(&mut self, pending: PendingAttempt<W>, verdict: PasswordVerdict) {
        self.answers.extend(pending.waiters.into_iter().map(|waiter| (waiter, verdict.clone())));
    }

    /// Lets time pass. Call it every few milliseconds.
    pub fn tick(&mut self, now: Moment) {
        self.paid_at.retain(|_, paid_at| *paid_at > now);
        if now >= self.failures_swept_at + FAILURES_KEPT / 10 {
            self.failures.retain(|_, (_, last)| now < *last + FAILURES_KEPT);
            self.failures_swept_at = now;
        }
        let suspicion = self.suspicion();
        let overdue = self.hashing.extract_if(.., |pending| pending.deadline <= now).collect::<Vec<_>>();
        let mut paced = std::mem::take(&mut self.paced);
        paced.extend(overdue);
        // Of the users at one address, the one with the fewest wrong passwords goes first.
        paced.sort_by_cached_key(|pending| {
            (suspicion[&pending.attempt.address], pending.buckets.last().map(|bucket| self.debt(now, bucket)))
        });
        for pending in paced {
            if pending.deadline <= now {
                self.answer(pending, PasswordVerdict::Busy)
            } else {
                self.examine(now, pending)
            }
        }
    }

    /// The next job, unless the worker has one.
    pub fn take_job(&mut self, now: Moment) -> Option<PasswordJob> {
        while self.running.is_none() && !self.hashing.is_empty() {
            let suspicion = self.suspicion();
            let (at, _) =
                self.hashing.iter().enumerate().min_by_key(|(_, pending)| suspicion[&pending.attempt.address])?;
            let pending = self.hashing.remove(at);
            let remembers = |caller: &Caller| self.remembered.get(caller) == pending.digest.as_ref();
            if let Some(caller) = pending.caller().filter(remembers) {
                // The same password has come from another address meanwhile.
                self.refund(&pending);
                self.accept(pending, caller);
            } else if pending.deadline <= now {
                self.answer(pending, PasswordVerdict::Busy);
            } else {
                let job = self.job_of(&pending);
                self.running = Some((pending, now));
                return Some(job);
            }
        }
        None
    }

    fn job_of(&self, PendingAttempt { attempt, digest, .. }: &PendingAttempt<W>) -> PasswordJob {
        let password = attempt.password.clone();
        match &attempt.stored {
            _ if digest.is_none() => PasswordJob::Hash { password },
            Some((caller, hash)) if !self.remembered.contains_key(caller) => {
                PasswordJob::Verify { password, hash: hash.clone() }
            }
            _ => PasswordJob::Decoy,
        }
    }

    pub fn on_result(&mut self, result: JobResult) {
        let Some((pending, began)) = self.running.take() else { return };
        match (result, pending.caller()) {
            (JobResult::Hashed(hash), _) => self.answer(pending, PasswordVerdict::Hashed(hash)),
            (JobResult::Verified(true), Some(caller)) => {
                self.refund(&pending);
                self.accept(pending, caller);
            }
            (JobResult::Verified(_), _) => {
                let failures = self.failures.entry(pending.attempt.address).or_default();
                *failures = (failures.0 + 1, began);
                self.answer(pending, PasswordVerdict::Wrong);
            }
        }
    }

    fn refund(&mut self, pending: &PendingAttempt<W>) {
        for bucket in &pending.buckets {
            if let Some(paid_at) = self.paid_at.get_mut(bucket) {
                *paid_at = *paid_at - bucket.cost();
            }
        }
    }

    /// Forgets the credentials that have ended.
    pub fn retain(&mut self, is_live: impl Fn(Caller) -> bool) {
        let ended: Vec<Caller> =
            self.remembered.extract_if(.., |caller, _| !is_live(*caller)).map(|(caller, _)| caller).collect();
        if !ended.is_empty() {
            self.known.retain(|(caller, _)| ended.binary_search(caller).is_err());
        }
    }

    /// The node stops.
    pub fn give_up(&mut self) {
        let running = self.running.take().map(|(pending, _)| pending);
        let all: Vec<_> = self.paced.drain(..).chain(self.hashing.drain(..)).chain(running).collect();
        all.into_iter().for_each(|pending| self.answer(pending, PasswordVerdict::Busy));
    }

    pub fn take_replies(&mut self) -> Vec<(W, PasswordVerdict)> {
        std::mem::take(&mut self.answers)
    }
}
