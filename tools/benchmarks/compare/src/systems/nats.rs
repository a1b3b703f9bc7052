//! Starts three servers of NATS, and creates a bucket of JetStream with three replicas. Each server syncs every write.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use bytes::BufMut;
use loadgen::nats::{BUCKET, NatsCodec};
use serde_json::{Value, json};

use super::{Running, free_ports};
use crate::programs::Programs;

/// JetStream ignores requests until its servers have elected a leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub fn start(running: &mut Running, programs: &Programs, directory: &Path) -> io::Result<()> {
    let Some(server) = &programs.nats else { return Err(io::Error::other("nats-server is not installed")) };
    let ports = free_ports(6)?;
    let (client_ports, route_ports) = ports.split_at(3);
    let routes = Vec::from_iter(route_ports.iter().map(|port| format!("nats://127.0.0.1:{port}")));
    let addresses = Vec::from_iter(client_ports.iter().map(|port| format!("127.0.0.1:{port}")));
    for (at, address) in addresses.iter().enumerate() {
        // Version 2.10 is the first that knows `sync_interval`. Older ones refuse this file.
        let settings = json!({
            "server_name": server_name(at),
            "listen": address,
            "jetstream": {"store_dir": directory.join(server_name(at)), "sync_interval": "always"},
            "cluster": {"name": "compare", "listen": format!("127.0.0.1:{}", route_ports[at]), "routes": routes},
        });
        let file = directory.join(format!("{}.conf", at + 1));
        crate::write_file(&file, &format!("{settings:#}\n"))?;
        let mut command = Command::new(server);
        command.arg("--config").arg(file);
        running.spawn(command, directory.join(format!("{}.log", at + 1)))?;
    }
    let leader = running.await_start(directory, || create_bucket(&addresses[0]))?;
    running.addresses = vec![addresses[leader].clone()];
    Ok(())
}

fn server_name(at: usize) -> String {
    format!("server{}", at + 1)
}

/// Returns the position of the bucket's leader. The stream has the settings that NATS's clients give a bucket.
fn create_bucket(address: &str) -> io::Result<usize> {
    let name = format!("KV_{BUCKET}");
    let settings = json!({
        "name": name,
        "subjects": [format!("$KV.{BUCKET}.>")],
        "storage": "file",
        "num_replicas": 3,
        "max_msgs_per_subject": 1,
        "discard": "new",
        "deny_delete": true,
        "allow_rollup_hdrs": true,
        "allow_direct": true,
    });
    let created = request(address, &format!("$JS.API.STREAM.CREATE.{name}"), &settings)?;
    let leader = (0..3).find(|at| created["cluster"]["leader"] == server_name(*at));
    leader.ok_or_else(|| io::Error::other(format!("the creation of the bucket gets {created}")))
}

fn request(address: &str, subject: &str, message: &Value) -> io::Result<Value> {
    let (mut stream, mut codec) = (TcpStream::connect(address)?, NatsCodec::connect());
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    codec.publish(subject, message.to_string().as_bytes());
    let mut buffer = [0; 4096];
    loop {
        if let Some(answer) = codec.take_message().map_err(io::Error::other)? {
            return Ok(serde_json::from_slice(&answer)?);
        }
        stream.write_all(&codec.outgoing.split())?;
        match stream.read(&mut buffer)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            length => codec.incoming.put_slice(&buffer[..length]),
        }
    }
}
