//! The options of `tools/soak`, and the settings that follow from them.

use std::time::Duration;

use clap::Args;
use raftkv_base::limits::LOG_MEMORY_BYTES_MAX;

use super::NODES;
use super::schedule::Intervals;
use crate::options::Environment;
use crate::table::number;

const MINUTE: Duration = Duration::from_secs(60);
const MIB: u64 = 1024 * 1024;
/// An estimate of the writes per second at full rate.
const FULL_RATE: u32 = 50_000;
/// An estimate of the bytes that a write takes beside its value.
const WRITE_OVERHEAD_BYTES: u64 = 64;

#[derive(Args, Debug)]
#[command(
    override_usage = "tools/soak [OPTIONS]",
    after_help = "\
Examples:
  tools/soak --minutes 90 --rate 1000 --out results
                                              the nightly run: 18 kills, 30 replaced machines and 18 renewals
  tools/soak --minutes 60 --out results       an hour at full rate
  tools/soak --minutes 3 --rate 100 --keys 100 --out results \\
    --warm-up 1 --kill-every 1 --replace-every-s 30 --renew-every-s 45
                                              a first look

The folder of --out gets soak.md, soak.svg, resources.csv and each process's log. The first two grow with each minute.
The exit status is 1 if a write or an event is lost, if the nodes have different data, if a client stops working, \
or if a resource keeps growing. A run that is too short to judge the resources says so, and can still end with status 0."
)]
pub struct Arguments {
    #[command(flatten)]
    pub(super) environment: Environment,
    /// Duration of the load, in minutes
    #[arg(long, value_name = "COUNT", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=10_080))]
    pub(super) minutes: u32,
    /// Minutes from one kill to the next; 0 kills nobody
    #[arg(long, value_name = "MINUTES", default_value_t = 5, value_parser = clap::value_parser!(u32).range(0..=10_080))]
    pub(super) kill_every: u32,
    /// Seconds from one replacement of a machine to the next; 0 replaces none
    #[arg(long, value_name = "SECONDS", default_value_t = 180)]
    pub(super) replace_every_s: u32,
    /// Seconds from one renewal of the tokens and the certificates to the next; 0 renews nothing
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    pub(super) renew_every_s: u32,
    /// Minutes in which resources may grow; they are judged only in a run of at least three times this length
    #[arg(long, value_name = "MINUTES", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_080))]
    pub(super) warm_up: u32,
    /// Writes per second; a low rate also lightens the gRPC load [default: full rate]
    #[arg(long, value_name = "PER_SECOND", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) rate: Option<u32>,
    /// Number of keys
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub(super) keys: u64,
    /// Size of a value, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = clap::value_parser!(u64).range(1..=1_048_576))]
    pub(super) value_bytes: u64,
    /// Number of connections, with one request in progress on each
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub(super) connections: u64,
    /// Seed for the choice of the keys and of the kills
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    pub(super) seed: u64,
}

impl Arguments {
    pub(super) fn duration(&self) -> Duration {
        MINUTE * self.minutes
    }

    pub(super) fn warm_up_duration(&self) -> Duration {
        MINUTE * self.warm_up
    }

    pub(super) fn intervals(&self) -> Intervals {
        Intervals {
            kill: MINUTE * self.kill_every,
            replace: Duration::from_secs(self.replace_every_s.into()),
            renew: Duration::from_secs(self.renew_every_s.into()),
        }
    }

    pub(super) fn estimated_bytes_per_second(&self) -> f64 {
        f64::from(self.rate.unwrap_or(FULL_RATE)) * (self.value_bytes + WRITE_OVERHEAD_BYTES) as f64
    }

    /// The history and the log in memory must reach their limits in the first half of the warm-up. At a low rate, they would
    /// otherwise keep growing like a leak. The user's own options take precedence.
    pub(super) fn node_arguments(&self) -> Vec<String> {
        let filling_s = self.warm_up_duration().as_secs() / 2;
        let written_bytes = (self.estimated_bytes_per_second() as u64).saturating_mul(filling_s);
        let log_memory_mib = (written_bytes.min(LOG_MEMORY_BYTES_MAX as u64) / MIB).max(1);
        let mut arguments = self.environment.raftkv.clone();
        for (option, value) in [("--history-seconds", filling_s), ("--log-memory-mib", log_memory_mib)] {
            if !arguments.iter().any(|argument| argument.starts_with(option)) {
                arguments.push(format!("{option}={value}"));
            }
        }
        arguments
    }

    /// The settings for the heading of the report.
    pub(super) fn describe(&self) -> String {
        let Arguments { value_bytes, connections, .. } = self;
        let rate = self.rate.map_or("full rate".to_string(), |rate| format!("{} writes a second", number(rate.into())));
        format!(
            "{NODES} nodes with TLS, users and {}; loopback; {} keys, values of {value_bytes} bytes; {connections} connections \
             at {rate}; beside them leases, watches, gRPC and four lasting clients",
            self.node_arguments().join(" "),
            number(self.keys as f64),
        )
    }
}
