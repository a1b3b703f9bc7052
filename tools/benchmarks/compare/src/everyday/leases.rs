//! Leases whose holders keep them alive, as etcd's client does: three times in each TTL.

use std::io;
use std::time::Duration;

use loadgen::plan::Mixer;
use raftkv_api::{LeaseCommand, Request};
use serde_json::json;

use crate::foreign;

const COUNT: usize = 200;
const TTL: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_millis(TTL.as_millis() as u64 / 3);
pub const KEEP_ALIVES_PER_SECOND: f64 = COUNT as f64 / INTERVAL.as_secs_f64();
/// The first keep-alives of a lease may cost more than the later ones.
pub const WARMUP: Duration = INTERVAL.saturating_mul(2);

/// Returns a mixer that keeps one lease alive after the other.
pub fn grant(gateway: &str) -> io::Result<Mixer> {
    let keep_alive = |_| Ok(Request::Lease(LeaseCommand::Keep(foreign::grant_lease(gateway, TTL)?)));
    Ok(Mixer::cycling((0..COUNT).map(keep_alive).collect::<io::Result<_>>()?))
}

/// The keep-alive of an expired lease gets an ordinary response too, so the load alone can't notice a loss.
pub fn check_all_exist(gateway: &str) -> io::Result<()> {
    let answer = foreign::post(gateway, "lease/leases", &json!({}))?;
    let count = answer["leases"].as_array().map_or(0, Vec::len);
    if count == COUNT { Ok(()) } else { Err(io::Error::other(format!("only {count} of {COUNT} leases exist"))) }
}
