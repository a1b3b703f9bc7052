//! Binds the address on which a node listens, and warns about its reach. The address must be bound first, because a
//! host name can resolve to an address that only this machine can reach. Debian's `/etc/hosts` has such an entry for
//! the machine's own name.

use std::io::{self, ErrorKind};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use raftkv_client::loopback::{is_local, is_local_host};
use raftkv_net::NodeTls;
use raftkv_net::listening::ListeningSocket;
use raftkv_tls::TlsMode;
use socket2::{Domain, SockAddr, Socket, Type};

use super::NodeError;
use crate::limits::LISTEN_BACKLOG;
use crate::node::settings::{MoreSettings, Settings};

#[derive(Clone, Copy, Debug, Default)]
pub struct BindOptions {
    /// `0.0.0.0` and `[::]` each stand for all addresses of IPv4 and IPv6, as in Go's programs.
    pub is_dual_stack: bool,
    /// Sets `SO_REUSEPORT`.
    pub reuses_port: bool,
}

/// Whether `HOST:PORT` resolves only to addresses of this machine that others can't reach.
pub fn resolves_to_this_machine(address: &str) -> bool {
    let resolved = address.to_socket_addrs().map(|addresses| addresses.collect::<Vec<_>>()).unwrap_or_default();
    !resolved.is_empty() && resolved.iter().all(|address| is_local(address.ip()))
}

/// The bound address for the log, followed by the text of the option if it differs.
pub(crate) fn shown(listen: &str, bound: SocketAddr) -> String {
    let bound = bound.to_string();
    if bound == listen { bound } else { format!("{bound} ({listen})") }
}

/// A warning if too many or too few machines can reach the node.
pub(crate) fn about_reach(settings: &Settings, bound: SocketAddr, tls: Option<&NodeTls>) -> Option<String> {
    let Settings { listen, advertise, .. } = settings;
    if !is_local(bound.ip()) {
        return about_open_port("--listen", listen, bound, tls);
    }
    let port = bound.port();
    let (host, _) = advertise.rsplit_once(':').unwrap_or((advertise, ""));
    if !is_local_host(host) {
        return Some(format!(
            "only this machine can reach {}, and the other nodes and clients are told {advertise}: to let other \
             machines in, use --listen 0.0.0.0:{port} --advertise {advertise}",
            shown(listen, bound)
        ));
    }
    // Client commands ask 127.0.0.1 by default.
    (bound.is_ipv6() && !listen.starts_with('[')).then(|| {
        format!(
            "--listen {listen} stands for {bound} here, so a client that asks 127.0.0.1:{port} does not reach this \
             node: use --listen 127.0.0.1:{port}, or name the node with --server {listen}"
        )
    })
}

/// A warning if other machines can use a port without TLS. The mode of authentication is unknown here, and can change later.
pub fn about_open_port(option: &str, listen: &str, bound: SocketAddr, tls: Option<&NodeTls>) -> Option<String> {
    (!is_local(bound.ip()) && tls.is_none_or(|tls| tls.mode == TlsMode::Optional)).then(|| {
        format!(
            "{option} {listen} is reachable from other machines without TLS: passwords and data can travel as plain text, and \
             unless authentication is on, every program that reaches the port can read and write all data; raftkv manual tls shows how to require certificates"
        )
    })
}

/// A warning if clients would refuse the certificate at the address that the other nodes name.
pub(crate) fn about_certificate(advertise: &str, tls: &NodeTls) -> Option<String> {
    let (host, _) = advertise.rsplit_once(':')?;
    (!tls.certificates.trust().names(host)).then(|| {
        format!("the certificate lacks the name {host}, so clients refuse this node at {advertise}; add the name, or change --advertise")
    })
}

/// Binds [`Settings::listen`], and then the further addresses of the node's own port.
pub fn bind_own_port(settings: &Settings, more: &MoreSettings) -> Result<Vec<TcpListener>, NodeError> {
    let addresses = [&settings.listen].into_iter().chain(&more.further_listen);
    addresses.map(|address| bind("--listen", address, more.bind_options)).collect()
}

/// Like [`bind`], for the HTTP port.
pub fn bind_tcp(option: &str, listen: &str, options: BindOptions) -> Result<ListeningSocket, NodeError> {
    ListeningSocket::tcp(bind(option, listen, options)?)
        .map_err(|source| super::io(&format!("can't listen on {listen}"), source))
}

/// Replaces the socket that a killed process has left, but no socket in use and no other file.
pub fn bind_unix(path: &Path) -> Result<ListeningSocket, NodeError> {
    let failed = |error| NodeError::Configuration(format!("can't listen on the socket {}: {error}", path.display()));
    let is_socket = path.symlink_metadata().is_ok_and(|about| about.file_type().is_socket());
    if is_socket && try_connect(path).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
        std::fs::remove_file(path).map_err(failed)?;
    }
    ListeningSocket::bind_unix(path).map_err(failed)
}

fn try_connect(path: &Path) -> io::Result<()> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.connect(&SockAddr::unix(path)?)
}

/// `option` names the source of the address in errors.
pub fn bind(option: &str, listen: &str, options: BindOptions) -> Result<TcpListener, NodeError> {
    let mut last = None;
    let addresses = listen.to_socket_addrs().map_err(|error| {
        NodeError::Configuration(format!(
            "{option} {listen} can't be resolved: {error}; use an address of this machine"
        ))
    })?;
    for address in addresses {
        match listen_on(address, options) {
            Ok(listener) => return Ok(listener),
            Err(error) => last = Some(error),
        }
    }
    let why = match last {
        Some(error) if error.kind() == ErrorKind::AddrInUse => {
            "the address is in use; stop what listens there or choose another port".to_string()
        }
        Some(error) if error.kind() == ErrorKind::AddrNotAvailable => {
            "no interface of this machine has the address; choose one that has".to_string()
        }
        Some(error) if error.kind() == ErrorKind::PermissionDenied => {
            "permission denied; ports below 1024 need a privilege, choose a higher one".to_string()
        }
        Some(error) => error.to_string(),
        None => "the name has no address".to_string(),
    };
    Err(NodeError::Configuration(format!("can't listen on {listen}: {why}")))
}

/// Fails on a machine without IPv6.
fn dual_stack_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV6, Type::STREAM, None)?;
    socket.set_only_v6(false)?;
    Ok(socket)
}

fn listen_on(mut address: SocketAddr, options: BindOptions) -> io::Result<TcpListener> {
    let socket = if options.is_dual_stack
        && address.ip().is_unspecified()
        && let Ok(socket) = dual_stack_socket()
    {
        address.set_ip(Ipv6Addr::UNSPECIFIED.into());
        socket
    } else {
        Socket::new(Domain::for_address(address), Type::STREAM, None)?
    };
    if options.reuses_port {
        socket.set_reuse_port(true)?;
    }
    // Without this option, a restarted node could not bind its port while old connections are in TIME_WAIT.
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(LISTEN_BACKLOG)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use raftkv_base::NodeId;

    use super::*;

    fn about(listen: &str, advertise: &str, bound: &str) -> Option<String> {
        let settings = Settings::new(NodeId::new(1).unwrap(), listen.to_string(), Vec::new(), "d1".into());
        about_reach(&Settings { advertise: advertise.to_string(), ..settings }, bound.parse().unwrap(), None)
    }

    #[test]
    fn two_sockets_share_an_address_only_on_request() {
        for reuses_port in [false, true] {
            let options = BindOptions { reuses_port, ..BindOptions::default() };
            let first = bind("--listen", "127.0.0.1:0", options).unwrap();
            assert_eq!(bind("--listen", &first.local_addr().unwrap().to_string(), options).is_ok(), reuses_port);
        }
    }

    #[test]
    fn the_bound_address_decides_about_the_warning() {
        for (listen, bound) in [("host:1", "10.0.0.1:1"), ("localhost:1", "10.0.0.1:1"), ("[::]:1", "[::]:1")] {
            let said = about(listen, listen, bound).expect(listen);
            assert!(said.contains(&format!("--listen {listen} is reachable from other machines")), "{said}");
            assert!(said.contains("without TLS") && said.contains("unless authentication is on"), "{said}");
        }
        for (listen, bound) in
            [("host:1", "127.0.1.1:1"), ("127.1:1", "127.0.0.1:1"), ("host:1", "[::ffff:127.0.0.1]:1")]
        {
            let said = about(listen, listen, bound).expect(listen);
            assert!(said.starts_with(&format!("only this machine can reach {bound} ({listen})")), "{said}");
            assert!(said.ends_with(&format!("--listen 0.0.0.0:1 --advertise {listen}")), "{said}");
        }
        for listen in ["127.0.0.1:1", "localhost:1", "[::1]:1", "a.localhost.:1"] {
            assert_eq!(about(listen, listen, "127.0.0.1:1"), None, "{listen}");
        }
        assert_eq!(about("[::1]:1", "[::1]:1", "[::1]:1"), None);
        let said = about("localhost:1", "localhost:1", "[::1]:1").expect("127.0.0.1 does not reach it");
        assert!(said.contains("use --listen 127.0.0.1:1"), "{said}");
    }
}
