//! `raftkv import` with the exports of other systems, and with cut exports.

use crate::common::Processes;
use crate::common::commands::{run, succeed, text};

#[test]
fn the_exports_of_consul_and_etcd_store_their_values() {
    let cluster = Processes::start(1);
    let consul = "[\n\t{\n\t\t\"key\": \"port\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"ODA4MA==\"\n\t}\n]\n";
    let etcd = r#"{"header":{"revision":2},"kvs":[{"key":"Ymlu","mod_revision":2,"value":"AP8="}],"count":1}"#;
    succeed(&cluster, &["import", "--prefix", "consul/"], consul);
    succeed(&cluster, &["import", "--prefix", "etcd/"], etcd);
    assert_eq!(text(&succeed(&cluster, &["export"], "")), "PUT consul/port 8080\nPUT etcd/bin \"\\x00\\xff\"\n");

    let cut = run(&cluster, &["import", "--json"], consul.trim_end_matches("]\n"));
    let said: serde_json::Value = serde_json::from_slice(&cut.stdout).unwrap();
    assert_eq!((cut.status.code(), &said["keys"], &said["skip"]), (Some(1), &1.into(), &0.into()), "{said}");
}

#[test]
fn a_cut_value_replaces_no_whole_one_and_is_stored_only_with_a_warning() {
    let cluster = Processes::start(1);
    cluster.client().put("price", "123456").unwrap();
    let whole = succeed(&cluster, &["export"], "");
    let (cut, path) = (&whole[..whole.len() - 4], cluster.directory.path().join("cut"));
    std::fs::write(&path, [b"PUT a 1\n", cut].concat()).unwrap();
    for refused in [run(&cluster, &["import"], cut), run(&cluster, &["import", path.to_str().unwrap()], "")] {
        let said = text(&refused.stderr);
        assert!(refused.status.code() == Some(1) && said.contains("probably cut"), "{said}");
    }
    assert_eq!(succeed(&cluster, &["export"], ""), whole);

    for command in [&["import", "--prefix", "new/"][..], &["client"]] {
        let warned = run(&cluster, command, cut);
        assert!(warned.status.success() && text(&warned.stderr).contains("line 1 has no line end"), "{command:?}");
    }
}
