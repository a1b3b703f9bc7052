//! `raftkv import` with the exports of other systems, and with cut exports.

use crate::common::Processes;
use crate::common::commands::{run, succeed, text, without_marks};
use crate::common::site::Site;

#[test]
fn the_exports_of_consul_and_etcd_store_their_values() {
    let cluster = Processes::start(1);
    let consul = "[\n\t{\n\t\t\"key\": \"port\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"ODA4MA==\"\n\t}\n]\n";
    let etcd = r#"{"header":{"revision":2},"kvs":[{"key":"Ymlu","mod_revision":2,"value":"AP8="}],"count":1}"#;
    succeed(&cluster, &["import", "--prefix", "consul/"], consul);
    succeed(&cluster, &["import", "--prefix", "etcd/"], etcd);
    assert_eq!(
        without_marks(succeed(&cluster, &["export"], "")),
        "PUT consul/port 8080\nPUT etcd/bin \"\\x00\\xff\"\n"
    );

    let cut = run(&cluster, &["import", "--json"], consul.trim_end_matches("]\n"));
    let said: serde_json::Value = serde_json::from_slice(&cut.stdout).unwrap();
    assert_eq!((cut.status.code(), &said["keys"], &said["skip"]), (Some(1), &1.into(), &0.into()), "{said}");
}

/// The import sorts each list of writes, and the node writes a long list in chunks.
#[test]
fn the_last_value_of_a_key_wins_in_an_unsorted_text() {
    let cluster = Processes::start(1);
    let puts = |value: u32| (0..100).map(move |at| format!("PUT k{:02} {value}\n", at * 37 % 100));
    for last in [3, 6] {
        succeed(&cluster, &["import"], String::from_iter((last - 2..=last).flat_map(puts)));
        let expected = String::from_iter((0..100).map(|key| format!("PUT k{key:02} {last}\n")));
        assert_eq!(without_marks(succeed(&cluster, &["export"], "")), expected);
    }
}

#[test]
fn a_cut_value_replaces_no_whole_one_and_is_stored_only_with_a_warning() {
    let cluster = Processes::start(1);
    cluster.client().put("price", "123456").unwrap();
    // An older or a filtered export has no marks.
    let whole = b"PUT price 123456\n";
    let (cut, path) = (&whole[..whole.len() - 4], cluster.directory.path().join("cut"));
    std::fs::write(&path, [b"PUT a 1\n", cut].concat()).unwrap();
    for refused in [run(&cluster, &["import"], cut), run(&cluster, &["import", path.to_str().unwrap()], "")] {
        let said = text(&refused.stderr);
        assert!(refused.status.code() == Some(1) && said.contains("probably cut"), "{said}");
    }
    assert_eq!(without_marks(succeed(&cluster, &["export"], "")), text(whole));

    for command in [&["import", "--prefix", "new/"][..], &["client"]] {
        let warned = run(&cluster, command, cut);
        assert!(warned.status.success() && text(&warned.stderr).contains("line 1 has no line end"), "{command:?}");
    }
}

#[test]
fn the_advice_for_a_cut_export_stores_no_cut_value() {
    let site = Site::prepare(1).start(&[]);
    site.succeed("raftkv put a 1; raftkv put b 123456789; raftkv export | head -c -19 > cut");
    let said = site.expect("raftkv import cut", 1, "lacks its end");
    let (filter, _) = said.split_once("through ").unwrap().1.split_once(", or JSON").unwrap();
    site.succeed(&format!("cat cut | {filter} | raftkv import --prefix part/"));
    assert_eq!(site.succeed("raftkv list part/"), "part/a\n");
}

#[test]
fn the_options_for_a_directory_are_refused_with_a_pipe() {
    let site = Site::prepare(1).start(&[]);
    for option in ["--hide-values", "--show-values"] {
        site.expect(&format!("echo PUT z 1 | raftkv import {option}"), 2, "need a directory");
    }
    assert_eq!(site.succeed("raftkv list --count"), "0\n");
}

#[test]
fn an_export_without_its_last_lines_is_refused_and_a_filtered_one_is_stored() {
    let site = Site::prepare(1).start(&[]);
    site.succeed("seq -f 'PUT k/%g v' 5 | raftkv import");
    for format in ["", "--json"] {
        site.succeed(&format!("raftkv export k/ {format} | head -3 > cut"));
        site.expect("raftkv import cut --prefix file/", 1, "lacks its end");
        let said = site.expect("cat cut | raftkv import --prefix pipe/", 1, "lacks its end");
        assert!(said.ends_with("keys were written; import the whole text again\n"), "{said}");
        site.expect("cat cut | raftkv import --prefix pipe/ --json", 1, "\"skip\":0");
    }
    assert_eq!(site.succeed("raftkv list --count file/"), "0\n");
    site.expect("raftkv export k/ | grep k/1 | raftkv import", 0, "1 key written");
    site.expect("raftkv export k/1 --json | raftkv import", 0, "1 key written");
    assert_eq!(site.succeed("raftkv export k/ | raftkv client"), "OK\n".repeat(5));
}

#[test]
fn a_script_stores_no_cut_value_of_an_export_and_misses_its_end() {
    let site = Site::prepare(1).start(&[]);
    site.succeed("raftkv put a 1; raftkv put b 123456; raftkv export > whole; raftkv delete a; raftkv delete b");
    site.expect("head -c 29 whole | raftkv client", 1, "lacks its end");
    assert_eq!(site.succeed("raftkv export").trim(), "PUT a 1");
    site.expect("head -3 whole | raftkv client", 1, "lacks its end");
}
