//! etcd's metrics. `compatibility/grpc/metrics.rs` tests those that an ordinary node has too.

use std::io::{Write, read_to_string};

use super::Member;
use crate::common::require;
use crate::common::site::connect;

#[test]
fn the_metrics_show_the_members_id_and_count_the_history_against_the_quota() {
    require!("etcdctl");
    let mut member = Member::new("a");
    member.flag("--quota-backend-bytes=1000000").start();
    for _ in 0..3 {
        member.etcdctl(&["put", "a", &"x".repeat(10_000)]);
    }
    let mut stream = connect(&member.client_address());
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    let text = read_to_string(stream).unwrap();
    let value = |series: &str| text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<u64>().ok());
    assert_eq!(value("etcd_server_quota_backend_bytes"), Some(1_000_000));
    assert!(matches!(value("etcd_mvcc_db_total_size_in_bytes"), Some(30_000..40_000)), "{text}");
    assert_eq!(value("etcd_mvcc_put_total"), Some(3));
    let list = member.etcdctl(&["member", "list"]);
    let (id, _) = list.split_once(',').unwrap();
    assert_eq!(value(&format!(r#"etcd_server_id{{server_id="{id}"}}"#)), Some(1));
}
