//! Starts three servers of ZooKeeper, and creates the nodes that a load overwrites. By default, ZooKeeper syncs every write.

use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use bytes::BufMut;
use loadgen::link::Verdict;
use loadgen::plan::Mixer;
use loadgen::zookeeper::ZooKeeperCodec;

use super::{Running, START_TIMEOUT, free_ports};
use crate::programs::Programs;

/// ZooKeeper stops reading while 1,000 requests wait.
const CREATIONS_AT_ONCE: u64 = 500;

pub fn start(running: &mut Running, programs: &Programs, directory: &Path) -> io::Result<()> {
    let Some(archive) = &programs.zookeeper else { return Err(io::Error::other("ZooKeeper is not installed")) };
    let ports = free_ports(9)?;
    let (client_ports, peer_ports) = ports.split_at(3);
    let server = |(id, ports): (u32, &[u16])| format!("server.{id}=127.0.0.1:{}:{}\n", ports[0], ports[1]);
    let servers: String = (1..).zip(peer_ports.chunks(2)).map(server).collect();
    for (id, port) in (1..).zip(client_ports) {
        let data = std::path::absolute(directory.join(format!("{id}")))?;
        fs::create_dir_all(&data)?;
        crate::write_file(&data.join("myid"), &format!("{id}\n"))?;
        // The first three settings are those of ZooKeeper's own example. The admin server would listen on all addresses, and the
        // default allows only 60 connections from one address.
        let settings = format!(
            "tickTime=2000\ninitLimit=10\nsyncLimit=5\nadmin.enableServer=false\nmaxClientCnxns=0\n\
             clientPortAddress=127.0.0.1\nclientPort={port}\ndataDir={}\n{servers}",
            data.display()
        );
        let file = directory.join(format!("{id}.cfg"));
        crate::write_file(&file, &settings)?;
        let mut command = Command::new("java");
        command.arg("-cp").arg(archive).arg("org.apache.zookeeper.server.quorum.QuorumPeerMain").arg(file);
        running.spawn(command, directory.join(format!("{id}.log")))?;
    }
    let addresses = Vec::from_iter(client_ports.iter().map(|port| format!("127.0.0.1:{port}")));
    running.addresses = vec![running.await_start(directory, || find_leader(&addresses))?];
    Ok(())
}

/// Fails until all servers serve.
fn find_leader(addresses: &[String]) -> io::Result<String> {
    let mut leader = None;
    for address in addresses {
        let report = report_of(address)?;
        if report.contains("\nMode: leader") {
            leader = Some(address.clone());
        } else if !report.contains("\nMode: follower") {
            return Err(io::Error::other(format!("{address} says {report:?}")));
        }
    }
    leader.ok_or_else(|| io::Error::other("all servers follow"))
}

fn report_of(address: &str) -> io::Result<String> {
    let mut stream = connect(address)?;
    stream.write_all(b"srvr")?;
    io::read_to_string(stream)
}

fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    Ok(stream)
}

/// Creates a node for each of the next `count` puts of `mixer`.
pub fn create_nodes(running: &Running, mut mixer: Mixer, count: u64) -> io::Result<()> {
    let (mut stream, mut codec) = (connect(&running.addresses[0])?, ZooKeeperCodec::connect());
    let (mut sent, mut answered, mut buffer) = (0, 0, [0; 4096]);
    while answered < count {
        while sent < count.min(answered + CREATIONS_AT_ONCE) {
            codec.queue_creation(&mixer.draw());
            sent += 1;
        }
        stream.write_all(&codec.outgoing.split())?;
        match stream.read(&mut buffer)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            length => codec.incoming.put_slice(&buffer[..length]),
        }
        while let Some(verdict) = codec.take().map_err(io::Error::other)? {
            if verdict != Verdict::Done {
                return Err(io::Error::other(format!("ZooKeeper creates no node: {verdict:?}")));
            }
            answered += 1;
        }
    }
    Ok(())
}
