//! Recognizes the hosts that always mean this machine.

use std::net::IpAddr;

/// Whether `host` always means this machine: 127.0.0.0/8, ::1, `localhost` and names below it (RFC 6761). This function
/// resolves no names.
pub fn is_local_host(host: &str) -> bool {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if let Ok(ip) = host.parse() {
        return is_local(ip);
    }
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    name == "localhost" || name.ends_with(".localhost")
}

/// Whether `ip` is a loopback address. An IPv4-mapped IPv6 address, such as `::ffff:127.0.0.1`, also counts.
pub fn is_local(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}
