//! The URL that each member has announced for its HTTP port. The URLs belong to the state, so that all nodes know a URL while
//! its member is down. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_base::NodeId;

use super::auxiliary;
use super::digest::Digest;

/// Most URLs of members that the state keeps. A format constant.
const URLS_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct AnnouncedUrls {
    by_node: BTreeMap<NodeId, Bytes>,
    /// The sum over [`AnnouncedUrls::items`].
    digest: Digest,
}

impl AnnouncedUrls {
    pub fn get(&self, node: NodeId) -> Option<&Bytes> {
        self.by_node.get(&node)
    }

    #[inline]
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// The URLs as items of the auxiliary state.
    pub fn items(&self) -> impl Iterator<Item = Vec<u8>> {
        self.by_node.iter().map(|(node, url)| auxiliary::url_item(*node, url))
    }

    /// At the limit, the URL of the lowest id is dropped. Members mostly get ascending ids, so that member is the oldest.
    pub fn insert(&mut self, node: NodeId, url: Bytes) {
        self.by_node.insert(node, url);
        if self.by_node.len() > URLS_MAX {
            self.by_node.pop_first();
        }
        self.digest = self.items().map(|item| auxiliary::item_digest(&item)).fold(Digest::default(), Digest::plus);
    }
}
