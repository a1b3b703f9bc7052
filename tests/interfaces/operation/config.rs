//! Options from a file and from variables, and the files for a service.

use std::os::unix::net::UnixDatagram;

use serde_json::{Value, json};

use crate::common::WAIT_MAX;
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
fn shell_syntax_in_a_variable_of_a_node_is_named() {
    let site = Site::prepare(1);
    for (assignment, status, part) in [
        (r#"DATA_DIR='"/volume"'"#, 10, "RAFTKV_NODE_DATA_DIR has quotes"),
        (r#"DATA_DIR="'/volume'""#, 10, "has quotes"),
        ("DATA_DIR='~/data'", 10, "begins with ~"),
        ("DATA_DIR='${HOME}/data'", 10, "no shell has expanded it"),
        ("DATA_DIR='/volume # the data'", 10, "has a comment"),
        ("DATA_DIR='/volume/$(POD_NAME)'", 0, "warning: RAFTKV_NODE_DATA_DIR names a variable"),
        (r#"CONFIG='"n.toml"'"#, 10, "RAFTKV_NODE_CONFIG has quotes"),
        (r#"PEER='"2=localhost:2,3=localhost:3"'"#, 10, "RAFTKV_NODE_PEER has quotes"),
        ("PEER='[2=localhost:2, 3=localhost:3]'", 10, "has brackets"),
        ("HEARTBEAT_MS='20 # fast'", 10, "has a comment"),
        ("HEARTBEAT_MS='20;'", 10, "ends with a semicolon"),
        ("ADVERTISE='$HOSTNAME:5001'", 10, "no shell has expanded it"),
        (r#"CLUSTER='"prod"'"#, 0, "warning: RAFTKV_NODE_CLUSTER has quotes"),
    ] {
        site.expect(&format!("RAFTKV_NODE_{assignment} raftkv config check --id 1"), status, part);
    }
    site.expect(
        r#"echo 'data-dir = "$HOME/d"' > n.toml; raftkv config check --id 1 --config n.toml"#,
        10,
        "n.toml:1 names a",
    );
    // A node may have its data in such a folder.
    site.expect(r#"mkdir '"d"'; RAFTKV_NODE_DATA_DIR='"d"' raftkv config check --id 1"#, 0, "That folder exists");
    for value in [r#""it's a#b~""#, r"$(printf 'd \r')", "'disk #2'"] {
        let said = site.succeed(&format!("RAFTKV_NODE_DATA_DIR={value} raftkv config check --id 1"));
        assert!(said.starts_with("OPTION") && !said.contains('\r'), "{said}");
    }
    site.succeed(r#"RAFTKV_NODE_DATA_DIR='"/volume"' raftkv config check --id 1 --data-dir d"#);
}

#[test]
fn shell_syntax_in_a_variable_of_a_client_is_named() {
    let site = Site::prepare(1).secured().start(&[]);
    for (command, part) in [
        (r#"RAFTKV_CERTS='"certs/client"' raftkv get k"#, "RAFTKV_CERTS has quotes"),
        (r"RAFTKV_CERTS=$(printf 'certs/client\r') raftkv member list", "has a carriage return"),
        ("RAFTKV_CERTS='certs/client ' raftkv get k", "ends with a space"),
        (r#"RAFTKV_SERVERS="$NODE # prod" raftkv get k"#, "RAFTKV_SERVERS has a comment"),
        ("RAFTKV_SERVERS='$NODE' raftkv get k", "no shell has expanded it"),
        ("RAFTKV_KEY_FILE='~/key' raftkv backup b --certs certs/client", "RAFTKV_KEY_FILE begins with ~"),
        ("RAFTKV_PASSPHRASE_FILE=\"'p'\" raftkv backup b --certs certs/client", "RAFTKV_PASSPHRASE_FILE has quotes"),
    ] {
        let (status, said) = site.shell(command);
        assert!(status != 0 && said.contains(part), "{command}: {said}");
    }
    for command in [
        "cp -r certs/client '$c'; RAFTKV_CERTS='$c' RAFTKV_KEY_FILE='~/key' raftkv get k",
        r#"RAFTKV_CERTS='"c"' RAFTKV_SERVERS=$(printf '%s \r' $NODE) raftkv get k --certs certs/client"#,
    ] {
        assert_eq!(site.succeed(command), "(nil)\n");
    }
}

#[test]
fn a_variable_with_almost_the_right_name_causes_a_warning() {
    let site = Site::prepare(1).start(&[]);
    let (node, client) = ("config check --id 1", "get k");
    for (name, command, meant) in [
        ("RAFTKV_DATA_DIR", node, "RAFTKV_NODE_DATA_DIR"),
        ("RAFTKV_NODE_DATADIR", node, "RAFTKV_NODE_DATA_DIR"),
        ("raftkv_node_data-dir", node, "RAFTKV_NODE_DATA_DIR"),
        ("export RAFTKV_NODE_DATA_DIR ", node, "RAFTKV_NODE_DATA_DIR"),
        ("\u{feff}RAFTKV_NODE_JOIN", node, "RAFTKV_NODE_JOIN"),
        ("RAFKTV_NODE_ID", node, "RAFTKV_NODE_ID"),
        ("RAFTKV_PEERS", node, "RAFTKV_NODE_PEER"),
        ("RAFTKV_PORT", node, "RAFTKV_NODE_LISTEN"),
        ("RAFTKV_SERVER", client, "RAFTKV_SERVERS"),
        ("RAFTKV_CERT", client, "RAFTKV_CERTS"),
        ("RAFTKV_PASSPHRASE", "backup b", "RAFTKV_PASSPHRASE_FILE"),
    ] {
        let said = site.expect(&format!("env '{name}=secret' \"$RAFTKV\" {command}"), 0, &format!("reads {meant}\n"));
        assert!(!said.contains("secret"), "{said}");
    }
    let of_others = "RAFTKV_SERVICE_HOST=127.0.0.1 RAFTKV_SERVICE_PORT=1 RAFTKV_SERVICE_PORT_HTTP=2 RAFTKV_PORT=tcp://127.0.0.1:1 \
        RAFTKV_PORT_1_TCP=tcp://127.0.0.1:1 RAFTKV_PORT_1_TCP_ADDR=127.0.0.1 RAFTKV_NODE_PORT_1_TCP_PROTO=tcp RAFTKV_PID=7 \
        RAFTKV_KEY=a RAFTKV_KEY_HEX=61 RAFTKV_EVENT=PUT RAFTKV_REVISION=3 RAFTKV_LEASE=4 RAFTKV_FENCING=5 RAFTKV_NODE_ID=1";
    for command in ["config check", "get k", "backup c"] {
        let said = site.succeed(&format!("{of_others} raftkv {command}"));
        assert!(!said.contains("RAFTKV_") || !said.contains("warning"), "{said}");
    }
    assert!(!site.succeed("RAFTKV_DATA_DIR=d raftkv config check --id 1 --data-dir d").contains("warning"));
}

#[test]
fn a_file_in_another_format_is_named_and_never_quoted() {
    let site = Site::prepare(1);
    for (content, part) in [
        ("[node]\nid = 1\npassword = hunter2\n", "looks like an INI file"),
        ("[hunter2]\nid = 1\n", "looks like an INI file"),
        ("; hunter2\r\nid: 1\r\n", "looks like an INI file"),
        ("id = 1\ncluster = hunter2\n", "unlike an INI file"),
        ("id = 1 ; hunter2\n", "unlike an INI file"),
        ("# node\npassword: hunter2\n", "looks like YAML"),
        ("---\nnode:\n  password: hunter2\n", "looks like YAML"),
        ("{\n  \"password\": \"hunter2\"\n}\n", "looks like JSON"),
        ("RAFTKV_NODE_ID=1\nPASSWORD=hunter2\n", "looks like an env file"),
        ("RAFTKV_NODE_CLUSTER=\"hunter2\"\n", "looks like an env file"),
        ("export password=hunter2\n", "looks like an env file"),
        ("requirepass hunter2\n", "write one option a line"),
        ("pin = [77777777777777777777777]\n", "this is not TOML"),
    ] {
        std::fs::write(site.path("n.conf"), content).unwrap();
        let said = site.expect("raftkv config check --config n.conf", 10, part);
        assert!(!said.contains("hunter2") && !said.contains("777"), "{said}");
    }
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

#[test]
fn doubtful_options_are_named_before_a_node_starts() {
    let site = Site::prepare(1);
    for (options, status, part) in [
        ("--http-advertise a.test:8", 0, "no effect without --http"),
        ("--http-connections-max 9", 0, "no effect without --http"),
        ("--http-connections-max 0", 10, "use 1 to 1000000"),
        ("--memory-mib 512 --history-mib 400", 0, "the data and the history share at most 332"),
        ("--data-mib 100 --history-mib 200", 0, "give each node a larger --data-mib"),
    ] {
        site.expect(&format!("raftkv config check --id 1 {options}"), status, part);
    }
}
