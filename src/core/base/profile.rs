//! The name and the URLs of a member, as etcd's clients list them.

use crate::url::Url;
use crate::{NodeId, Random, is_same_address};

/// Most bytes of a member's name.
pub const NAME_BYTES_MAX: usize = 512;
/// Most peer URLs of a member, and also most client URLs.
pub const URLS_MAX: usize = 16;

/// The cluster sets the peer URLs. The member itself publishes its name and its client URLs at each start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberProfile {
    /// Empty until an added member has started.
    pub name: String,
    pub peer_urls: Vec<Url>,
    pub client_urls: Vec<Url>,
}

impl MemberProfile {
    /// The profile of a member that has not started yet.
    pub fn unstarted(peer_urls: Vec<Url>) -> MemberProfile {
        MemberProfile { peer_urls, ..MemberProfile::default() }
    }

    /// The `HOST:PORT` of the first peer URL, which is the member's address.
    pub fn address(&self) -> &str {
        self.peer_urls.first().map_or("", |url| &url.address)
    }

    /// Whether any peer URL has this `HOST:PORT`.
    pub fn has_address(&self, address: &str) -> bool {
        self.peer_urls.iter().any(|url| is_same_address(&url.address, address))
    }

    /// Whether the client URLs count. A started member without any announces its HTTP port like a member without a profile.
    pub fn lists_client_urls(&self) -> bool {
        self.name.is_empty() || !self.client_urls.is_empty()
    }

    /// Whether this listed profile has the parts that the member publishes from its `own`.
    pub fn shows(&self, own: &MemberProfile) -> bool {
        self.name == own.name && self.client_urls == own.client_urls
    }

    /// Each profile must pass this check before it enters the log.
    pub fn check(&self) -> Result<(), String> {
        if self.name.len() > NAME_BYTES_MAX || self.name.contains(char::is_control) {
            return Err(format!("a member's name may have {NAME_BYTES_MAX} bytes, and no control characters"));
        }
        if self.client_urls.len() > URLS_MAX {
            return Err(format!("a member has {} client URLs, and the limit is {URLS_MAX}", self.client_urls.len()));
        }
        check_peer_urls(&self.peer_urls)
    }
}

pub fn check_peer_urls(urls: &[Url]) -> Result<(), String> {
    if !(1..=URLS_MAX).contains(&urls.len()) {
        return Err(format!("a member has {} peer URLs, and it needs 1 to {URLS_MAX}", urls.len()));
    }
    match urls.iter().find(|url| url.scheme.is_unix()) {
        Some(url) => Err(format!("the peer URL {url} is a Unix socket, and members connect only by TCP")),
        None => Ok(()),
    }
}

pub fn parse_urls(texts: &[String]) -> Result<Vec<Url>, String> {
    texts.iter().map(|text| text.parse()).collect()
}

pub fn url_texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

/// An id that depends only on the set of `peer_urls` and on `salt`. All versions must compute the same id, because the members
/// of a new cluster each compute the ids of all.
pub fn hashed_id(peer_urls: &[Url], salt: &str) -> NodeId {
    let mut texts = url_texts(peer_urls);
    texts.sort_unstable();
    let text = format!("{} {salt}", texts.join(","));
    let hash = text.bytes().fold(0, |hash, byte| Random::new(hash ^ u64::from(byte)).next());
    NodeId::new((hash as u32).max(1)).expect("it is at least 1")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(text: &str) -> Vec<Url> {
        text.split(',').map(|url| url.parse().unwrap()).collect()
    }

    #[test]
    fn an_id_depends_on_the_set_of_urls_and_the_salt_and_never_changes() {
        let id = hashed_id(&urls("http://a:1,http://b:1"), "token");
        assert_eq!(id.get(), 900_432_381);
        assert_eq!(id, hashed_id(&urls("http://b:1,http://a:1"), "token"));
        assert_ne!(id, hashed_id(&urls("http://a:1,http://b:1"), "other"));
        assert_ne!(id, hashed_id(&urls("http://a:1"), "token"));
    }

    #[test]
    fn a_profile_beyond_a_limit_is_refused() {
        let intact = MemberProfile::unstarted(urls("http://a:1"));
        assert_eq!(intact.check(), Ok(()));
        let many = vec![intact.peer_urls[0].clone(); URLS_MAX + 1];
        for faulty in [
            MemberProfile::default(),
            MemberProfile::unstarted(urls("unix://a:1")),
            MemberProfile::unstarted(many.clone()),
            MemberProfile { client_urls: many, ..intact.clone() },
            MemberProfile { name: "a\nb".into(), ..intact.clone() },
            MemberProfile { name: "a".repeat(NAME_BYTES_MAX + 1), ..intact },
        ] {
            assert!(faulty.check().is_err(), "{faulty:?}");
        }
    }
}
