//! The inbox of a thread: a channel for events, and a way to wake the thread that reads it. Any thread may send, and
//! one thread receives.
//!
//! A sender pays for a system call only while the thread sleeps ([`Sleeper`]). No send blocks. The channel itself has
//! no bound: admission, the peers' windows and the peers' credit bound its content.
//!
//! A *quiet* event wakes the thread only if the thread has asked for that ([`WokenBy`]). Otherwise the event waits in
//! the channel, in its order, until the next wake. Quiet events have a sleeping flag of their own.
//!
//! Most threads wait in [`Inbox::wait`], which parks them. The net thread waits in its poll instead: it calls
//! [`Inbox::may_sleep`] before the poll and [`Inbox::awake`] after it. crossbeam's own receive doesn't fit here,
//! because it polls the channel for a fixed time before it sleeps. The right time depends on the machine ([`Spin`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, Thread};

use crossbeam_channel::{Receiver, Sender, unbounded};
use parking_lot::Mutex;
use raftkv_base::Moment;

use crate::spin::SpinBackoff;
use crate::{Sleeper, Spin, Spinner};

/// Wakes the thread that reads an inbox. A wake that comes shortly before the thread sleeps must end that sleep.
pub trait Wake: Send + Sync {
    fn wake(&self);
}

/// Wakes the thread that has parked last. The receiver can change, because a client of an embedded cluster may move to
/// another thread.
#[derive(Debug, Default)]
pub struct Parked(Mutex<Option<Thread>>);

impl Wake for Parked {
    fn wake(&self) {
        if let Some(thread) = &*self.0.lock() {
            thread.unpark();
        }
    }
}

impl Wake for mio::Waker {
    fn wake(&self) {
        if let Err(error) = mio::Waker::wake(self) {
            // The write to the eventfd fails only after the poll is gone. Then nobody reads the channel either.
            log::error!("the net thread can't be woken: {error}");
        }
    }
}

/// Creates an inbox for a thread that sleeps by parking. `spin` says how long the thread polls for the next event
/// before it sleeps.
pub fn inbox<T>(spin: Spin) -> (InboxSender<T>, Inbox<T>) {
    inbox_with(Parked::default(), spin)
}

/// Creates an inbox for a thread that sleeps in another way, for example in a poll. `wake` ends that sleep.
pub fn inbox_with<T, W: Wake>(wake: W, spin: Spin) -> (InboxSender<T, W>, Inbox<T, W>) {
    let (to_thread, from_all) = unbounded();
    let notifier = Arc::new(Notifier {
        sleeper: Sleeper::default(),
        for_quiet: Sleeper::default(),
        senders: AtomicUsize::new(1),
        wake,
    });
    let inbox = Inbox {
        from_all,
        notifier: Arc::clone(&notifier),
        spinner: Spinner::new(spin),
        should_spin: false,
        backoff: SpinBackoff::default(),
    };
    (InboxSender { to_thread, notifier }, inbox)
}

#[derive(Debug)]
struct Notifier<W> {
    sleeper: Sleeper,
    /// The flag that senders of quiet events check.
    for_quiet: Sleeper,
    /// The number of senders. The channel reports that all senders are gone only to a receive, but a wait must not take
    /// an event.
    senders: AtomicUsize,
    wake: W,
}

impl<W: Wake> Notifier<W> {
    fn wake_if_asleep(&self) {
        if self.sleeper.must_wake() {
            self.wake.wake();
        }
    }
}

/// The sending end. Any thread may hold one.
#[derive(Debug)]
pub struct InboxSender<T, W: Wake = Parked> {
    to_thread: Sender<T>,
    notifier: Arc<Notifier<W>>,
}

impl<T, W: Wake> InboxSender<T, W> {
    /// Never blocks. Returns false if the receiver is gone.
    pub fn send(&self, event: T) -> bool {
        let has_receiver = self.put(event);
        self.ring();
        has_receiver
    }

    /// Sends an event that can wait, unless the thread sleeps with [`WokenBy::AllEvents`].
    pub fn send_quietly(&self, event: T) {
        self.put(event);
        if self.notifier.for_quiet.must_wake() {
            self.notifier.wake.wake();
        }
    }

    /// Sends without a wake. Call [`InboxSender::ring`] after the last of several events, so that the thread finds all
    /// of them in one turn. With a wake for each request, 64 clients reach only 0.7 to 0.8 times the rate.
    pub fn put(&self, event: T) -> bool {
        self.to_thread.send(event).is_ok()
    }

    /// Wakes the thread if it sleeps.
    pub fn ring(&self) {
        self.notifier.wake_if_asleep();
    }
}

impl<T, W: Wake> Clone for InboxSender<T, W> {
    fn clone(&self) -> InboxSender<T, W> {
        self.notifier.senders.fetch_add(1, Ordering::Relaxed);
        InboxSender { to_thread: self.to_thread.clone(), notifier: Arc::clone(&self.notifier) }
    }
}

impl<T, W: Wake> Drop for InboxSender<T, W> {
    /// Wakes the receiver, so that it notices when the last sender is gone.
    fn drop(&mut self) {
        self.notifier.senders.fetch_sub(1, Ordering::Release);
        self.notifier.wake_if_asleep();
    }
}

/// The receiving end, owned by one thread.
pub struct Inbox<T, W: Wake = Parked> {
    from_all: Receiver<T>,
    notifier: Arc<Notifier<W>>,
    spinner: Spinner,
    /// An event has ended the last wait, so the next event may come soon. After a timeout, the thread sleeps without
    /// polling.
    should_spin: bool,
    backoff: SpinBackoff,
}

/// The events that end a thread's sleep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WokenBy {
    AllEvents,
    /// All except those of [`InboxSender::send_quietly`].
    UrgentEvents,
}

/// All senders are gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gone;

impl<T, W: Wake> Inbox<T, W> {
    /// Takes the events that are in the channel, without waiting.
    pub fn drain(&self) -> impl Iterator<Item = T> {
        self.from_all.try_iter()
    }

    pub fn is_empty(&self) -> bool {
        self.from_all.is_empty()
    }

    /// Raises the sleeping flag: from now on a send wakes the thread. Returns false if an event is there already.
    pub fn may_sleep(&self) -> bool {
        self.notifier.sleeper.may_sleep(|| self.from_all.is_empty())
    }

    /// Lowers the sleeping flag.
    pub fn awake(&self) {
        self.notifier.sleeper.awake();
    }
}

/// Returns the result of a wait if the wait is over: an event has arrived, or all senders are gone.
#[inline]
fn check_channel<T>(from_all: &Receiver<T>, senders: &AtomicUsize) -> Option<Result<(), Gone>> {
    // In the other order, the last sender could send and go between the two checks, and its event would be lost.
    let are_gone = senders.load(Ordering::Acquire) == 0;
    if from_all.is_empty() { are_gone.then_some(Err(Gone)) } else { Some(Ok(())) }
}

impl<T> Inbox<T> {
    /// Waits for the next event. Returns `None` if no event has come by `until`.
    pub fn receive(&mut self, until: Option<Moment>) -> Result<Option<T>, Gone> {
        self.wait(WokenBy::AllEvents, until)?;
        Ok(self.from_all.try_recv().ok())
    }

    /// Makes the next wait sleep without polling, because the caller expects no event soon.
    pub fn skip_spin(&mut self) {
        self.should_spin = false;
    }

    /// Waits for an event, at most until `until`. The event stays in the channel for [`Inbox::drain`], which saves several copies
    /// of it.
    pub fn wait(&mut self, woken_by: WokenBy, until: Option<Moment>) -> Result<(), Gone> {
        let should_spin = std::mem::replace(&mut self.should_spin, true);
        let found = if self.spinner.begin_wait() && should_spin { self.spin() } else { None };
        let result = found.unwrap_or_else(|| self.sleep(woken_by, until));
        self.spinner.end_wait();
        result
    }

    fn spin(&mut self) -> Option<Result<(), Gone>> {
        self.backoff.attempt(|| self.spinner.poll(|| check_channel(&self.from_all, &self.notifier.senders)))
    }

    fn sleep(&mut self, woken_by: WokenBy, until: Option<Moment>) -> Result<(), Gone> {
        let check_channel = || check_channel(&self.from_all, &self.notifier.senders);
        loop {
            if let Some(result) = check_channel() {
                return result;
            }
            let left = until.map(|until| until.since(raftkv_clock::now()));
            if left.is_some_and(|left| left.is_zero()) {
                self.should_spin = false;
                return Ok(());
            }
            *self.notifier.wake.0.lock() = Some(thread::current());
            if woken_by == WokenBy::AllEvents {
                // No check is needed here, because the check below comes after both flags are raised.
                self.notifier.for_quiet.may_sleep(|| true);
            }
            let mut seen = None;
            let may_sleep = self.notifier.sleeper.may_sleep(|| {
                seen = check_channel();
                seen.is_none()
            });
            if may_sleep {
                left.map_or_else(thread::park, thread::park_timeout);
            }
            self.notifier.sleeper.awake();
            self.notifier.for_quiet.awake();
            if let Some(result) = seen {
                return result;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mio::{Events, Poll, Token, Waker};

    use super::*;

    #[test]
    fn the_receiver_sleeps_through_no_event() {
        const SENT: u64 = 20_000;
        let (sender, mut inbox) = inbox(Spin::OFF);
        let senders: Vec<_> = (0..2)
            .map(|_| {
                let sender = sender.clone();
                thread::spawn(move || (0..SENT).for_each(|event| assert!(sender.send(event))))
            })
            .collect();
        drop(sender);
        let mut received = 0;
        // A lost wake shows as this deadline.
        while let Ok(event) = inbox.receive(Some(raftkv_clock::now() + Duration::from_secs(20))) {
            assert!(event.is_some(), "slept through an event after {received} events");
            received += 1;
        }
        senders.into_iter().for_each(|sender| sender.join().unwrap());
        assert_eq!(received, 2 * SENT);
    }

    #[test]
    fn a_quiet_event_wakes_a_thread_that_waits_for_all_events() {
        let ((to_them, mut theirs), (to_us, mut ours)) = (inbox(Spin::OFF), inbox(Spin::OFF));
        let echo = thread::spawn(move || {
            while let Ok(Some(event)) = theirs.receive(None) {
                to_us.send(event);
            }
        });
        for event in 0..2000 {
            to_them.send_quietly(event);
            assert_eq!(ours.receive(Some(raftkv_clock::now() + Duration::from_secs(20))), Ok(Some(event)));
        }
        drop(to_them);
        echo.join().unwrap();
    }

    #[test]
    fn a_quiet_event_wakes_no_other_thread_and_keeps_its_position() {
        struct Counted(Mutex<u32>);
        impl Wake for Counted {
            fn wake(&self) {
                *self.0.lock() += 1;
            }
        }
        let (sender, inbox) = inbox_with(Counted(Mutex::new(0)), Spin::OFF);
        assert!(inbox.may_sleep());
        sender.send_quietly(1);
        assert_eq!(*inbox.notifier.wake.0.lock(), 0);
        sender.send(2);
        assert_eq!((*inbox.notifier.wake.0.lock(), inbox.drain().collect()), (1, vec![1, 2]));
    }

    #[test]
    fn a_receiver_that_sleeps_sees_the_last_sender_go() {
        let (sender, mut inbox) = inbox::<u64>(Spin::OFF);
        let receiver = thread::spawn(move || inbox.receive(None));
        drop(sender);
        assert_eq!(receiver.join().unwrap(), Err(Gone));
    }

    #[test]
    fn a_wait_leaves_the_events_and_reports_the_last_sender_after_them() {
        let (sender, mut inbox) = inbox(Spin::OFF);
        let last = sender.clone();
        drop(sender);
        assert_eq!(inbox.wait(WokenBy::AllEvents, Some(Moment::ZERO)), Ok(()));
        last.send(7);
        drop(last);
        assert_eq!(inbox.wait(WokenBy::AllEvents, None), Ok(()));
        assert_eq!(inbox.drain().collect::<Vec<_>>(), [7]);
        assert_eq!(inbox.wait(WokenBy::AllEvents, None), Err(Gone));
    }

    #[test]
    fn waits_without_pauses_turn_the_polling_on() {
        let (sender, mut inbox) = inbox(Spin::new(Duration::from_micros(100)));
        let deadline = raftkv_clock::now() + Duration::from_secs(20);
        while !inbox.spinner.begin_wait() {
            sender.send(());
            assert_eq!(inbox.receive(None), Ok(Some(())));
            assert!(raftkv_clock::now() < deadline, "the policy learns of no wait");
        }
    }

    #[test]
    fn a_time_that_has_come_ends_the_wait() {
        let (sender, mut inbox) = inbox::<u64>(Spin::OFF);
        assert_eq!(inbox.receive(Some(raftkv_clock::now())), Ok(None));
        assert!(sender.send(7));
        assert_eq!(inbox.receive(Some(raftkv_clock::now())), Ok(Some(7)));
    }

    #[test]
    fn no_wake_is_lost_between_the_flag_and_the_poll() {
        const SENT: usize = 20_000;
        let mut poll = Poll::new().unwrap();
        let waker = Waker::new(poll.registry(), Token(0)).unwrap();
        let (sender, inbox) = inbox_with(waker, Spin::OFF);
        let senders: Vec<_> = (0..2)
            .map(|_| {
                let sender = sender.clone();
                thread::spawn(move || (0..SENT).for_each(|_| assert!(sender.send(()))))
            })
            .collect();
        let (mut events, mut received) = (Events::with_capacity(4), 0);
        while received < 2 * SENT {
            if inbox.may_sleep() {
                // A lost wake shows as this deadline, with events left in the channel.
                poll.poll(&mut events, Some(Duration::from_secs(20))).unwrap();
                assert!(!events.is_empty(), "slept through {} events", inbox.from_all.len());
            }
            inbox.awake();
            received += inbox.drain().count();
        }
        senders.into_iter().for_each(|sender| sender.join().unwrap());
        assert!(inbox.is_empty());
    }
}
