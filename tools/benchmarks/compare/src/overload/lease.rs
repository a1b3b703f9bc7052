//! Keeps a short lease alive at the port of a flood: in frames, or through the JSON gateway beside gRPC.

use std::time::{Duration, Instant};
use std::{io, thread};

use loadgen::link::Protocol;
use raftkv_api::{ErrorCode, IfNotLeading, LeaseCommand, Request};
use raftkv_client::{Client, ClientSettings, Connection, Deadline};
use serde_json::json;

use crate::beside::repeat_during;
use crate::gateway;
use crate::generator::Endpoint;

/// etcd grants no shorter lease with its default timeouts.
const TTL: Duration = Duration::from_secs(2);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Sends one keep-alive, and returns whether the lease exists.
type KeepAlive<'a> = Box<dyn FnMut() -> io::Result<bool> + 'a>;

/// Returns the result of `work`, and whether the lease has survived it.
pub fn keep_during<T: Send>(endpoint: &Endpoint, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<(T, bool)> {
    let grant = if endpoint.protocol == Protocol::Grpc { grant_by_gateway } else { grant_in_frames };
    let mut keep_alive = grant(&endpoint.address)?;
    let result = repeat_during(work, || {
        let begun = Instant::now();
        // An expired lease never returns, so only the last answer counts.
        let _ = keep_alive();
        thread::sleep(KEEP_ALIVE_INTERVAL.saturating_sub(begun.elapsed()));
        Ok(())
    })?;
    let begun = Instant::now();
    loop {
        match keep_alive() {
            Err(_) if begun.elapsed() < TIMEOUT => thread::sleep(KEEP_ALIVE_INTERVAL),
            has_survived => return Ok((result, has_survived?)),
        }
    }
}

fn grant_in_frames(address: &str) -> io::Result<KeepAlive<'_>> {
    let mut client = Client::new(vec![address.to_string()], ClientSettings::default());
    let id = client.grant_lease(TTL).map_err(io::Error::other)?;
    let request = Request::Lease(LeaseCommand::Keep(id));
    // The client would move to the leader. A connection stays at its node.
    let connect = || Connection::dial(address, deadline());
    let mut kept = Some(connect()?);
    Ok(Box::new(move || {
        let mut connection = kept.take().map_or_else(connect, Ok)?;
        connection.queue(&request, IfNotLeading::Forward);
        connection.flush(deadline())?;
        let (_, reply) = connection.receive(deadline())?;
        kept = Some(connection);
        match reply.result {
            Ok(_) => Ok(true),
            Err(error) if error.code == ErrorCode::LeaseExpired => Ok(false),
            Err(error) => Err(io::Error::other(error)),
        }
    }))
}

fn deadline() -> Deadline<'static> {
    Deadline::until(Instant::now() + TIMEOUT)
}

fn grant_by_gateway(address: &str) -> io::Result<KeepAlive<'_>> {
    let request = json!({"ID": gateway::grant_lease(address, TTL)?.0.to_string()});
    Ok(Box::new(move || {
        let answer = gateway::post(address, "lease/keepalive", &request)?;
        let result = answer.get("result").ok_or_else(|| io::Error::other(format!("a keep-alive gets {answer}")))?;
        Ok(result["TTL"].as_str().is_some_and(|ttl| ttl != "0"))
    }))
}
