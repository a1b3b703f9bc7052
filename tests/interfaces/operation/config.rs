//! Options from a file and from variables, and the files for a service.

use std::os::unix::net::UnixDatagram;

use serde_json::{Value, json};

use crate::common::site::Site;
use crate::common::{WAIT_MAX, require};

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
fn each_source_turns_the_audit_of_writes_on_and_off() {
    let site = Site::prepare(1);
    site.succeed("echo 'audit-writes = true' > n.toml");
    for (variables, options, status, part) in [
        ("", "--audit-writes", 10, "needs --audit-log"),
        ("", "--config n.toml", 10, "--audit-writes is from n.toml:1"),
        ("RAFTKV_NODE_AUDIT_WRITES=on", "", 10, "--audit-writes is from RAFTKV_NODE_AUDIT_WRITES"),
        ("RAFTKV_NODE_AUDIT_WRITES=off", "--config n.toml", 0, "audit-writes"),
        ("", "--config n.toml --audit-writes=off", 0, "audit-writes"),
    ] {
        site.expect(&format!("{variables} raftkv config check {options} --id 1"), status, part);
    }
    site.expect("raftkv config show --id 1", 0, "audit-writes");
}

/// Commands that give `$value` to an option: on the command line, in a variable, and in a file of another folder.
fn in_each_source(option: &str) -> [String; 4] {
    let variable = option.to_uppercase().replace('-', "_");
    [
        format!("raftkv config show --id 1 --{option} \"$value\""),
        format!("raftkv config show --id 1 --{option}=\"$value\""),
        format!("RAFTKV_NODE_{variable}=$value raftkv config show --id 1"),
        format!(
            "mkdir -p etc; echo \"{option} = '''$value'''\" > etc/n.toml; raftkv config show --id 1 --config etc/n.toml"
        ),
    ]
}

#[test]
fn a_cluster_or_a_data_directory_may_have_a_name_that_looks_like_a_key() {
    let site = Site::prepare(1);
    for start in ["MI", "MH", "MC4C", "MIIEvQIBADAN"] {
        let name = format!("{start:x<64}");
        for (option, value, status, part) in [
            ("cluster", name.clone(), 0, name.as_str()),
            ("data-dir", name.clone(), 0, name.as_str()),
            ("cluster", format!("{name}x"), 10, "the content of a PEM file"),
            ("certs", name.clone(), 10, "the content of a PEM file"),
        ] {
            for command in in_each_source(option) {
                site.expect(&format!("value={value}; {command}"), status, part);
            }
        }
    }
    site.succeed(&format!("RAFTKV_NODE_DATA_DIR={:x<99} raftkv config check --id 1", "MI"));
}

#[test]
fn a_real_key_in_place_of_a_name_is_never_shown() {
    require!("openssl");
    let site = Site::prepare(1);
    for making in ["genpkey -algorithm ed25519", "ecparam -name prime256v1 -genkey -noout", "genrsa 2048"] {
        let body = site.succeed(&format!("openssl {making} > key.pem 2> /dev/null; sed '1d; $d' key.pem | tee body"));
        for form in ["cat key.pem", "cat body", "tr -d '\\n' < body", "echo \\\"$(cat body)\\\"", "base64 -w0 key.pem"]
        {
            for command in ["cluster", "data-dir", "tls-key"].into_iter().flat_map(in_each_source) {
                let said = site.expect(&format!("value=$({form}); {command}"), 10, "the content of a PEM file");
                assert!(!said.contains(&body[32..64]), "{form}; {command}: {said}");
            }
        }
    }
}

#[test]
fn a_variable_of_a_node_may_only_look_like_shell_syntax() {
    let site = Site::prepare(1);
    for value in [r#""it's a#b~""#, r"$(printf 'd \r')", "'disk #2'"] {
        let said = site.succeed(&format!("RAFTKV_NODE_DATA_DIR={value} raftkv config check --id 1"));
        assert!(said.starts_with("OPTION") && !said.contains('\r'), "{said}");
    }
    site.succeed(r#"RAFTKV_NODE_DATA_DIR='"/volume"' raftkv config check --id 1 --data-dir d"#);
}

#[test]
fn the_variables_of_kubernetes_and_of_hooks_cause_no_warning() {
    let site = Site::prepare(1).start(&[]);
    let of_others = "RAFTKV_SERVICE_HOST=127.0.0.1 RAFTKV_SERVICE_PORT=1 RAFTKV_SERVICE_PORT_HTTP=2 RAFTKV_PORT=tcp://127.0.0.1:1 \
        RAFTKV_PORT_1_TCP=tcp://127.0.0.1:1 RAFTKV_PORT_1_TCP_ADDR=127.0.0.1 RAFTKV_NODE_PORT_1_TCP_PROTO=tcp RAFTKV_PID=7 \
        RAFTKV_KEY=a RAFTKV_KEY_HEX=61 RAFTKV_EVENT=PUT RAFTKV_REVISION=3 RAFTKV_LEASE=4 RAFTKV_FENCING=5 RAFTKV_NODE_ID=1";
    for command in ["config check", "get k", "backup ./c"] {
        let said = site.succeed(&format!("{of_others} raftkv {command}"));
        assert!(!said.contains("RAFTKV_") || !said.contains("warning"), "{said}");
    }
    assert!(!site.succeed("RAFTKV_DATA_DIR=d raftkv config check --id 1 --data-dir d").contains("warning"));
}

#[test]
fn an_overridden_fault_does_not_count_and_the_packaged_files_are_valid() {
    let site = Site::prepare(1);
    site.succeed("RAFTKV_NODE_ID=x RAFTKV_NODE_CLUSTER=c raftkv config check --id 1 --");
    site.succeed(concat!(
        "raftkv config check --id 1 --config '",
        env!("CARGO_MANIFEST_DIR"),
        "/tools/packaging/raftkv.toml'"
    ));
    site.expect("raftkv man-pages man; cat man/raftkv-certs-revoke.1", 0, "Revokes all certificates");
}

#[test]
fn a_node_from_a_file_reports_its_start_and_its_stop_to_systemd() {
    require!("curl");
    let (mut site, short) = (Site::prepare(3), tempfile::tempdir().unwrap());
    let (path, file) = (short.path().join("notify"), site.path("n.toml"));
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(WAIT_MAX)).unwrap();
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
