//! TLS over edge-triggered sockets: no event may get lost between the socket and the session.

use std::io::IoSlice;

use raftkv_tls::{Anonymous, Certificates, TlsFiles, TlsMode};

use super::*;
use crate::connections::connection::{ConnectionRole, OpenConnection};
use crate::connections::transport::Transport;
use crate::network::system_socket::SystemSocket;

/// A certificate for both sides. It names `localhost`, and this many further hosts.
pub(super) fn tls_in(folder: &tempfile::TempDir, further_hosts: usize) -> NodeTls {
    let hosts = (0..further_hosts).map(|number| format!("host-{number}.cluster.test")).chain(["localhost".into()]);
    let own = rcgen::generate_simple_self_signed(Vec::from_iter(hosts)).unwrap();
    for (name, text) in
        [("ca.pem", own.cert.pem()), ("cert.pem", own.cert.pem()), ("key.pem", own.signing_key.serialize_pem())]
    {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    NodeTls {
        certificates: Certificates::load(TlsFiles::in_directory(folder.path())).unwrap(),
        mode: TlsMode::Optional,
    }
}

#[test]
fn input_that_arrives_while_the_session_holds_plaintext_is_read() {
    let folder = tempfile::tempdir().unwrap();
    let tls = tls_in(&folder, 0);
    let mut session = tls.certificates.trust().dial("localhost").unwrap();
    // A Unix domain socket delivers its bytes before the write returns.
    let (mut client, server) = mio::net::UnixStream::pair().unwrap();
    let transport =
        Transport::undecided(Box::new(SystemSocket::accepted_unix(server)), Some(tls), None, Anonymous::Refused, None);
    let role = ConnectionRole::Arriving { since: Moment::ZERO, listener: 0 };
    let mut connection = OpenConnection::new(transport, ([127, 0, 0, 1], 1).into(), role);
    let mut chunk = [0; 4096];
    while connection.transport.is_handshaking() {
        let _ = session.receive(&mut client, &mut chunk);
        assert_eq!(connection.read(&mut chunk).unwrap(), None);
    }

    // The second read empties the socket, and completes a record that exceeds the chunk.
    session.write(&mut client, &[IoSlice::new(&[1; 5000])]).unwrap();
    assert_eq!([(); 2].map(|()| connection.read(&mut chunk).unwrap()), [None, Some(4096)]);
    // The event for this input changes nothing, because the connection is still readable.
    session.write(&mut client, &[IoSlice::new(&[2; 10])]).unwrap();
    let mut read_bytes = 4096;
    while connection.readable {
        read_bytes += connection.read(&mut chunk).unwrap().unwrap_or(0);
    }
    assert_eq!(read_bytes, 5010);
}

#[test]
#[cfg(target_os = "linux")]
fn a_handshake_that_fills_the_socket_continues_when_the_client_reads() {
    let folder = tempfile::tempdir().unwrap();
    let tls = tls_in(&folder, 2000);
    let mut session = tls.certificates.trust().dial("localhost").unwrap();
    let listener = listener();
    socket2::SockRef::from(&listener).set_tcp_notsent_lowat(1024).unwrap();
    let node = Node::start(NetConfig { tls: Some(tls), ..config(1, listener, &[], NetLimits::default()) });
    let mut client = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    client.set_recv_buffer_size(4096).unwrap();
    client.set_read_timeout(Some(DEADLINE)).unwrap();
    client.connect(&node.address.into()).unwrap();
    session.begin_with(&mut client, &[]).unwrap();
    // The client sends nothing further, so the node gets only events for its output.
    client.read_exact(&mut [0; 45_000]).expect("the node's certificate alone is longer");
}
