//! Measures how much a node's resident memory rises for an idle connection, and for an idle watch.

use std::io;
use std::path::Path;

use limit::leftovers::directory_in;
use loadgen::descriptors::allow_connections;

use crate::conditions::security;
use crate::grpc::{connect, open_idle_watches};
use crate::programs::Programs;
use crate::systems::{Running, free_ports};
use crate::table::{number, table};

const CONNECTIONS: u32 = 5000;
const WATCHES: u32 = 100_000;

pub fn measure(programs: &Programs, parent: &Path) -> io::Result<String> {
    allow_connections(CONNECTIONS.into(), "the idle connections")?;
    let directory = directory_in(parent)?;
    let certificates = security::create_certificates(programs, directory.path())?;
    let start = |name, options, certificates| {
        Running::cluster_of(programs, &directory.path().join(name), &[options], certificates)
    };
    let tls_option = format!("--certs={}", security::folder(directory.path(), "node1").display());
    let plain = connection_bytes(&start("plain", Vec::new(), None)?)?;
    let tls = connection_bytes(&start("tls", vec![tls_option], Some(certificates))?)?;
    let http = format!("127.0.0.1:{}", free_ports(1)?[0]);
    let node = start("watches", vec![format!("--http={http}")], None)?;
    let watch = bytes_each(&node, WATCHES, || open_idle_watches(WATCHES, || connect(&http)))?;
    let rows = [("a connection", plain), ("a connection with TLS", tls), ("a watch in gRPC", watch)];
    Ok(format!(
        "\n{}",
        table("idle | memory, bytes", &rows.map(|(label, bytes)| format!("{label} | {}", number(bytes))))
    ))
}

fn connection_bytes(node: &Running) -> io::Result<f64> {
    let connect = |_| {
        let mut client = node.client();
        client.connect().map_err(io::Error::other).map(|()| client)
    };
    bytes_each(node, CONNECTIONS, || (0..CONNECTIONS).map(connect).collect())
}

fn bytes_each<T>(node: &Running, count: u32, open: impl FnOnce() -> io::Result<Vec<T>>) -> io::Result<f64> {
    node.wait_until_quiet()?;
    let before = node.resident_bytes()?;
    let _connections = open()?;
    Ok((node.resident_bytes()? - before) / f64::from(count))
}
