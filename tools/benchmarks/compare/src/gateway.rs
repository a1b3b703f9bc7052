//! Calls the JSON gateway, which raftkv and etcd both have.

use std::io::Write;
use std::net::TcpStream;
use std::ops::Range;
use std::time::{Duration, Instant};
use std::{io, thread};

use base64::prelude::{BASE64_STANDARD, Engine};
use raftkv_api::KeyRange;
use raftkv_base::LeaseId;
use serde_json::{Value, json};

use crate::generator::VALUE_BYTES;

/// etcd allows 128 by default.
const TRANSACTION_PUTS: u64 = 100;
const LOADERS: u64 = 8;
/// The time between two attempts. The times of restarts and failovers are as precise as this.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(10);
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_TIMEOUT: Duration = Duration::from_secs(180);

/// Numbered keys below one prefix.
#[derive(Clone, Copy)]
pub struct KeySet {
    pub prefix: &'static str,
    pub lease: Option<LeaseId>,
}

impl KeySet {
    /// The keys of loadgen's loads.
    pub const LOAD: KeySet = KeySet { prefix: "load/", lease: None };

    /// Writes the first `keys` keys.
    pub fn fill(self, gateway: &str, keys: u64) -> io::Result<()> {
        let write = |ranks: Range<u64>| {
            let puts: Vec<Value> = ranks.map(|rank| json!({ "request_put": self.put(rank) })).collect();
            let request = json!({ "success": puts });
            retry(|| call(gateway, "kv/txn", &request, "succeeded")).map(drop)
        };
        thread::scope(|scope| {
            let loaders: Vec<_> = (0..LOADERS)
                .map(|loader| scope.spawn(move || transactions(loader, keys).try_for_each(write)))
                .collect();
            loaders.into_iter().try_for_each(|loader| loader.join().expect("a loader does not panic"))
        })
    }

    pub fn key(self, rank: u64) -> String {
        BASE64_STANDARD.encode(format!("{}{rank:011}", self.prefix))
    }

    pub fn put(self, rank: u64) -> Value {
        // Random letters, so that compression does not flatter a system.
        let mut random = raftkv_base::Random::new(rank);
        let value: Vec<u8> = (0..VALUE_BYTES).map(|_| b'a' + (random.next() % 26) as u8).collect();
        let mut put = json!({ "key": self.key(rank), "value": BASE64_STANDARD.encode(value) });
        if let Some(lease) = self.lease {
            put["lease"] = json!(lease.0.to_string());
        }
        put
    }

    /// The fields with which a request names all these keys.
    pub fn range(self) -> Value {
        let KeyRange { start, end } = KeyRange::prefix(self.prefix);
        json!({ "key": BASE64_STANDARD.encode(start), "range_end": end.map(|end| BASE64_STANDARD.encode(end)) })
    }
}

/// The ranks of the keys in each transaction of one loader.
fn transactions(loader: u64, keys: u64) -> impl Iterator<Item = Range<u64>> {
    let firsts = (loader * TRANSACTION_PUTS..keys).step_by((LOADERS * TRANSACTION_PUTS) as usize);
    firsts.map(move |first| first..keys.min(first + TRANSACTION_PUTS))
}

pub fn status(gateway: &str) -> io::Result<Value> {
    post(gateway, "maintenance/status", &json!({}))
}

pub fn grant_lease(gateway: &str, ttl: Duration) -> io::Result<LeaseId> {
    let granted = post(gateway, "lease/grant", &json!({"TTL": ttl.as_secs()}))?;
    let id = granted["ID"].as_str().and_then(|id| id.parse().ok());
    id.map(LeaseId).ok_or_else(|| io::Error::other(format!("a grant gets {granted}")))
}

/// Calls a method of a JSON gateway on a new connection. Returns the last message of the answer, which may be an error.
pub fn post(gateway: &str, method: &str, request: &Value) -> io::Result<Value> {
    let mut stream = TcpStream::connect(gateway)?;
    stream.set_read_timeout(Some(GATEWAY_TIMEOUT))?;
    let body = request.to_string();
    let head = format!("POST /v3/{method} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all((head + &body).as_bytes())?;
    Ok(io::read_to_string(stream)?.lines().last().unwrap_or_default().parse()?)
}

/// Returns `field` of the response. A response without that field is an error.
pub fn call(gateway: &str, method: &str, request: &Value, field: &str) -> io::Result<Value> {
    field_of(&post(gateway, method, request)?, field, gateway, method)
}

/// `gateway` and `method` name the call in the error.
pub fn field_of(response: &Value, field: &str, gateway: &str, method: &str) -> io::Result<Value> {
    response.get(field).cloned().ok_or_else(|| io::Error::other(format!("{method} at {gateway}: {response}")))
}

/// Waits until a linearizable read finds the load's key `rank`.
pub fn await_key(gateway: &str, rank: u64) -> io::Result<()> {
    retry(|| call(gateway, "kv/range", &json!({ "key": KeySet::LOAD.key(rank) }), "kvs")).map(drop)
}

pub fn retry<T>(request: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let begun = Instant::now();
    loop {
        match request() {
            Err(_) if begun.elapsed() < RETRY_TIMEOUT => thread::sleep(PROBE_INTERVAL),
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loaders_write_each_key_once() {
        for keys in [1, 800, 1234] {
            let mut ranks: Vec<u64> = (0..LOADERS).flat_map(|loader| transactions(loader, keys)).flatten().collect();
            ranks.sort_unstable();
            assert_eq!(ranks, Vec::from_iter(0..keys));
        }
    }
}
