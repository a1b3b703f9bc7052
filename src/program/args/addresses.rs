//! Parses addresses and peers on the command line: `HOST:PORT`, `ID=HOST:PORT`, and `ID:HOST:PORT` as in the original
//! program. An IPv6 address stands in brackets. This module resolves no names and dials nothing.
//!
//! An address may also be a URL, as other stores write it: `http://HOST:PORT/`. The parser refuses URLs that ask for
//! encryption, a password or a path. Ignoring these parts would make the user rely on a feature that is not in effect.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

use raftkv_base::NodeId;
use raftkv_client::loopback::is_local_host;
use raftkv_wire::Purpose;

/// The port of a node that is started without `--listen`. Only clients may omit the port. A member's address enters the
/// cluster's log, so the other nodes would keep dialing a wrongly guessed port.
const DEFAULT_PORT: u16 = 5001;
/// URL schemes for plain connections, and for encrypted ones.
const PLAIN_SCHEMES: [&str; 8] = ["raftkv", "http", "tcp", "redis", "valkey", "etcd", "consul", "memcached"];
const ENCRYPTED_SCHEMES: [&str; 6] = ["https", "rediss", "valkeys", "tls", "ssl", "raftkvs"];
/// The ends of the parameters with which URLs and connection strings give a secret.
const SECRET_PARAMETERS: [&str; 6] = ["password=", "pass=", "pwd=", "auth=", "token=", "secret="];
/// Longest host name in the domain name system, in bytes, written with dots (RFC 1035, section 2.3.4).
const HOST_BYTES_MAX: usize = 253;

/// A host, by name or number, and a port that is not 0.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    host: String,
    port: u16,
}

impl Address {
    /// The loopback address with this port.
    pub fn loopback(port: u16) -> Address {
        Address { host: "127.0.0.1".to_string(), port }
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Whether the address always means this machine: 127.0.0.0/8, ::1, `localhost` and names below it (RFC 6761).
    pub fn is_loopback(&self) -> bool {
        is_local_host(&self.host)
    }

    /// Whether the address is 0.0.0.0 or ::, which stands for every interface. A node can listen on it, but no client
    /// or peer can dial it.
    pub fn is_unspecified(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_unspecified())
    }

    /// Whether the two addresses differ, whatever their host names stand for.
    pub fn surely_differs_from(&self, other: &Address) -> bool {
        self.port != other.port || self.ip().zip(other.ip()).is_some_and(|(one, other)| one != other)
    }

    fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Address, String> {
        let (address, has_port) = parse(text)?;
        if !has_port {
            return Err(format!("it has no port; write {address}, or the port that the node listens on"));
        }
        Ok(address)
    }
}

/// Returns the address, and whether `text` names a port. Without one, the port is [`DEFAULT_PORT`].
fn parse(text: &str) -> Result<(Address, bool), String> {
    refuse_password(text)?;
    let authority = without_url(text.trim())?;
    if authority.contains(',') {
        return Err("only one address is allowed here, and this is a list".to_string());
    }
    let (host, port) = match authority.strip_prefix('[') {
        Some(rest) => bracketed(rest)?,
        None => match authority.rsplit_once(':') {
            Some((host, port)) if host.contains(':') => return Err(without_brackets(authority, host, port)),
            Some((host, port)) => (host, Some(port)),
            None => (authority, None),
        },
    };
    check_host(host, port)?;
    let number = port.map_or(Ok(DEFAULT_PORT), parse_port)?;
    Ok((Address { host: host.to_string(), port: number }, port.is_some()))
}

/// Strips the scheme and the final slash from `scheme://HOST:PORT/`. Both are optional.
fn without_url(text: &str) -> Result<&str, String> {
    let (scheme, rest) = text.split_once("://").map_or((None, text), |(scheme, rest)| (Some(scheme), rest));
    if let Some(scheme) = scheme {
        let is_in = |schemes: &[&str]| schemes.iter().any(|known| scheme.eq_ignore_ascii_case(known));
        if is_in(&ENCRYPTED_SCHEMES) {
            return Err(format!("{scheme}:// asks for encryption, which only --certs turns on; write HOST:PORT"));
        }
        if !is_in(&PLAIN_SCHEMES) {
            return Err(format!("{}:// is not known here; write HOST:PORT", raftkv_wire::sentence(scheme)));
        }
    }
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    if !path.trim_matches('/').is_empty() {
        let path = raftkv_wire::sentence(path);
        return Err(format!("a node has no paths and no numbered databases; leave out {path}"));
    }
    Ok(authority)
}

/// Splits `[HOST]:PORT` into the host and the optional port. `rest` is the text after the opening bracket.
fn bracketed(rest: &str) -> Result<(&str, Option<&str>), String> {
    let (host, behind) = rest.split_once(']').ok_or("the bracket is not closed; write [HOST]:PORT")?;
    if host.parse::<Ipv6Addr>().is_err() {
        return Err(format!("'{}' in brackets is not an IPv6 address", raftkv_wire::sentence(host)));
    }
    match behind.strip_prefix(':') {
        None if !behind.is_empty() => Err(format!("it has no ':' before its port; write [{host}]:PORT")),
        port => Ok((host, port)),
    }
}

/// The error for an address with several colons and no brackets. `::1:5001` is ambiguous: 5001 may be the port, or a
/// part of the IPv6 address.
fn without_brackets(address: &str, host: &str, port: &str) -> String {
    let in_brackets = match (host.parse::<Ipv6Addr>(), address.parse::<Ipv6Addr>()) {
        (Ok(_), _) if port.len() >= 4 => format!("[{host}]:{port}"),
        (_, Ok(_)) => format!("[{address}]:{DEFAULT_PORT}"),
        _ => return "it has more than one ':'; write HOST:PORT, and several addresses with commas".to_string(),
    };
    format!("an IPv6 address stands in brackets, as in {in_brackets}")
}

fn check_host(host: &str, port: Option<&str>) -> Result<(), String> {
    if host.is_empty() {
        let port = port.filter(|port| parse_port(port).is_ok()).unwrap_or("PORT");
        return Err(format!("it has no host; write HOST:{port}, for this machine 127.0.0.1:{port}"));
    }
    if port.is_none() && host.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(format!("{host} is a port without a host; write HOST:{host}, for this machine 127.0.0.1:{host}"));
    }
    if host.len() > HOST_BYTES_MAX {
        return Err(format!("the host has {} bytes, the limit is {HOST_BYTES_MAX}", host.len()));
    }
    let allowed = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '%');
    match raftkv_wire::characters(host, Purpose::Name).find(|(c, seen)| !seen || !allowed(*c)) {
        None => Ok(()),
        Some(('*', _)) => Err("the host has a '*'; every interface of this machine is 0.0.0.0".to_string()),
        Some((quote @ ('"' | '\''), _)) => Err(format!("the quote {quote} is part of the host; leave it out")),
        Some((c, _)) => Err(format!("the host has a '{}'; write HOST:PORT", c.escape_debug())),
    }
}

fn parse_port(port: &str) -> Result<u16, String> {
    let digits = port.bytes().all(|byte| byte.is_ascii_digit());
    match port.parse::<u16>() {
        Ok(0) => Err("port 0 can't be dialed; name one from 1 to 65535".to_string()),
        Ok(port) if digits => Ok(port),
        _ => Err(format!("'{}' is not a port; a port is a number from 1 to 65535", raftkv_wire::sentence(port))),
    }
}

/// The nodes that one argument of a client command names, separated by commas or spaces. The ports are optional.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Servers(Vec<Address>);

impl Servers {
    /// Parses the servers of a command that has the option `--user`.
    pub fn parse_for_login(text: &str) -> Result<Servers, String> {
        refuse_password(text).map_err(|why| format!("{why}, and log in with --user"))?;
        text.parse()
    }

    /// All addresses in `named`, without duplicates. Host names are equal in any case of letters.
    pub fn addresses(named: &[Servers]) -> Vec<String> {
        let mut addresses: Vec<String> = Vec::new();
        for address in named.iter().flat_map(|servers| &servers.0).map(Address::to_string) {
            if !addresses.iter().any(|known| known.eq_ignore_ascii_case(&address)) {
                addresses.push(address);
            }
        }
        addresses
    }

    /// The hosts of these nodes, without their ports.
    pub fn hosts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|address| address.host.as_str())
    }
}

impl FromStr for Servers {
    type Err = String;

    fn from_str(text: &str) -> Result<Servers, String> {
        refuse_password(text)?;
        let parts: Vec<&str> =
            text.split(|c: char| c == ',' || c.is_whitespace()).filter(|part| !part.is_empty()).collect();
        if parts.is_empty() {
            return Err("it names no node; write HOST:PORT".to_string());
        }
        let mut servers = Vec::new();
        for part in &parts {
            match parse(part) {
                Ok((address, _)) => servers.push(address),
                Err(why) if parts.len() == 1 => return Err(why),
                Err(why) => return Err(format!("in '{}', {why}", raftkv_wire::sentence(part))),
            }
        }
        Ok(Servers(servers))
    }
}

/// Call this before `text` is split. A password may contain any separator, and the error about a part would quote that part.
pub fn refuse_password(text: &str) -> Result<(), String> {
    let way_out = if text.contains('@') {
        "leave out everything up to the @"
    } else if secret_parameter_end(text).is_some() {
        "write only HOST:PORT"
    } else {
        return Ok(());
    };
    Err(format!("an address takes no user and password; {way_out}"))
}

/// Whether [`without_password`] hides a part of `text`.
pub fn has_password(text: &str) -> bool {
    without_password(text) != text
}

/// Replaces the user and the password with dots, so that a message can quote `text`. It may be an address, a list of addresses,
/// or any argument. A password may contain any character, so the dots reach to the last `@`, or from a parameter to the end.
pub fn without_password(text: &str) -> String {
    // Without a colon before it, the @ belongs to a date, a mail address or a user's name.
    let host = text.rfind('@').filter(|at| text[..*at].contains(':'));
    match (host, secret_parameter_end(text)) {
        (None, None) => text.to_string(),
        (None, Some(end)) => format!("{}...", &text[..end]),
        (Some(host), None) => {
            let before_first_host = text.split('@').next().expect("a split has a part");
            let user = before_first_host.find("://").map_or(0, |at| at + "://".len());
            format!("{}...{}", &text[..user], &text[host..])
        }
        (Some(_), Some(_)) => "...@...".to_string(),
    }
}

/// The position after the `=` of the first parameter with a secret.
fn secret_parameter_end(text: &str) -> Option<usize> {
    let text = text.to_ascii_lowercase();
    SECRET_PARAMETERS.iter().filter_map(|name| Some(text.find(name)? + name.len())).min()
}

/// A member of the cluster, as `--peer` names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub id: NodeId,
    pub address: Address,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.id, self.address)
    }
}

impl FromStr for Peer {
    type Err = String;

    fn from_str(text: &str) -> Result<Peer, String> {
        const FORM: &str = "write ID=HOST:PORT, as in 2=localhost:5002";
        refuse_password(text)?;
        let (id, address) = text.split_once(['=', ':']).ok_or_else(|| format!("it is not a peer; {FORM}"))?;
        if address.contains(',') {
            return Err("it names several peers; give each its own --peer".to_string());
        }
        let id = parse_id(id.trim()).map_err(|why| format!("{why}; {FORM}"))?;
        Ok(Peer { id, address: address.parse()? })
    }
}

/// A node id: decimal digits, 1 to 4,294,967,295.
pub fn parse_id(text: &str) -> Result<NodeId, String> {
    let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let number = if digits { text.parse::<u32>().ok() } else { None };
    number
        .and_then(NodeId::new)
        .ok_or_else(|| format!("'{}' is not an id; ids are 1 to 4294967295", raftkv_wire::sentence(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(text: &str) -> String {
        text.parse::<Peer>().map_or_else(|error| format!("error: {error}"), |peer| peer.to_string())
    }

    #[test]
    fn both_ways_to_write_a_peer_mean_the_same() {
        assert_eq!(peer("2=localhost:5002"), "2=localhost:5002");
        assert_eq!(peer("2:localhost:5002"), "2=localhost:5002");
        assert_eq!(peer("4294967295=10.0.0.1:1"), "4294967295=10.0.0.1:1");
    }

    #[test]
    fn ipv6_stands_in_brackets_and_comes_back_in_brackets() {
        assert_eq!(peer("3=[::1]:5003"), "3=[::1]:5003");
        assert_eq!(peer("3:[fe80::2]:5003"), "3=[fe80::2]:5003");
        assert!(peer("3=::1:5003").contains("stands in brackets"));
        assert!(peer("3=[::1:5003").contains("not closed"));
        assert!(peer("3=[::1]5003").contains("no ':' before its port"));
        for (bare, in_brackets) in [("::1:5003", "[::1]:5003"), ("::1", "[::1]:5001"), ("fe80::2", "[fe80::2]:5001")] {
            assert!(peer(&format!("3={bare}")).ends_with(in_brackets), "{bare}: {}", peer(&format!("3={bare}")));
        }
        assert!(peer("3=[localhost]:5003").contains("not an IPv6 address"));
    }

    #[test]
    fn the_error_names_the_wrong_part_of_a_peer() {
        assert!(peer("").contains("not a peer"));
        assert!(peer("0=localhost:1").contains("'0' is not an id"));
        assert!(peer("4294967296=localhost:1").contains("is not an id"));
        assert!(peer("+1=localhost:1").contains("is not an id"));
        assert!(peer("x=localhost:1").contains("'x' is not an id"));
        assert!(peer("2=localhost").contains("no port"));
        assert!(peer("2=:5002").contains("no host"));
        assert!(peer("2=localhost:0").contains("port 0"));
        assert!(peer("2=localhost:65536").contains("'65536' is not a port"));
        assert!(peer("2=localhost:+5").contains("is not a port"));
        assert!(peer("2=localhost:").contains("is not a port"));
        assert!(peer("2=a b:5002").contains("' '"));
        assert!(peer(&format!("2={}:5002", "a".repeat(254))).contains("254 bytes"));
    }

    #[test]
    fn a_url_is_an_address_unless_it_asks_for_an_unsupported_feature() {
        for plain in ["http://a:1", "HTTP://a:1/", "redis://a:1", " a:1 ", "a:1/", "a:01"] {
            assert_eq!(plain.parse::<Address>().map(|address| address.to_string()), Ok("a:1".to_string()), "{plain}");
        }
        assert_eq!(peer("2=http://b:2/"), "2=b:2");
        for (other, says) in [
            ("https://a:1", "encryption"),
            ("redis://:secret@a:1", "no user and password"),
            ("http://a:1/v3/kv", "leave out /v3/kv"),
            ("redis://a:1?db=2", "leave out ?db=2"),
            ("file:///a", "file:// is not known"),
            ("http://", "no host"),
        ] {
            let error = other.parse::<Address>().unwrap_err();
            assert!(error.contains(says), "{other}: {error}");
        }
    }

    #[test]
    fn no_error_and_no_quotation_has_a_part_of_a_password() {
        for separator in ["", "/", ",", " ", "?", "#", "@", ":", "="] {
            let password = format!("first{separator}second");
            for text in [
                format!("redis://:{password}@a:1"),
                format!("ada:{password}@a:1"),
                format!("b:2,rediss://ada:{password}@a:1/0"),
                format!("redis://a:1?Password={password}"),
                format!("a:1,password={password}"),
            ] {
                let errors = [text.parse::<Servers>().err(), text.parse::<Address>().err(), text.parse::<Peer>().err()];
                assert!(errors.iter().all(|why| why.as_ref().unwrap().contains("no user and password")), "{text}");
                let shown = without_password(&text);
                assert!(!shown.contains("first") && !shown.contains("second"), "{shown}");
            }
        }
        assert_eq!(without_password("b:2,redis://ada:secret@a:1"), "b:2,redis://...@a:1");
        assert!(!has_password("@1798133400") && !has_password("users/ada@example.org"));
    }

    #[test]
    fn servers_are_a_list_in_which_ports_may_be_left_out() {
        let servers = |texts: &[&str]| {
            let parsed: Result<Vec<Servers>, String> = texts.iter().map(|text| text.parse()).collect();
            parsed.map(|parsed| Servers::addresses(&parsed))
        };
        assert_eq!(servers(&["a:1,b:2"]), Ok(vec!["a:1".to_string(), "b:2".to_string()]));
        assert_eq!(servers(&[" a:1 , b:2 ,", "B:2 a:1"]), servers(&["a:1,b:2"]));
        assert_eq!(servers(&["node1,[::1]"]), Ok(vec!["node1:5001".to_string(), "[::1]:5001".to_string()]));
        assert!(servers(&["a:1,b:x"]).unwrap_err().starts_with("in 'b:x', 'x' is not a port"));
        assert!(servers(&[" , "]).unwrap_err().contains("names no node"));
    }

    #[test]
    fn loopback_is_told_from_elsewhere_without_resolving_names() {
        let loopback = |text: &str| text.parse::<Address>().unwrap().is_loopback();
        for here in ["localhost:1", "LOCALHOST:1", "a.localhost.:1", "127.0.0.1:1", "127.9.9.9:1", "[::1]:1"] {
            assert!(loopback(here), "{here}");
        }
        for elsewhere in ["10.0.0.1:1", "0.0.0.0:1", "[::]:1", "db.example.org:1", "notlocalhost:1"] {
            assert!(!loopback(elsewhere), "{elsewhere}");
        }
    }
}
