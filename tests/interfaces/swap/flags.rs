//! The start with etcd's flags: their sources, the log, readiness and exit statuses.

use super::{members, start_all};
use crate::common::{has, skip};

#[test]
fn members_serve_as_soon_as_they_are_ready() {
    if !has("etcdctl", "version") {
        return skip("members_serve_as_soon_as_they_are_ready", "etcd-client is not installed");
    }
    for count in [1, 3] {
        let mut members = members(count);
        start_all(&mut members);
        members[0].etcdctl(&["put", "a", "1"]);
        assert!(members[0].stop().success());
        members[0].start();
        assert_eq!(members[0].etcdctl(&["get", "a", "--consistency=s"]), "a\n1\n");
    }
}
