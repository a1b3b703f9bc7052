//! Options from a file and from variables, and the files for a service.

use std::os::unix::net::UnixDatagram;

use serde_json::{Value, json};

use crate::common::PATIENCE;
use crate::common::site::Site;

#[test]
fn the_command_line_counts_first_then_a_variable_then_the_file() {
    let site = Site::prepare(1);
    let file =
        "id = 1\ncluster = 'file'\nHeartbeat_ms = 10\ndata-dir = 'd'\npeer = ['2=localhost:2']\nlease-reads = false\n";
    std::fs::write(site.path("plain"), file).unwrap();
    for form in ["cat", "sed '1s/^/\u{feff}/; s/$/\\r/'", "iconv -t UTF-16"] {
        let shown = site.succeed(&format!(
            "mkdir -p etc; {form} plain > etc/n.toml; export RAFTKV_NODE_CONFIG=etc/n.toml RAFTKV_NODE_ID=2 RAFTKV_NODE_CLUSTER=
             RAFTKV_NODE_PEER='4=localhost:4, 5=localhost:5' raftkv config show --id 3 --json"
        ));
        let shown: Value = shown.parse().unwrap();
        for (name, values, source) in [
            ("id", json!(["3"]), "command line"),
            ("peer", json!(["4=localhost:4", "5=localhost:5"]), "RAFTKV_NODE_PEER"),
            ("cluster", json!(["file"]), "etc/n.toml:2"),
            ("heartbeat-ms", json!(["10"]), "etc/n.toml:3"),
            ("data-dir", json!(["etc/d"]), "etc/n.toml:4"),
            ("listen", json!(["127.0.0.1:5001"]), "default"),
        ] {
            assert_eq!(shown[name], json!({ "values": values, "source": source }), "{form}");
        }
    }
}

#[test]
fn a_cluster_or_a_data_directory_may_have_a_name_that_looks_like_a_key() {
    let site = Site::prepare(1);
    let name = format!("MI{}", "x".repeat(62));
    site.expect(&format!("raftkv config show --id 1 --cluster {name}"), 0, &name);
    site.expect(&format!("raftkv config show --id 1 --data-dir={name}"), 0, &name);
    site.expect(&format!("raftkv config show --id 1 --cluster {name}x"), 10, "the content of a PEM file");
    site.expect(&format!("raftkv config show --id 1 --cluster c --certs {name}"), 10, "the content of a PEM file");
}

#[test]
fn a_fault_names_its_source() {
    let site = Site::prepare(1);
    for (line, part) in [
        ("peers = []", "n.toml:2: peers is no option of this file; a similar one is peer"),
        ("listen = 5001", "n.toml:2: listen: 5001 is a port without a host"),
        ("cluster = prod", "n.toml:2: this is not TOML"),
        ("certs = \"\"", "n.toml:2: certs: it is empty"),
        ("jsn = 2", "lists the options"),
        ("[tls]", "no sections"),
        ("ID = 2", "twice"),
        ("segment-mib = 9999", "(--segment-mib is from n.toml:2)"),
    ] {
        site.expect(&format!("printf 'id = 1\\n{line}' > n.toml; raftkv config check --config n.toml"), 10, part);
    }
    site.expect("RAFTKV_NODE_ID=x raftkv node", 10, "RAFTKV_NODE_ID: id: 'x' is not an id");
    site.succeed("RAFTKV_NODE_ID=x RAFTKV_NODE_CLUSTER=c raftkv config check --id 1 --");
    site.expect(": > n.toml; raftkv config check --config n.toml", 10, "the node has no id");
    site.expect("RAFTKV_NODE_PORT=1 raftkv config check --id 1", 0, "RAFTKV_NODE_PORT is no option");
    site.succeed(concat!(
        "raftkv config check --id 1 --config '",
        env!("CARGO_MANIFEST_DIR"),
        "/tools/packaging/raftkv.toml'"
    ));
    site.expect("raftkv man-pages man; cat man/raftkv-certs-revoke.1", 0, "Revokes all certificates");
}

#[test]
fn a_node_from_a_file_reports_its_start_and_its_stop_to_systemd() {
    let (mut site, short) = (Site::prepare(3), tempfile::tempdir().unwrap());
    let (path, file) = (short.path().join("notify"), site.path("n.toml"));
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(PATIENCE)).unwrap();
    let next = || {
        let mut message = [0; 64];
        let length = manager.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).trim().to_string()
    };
    std::fs::write(&file, "cluster = 'from-file'").unwrap();
    site.cluster.put_before(1, &["env", &format!("NOTIFY_SOCKET={}", path.display())]);
    site.cluster.add_options(1, &["--config", file.to_str().unwrap()]);
    site.cluster.spawn(1);
    assert_eq!(next(), "READY=1");
    site.expect("curl $HTTP/metrics", 0, "from-file");
    assert_eq!((site.cluster.stop(1), next().as_str()), (Some(0), "STOPPING=1"));
}

#[test]
fn the_package_has_a_working_program_and_the_files_for_a_service() {
    let site = Site::prepare(1);
    let files = site.succeed(&format!("tar -tzf $('{}/tools/package' out)", env!("CARGO_MANIFEST_DIR")));
    for file in ["Containerfile", "system/raftkv.service", "man1/raftkv-node.1", "alerts.yml", "completions/raftkv"] {
        assert!(files.lines().any(|line| line.ends_with(file)), "{file}: {files}");
    }
    site.succeed("cd out/*/; bin/raftkv config check --id 1 --config share/raftkv/raftkv.toml");
}
