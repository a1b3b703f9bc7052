//! A host name with two addresses, of which the first is unreachable. The test has its own `/etc/hosts`.

use std::fs;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::client::succeed;
use crate::common::Processes;
use crate::common::secluded::{self, MOUNTS, shell};

#[test]
fn a_name_works_although_its_first_address_leads_nowhere() {
    secluded::run(MOUNTS, || {
        let mut cluster = Processes::prepare(1);
        let hosts = cluster.directory.path().join("hosts");
        fs::write(&hosts, "127.0.0.1 localhost\n127.0.0.2 twofold\n127.0.0.3 twofold\n").expect("it is written");
        shell(&format!("mount --bind {} /etc/hosts", hosts.display()));
        let server = format!("twofold:{}", cluster.ports[0]);
        let resolved: Vec<SocketAddr> = server.to_socket_addrs().expect("the name is known").collect();
        assert_eq!(resolved.len(), 2, "{resolved:?}");
        cluster.set_host(1, &resolved[1].ip().to_string());
        cluster.start_all();

        let listener = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        listener.bind(&resolved[0].into()).expect("the port is free at the first address");
        for is_deaf in [false, true] {
            // In the first round, the first address accepts connections and never answers. In the second round, it does
            // not accept them.
            listener.listen(if is_deaf { 0 } else { 1000 }).expect("it listens");
            let connect = || TcpStream::connect_timeout(&resolved[0], Duration::from_millis(300)).ok();
            let _queue: Vec<TcpStream> = std::iter::from_fn(connect).take(if is_deaf { 2000 } else { 0 }).collect();
            let servers = [server.clone()];
            succeed(&servers, &["put", "x", "1"]);
            assert_eq!(succeed(&servers, &["get", "x", "--timeout-ms", "2000"]).0, "1\n");
            succeed(&servers, &["status"]);
        }
    });
}
