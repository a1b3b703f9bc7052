//! TLS sessions are resumed, but never with a certificate that has been revoked, has expired, or was never shown.

use crate::common::site::Site;
use crate::common::{eventually, require};

/// `hello ADDRESS OPTION...` asks the node something, so that its tickets arrive. `$fired` has the options for one certificate.
const FUNCTIONS: &str = r#"
hello() {
  address=$1
  shift
  if [ "$address" = "$HTTP" ]; then printf 'GET /health HTTP/1.0\r\n\r\n'; else printf 'PING\nQUIT\n'; fi |
    openssl s_client -connect "$address" -CAfile certs/client/ca.pem -ign_eof "$@" || true
}
fired="-cert fired/cert.pem -key fired/key.pem"
"#;

fn run(site: &Site, script: &str) -> String {
    site.succeed(&format!("{}{FUNCTIONS}{script}", include_str!("authority.sh")))
}

fn start(options: &[&str]) -> Site {
    let site = Site::prepare(1).secured();
    run(&site, "issue authority root root 01; issue leaf fired root 12; install client-ca.pem < root/cert.pem");
    site.start(options)
}

#[track_caller]
fn assert_resumed(output: &str) {
    assert!(output.contains("Reused, ") && output.contains("PONG"), "{output}");
}

#[test]
fn a_session_is_resumed_until_its_certificate_is_revoked() {
    require!("openssl");
    for (version, threads) in [("-tls1_3", "1"), ("-tls1_2", "1"), ("-tls1_3", "2"), ("-tls1_2", "2")] {
        let site = start(&["--net-threads", threads]);
        run(&site, &format!("hello $NODE {version} $fired -sess_out session"));
        let resume = || run(&site, &format!("hello $NODE {version} -sess_in session"));
        assert_resumed(&resume());
        run(&site, "{ cat certs/client/crl.pem; list root 12; } | install crl.pem");
        eventually("the ticket is refused", || !resume().contains("PONG"));
    }
}

#[test]
fn a_ticket_does_not_outlive_its_certificate() {
    require!("openssl");
    let site = start(&[]);
    let script = "issue leaf fired root 13 -enddate $(date -u -d '5 seconds' +%Y%m%d%H%M%SZ)
                  hello $NODE $fired -sess_out session > first; hello $NODE -sess_in session";
    assert_resumed(&run(&site, script));
    eventually("the ticket is refused", || !run(&site, "hello $NODE -sess_in session").contains("PONG"));
    site.cluster.await_log(1, "expired", 1);
}

#[test]
fn a_ticket_that_the_http_port_gave_without_a_certificate_opens_no_other_port() {
    require!("openssl");
    let site = start(&[]);
    run(&site, "hello $HTTP -sess_out session");
    assert!(run(&site, "hello $HTTP -sess_in session").contains("Reused, "));
    let output = run(&site, "hello $NODE -sess_in session");
    assert!(!output.contains("Reused, ") && !output.contains("PONG"), "{output}");
}
