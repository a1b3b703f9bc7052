//! Tests the sleeping flag of threads with loom. Loom tries every interleaving of the steps, and every stale value that
//! the memory model allows. The test compiles the production file with loom's atomics.
//!
//! Here the channel is only a counter, which orders no other memory access. The real channel does. So this test relies
//! on the flag and its fences alone. A wake stays pending until the thread waits, like that of an eventfd. After a lost
//! wake, the threads deadlock, and loom reports this.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use loom::sync::Notify;
use loom::sync::atomic::{self, AtomicUsize};
use loom::thread;
#[cfg(feature = "mutants")]
use raftkv::guard;

#[path = "../../src/node/threads/sleeper.rs"]
mod sleeper;

use sleeper::Sleeper;

struct Shared {
    sleeper: Sleeper,
    pushed: AtomicUsize,
    poll: Notify,
}

/// Sends in the same way as `threads::InboxSender`.
fn send(shared: &Shared) {
    shared.pushed.fetch_add(1, Relaxed);
    if shared.sleeper.must_wake() {
        shared.poll.notify();
    }
}

/// `senders` threads send `letters` messages each, and the net thread receives all of them. It waits if `may_sleep`
/// returns true. `preemptions` limits how often loom interrupts a thread that could continue; `None` means no limit.
fn model(senders: usize, letters: usize, preemptions: Option<usize>, may_sleep: fn(&Shared, usize) -> bool) {
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound = preemptions;
    builder.check(move || {
        let shared = Arc::new(Shared { sleeper: Sleeper::default(), pushed: AtomicUsize::new(0), poll: Notify::new() });
        for _ in 0..senders {
            let shared = shared.clone();
            thread::spawn(move || (0..letters).for_each(|_| send(&shared)));
        }
        let mut taken = 0;
        while taken < senders * letters {
            if may_sleep(&shared, taken) {
                shared.poll.wait();
            }
            shared.sleeper.awake();
            taken = shared.pushed.load(Relaxed);
        }
    });
}

fn as_the_loop_does(shared: &Shared, taken: usize) -> bool {
    shared.sleeper.may_sleep(|| shared.pushed.load(Relaxed) == taken)
}

#[test]
fn no_wake_of_one_sender_is_lost() {
    model(1, 2, None, as_the_loop_does);
}

/// The test also passes without a limit on preemptions, but then it takes minutes.
#[test]
fn no_wake_of_two_senders_is_lost() {
    model(2, 1, Some(2), as_the_loop_does);
}

/// With `--net-threads`, each loop has its own flag. Consensus puts the letters for all loops before it wakes any. The first loop
/// passes a connection on to the further loop, and gets a letter back.
#[test]
fn no_wake_between_consensus_and_two_loops_is_lost() {
    fn receive(own: &Shared, letters: usize) {
        let mut taken = 0;
        while taken < letters {
            if as_the_loop_does(own, taken) {
                own.poll.wait();
            }
            own.sleeper.awake();
            taken = own.pushed.load(Relaxed);
        }
    }
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound = Some(2);
    builder.check(|| {
        let new = |_| Shared { sleeper: Sleeper::default(), pushed: AtomicUsize::new(0), poll: Notify::new() };
        let loops = Arc::new([0, 1].map(new));
        let (of_consensus, of_further) = (loops.clone(), loops.clone());
        thread::spawn(move || {
            of_consensus.iter().for_each(|shared| _ = shared.pushed.fetch_add(1, Relaxed));
            of_consensus.iter().filter(|shared| shared.sleeper.must_wake()).for_each(|shared| shared.poll.notify());
        });
        thread::spawn(move || {
            receive(&of_further[1], 2);
            send(&of_further[0]);
        });
        send(&loops[1]);
        receive(&loops[0], 2);
    });
}

/// Proves that the model finds a fault: here the thread looks at the channel before it sets the flag.
#[test]
#[should_panic(expected = "deadlock")]
fn a_look_at_the_channel_before_the_flag_is_up_sleeps_through_a_letter() {
    model(1, 1, None, |shared, taken| {
        let is_empty = shared.pushed.load(Relaxed) == taken;
        shared.sleeper.may_sleep(|| is_empty)
    });
}

#[test]
fn only_a_sleeper_is_woken_and_only_once() {
    loom::model(|| {
        let sleeper = Sleeper::default();
        assert!(!sleeper.must_wake(), "awake");
        assert!(sleeper.may_sleep(|| true));
        assert!(sleeper.must_wake());
        assert!(!sleeper.must_wake(), "somebody woke it already");
        assert!(!sleeper.may_sleep(|| false), "there is something to do");
        sleeper.awake();
        assert!(!sleeper.must_wake());
    });
}
