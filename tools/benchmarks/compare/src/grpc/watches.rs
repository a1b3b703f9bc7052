//! Measures many watches through gRPC: one event for all of them, idle ones, and watchers that read nothing. All watches are
//! on the leader.

use std::io;

use serde_json::{Value, json};

use super::{Cluster, KEYS, MIB};
use crate::table::Spread;
use crate::watch::trace::{self, Trace};

pub const FAN_OUT: &str = "fan-out";
pub const IDLE: &str = "idle watches";
pub const UNREAD: &str = "unread watchers";
/// Each unread watcher has a connection of its own.
pub const CONNECTIONS_OPTION: &str = "--http-connections-max=2048";
pub const NAMES: [&str; 3] = [FAN_OUT, IDLE, UNREAD];

const IDLE_WATCHES: u32 = 100_000;
const UNREAD_RATE: u64 = 200;

impl Cluster<'_> {
    /// `name` is one of [`NAMES`].
    pub(super) fn measure_watches(&self, name: &str, seconds: u64) -> io::Result<Value> {
        match name {
            FAN_OUT => {
                let options = ["--watchers=100", "--watches-each=100", "--rate=2", "--watched-writes=20"];
                Ok(json!({ "delay_us": self.median_delay_us(&options)? }))
            }
            IDLE => self.beside_idle_watches(seconds),
            _ => self.beside_unread_watchers(seconds),
        }
    }

    /// From the start of a put until the last watch has its event.
    fn median_delay_us(&self, options: &[&str]) -> io::Result<f64> {
        let (writes, watchers): Trace = serde_json::from_value(self.run_client(KEYS, options)?)?;
        trace::check(&writes, &watchers)?;
        let delay = |(at, (_, sent_us, _)): (usize, &trace::Written)| {
            watchers.iter().map(|events| events[at].1.saturating_sub(*sent_us) as f64).fold(0.0, f64::max)
        };
        let delays = Spread::of(writes.iter().enumerate().map(delay).collect());
        delays.map(|delays| delays.median).ok_or_else(|| io::Error::other("the client has written nothing"))
    }

    fn beside_idle_watches(&self, seconds: u64) -> io::Result<Value> {
        let (watches, duration) = (format!("--idle-watches={IDLE_WATCHES}"), format!("--duration-s={seconds}"));
        let (_, memory) = self.weigh(|| self.run_client(KEYS, &[&watches, "--duration-s=0", "--warmup-s=0"]))?;
        self.fill(KEYS)?;
        let p99_us = |watches: &str| {
            Ok::<_, io::Error>(self.run_client(KEYS, &[watches, &duration])?["writes"]["p99_us"].as_f64())
        };
        let (without, with) = (p99_us("--idle-watches=0")?, p99_us(&watches)?);
        Ok(json!({
            "bytes_each": memory.map(|memory| memory.extra_bytes / f64::from(IDLE_WATCHES)),
            "p99_percent": with.zip(without).map(|(with, without)| 100.0 * with / without),
        }))
    }

    fn beside_unread_watchers(&self, seconds: u64) -> io::Result<Value> {
        let (rate, writes) = (format!("--rate={UNREAD_RATE}"), format!("--watched-writes={}", UNREAD_RATE * seconds));
        let delay_us = |unread: &str| self.median_delay_us(&["--watchers=1", &rate, &writes, unread]);
        let without = delay_us("--unread-watchers=0")?;
        let (with, memory) = self.weigh(|| delay_us("--unread-watchers=1000"))?;
        Ok(
            json!({ "delay_percent": 100.0 * with / without, "extra_mib": memory.map(|memory| memory.extra_bytes / MIB) }),
        )
    }
}
