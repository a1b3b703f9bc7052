//! Binds the address on which a node listens, and warns about its reach. The address must be bound first, because a
//! host name can resolve to an address that only this machine can reach. Debian's `/etc/hosts` has such an entry for
//! the machine's own name.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use raftkv_base::{NodeOption, OptionNames, Worded};
use raftkv_client::loopback::{is_local, is_local_host};
use raftkv_net::NodeTls;
use raftkv_net::listening::ListeningSocket;
use raftkv_tls::TlsMode;
use rustix::io::Errno;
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

/// Why a node can't listen on an address.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.worded(OptionNames::OF_NODE))]
pub enum ListenError {
    /// The resolver does not know the host that `option` names.
    Unresolved {
        option: NodeOption,
        address: String,
        source: io::Error,
    },
    /// The resolver knows the host, but has no address for it.
    NoAddress {
        address: String,
    },
    Bind {
        address: String,
        source: io::Error,
    },
    BindUnix {
        path: PathBuf,
        source: io::Error,
    },
    /// The socket is bound, but the system does not prepare it for the event loop.
    Prepare {
        address: String,
        source: io::Error,
    },
}

impl Worded for ListenError {
    fn worded(&self, names: OptionNames) -> String {
        self.sentence(|option| names.name(option))
    }
}

impl ListenError {
    /// The sentence for a front end that has several flags for one port. `flag` has named the failed address.
    pub fn with_flag(&self, flag: &str) -> String {
        self.sentence(|_| flag.to_string())
    }

    fn sentence(&self, name_of: impl Fn(NodeOption) -> String) -> String {
        match self {
            ListenError::Unresolved { option, address, source } => {
                format!("{} {address} can't be resolved: {source}; use an address of this machine", name_of(*option))
            }
            ListenError::NoAddress { address } => cannot_listen(address, "the name has no address"),
            ListenError::Bind { address, source } => cannot_listen(address, why_unbound(source)),
            ListenError::BindUnix { path, source } => {
                cannot_listen(format_args!("the socket {}", path.display()), source)
            }
            ListenError::Prepare { address, source } => cannot_listen(address, source),
        }
    }

    /// After a boot, an address or its name may still be missing. After a restart, the old process may still hold the port.
    pub fn is_temporary(&self) -> bool {
        match self {
            ListenError::Unresolved { .. } | ListenError::NoAddress { .. } => true,
            ListenError::Bind { source, .. } => source.kind() != ErrorKind::PermissionDenied,
            ListenError::BindUnix { .. } | ListenError::Prepare { .. } => false,
        }
    }

    /// Programs match on [`NodeError::Configuration`] for an address that the operator must change. That variant has only a
    /// sentence, so the error is worded here.
    pub fn into_node_error(self, names: OptionNames) -> NodeError {
        match self {
            ListenError::Prepare { address, source } => {
                NodeError::Io { what: format!("can't listen on {address}"), source }
            }
            other => NodeError::Configuration(other.worded(names)),
        }
    }
}

fn cannot_listen(address: impl Display, why: impl Display) -> String {
    format!("can't listen on {address}: {why}")
}

fn why_unbound(error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::AddrInUse => "the address is in use; stop what listens there or choose another port".to_string(),
        ErrorKind::AddrNotAvailable => "no interface of this machine has the address; choose one that has".to_string(),
        ErrorKind::PermissionDenied => {
            "permission denied; ports below 1024 need a privilege, choose a higher one".to_string()
        }
        _ => error.to_string(),
    }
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
pub(crate) fn about_reach(
    settings: &Settings,
    bound: SocketAddr,
    tls: Option<&NodeTls>,
    names: OptionNames,
) -> Option<String> {
    let Settings { listen, advertise, .. } = settings;
    let listen_option = names.name(NodeOption::Listen);
    if !is_local(bound.ip()) {
        return about_open_port(&listen_option, listen, bound, tls);
    }
    let port = bound.port();
    let (host, _) = advertise.rsplit_once(':').unwrap_or((advertise, ""));
    if !is_local_host(host) {
        return Some(format!(
            "only this machine can reach {}, and the other nodes and clients are told {advertise}: to let other \
             machines in, use {listen_option} 0.0.0.0:{port} {} {advertise}",
            shown(listen, bound),
            names.name(NodeOption::Advertise)
        ));
    }
    // Client commands ask 127.0.0.1 by default.
    (bound.is_ipv6() && !listen.starts_with('[')).then(|| {
        format!(
            "{listen_option} {listen} stands for {bound} here, so a client that asks 127.0.0.1:{port} does not reach this \
             node: use {listen_option} 127.0.0.1:{port}, or name the node with --server {listen}"
        )
    })
}

/// A warning if other machines can use a port without TLS. The mode of authentication is unknown here, and can change later.
pub fn about_open_port(option: &str, listen: &str, bound: SocketAddr, tls: Option<&NodeTls>) -> Option<String> {
    (!is_local(bound.ip()) && tls.is_none_or(|tls| tls.mode == TlsMode::Optional)).then(|| {
        format!(
            "{option} {listen} is reachable from other machines without TLS: passwords and data can travel as plain text, and \
             unless authentication is on, every program that reaches the port can read and write all data; raftkv manual \
             security#tls-and-certificates shows how to require certificates"
        )
    })
}

/// A warning if clients would refuse the certificate at the address that the other nodes name.
pub(crate) fn about_certificate(advertise: &str, tls: &NodeTls, names: OptionNames) -> Option<String> {
    let (host, _) = advertise.rsplit_once(':')?;
    (!tls.certificates.trust().names(host)).then(|| {
        let option = names.name(NodeOption::Advertise);
        format!("the certificate lacks the name {host}, so clients refuse this node at {advertise}; add the name, or change {option}")
    })
}

/// Binds [`Settings::listen`], and then the further addresses of the node's own port.
pub fn bind_own_port(settings: &Settings, more: &MoreSettings) -> Result<Vec<TcpListener>, ListenError> {
    let addresses = [&settings.listen].into_iter().chain(&more.further_listen);
    addresses.map(|address| bind(NodeOption::Listen, address, more.bind_options)).collect()
}

/// Binds an address of the HTTP port.
pub fn bind_http(address: &str, options: BindOptions) -> Result<ListeningSocket, ListenError> {
    ListeningSocket::tcp(bind(NodeOption::Http, address, options)?)
        .map_err(|source| ListenError::Prepare { address: address.to_string(), source })
}

/// Replaces the socket that a killed process has left, but no socket in use and no other file.
pub fn bind_unix(path: &Path) -> Result<ListeningSocket, ListenError> {
    let failed = |source| ListenError::BindUnix { path: path.to_path_buf(), source };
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

/// Binds the first address that works among those for `listen`, which `option` has named.
fn bind(option: NodeOption, listen: &str, options: BindOptions) -> Result<TcpListener, ListenError> {
    let unresolved = |source| ListenError::Unresolved { option, address: listen.to_string(), source };
    let mut last = ListenError::NoAddress { address: listen.to_string() };
    for address in listen.to_socket_addrs().map_err(unresolved)? {
        match listen_on(address, options) {
            Ok(listener) => return Ok(listener),
            Err(source) => last = ListenError::Bind { address: listen.to_string(), source },
        }
    }
    Err(last)
}

/// Fails on a machine without IPv6.
fn dual_stack_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV6, Type::STREAM, None)?;
    socket.set_only_v6(false)?;
    Ok(socket)
}

/// On a kernel without IPv6, `[::]` becomes `0.0.0.0`. So one configuration, such as the chart's, serves all machines.
fn socket_for<S>(address: &mut SocketAddr, open: impl Fn(Domain) -> io::Result<S>) -> io::Result<S> {
    match open(Domain::for_address(*address)) {
        Err(error)
            if address.ip() == Ipv6Addr::UNSPECIFIED && Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) =>
        {
            address.set_ip(Ipv4Addr::UNSPECIFIED.into());
            open(Domain::IPV4)
        }
        opened => opened,
    }
}

fn listen_on(mut address: SocketAddr, options: BindOptions) -> io::Result<TcpListener> {
    let socket = if options.is_dual_stack
        && address.ip().is_unspecified()
        && let Ok(socket) = dual_stack_socket()
    {
        address.set_ip(Ipv6Addr::UNSPECIFIED.into());
        socket
    } else {
        socket_for(&mut address, |domain| Socket::new(domain, Type::STREAM, None))?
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
        about_reach(
            &Settings { advertise: advertise.to_string(), ..settings },
            bound.parse().unwrap(),
            None,
            OptionNames::OF_NODE,
        )
    }

    #[test]
    fn without_ipv6_only_the_wildcard_falls_back_to_ipv4() {
        let open = |domain| if domain == Domain::IPV6 { Err(Errno::AFNOSUPPORT.into()) } else { Ok(()) };
        let mut wildcard = "[::]:7".parse().unwrap();
        socket_for(&mut wildcard, open).unwrap();
        assert_eq!(wildcard.to_string(), "0.0.0.0:7");
        assert!(socket_for(&mut "[::1]:7".parse().unwrap(), open).is_err());
    }

    #[test]
    fn two_sockets_share_an_address_only_on_request() {
        for reuses_port in [false, true] {
            let options = BindOptions { reuses_port, ..BindOptions::default() };
            let first = bind(NodeOption::Listen, "127.0.0.1:0", options).unwrap();
            assert_eq!(
                bind(NodeOption::Listen, &first.local_addr().unwrap().to_string(), options).is_ok(),
                reuses_port
            );
        }
    }

    #[test]
    fn a_failed_bind_keeps_its_cause_and_is_an_error_of_the_configuration() {
        let first = bind(NodeOption::Listen, "127.0.0.1:0", BindOptions::default()).unwrap();
        let address = first.local_addr().unwrap().to_string();
        let error = bind(NodeOption::Listen, &address, BindOptions::default()).unwrap_err();
        assert!(matches!(&error, ListenError::Bind { source, .. } if source.kind() == ErrorKind::AddrInUse));
        let NodeError::Configuration(said) = error.into_node_error(OptionNames::OF_NODE) else {
            panic!("another kind")
        };
        assert!(said.starts_with(&format!("can't listen on {address}: the address is in use")), "{said}");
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
