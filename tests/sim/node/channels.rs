//! The events between the actors of a process. Events in one channel arrive in order; chance decides the order between
//! channels.

use raftkv_auth::logins::PasswordJob;
use raftkv_interthread::audit::AuditEvent;
use raftkv_interthread::events::ToNet;
use raftkv_interthread::script_jobs::ScriptJob;
use raftkv_workers::event_sink::EventSink;
use raftkv_workers::wal::WalEvent;

use crate::chance::Delay;
use crate::prelude::*;

/// The events that one actor has sent to another, each with the time at which it is due.
pub type Channel<T> = VecDeque<(Time, T)>;

/// An event never overtakes an earlier one in its channel.
fn push<T>(channel: &mut Channel<T>, due: Time, event: T) {
    let last_due = channel.back().map_or(0, |(due, _)| *due);
    channel.push_back((due.max(last_due), event));
}

#[derive(Default)]
pub struct Channels {
    pub consensus: [Channel<ConsensusEvent>; 5],
    pub wal: [Channel<WalEvent>; 2],
    pub background: [Channel<BackgroundEvent>; 2],
    pub net: [Channel<ToNet>; 2],
    pub scripts: [Channel<ScriptJob>; 1],
    /// The events for the audit log that the checker has not taken yet.
    pub audit: Vec<AuditEvent>,
}

impl Channels {
    pub fn due(&self, actor: Actor) -> Option<Time> {
        fn first<T>(channels: &[Channel<T>]) -> Option<Time> {
            channels.iter().filter_map(Channel::front).map(|(due, _)| *due).min()
        }
        match actor {
            Actor::Net => first(&self.net),
            Actor::Consensus => first(&self.consensus),
            Actor::Wal => first(&self.wal),
            Actor::Background => first(&self.background),
            Actor::Scripts => first(&self.scripts),
        }
    }
}

/// Takes the items that are due from all `channels`. The items of one channel keep their order, and chance mixes the channels.
pub fn take_due<T>(channels: &mut [Channel<T>], now: Time, random: &mut Random, most: usize) -> Vec<T> {
    let is_due = |channel: &Channel<T>| channel.front().is_some_and(|(due, _)| *due <= now);
    let take_next = || {
        let ready = channels.iter().filter(|channel| is_due(channel)).count();
        let chosen = if ready > 1 { random.index(ready) } else { 0 };
        let channel = channels.iter_mut().filter(|channel| is_due(channel)).nth(chosen)?;
        channel.pop_front().map(|(_, item)| item)
    };
    std::iter::from_fn(take_next).take(most).collect()
}

/// The outbox for one turn of an actor. The type also gives access to the actor's inbox, since both are channels.
pub struct SimEventSink<'a> {
    pub channels: &'a mut Channels,
    pub from: Actor,
    pub now: Time,
    /// From the arrival of an event in an inbox until the actor has woken up.
    pub wake: Delay,
    pub random: &'a mut Random,
}

impl SimEventSink<'_> {
    fn due(&mut self) -> Time {
        self.now + self.wake.draw(self.random)
    }

    /// One script in eight is slow enough to outlast a fence, or the lead.
    fn due_with_script(&mut self) -> Time {
        let longest = if self.random.one_in(8) { 300 * MILLI } else { MILLI };
        self.due() + self.random.below(longest)
    }
}

impl EventSink for SimEventSink<'_> {
    fn to_consensus(&mut self, event: ConsensusEvent) {
        let due = if self.from == Actor::Scripts { self.due_with_script() } else { self.due() };
        let channel = match self.from {
            Actor::Scripts => 4,
            Actor::Net => 0,
            Actor::Wal => 1,
            _ => 2,
        };
        push(&mut self.channels.consensus[channel], due, event);
    }

    fn to_passwords(&mut self, job: PasswordJob) {
        let result = crate::passwords::run(&job);
        let due = self.due() + self.random.within(MILLI, 100 * MILLI);
        push(&mut self.channels.consensus[3], due, ConsensusEvent::PasswordResult(result));
    }

    fn to_scripts(&mut self, job: ScriptJob) {
        let due = self.due_with_script();
        push(&mut self.channels.scripts[0], due, job);
    }

    fn to_audit(&mut self, events: Vec<AuditEvent>) {
        self.channels.audit.extend(events);
    }

    fn to_wal(&mut self, event: WalEvent) {
        let due = self.due();
        push(&mut self.channels.wal[usize::from(self.from == Actor::Background)], due, event);
    }

    fn to_background(&mut self, event: BackgroundEvent) {
        let due = self.due();
        push(&mut self.channels.background[usize::from(self.from == Actor::Wal)], due, event);
    }

    fn to_net(&mut self, events: &mut Vec<ToNet>) {
        let due = self.due();
        let channel = &mut self.channels.net[usize::from(self.from == Actor::Wal)];
        events.drain(..).for_each(|event| push(channel, due, event));
    }
}
