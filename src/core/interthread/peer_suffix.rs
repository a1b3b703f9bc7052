//! The DNS suffix that the addresses of this node's cluster have: the option `--peer-suffix`. Pure.
//!
//! Each address without the suffix is [foreign](crate::foreign_addresses). The node also refuses the handshake of a peer that names such an
//! address as its own. The suffix does not restrict `--http-advertise`.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerSuffix {
    /// Without a dot at either end.
    suffix: Arc<str>,
}

impl PeerSuffix {
    /// Whether the host in `HOST:PORT` ends with all labels of the suffix.
    pub fn covers(&self, address: &str) -> bool {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_suffix('.').as_bytes();
        let Some(start) = host.len().checked_sub(self.suffix.len()) else { return false };
        host[start..].eq_ignore_ascii_case(self.suffix.as_bytes()) && (start == 0 || host[start - 1] == b'.')
    }

    /// Like [`PeerSuffix::covers`], for `SCHEME://HOST:PORT`.
    pub fn covers_url(&self, url: &str) -> bool {
        url.split_once("://").is_some_and(|(_, address)| self.covers(address))
    }
}

impl FromStr for PeerSuffix {
    type Err = String;

    fn from_str(text: &str) -> Result<PeerSuffix, String> {
        let suffix = text.trim_prefix('.').trim_suffix('.');
        let is_label = |label: &str| {
            (1..=LABEL_BYTES_MAX).contains(&label.len())
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        let is_numeric = suffix.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        if suffix.len() > NAME_BYTES_MAX || is_numeric || !suffix.split('.').all(is_label) {
            return Err("use the end of a DNS name, without a port, such as kv.example.com".to_string());
        }
        Ok(PeerSuffix { suffix: suffix.into() })
    }
}

impl fmt::Display for PeerSuffix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.suffix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suffix_covers_whole_labels_in_any_letter_case() {
        let suffix: PeerSuffix = ".peers.shop.svc.".parse().unwrap();
        for own in ["kv-0.peers.shop.svc:1", "KV-0.Peers.Shop.svc.:1", "a.b.peers.shop.svc:1", "peers.shop.svc:1"] {
            assert!(suffix.covers(own), "{own}");
        }
        for foreign in ["kv-0.my-peers.shop.svc:1", "kv-0.peers.shop.svc.other:1", "shop.svc:1", "10.0.0.1:1", "ä", ""]
        {
            assert!(!suffix.covers(foreign), "{foreign}");
        }
        assert!(
            suffix.covers_url("https://kv-0.peers.shop.svc:1") && !suffix.covers_url("http://kv-0.peers.test.svc:1")
        );
    }

    #[test]
    fn only_the_end_of_a_dns_name_is_a_suffix() {
        for wrong in ["", ".", "a..b", "shop.svc:5001", "*.shop.svc", "0.0.1", "peers.$(NAMESPACE).svc"] {
            assert!(wrong.parse::<PeerSuffix>().is_err(), "{wrong}");
        }
    }
}
