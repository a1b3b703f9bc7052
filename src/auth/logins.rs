//! The order and the pace in which one node checks passwords. A worker thread computes one hash at a time.
//!
//! | attempt | event | next state |
//! |---|---|---|
//! | new | an open attempt has the same address, user and password | shares its answer |
//! | new | its queue is full | it, or an attempt of a more suspect address, is refused as busy |
//! | new, paced | its accounts have room, and the password is the remembered one | right |
//! | new, paced | the same, with another password, at a known address of the user | wrong |
//! | new, paced | the same, otherwise | hashing |
//! | hashing | the result | right, which refunds its accounts; or wrong |
//! | paced, hashing | its deadline | refused as busy |
//!
//! Each attempt that is not known to be right costs time in the *accounts* of its address and of its user. So a guesser waits, and
//! nobody is locked out. An address is *known* after the user has logged in from it. It has an account of its own for that user, so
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

use raftkv_api::access::limits::PASSWORD_BYTES_MAX;
use raftkv_api::access::{Caller, Secret};
use raftkv_base::Moment;

use crate::rights::ROOT;
use crate::secrets::{self, DECOY_HASH};

/// The wrong passwords that an account takes without a wait.
const BURST: u32 = 10;
/// Most different attempts that wait: of one user from an address that is not known, from one address, and in all.
const OF_USER_AT_ADDRESS_MAX: usize = 8;
const OF_ADDRESS_MAX: usize = 64;
const PACED_MAX: usize = 1024;
const HASHING_MAX: usize = 64;
/// Most pairs of an address and a user that the node knows.
const KNOWN_MAX: usize = 65_536;
/// An address is forgotten this long after its last wrong password.
const STRIKES_KEPT: Duration = Duration::from_secs(600);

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
pub struct Attempt {
    pub address: IpAddr,
    pub user: String,
    pub password: Secret,
    /// See [`Access::password_of`](crate::Access::password_of).
    pub stored: Option<(Caller, Secret)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Right(Caller),
    Wrong,
    /// The node has not checked the password.
    Busy,
    Hashed(Secret),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Account {
    Address(IpAddr),
    User(String),
    Known(IpAddr, Caller),
}

impl Account {
    /// The time that one wrong password costs.
    fn cost(&self) -> Duration {
        Duration::from_millis(match self {
            Account::Address(_) => 250,
            Account::User(_) => 500,
            Account::Known(..) => 50,
        })
    }
}

#[derive(Debug)]
struct Open<W> {
    attempt: Attempt,
    /// A keyed hash of the user and the password. `None`: the password is new, and needs its hash.
    digest: Option<[u8; 32]>,
    accounts: Vec<Account>,
    waiters: Vec<W>,
    deadline: Moment,
}

impl<W> Open<W> {
    fn caller(&self) -> Option<Caller> {
        self.attempt.stored.as_ref().map(|(caller, _)| *caller)
    }

    fn is_known(&self) -> bool {
        matches!(self.accounts[..], [Account::Known(..)])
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
    /// The time at which each account has paid for its wrong passwords.
    paid_at: BTreeMap<Account, Moment>,
    /// The number of wrong passwords of each address, and the time of the last one. Each has taken a turn of the worker.
    strikes: BTreeMap<IpAddr, (usize, Moment)>,
    strikes_swept_at: Moment,
    paced: Vec<Open<W>>,
    hashing: Vec<Open<W>>,
    /// The worker has had its job since that time.
    running: Option<(Open<W>, Moment)>,
    answers: Vec<(W, Verdict)>,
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
            strikes: BTreeMap::new(),
            strikes_swept_at: Moment::ZERO,
            paced: Vec::new(),
            hashing: Vec::new(),
            running: None,
            answers: Vec::new(),
        };
        logins.rescue = rescue.map(|password| logins.digest(ROOT, password));
        logins
    }

    pub fn is_idle(&self) -> bool {
        self.paced.is_empty() && self.hashing.is_empty() && self.running.is_none() && self.answers.is_empty()
    }

    pub fn has_rescue(&self) -> bool {
        self.rescue.is_some()
    }

    fn digest(&self, user: &str, password: &Secret) -> [u8; 32] {
        let counted = &password.expose()[..password.expose().len().min(PASSWORD_BYTES_MAX)];
        secrets::keyed_hash(&self.key, &[user.as_bytes(), counted])
    }

    pub fn add(&mut self, now: Moment, mut attempt: Attempt, waiter: W, deadline: Moment) {
        attempt.address = source_of(attempt.address);
        let digest = Some(self.digest(&attempt.user, &attempt.password));
        let is_same = |open: &&mut Open<W>| {
            open.digest == digest && open.attempt.address == attempt.address && open.attempt.stored == attempt.stored
        };
        let running = self.running.as_mut().map(|(open, _)| open);
        if let Some(open) = self.paced.iter_mut().chain(&mut self.hashing).chain(running).find(is_same) {
            return open.waiters.push(waiter);
        }
        let accounts = match &attempt.stored {
            Some((caller, _)) if self.known.contains(&(*caller, attempt.address)) => {
                vec![Account::Known(attempt.address, *caller)]
            }
            _ => vec![Account::Address(attempt.address), Account::User(attempt.user.clone())],
        };
        let open = Open { attempt, digest, accounts, waiters: vec![waiter], deadline };
        if !self.find_place_for(&open) {
            return self.answer(open, Verdict::Busy);
        }
        // Only a tick gives out the turns for which others wait.
        let is_rival =
            |earlier: &Open<W>| earlier.accounts == open.accounts || !(earlier.is_known() || open.is_known());
        if self.paced.iter().any(is_rival) {
            self.paced.push(open);
        } else {
            self.examine(now, open);
        }
    }

    /// Asks for the hash of a new password.
    pub fn add_new_password(&mut self, password: Secret, waiter: W, deadline: Moment) {
        let attempt = Attempt { address: Ipv6Addr::UNSPECIFIED.into(), user: String::new(), password, stored: None };
        let open = Open { attempt, digest: None, accounts: Vec::new(), waiters: vec![waiter], deadline };
        if self.hashing.len() >= 2 * HASHING_MAX {
            return self.answer(open, Verdict::Busy);
        }
        self.hashing.push(open);
    }

    fn find_place_for(&mut self, new: &Open<W>) -> bool {
        let count = |is_counted: &dyn Fn(&Open<W>) -> bool| self.paced.iter().filter(|open| is_counted(open)).count();
        let is_within_share = count(&|open| open.accounts[0] == new.accounts[0]) < OF_ADDRESS_MAX
            && (new.is_known() || count(&|open| open.accounts == new.accounts) < OF_USER_AT_ADDRESS_MAX);
        if !is_within_share || count(&|open| open.is_known() == new.is_known()) < PACED_MAX {
            return is_within_share;
        }
        let suspicion = self.suspicion();
        let of = |open: &Open<W>| suspicion.get(&open.attempt.address).copied().unwrap_or(0);
        let rivals = self.paced.iter().enumerate().filter(|(_, open)| open.is_known() == new.is_known());
        let worst = rivals.max_by_key(|(_, open)| of(open)).filter(|(_, open)| of(open) > of(new) + 1);
        let Some((at, _)) = worst else { return false };
        let evicted = self.paced.remove(at);
        self.answer(evicted, Verdict::Busy);
        true
    }

    /// For each address with an attempt that waits.
    fn suspicion(&self) -> BTreeMap<IpAddr, usize> {
        let mut suspicion = BTreeMap::new();
        for address in self.paced.iter().chain(&self.hashing).map(|open| open.attempt.address) {
            *suspicion.entry(address).or_insert_with(|| self.strikes.get(&address).map_or(0, |(count, _)| *count)) += 1;
        }
        suspicion
    }

    fn debt(&self, now: Moment, account: &Account) -> Duration {
        self.paid_at.get(account).map_or(Duration::ZERO, |paid_at| paid_at.since(now))
    }

    fn examine(&mut self, now: Moment, open: Open<W>) {
        let has_room = open.accounts.iter().all(|account| self.debt(now, account) < BURST * account.cost());
        if !has_room || (!open.is_known() && self.hashing.len() >= HASHING_MAX) {
            return self.paced.push(open);
        }
        if open.digest == self.rescue {
            return self.answer(open, Verdict::Right(Caller::RESCUE));
        }
        if let Some(caller) = open.caller().filter(|caller| self.remembered.get(caller) == open.digest.as_ref()) {
            return self.accept(open, caller);
        }
        for account in &open.accounts {
            let paid_at = self.paid_at.entry(account.clone()).or_insert(now);
            *paid_at = now.max(*paid_at) + account.cost();
        }
        if open.is_known() { self.answer(open, Verdict::Wrong) } else { self.hashing.push(open) }
    }

    fn accept(&mut self, open: Open<W>, caller: Caller) {
        self.remembered.extend(open.digest.map(|digest| (caller, digest)));
        if self.known.len() < KNOWN_MAX {
            self.known.insert((caller, open.attempt.address));
        }
        self.answer(open, Verdict::Right(caller));
    }

    fn answer(&mut self, open: Open<W>, verdict: Verdict) {
        self.answers.extend(open.waiters.into_iter().map(|waiter| (waiter, verdict.clone())));
    }

    /// Lets time pass. Call it every few milliseconds.
    pub fn tick(&mut self, now: Moment) {
        self.paid_at.retain(|_, paid_at| *paid_at > now);
        if now >= self.strikes_swept_at + STRIKES_KEPT / 10 {
            self.strikes.retain(|_, (_, last)| now < *last + STRIKES_KEPT);
            self.strikes_swept_at = now;
        }
        let suspicion = self.suspicion();
        let overdue = self.hashing.extract_if(.., |open| open.deadline <= now).collect::<Vec<_>>();
        let mut paced = std::mem::take(&mut self.paced);
        paced.extend(overdue);
        // Of the users at one address, the one with the fewest wrong passwords goes first.
        paced.sort_by_cached_key(|open| {
            (suspicion[&open.attempt.address], open.accounts.last().map(|account| self.debt(now, account)))
        });
        for open in paced {
            if open.deadline <= now { self.answer(open, Verdict::Busy) } else { self.examine(now, open) }
        }
    }

    /// The next job, unless the worker has one.
    pub fn take_job(&mut self, now: Moment) -> Option<PasswordJob> {
        while self.running.is_none() && !self.hashing.is_empty() {
            let suspicion = self.suspicion();
            let (at, _) = self.hashing.iter().enumerate().min_by_key(|(_, open)| suspicion[&open.attempt.address])?;
            let open = self.hashing.remove(at);
            let remembers = |caller: &Caller| self.remembered.get(caller) == open.digest.as_ref();
            if let Some(caller) = open.caller().filter(remembers) {
                // The same password has come from another address meanwhile.
                self.refund(&open);
                self.accept(open, caller);
            } else if open.deadline <= now {
                self.answer(open, Verdict::Busy);
            } else {
                let job = self.job_of(&open);
                self.running = Some((open, now));
                return Some(job);
            }
        }
        None
    }

    fn job_of(&self, Open { attempt, digest, .. }: &Open<W>) -> PasswordJob {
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
        let Some((open, began)) = self.running.take() else { return };
        match (result, open.caller()) {
            (JobResult::Hashed(hash), _) => self.answer(open, Verdict::Hashed(hash)),
            (JobResult::Verified(true), Some(caller)) => {
                self.refund(&open);
                self.accept(open, caller);
            }
            (JobResult::Verified(_), _) => {
                let strikes = self.strikes.entry(open.attempt.address).or_default();
                *strikes = (strikes.0 + 1, began);
                self.answer(open, Verdict::Wrong);
            }
        }
    }

    fn refund(&mut self, open: &Open<W>) {
        for account in &open.accounts {
            if let Some(paid_at) = self.paid_at.get_mut(account) {
                *paid_at = *paid_at - account.cost();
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
        let running = self.running.take().map(|(open, _)| open);
        let all: Vec<_> = self.paced.drain(..).chain(self.hashing.drain(..)).chain(running).collect();
        all.into_iter().for_each(|open| self.answer(open, Verdict::Busy));
    }

    pub fn take_answers(&mut self) -> Vec<(W, Verdict)> {
        std::mem::take(&mut self.answers)
    }
}
