//! Clusters and clients with certificates.

use std::io::BufRead;

use raftkv::client::{Client, ClientSettings};
use rustix::process::Signal;

use crate::common::site::Site;
use crate::common::{WAIT_MAX, eventually, require};

#[test]
fn all_protocols_work_inside_tls_and_a_new_node_joins() {
    require!("curl", "openssl");
    let mut site = Site::prepare(3).secured().start(&[]);
    let (mut client, value) = (site.cluster.client(), "v".repeat(1 << 20));
    client.put("large", value.clone()).unwrap();
    assert!(client.get("large").unwrap().unwrap().value == value.as_str());
    // The answers overfill the socket before the first read.
    let mut talk = site.talk_as("certs/client", &site.cluster.address(2));
    talk.say(&"ANY GET large\n".repeat(12));
    assert!((0..12).all(|_| talk.line() == value));
    for (script, part) in [
        ("raftkv status", "certificate of node 3: expires 20"),
        ("echo 'PUT a 1' | raftkv client", "OK"),
        ("unset RAFTKV_CERTS; raftkv lock --certs certs/client l -- sh -c 'cd / && $RAFTKV get a'", "1"),
        ("raftkv watch a --from 1 --limit 1", "2 PUT a 1"),
        ("raftkv backup ./b && raftkv member list && raftkv support s.tar.gz && raftkv scrub", ""),
        ("curl $AS_CLIENT https://$HTTP/v1/kv/large | wc -c", "1048576"),
        (
            "cd certs/client; printf 'GET a\\nQUIT\\n' | openssl s_client -quiet -verify_return_error -x509_strict -connect $NODE -CAfile ca.pem -cert cert.pem -key key.pem",
            "\n1\n",
        ),
        ("raftkv certs add certs 4=four.test", "certs/node4"),
    ] {
        site.expect(&format!("export RAFTKV_CERTS=certs/client; {script}"), 0, part);
    }
    let (new, folder) = (site.cluster.add_joining(1), site.path("certs/node4"));
    site.cluster.add_options(new, &["--certs", folder.to_str().unwrap()]);
    site.cluster.spawn(new);
    eventually("the new node has the data", || {
        client.status(&site.cluster.address(new)).is_ok_and(|status| status.keys == 2)
    });
    site.cluster.kill(1);
    site.expect("echo yes | raftkv recover --new-cluster --data-dir node1", 1, "nothing has changed");
}

#[test]
fn input_that_only_the_tls_layer_holds_is_served() {
    let site = Site::prepare(1).secured().start(&[]);
    let mut talk = site.talk_as("certs/client", &site.cluster.address(1));
    talk.say("PING").hear("PONG");
    // One read of the socket takes the line and the end of the session. The line runs only after the end.
    let (secure, mut packet) = (talk.0.get_mut(), Vec::new());
    secure.session.write(&mut packet, &[std::io::IoSlice::new(b"PING")]).unwrap();
    secure.session.end_output(&mut packet);
    std::io::Write::write_all(&mut secure.stream, &packet).unwrap();
    talk.hear("PONG");
}

#[test]
fn a_running_cluster_changes_to_tls_in_two_rounds() {
    let mut site = Site::prepare(3).start(&[]).secured();
    let mut client =
        Client::new(site.cluster.addresses(), ClientSettings { timeout: WAIT_MAX, ..ClientSettings::default() });
    for mode in ["optional", "required"] {
        for node in 1..=3 {
            site.cluster.signal(node, Signal::TERM);
            // The two others must reach each other, whatever their modes are.
            assert_eq!(site.cluster.end(node), Some(0));
            client.add("restarts", 1).unwrap();
            site.cluster.put_before(node, &["env", &format!("RAFTKV_NODE_TLS_MODE={mode}")]);
            site.cluster.spawn(node);
        }
        client = site.cluster.client();
        assert_eq!(
            site.succeed("raftkv status --wait --certs certs/client").contains("TLS is optional"),
            mode == "optional"
        );
    }
    site.expect("raftkv status", 1, "tls_required");
    assert_eq!(client.add("restarts", 0), Ok(6));
    site.expect("raftkv get restarts", 1, "tls_required");
}

#[test]
fn a_revocation_ends_open_connections_on_both_ports_and_the_links_of_a_node() {
    require!("curl");
    let site = Site::prepare(3).secured().start(&[]);
    site.succeed("raftkv certs add certs billing");
    let [mut lines, mut kept] =
        ["certs/billing", "certs/client"].map(|folder| site.talk_as(folder, &site.cluster.address(1)));
    let mut events = site.talk_as("certs/billing", &site.http(1));
    lines.say("PING").hear("PONG");
    events.say("GET /v1/watch HTTP/1.1\n").hear("HTTP/1.1 200 OK");
    site.succeed("raftkv certs renew certs; raftkv certs revoke certs billing");
    // An open stream sends a further id every ten seconds.
    assert!(events.0.lines().map(Result::unwrap).filter(|line| line.starts_with("id:")).nth(4).is_none());
    assert_eq!(lines.line(), "");
    kept.say("PING").hear("PONG");
    site.expect("raftkv get k --certs certs/billing --server $NODE --timeout-ms 2000", 3, "revoked");
    assert_ne!(
        site.shell("cd certs/billing; curl --cacert ca.pem --cert cert.pem --key key.pem https://$HTTP/health").0,
        0
    );

    site.succeed("raftkv certs revoke certs node3");
    site.cluster.await_log(3, "its certificate is revoked: stop it", 1);
    let client = site.cluster.client();
    eventually("the link is down", || {
        client.status(&site.cluster.address(1)).is_ok_and(|status| status.peers[1].down_because.contains("revoked"))
    });
    site.cluster.await_log(3, "it refuses this side's certificate, which is revoked", 1);
}

#[test]
fn both_ports_take_a_renewed_certificate_and_keep_it_while_a_file_is_faulty() {
    require!("openssl");
    let site = Site::prepare(1).secured().start(&[]);
    site.succeed("raftkv certs renew certs --days 21");
    site.cluster.await_log(1, "changed files of the certificates are in use", 1);
    assert!(!site.succeed("raftkv status --certs certs/client").contains("expires within"));
    site.succeed(&format!(
        "{}\nmkdir root; cp certs/authority/ca.pem root/cert.pem; cp certs/authority/key.pem root
         cp -r certs/node1 aged; issue leaf aged root 77 -startdate 20200101000000Z -days 29; install cert.pem < aged/cert.pem",
        include_str!("authority.sh")
    ));
    site.cluster.await_log(1, "expires within 29 days", 1);
    let renewed = site.succeed("cat certs/node1/cert.pem; echo damage > certs/node1/cert.pem");
    site.cluster.await_log(1, "it keeps its earlier certificates", 1);
    site.expect("raftkv status --certs certs/client", 0, "expires within 29 days");
    for port in ["$NODE", "$HTTP"] {
        site.expect(
            &format!("cd certs/client; openssl s_client -connect {port} -cert cert.pem -key key.pem < /dev/null"),
            0,
            &renewed,
        );
    }
}

#[test]
fn a_later_list_counts_and_the_files_keep_other_authorities() {
    let site = Site::prepare(1).secured();
    site.succeed(
        "raftkv certs new-cluster other --nodes 1=a; raftkv certs revoke other client; rm certs/node1/crl.pem
         cat other/client/ca.pem >> certs/node1/ca.pem; cp certs/client/ca.pem other/client",
    );
    let site = site.start(&[]);
    site.expect("raftkv status --certs certs/client", 0, "it has no crl.pem");
    let mut talk = site.talk_as("other/client", &site.cluster.address(1));
    talk.say("PING").hear("PONG");
    site.succeed("cp other/client/crl.pem certs/node1");
    assert_eq!(talk.line(), "");
    site.expect(
        "raftkv certs renew certs; raftkv certs renew certs; grep -hc BEGIN certs/node1/c[ar]*.pem",
        0,
        "2\n2\n",
    );
    site.succeed("cat other/client/crl.pem >> certs/node1/crl.pem");
    site.cluster.await_log(1, "two lists of one authority", 1);
    site.succeed("cp certs/client/crl.pem certs/node1");
    site.cluster.await_log(1, "lacks the list", 1);
}

#[test]
fn neither_an_older_list_nor_a_failed_add_lifts_a_revocation() {
    let site = Site::prepare(1).secured();
    site.succeed("raftkv certs add certs billing; cp -r certs/billing leaked; cp certs/authority/issued.txt old; raftkv certs revoke certs billing");
    let site = site.start(&[]);
    site.succeed("cp leaked/crl.pem certs/node1");
    site.cluster.await_log(1, "older than the list in use", 1);
    site.expect("raftkv get k --certs leaked --timeout-ms 2000", 3, "revoked");
    site.expect("mv certs/billing aside; touch certs/billing; raftkv certs add certs billing", 1, "key.pem");
    site.succeed("rm certs/billing; mv aside certs/billing; raftkv certs add certs billing");
    site.expect("cmp leaked/key.pem certs/billing/key.pem", 1, "differ");
    site.expect("cp old certs/authority/issued.txt; raftkv certs renew certs", 1, "is older than");
}

#[test]
fn a_client_leaves_a_revoked_node_that_keeps_its_connection_open() {
    let mut site = Site::prepare(1).secured();
    site.succeed("cp -r certs/client own");
    site.cluster.certificates = Some(site.certificates("own"));
    let site = site.start(&[]);
    let settings = ClientSettings::default();
    let mut client = Client::with_tls(site.cluster.addresses(), settings, site.cluster.certificates.clone());
    eventually("the client is connected", || client.get("k").is_ok());
    site.succeed("cp -r certs copy; raftkv certs revoke copy node1; cp copy/client/crl.pem own");
    eventually("the client refuses the node", || {
        client.get("k").is_err_and(|error| error.to_string().contains("revoked"))
    });
}

#[test]
fn wrong_files_are_named_before_a_node_starts() {
    require!("openssl");
    let site = Site::prepare(1).secured();
    site.succeed("cd certs/node1; sed 's/$/\\r/' key.pem | iconv -t UTF-16 > ../../wide
                  openssl pkey -in key.pem -aes128 -passout pass:word -out ../../locked
                  openssl req -x509 -key key.pem -CA ca.pem -CAkey ../authority/key.pem -subj /CN=any -out ../../wildcard \\
                    -addext 'subjectAltName=DNS:*.raftkv.internal' -addext basicConstraints=CA:FALSE; chmod 644 ../../wide");
    for (options, status, part) in [
        ("--certs certs/node1 --tls-key wide", 0, "certs/node1"),
        ("--certs certs/node1 --tls-cert wildcard", 10, "not a wildcard"),
        ("--certs absent --tls-cert certs/node1/cert.pem --tls-key wide --tls-ca certs/node1/ca.pem", 10, "absent"),
        ("--certs certs/node1 --tls-key locked", 10, "passphrase"),
        ("--certs certs/node1 --tls-key wide", 0, "all users of this machine can read"),
        ("--data-dir wide", 10, "no folder"),
    ] {
        site.expect(&format!("raftkv config check --id 1 {options}"), status, part);
    }
    site.succeed("raftkv certs add certs 4=db4.raftkv.internal");
    assert_eq!(site.succeed("find certs -perm /077"), "");
}

/// A line of each key serves as the marker.
#[test]
fn no_output_shows_a_key() {
    require!("curl");
    let site = Site::prepare(1).secured().start(&["--log-level", "trace"]);
    let markers = site.succeed("sed -sn 3p certs/*/key.pem");
    let (_, output) = site.shell(&format!(
        r#"set +e; export RAFTKV_CERTS=certs/client; file=certs/node1/key.pem; key=$(cat $file)
        raftkv status; raftkv status --json; raftkv support s.tar.gz; tar -xOzf s.tar.gz; cat /proc/{}/cmdline; cat node1/identity
        curl $AS_CLIENT https://$HTTP/metrics https://$HTTP/v1/status
        for command in 'config show --id 1' 'config check --id 1' 'node --help' status 'status --help' 'man-pages man'; do
            RAFTKV_NODE_CERTS=certs/node1 RAFTKV_NODE_TLS_KEY=$key RAFTKV_CERTS=$key raftkv $command
        done
        cat man/*; raftkv config show --id 1 --tls-key "$key"; raftkv config show --config $file; raftkv get k --certs "$key"
        raftkv config check --id 1 --certs certs/node1 --tls-key "$(sed '1d; $d' $file)"; raftkv certs renew -- "$key"
        printf 'id = 1\ntls-key = """%s"""' "$key" > c.toml; raftkv config show --config c.toml
        echo "$key" | tr -d '\n' > $file; raftkv config check --id 1 --certs certs/node1; raftkv certs renew certs
        echo "$key" | sed '2s/^/!/' > $file"#,
        site.cluster.pid(1).as_raw_pid()
    ));
    site.cluster.await_log(1, "it keeps its earlier certificates", 1);
    let all = output + &site.cluster.log(1) + &site.succeed("raftkv status --certs certs/client");
    assert!(all.contains("raftkv_has_leader 1") && markers.lines().count() == 5);
    assert_eq!(all.lines().find(|line| markers.lines().any(|marker| line.contains(marker))), None);
}
