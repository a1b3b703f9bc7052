//! The loads of all cases. loadgen's loop drives each load on a thread of its own.

use std::io;
use std::time::Duration;

use loadgen::driver::Until;
use loadgen::plan::Mixer;
use raftkv_api::{Operation, Request};
use serde_json::{Value, json};

use crate::beside::both;
use crate::generator::{Endpoint, Load, VALUE_BYTES, each_key, failed};

/// A flood fills the queues in this time.
pub const WARMUP: Duration = Duration::from_secs(2);
pub const POLITE_PER_SECOND: f64 = 200.0;
/// The polite client keeps its rate while answers are up to 50 s late, so a stall counts for its whole duration.
const POLITE_DEPTH: usize = 10_000;

/// Puts in a closed loop.
#[derive(Clone, Copy)]
pub struct Flood {
    connections: usize,
    depth: usize,
    keys: u64,
    value_bytes: usize,
}

impl Flood {
    pub const SMALL_VALUES: Flood = Flood { connections: 64, depth: 256, keys: 10_000, value_bytes: 1024 };
    pub const LARGE_VALUES: Flood = Flood { connections: 32, depth: 4, keys: 64, value_bytes: 1_000_000 };

    pub fn load(self) -> Load {
        Load::closed(each_key(self.keys, self.value_bytes), self.connections, self.depth)
    }
}

/// Writes a small value on one connection, and reads it on another, each in an open loop.
pub fn polite(endpoint: &Endpoint, until: Until) -> io::Result<Value> {
    let get = Request::Get { key: "polite".into(), revision: None };
    let (write, read) = both(|| polite_writes().run(endpoint, until), || polite_load(get).run(endpoint, until))?;
    Ok(json!({"failed": failed(&write) + failed(&read), "write": write, "read": read}))
}

pub fn polite_writes() -> Load {
    polite_load(Request::Write(Operation::Put { key: "polite".into(), value: vec![b'v'; VALUE_BYTES].into() }))
}

fn polite_load(request: Request) -> Load {
    Load { rate: Some(POLITE_PER_SECOND), ..Load::closed(Mixer::repeating(request), 1, POLITE_DEPTH) }
}
