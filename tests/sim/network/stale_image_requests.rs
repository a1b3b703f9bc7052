//! Lets a client of frames ask for a stale image.
//!
//! Only etcd's method Snapshot sets `may_be_stale`, and no frame has that field. The method first waits for a leader, so it would seldom
//! meet a node in its replay. An agent therefore marks its request with a cluster name, and `exchange` sets the field.

use raftkv_api::Request;

const STALE: &str = "stale";

pub fn stale_image() -> Request {
    Request::EtcdImage { taken_ms: 0, cluster_name: STALE.into(), may_be_stale: true }
}

pub(super) fn restore_staleness(request: &mut Request) {
    if let Request::EtcdImage { cluster_name, may_be_stale, .. } = request {
        *may_be_stale = cluster_name == STALE;
    }
}
