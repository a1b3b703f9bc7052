//! Measures sets of watches in frames: the delay of one event to many watches, and the cost of idle ones.

use std::io;
use std::sync::Barrier;
use std::time::{Duration, Instant};

use raftkv_api::Watch;
use raftkv_client::{WatchEvent, WatchSet};

use crate::Common;
use crate::operation::row;
use crate::programs::Programs;
use crate::systems::Running;
use crate::table::{Spread, part};
use crate::workload::{self, VALUE_BYTES, closed};

const CONNECTIONS: usize = 100;
const EVENT_WATCHES: usize = 10_000;
const IDLE_WATCHES: usize = 100_000;
/// The key of the other cases still has their closed watchers on lines, which a node notices only at the next event.
const KEY: &str = "watched-by-sets";
const EVENTS: usize = 50;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a table.
pub fn measure(on: &Running, programs: &Programs, common: &Common) -> io::Result<String> {
    let mut text = format!("\n## Sets of watches on {CONNECTIONS} connections\n\n");
    let resident = || on.resident_bytes().iter().sum::<f64>();
    let before = resident();
    let idle = open_sets(on, IDLE_WATCHES, idle_watch)?;
    text += &format!("An idle watch takes {:.0} bytes.", (resident() - before) / IDLE_WATCHES as f64);
    drop(idle);
    let delays = Spread::of(event_delays_us(on)?).expect("there are events");
    text += &format!(" From a put's start to the last of {EVENT_WATCHES} events: {} us.\n", delays.text());
    text += "\n| figure | without | with | ratio in the same round |\n|---|---|---|---|\n";
    for load in [closed("write, 1 client", 1, 1, 0.0, &[]), closed("write, 64 clients", 64, 1, 0.0, &[])] {
        text += &row(&format!("{IDLE_WATCHES} idle watches: {}, p99 us", load.name), common.rounds, |variant| {
            let mut sets = open_sets(on, variant * IDLE_WATCHES, idle_watch)?;
            std::thread::scope(|scope| {
                let wait = common.duration() + Duration::from_secs(1);
                let polls = Vec::from_iter(sets.iter_mut().map(|set| scope.spawn(move || set.next_within(wait))));
                let report = workload::run(&load, on, programs, common.duration())?;
                for poll in polls {
                    if let Some(event) = poll.join().expect("no poll panics").map_err(io::Error::other)? {
                        return Err(io::Error::other(format!("an idle watch got {event:?}")));
                    }
                }
                report[part(&load)]["p99_us"].as_f64().ok_or_else(|| io::Error::other("no write was answered"))
            })
        })?;
    }
    Ok(text)
}

/// The watched keys lie between the written ones.
fn idle_watch(number: usize) -> Watch {
    Watch::key(format!("load/{:011}/{}", number / 10, number % 10))
}

fn open_sets(on: &Running, watches: usize, watch: fn(usize) -> Watch) -> io::Result<Vec<WatchSet>> {
    let open = |first: usize| {
        let mut set = on.client().watch_set();
        set.add_all((first..watches).step_by(CONNECTIONS).map(watch)).map_err(io::Error::other).map(|_| set)
    };
    (0..CONNECTIONS.min(watches)).map(open).collect()
}

/// One thread reads each set. The next put follows when all watches have their event.
fn event_delays_us(on: &Running) -> io::Result<Vec<f64>> {
    let (mut sets, mut writer) = (open_sets(on, EVENT_WATCHES, |_| Watch::key(KEY))?, on.client());
    let all_have_it = Barrier::new(CONNECTIONS + 1);
    let receive = |set: &mut WatchSet| {
        let is_whole = (0..set.len()).all(|_| matches!(set.next_within(TIMEOUT), Ok(Some(WatchEvent::Changed { .. }))));
        let arrived = Some(Instant::now()).filter(|_| is_whole);
        all_have_it.wait();
        arrived
    };
    std::thread::scope(|scope| {
        let readers = sets.iter_mut().map(|set| scope.spawn(|| Vec::from_iter((0..EVENTS).map(|_| receive(set)))));
        let readers: Vec<_> = readers.collect();
        let put = |_| {
            // The readers' next polls reach the node meanwhile.
            std::thread::sleep(Duration::from_millis(50));
            let sent = Instant::now();
            let sent = writer.put(KEY, vec![b'v'; VALUE_BYTES]).map(|_| sent);
            all_have_it.wait();
            sent
        };
        let sent: Vec<_> = (0..EVENTS).map(put).collect();
        let arrivals: Vec<_> = readers.into_iter().map(|reader| reader.join().expect("no reader panics")).collect();
        let delay = |(event, sent): (usize, Result<Instant, _>)| {
            let all: Option<Vec<Instant>> = arrivals.iter().map(|arrivals| arrivals[event]).collect();
            let last =
                all.and_then(|all| all.into_iter().max()).ok_or_else(|| io::Error::other("an event is missing"))?;
            Ok((last - sent.map_err(io::Error::other)?).as_secs_f64() * 1e6)
        };
        sent.into_iter().enumerate().map(delay).collect()
    })
}
