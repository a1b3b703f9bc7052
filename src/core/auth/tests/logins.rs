//! The pace of logins, under a clock and a worker that the test drives.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_base::Moment;

use super::*;
use crate::logins::{JobResult, LoginAttempt, Logins, PasswordJob, PasswordVerdict};

const ANN: Caller = Caller(7);
const RIGHT: &str = "right";
const STEP: Duration = Duration::from_millis(10);

/// Only the user ann exists. Its hash is its password, and the worker takes one step for a job.
struct Node {
    logins: Logins<usize>,
    now: Moment,
    attempts: usize,
    hashes: Vec<Secret>,
    verdicts: BTreeMap<usize, PasswordVerdict>,
}

fn address(number: u32) -> IpAddr {
    IpAddr::from(number.to_be_bytes())
}

impl Node {
    fn new() -> Node {
        let logins = Logins::new(Secret::new("key"), Some(&Secret::new("rescue")));
        Node { logins, now: Moment::ZERO, attempts: 0, hashes: Vec::new(), verdicts: BTreeMap::new() }
    }

    fn add(&mut self, address: IpAddr, user: &str, password: &str) -> usize {
        let stored = (user == "ann").then(|| (ANN, Secret::new(RIGHT)));
        let attempt = LoginAttempt { address, user: user.into(), password: Secret::new(password), stored };
        self.attempts += 1;
        self.logins.add(self.now, attempt, self.attempts, self.now + Duration::from_secs(5));
        self.verdicts.extend(self.logins.take_replies());
        self.attempts
    }

    fn step(&mut self) {
        self.now = self.now + STEP;
        self.logins.tick(self.now);
        match self.logins.take_job(self.now) {
            Some(PasswordJob::Verify { password, hash }) => {
                self.logins.on_result(JobResult::Verified(password == hash));
                self.hashes.push(hash);
            }
            Some(_) => self.logins.on_result(JobResult::Verified(false)),
            None => {}
        }
        self.verdicts.extend(self.logins.take_replies());
    }

    /// Returns the verdict, and the time that it took.
    fn log_in(&mut self, address: IpAddr, user: &str, password: &str) -> (PasswordVerdict, Duration) {
        let (began, attempt) = (self.now, self.add(address, user, password));
        while !self.verdicts.contains_key(&attempt) {
            self.step();
        }
        (self.verdicts[&attempt].clone(), self.now.since(began))
    }

    /// Sends a guess at each step for 10 s. Returns the number of guesses that the node has examined.
    fn guess(&mut self, source: impl Fn(u32) -> (IpAddr, String)) -> usize {
        for at in 0..1000 {
            let (address, user) = source(at);
            self.add(address, &user, &format!("guess {at}"));
            self.step();
        }
        self.count(&PasswordVerdict::Wrong)
    }

    fn count(&self, verdict: &PasswordVerdict) -> usize {
        self.verdicts.values().filter(|given| *given == verdict).count()
    }
}

#[test]
fn a_pool_with_one_right_password_needs_one_hash() {
    for addresses in [1, 200] {
        let mut node = Node::new();
        for at in 0..200 {
            node.add(address(at % addresses), "ann", RIGHT);
        }
        (0..3).for_each(|_| node.step());
        assert_eq!((node.count(&PasswordVerdict::Right(ANN)), node.hashes.len()), (200, 1), "{addresses} addresses");
        assert!(node.logins.is_idle());
    }
}

#[test]
fn guesses_are_slowed_by_address_and_by_user() {
    let of_network = |at: u32| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, at as u16]);
    assert_eq!(Node::new().guess(|at| (address(1), format!("user {at}"))), 50);
    assert_eq!(Node::new().guess(|at| (of_network(at), format!("user {at}"))), 50);
    assert_eq!(Node::new().guess(|at| (address(at), "ann".into())), 30);
    assert_eq!(Node::new().guess(|at| (address(at), "unknown".into())), 30);
}

#[test]
fn guesses_from_other_addresses_do_not_delay_a_known_address() {
    let mut node = Node::new();
    node.log_in(address(0), "ann", RIGHT);
    node.guess(|at| (address(at + 1), "ann".into()));
    assert_eq!(node.log_in(address(0), "ann", RIGHT), (PasswordVerdict::Right(ANN), Duration::ZERO));
}

#[test]
fn one_guesser_does_not_lock_a_user_out_of_a_new_address() {
    let mut node = Node::new();
    node.guess(|_| (address(1), "ann".into()));
    let attempt = node.add(address(2), "ann", RIGHT);
    node.guess(|_| (address(1), "ann".into()));
    assert_eq!(node.verdicts[&attempt], PasswordVerdict::Right(ANN));
}

#[test]
fn the_remembered_password_is_no_quick_oracle() {
    for (guesser, examined_max) in [(address(0), 210), (address(1), 30)] {
        let mut node = Node::new();
        node.log_in(address(0), "ann", RIGHT);
        assert!(node.guess(|_| (guesser, "ann".into())) <= examined_max);
        let [right, wrong] = [RIGHT, "wrong"].map(|password| node.add(guesser, "ann", password));
        for attempt in [right, wrong] {
            assert!(matches!(node.verdicts.get(&attempt), None | Some(PasswordVerdict::Busy)), "{guesser}");
        }
    }
}

#[test]
fn a_password_that_cannot_be_right_takes_a_turn_of_the_worker_but_no_hash() {
    let mut node = Node::new();
    assert_eq!(node.log_in(address(1), "ann", "wrong"), (PasswordVerdict::Wrong, STEP));
    assert_eq!(node.log_in(address(1), "unknown", "wrong"), (PasswordVerdict::Wrong, STEP));
    node.log_in(address(2), "ann", RIGHT);
    assert_eq!(node.log_in(address(1), "ann", "wrong"), (PasswordVerdict::Wrong, STEP));
    assert_eq!(node.hashes.len(), 2);
}

#[test]
fn guessers_at_many_addresses_do_not_lock_a_user_out_of_a_new_address() {
    for users in [1, 7, 100_000] {
        let mut node = Node::new();
        let flood = |node: &mut Node, steps: u32| {
            for at in (0..steps * 5).map(|at| at + node.attempts as u32).collect::<Vec<_>>() {
                let user = if at % users == 0 { "ann".to_string() } else { format!("user {}", at % users) };
                node.add(address(at % 200), &user, &format!("guess {at}"));
                if at % 5 == 0 {
                    node.step();
                }
            }
        };
        flood(&mut node, 600);
        let attempt = node.add(address(999), "ann", RIGHT);
        flood(&mut node, 110);
        assert_eq!(node.verdicts.get(&attempt), Some(&PasswordVerdict::Right(ANN)), "{users} users");
    }
}

#[test]
fn the_queues_are_bounded_and_each_attempt_ends_by_its_deadline() {
    let mut node = Node::new();
    for at in 0..2000 {
        node.add(address(at), &format!("user {at}"), "guess");
    }
    assert_eq!(node.count(&PasswordVerdict::Busy), 2000 - 1024 - 64);
    (0..502).for_each(|_| node.step());
    assert!(node.verdicts.len() == 2000 && node.logins.is_idle());
}

#[test]
fn an_ended_credential_is_forgotten() {
    let mut node = Node::new();
    for is_live in [true, true, false, true] {
        node.logins.retain(|_| is_live);
        assert_eq!(node.log_in(address(1), "ann", RIGHT).0, PasswordVerdict::Right(ANN));
    }
    assert_eq!(node.hashes.len(), 2);
}

#[test]
fn the_rescue_password_fits_only_root() {
    let mut node = Node::new();
    let verdicts = [(ROOT, "rescue"), ("ann", "rescue"), (ROOT, "")]
        .map(|(user, password)| node.log_in(address(1), user, password).0);
    assert_eq!(verdicts, [PasswordVerdict::Right(Caller::RESCUE), PasswordVerdict::Wrong, PasswordVerdict::Wrong]);
}

/// Logs in as root, and computes the real hashes.
fn verdict_for(logins: &mut Logins<()>, hash: &Secret, password: &str) -> PasswordVerdict {
    let stored = Some((ANN, hash.clone()));
    let attempt = LoginAttempt { address: address(1), user: ROOT.into(), password: Secret::new(password), stored };
    logins.add(Moment::ZERO, attempt, (), Moment::ZERO + STEP);
    if let Some(job) = logins.take_job(Moment::ZERO) {
        logins.on_result(job.run([0; 16]));
    }
    logins.take_replies().remove(0).1
}

#[test]
fn a_remembered_password_counts_the_same_bytes_as_its_hash() {
    let password = "p".repeat(72);
    let new_hash = crate::secrets::hash_password(&Secret::new(&password), 4, [7; 16]);
    let hash_of_etcd = plain_hash(password.as_bytes());
    for (hash, expected) in [(new_hash, PasswordVerdict::Wrong), (hash_of_etcd, PasswordVerdict::Right(ANN))] {
        let mut logins = Logins::new(Secret::new("key"), None);
        assert_eq!(verdict_for(&mut logins, &hash, &password), PasswordVerdict::Right(ANN));
        assert_eq!(verdict_for(&mut logins, &hash, &format!("{password}x")), expected);
    }
}

#[test]
fn each_byte_of_the_rescue_password_counts() {
    let (rescue, hash) = ("r".repeat(72), plain_hash(b"lost"));
    let mut logins = Logins::new(Secret::new("key"), Some(&Secret::new(&rescue)));
    assert_eq!(verdict_for(&mut logins, &hash, &rescue), PasswordVerdict::Right(Caller::RESCUE));
    assert_eq!(verdict_for(&mut logins, &hash, &format!("{rescue}x")), PasswordVerdict::Wrong);
}
