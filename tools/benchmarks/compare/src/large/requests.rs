//! The large requests of `compare large`. They go to the leader's JSON gateway.

use std::time::{Duration, Instant};
use std::{io, thread};

use raftkv_base::LeaseId;
use serde_json::{Value, json};

use crate::beside::repeat_during;
use crate::cluster::Cluster;
use crate::gateway::{KeySet, call, field_of, retry};
use crate::programs::Programs;
use crate::systems::System;
use crate::table::number;
use crate::{commands, gateway};

/// The cluster has this many keys for each key of a lease.
const KEYS_PER_LEASED_KEY: u64 = 10;
const LEASE_TTL: Duration = Duration::from_secs(5);
const REVOKED_LEASE_TTL: Duration = Duration::from_secs(3600);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The duration of the control, which has no request.
const CONTROL: Duration = Duration::from_secs(3);
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(120);
/// etcd's protocol tells a timeout from other failures only by this sentence.
const TIMED_OUT: &str = "etcdserver: request timed out";

/// In the order of their measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LargeRequest {
    Nothing,
    Comparison,
    Quota,
    Revocation,
    Delete,
    /// It drops the keys of the revocation and of the delete.
    Compaction,
    Expiry,
}

impl LargeRequest {
    pub const ALL: [LargeRequest; 7] = [
        LargeRequest::Nothing,
        LargeRequest::Comparison,
        LargeRequest::Quota,
        LargeRequest::Revocation,
        LargeRequest::Delete,
        LargeRequest::Compaction,
        LargeRequest::Expiry,
    ];

    pub fn is_known_to(self, system: System) -> bool {
        self != LargeRequest::Quota || system == System::Raftkv
    }

    pub fn label(self, keys: u64) -> String {
        let leased_keys = keys / KEYS_PER_LEASED_KEY;
        let [all, leased, deleted] = [keys, leased_keys, keys + leased_keys].map(|count| number(count as f64));
        match self {
            LargeRequest::Nothing => "no large request".to_string(),
            LargeRequest::Comparison => format!("a Txn that compares {all} keys, and writes"),
            LargeRequest::Quota => format!("a new quota for {all} keys"),
            LargeRequest::Revocation => format!("the revocation of a lease with {leased} keys"),
            LargeRequest::Delete => format!("one atomic delete of {all} keys"),
            LargeRequest::Compaction => format!("a compaction of {deleted} deleted keys"),
            LargeRequest::Expiry => format!("the expiry of a lease with {leased} keys"),
        }
    }
}

/// A request whose keys are written.
pub struct Requester<'a> {
    request: LargeRequest,
    programs: &'a Programs,
    gateway: &'a str,
    peer_address: &'a str,
    keys: u64,
    leased: KeySet,
}

impl<'a> Requester<'a> {
    /// The cluster must have the `keys` keys of [`KeySet::LOAD`], until the delete.
    pub fn prepare(
        request: LargeRequest,
        cluster: &'a Cluster,
        programs: &'a Programs,
        keys: u64,
    ) -> io::Result<Requester<'a>> {
        let leader = cluster.leader()?;
        let gateway = &cluster.http_addresses[leader];
        let ttl = match request {
            LargeRequest::Revocation => Some(REVOKED_LEASE_TTL),
            LargeRequest::Expiry => Some(LEASE_TTL),
            _ => None,
        };
        let lease = ttl.map(|ttl| retry(|| gateway::grant_lease(gateway, ttl))).transpose()?;
        let leased = KeySet { prefix: "leased/", lease };
        if let Some(lease) = lease {
            let keep_alive = || {
                thread::sleep(KEEP_ALIVE_INTERVAL);
                call(gateway, "lease/keepalive", &lease_request(lease), "result").map(drop)
            };
            repeat_during(|| leased.fill(gateway, keys / KEYS_PER_LEASED_KEY), keep_alive)?;
        }
        Ok(Requester {
            request,
            programs,
            gateway,
            peer_address: &cluster.running.peer_addresses[leader],
            keys,
            leased,
        })
    }

    /// Returns when the request has taken effect.
    pub fn send(&self) -> io::Result<()> {
        match self.request {
            LargeRequest::Nothing => thread::sleep(CONTROL),
            LargeRequest::Comparison => {
                let each_exists =
                    merge_fields(KeySet::LOAD.range(), json!({"target": "VERSION", "result": "GREATER", "version": 0}));
                self.write(
                    "kv/txn",
                    &json!({"compare": [each_exists], "success": [{"request_put": KeySet::LOAD.put(0)}]}),
                    "succeeded",
                )?;
            }
            LargeRequest::Quota => {
                let server = self.peer_address;
                for command in ["set load/ --bytes 100GiB", "remove load/"] {
                    commands::time_ms(self.programs, ".".as_ref(), &format!("quota {command} --server {server}"))?;
                }
            }
            LargeRequest::Revocation => {
                self.write(
                    "lease/revoke",
                    &lease_request(self.leased.lease.expect("`prepare` has granted it")),
                    "header",
                )?;
                self.await_deletion(self.leased, self.keys / KEYS_PER_LEASED_KEY)?;
            }
            LargeRequest::Delete => {
                self.write("kv/deleterange", &KeySet::LOAD.range(), "deleted")?;
                self.await_deletion(KeySet::LOAD, self.keys)?;
            }
            LargeRequest::Compaction => {
                let header = retry(|| call(self.gateway, "kv/range", &json!({"key": KeySet::LOAD.key(0)}), "header"))?;
                self.write("kv/compaction", &json!({"revision": header["revision"], "physical": true}), "header")?;
            }
            LargeRequest::Expiry => self.await_deletion(self.leased, self.keys / KEYS_PER_LEASED_KEY)?,
        }
        Ok(())
    }

    /// A write that outlasts a timeout still takes effect, and still delays the other clients. So a timeout is no failure.
    fn write(&self, method: &str, request: &Value, field: &str) -> io::Result<()> {
        match gateway::post(self.gateway, method, request) {
            Ok(response) if response["message"].as_str().is_some_and(|message| message.starts_with(TIMED_OUT)) => {
                eprintln!("{method}: {TIMED_OUT}");
            }
            Ok(response) => return field_of(&response, field, self.gateway, method).map(drop),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => eprintln!("{method}: no answer in time"),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn await_deletion(&self, keys: KeySet, count: u64) -> io::Result<()> {
        let begun = Instant::now();
        // The last key goes last. etcd would visit all keys for a read of the range, which is a large request itself.
        let request = json!({"key": keys.key(count - 1)});
        while begun.elapsed() < EXPIRY_TIMEOUT {
            // The gateway leaves out a count of 0.
            let response = gateway::post(self.gateway, "kv/range", &request).unwrap_or_default();
            if response.get("header").is_some() && response.get("count").is_none() {
                return Ok(());
            }
            thread::sleep(POLL_INTERVAL);
        }
        Err(io::Error::other(format!("the keys below {} still exist after {EXPIRY_TIMEOUT:?}", keys.prefix)))
    }
}

fn lease_request(lease: LeaseId) -> Value {
    json!({"ID": lease.0.to_string()})
}

fn merge_fields(object: Value, more: Value) -> Value {
    let fields = [object, more].into_iter().filter_map(|object| object.as_object().cloned());
    Value::Object(fields.flatten().collect())
}
