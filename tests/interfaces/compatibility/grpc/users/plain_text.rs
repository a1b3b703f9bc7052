//! The node's warning about secrets without TLS, in each protocol.

use std::io::Write;

use super::*;
use crate::common::secluded;
use crate::common::talk::netcat;
use crate::common::{eventually, require};
use crate::compatibility::rest::Gateway;
use crate::compatibility::templates::resp_bytes;

const WARNING: &str = "has sent a password or a token without TLS";

/// A new process has logged no warning yet, so its limit holds none back.
fn restart(site: &mut Site) {
    site.cluster.stop(1);
    site.cluster.spawn(1);
    eventually("the node is ready", || site.shell("curl -f $HTTP/ready").0 == 0);
}

fn warn_once_in_each_protocol() {
    secluded::shell("ip link set lo up");
    let mut guarded = Guarded::start(1, AccessMode::On);
    let token = guarded.log_in("root", 1).token;
    let by_shell = |guarded: &Guarded, script: &str| drop(guarded.site.succeed(&format!("P={PASSWORD}; {script}")));
    let by_text = |guarded: &Guarded, text: &str| {
        let mut talk = netcat(&guarded.site.cluster, 1);
        talk.0.get_mut().write_all(text.as_bytes()).unwrap();
        assert!(talk.line().ends_with("OK"));
    };
    let logins: [&dyn Fn(&Guarded); 7] = [
        &|guarded| by_shell(guarded, "RAFTKV_PASSWORD=$P raftkv get k --user root --timeout-ms 60000"),
        &|guarded| by_text(guarded, &format!("LOGIN root {PASSWORD}\n")),
        &|guarded| by_text(guarded, &resp_bytes(&format!("AUTH root {PASSWORD}"))),
        &|guarded| by_shell(guarded, "curl -f -uroot:$P $HTTP/v1/keys"),
        &|guarded| drop(Gateway::to(&guarded.site.http(1)).ask_with("auth/user/list {}", "Authorization: wrong\r\n")),
        &|guarded| drop(guarded.log_in("root", 1)),
        &|guarded| {
            let mut client = guarded.anonymous(1);
            client.token = token.clone();
            client.put("k", "v");
        },
    ];
    let warnings = |guarded: &Guarded| guarded.site.cluster.log(1).matches(WARNING).count();
    logins.iter().for_each(|log_in| log_in(&guarded));
    assert_eq!(warnings(&guarded), 0, "loopback needs no TLS");

    // From now on, each connection to the node comes from an address beyond loopback.
    secluded::shell("ip address add 192.0.2.1/32 dev lo");
    secluded::shell("ip route replace local 127.0.0.1 dev lo table local src 192.0.2.1");
    for (number, log_in) in logins.iter().enumerate() {
        restart(&mut guarded.site);
        by_shell(&guarded, "curl $HTTP/v1/keys; raftkv get k || true");
        assert_eq!(warnings(&guarded), number, "these requests have no secret");
        log_in(&guarded);
        log_in(&guarded);
        assert_eq!(warnings(&guarded), number + 1);
    }
}

#[test]
fn a_secret_from_the_network_without_tls_causes_one_warning() {
    require!("curl");
    secluded::run(secluded::NETWORK, warn_once_in_each_protocol);
}
