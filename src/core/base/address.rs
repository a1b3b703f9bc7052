//! Compares two addresses that operators have written.

/// Whether `a` and `b`, each `HOST:PORT`, are the same text or the same port of `localhost`. The host may be the name
/// or the number: a node with `--listen 127.0.0.1:5001` may be `--peer 1=localhost:5001` for its peers. This function
/// looks up no other name. A look-up could take seconds, and its result could change.
pub fn is_same_address(a: &str, b: &str) -> bool {
    let (Some((host, port)), Some((other, other_port))) = (a.rsplit_once(':'), b.rsplit_once(':')) else {
        return a == b;
    };
    let named = |host: &str| host.eq_ignore_ascii_case("localhost");
    let numbered = |host: &str| ["127.0.0.1", "[::1]"].contains(&host);
    let hosts = host == other || (named(host) && (named(other) || numbered(other))) || (numbered(host) && named(other));
    port == other_port && hosts
}

/// Whether others can connect to `address`. A node may listen on `0.0.0.0`, which stands for all its addresses.
pub fn is_dialable(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or("", |(host, _)| host);
    !["", "0.0.0.0", "[::]", "[0:0:0:0:0:0:0:0]"].contains(&host)
}

/// Whether only this machine can reach `address`. It looks up no name.
pub fn is_loopback(address: &str) -> bool {
    let is_named = address.rsplit_once(':').is_some_and(|(host, _)| host.eq_ignore_ascii_case("localhost"));
    is_named || address.parse::<core::net::SocketAddr>().is_ok_and(|address| address.ip().to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_stands_for_all_interfaces_can_t_be_dialed() {
        for (address, expected) in [("0.0.0.0:5001", false), ("[::]:5001", false), ("", false), ("10.0.0.1:5001", true)]
        {
            assert_eq!(is_dialable(address), expected, "{address}");
        }
    }

    #[test]
    fn localhost_is_the_same_by_name_and_by_number() {
        for (a, b) in [("localhost:1", "127.0.0.1:1"), ("LocalHost:1", "[::1]:1"), ("a:1", "a:1"), ("odd", "odd")] {
            assert!(is_same_address(a, b) && is_same_address(b, a), "{a} {b}");
        }
        let different = [
            ("localhost:1", "127.0.0.1:2"),
            ("localhost:1", "127.0.0.2:1"),
            ("127.0.0.1:1", "[::1]:1"),
            ("a:1", "b:1"),
            ("odd", "localhost:1"),
        ];
        for (a, b) in different {
            assert!(!is_same_address(a, b) && !is_same_address(b, a), "{a} {b}");
        }
    }
}
