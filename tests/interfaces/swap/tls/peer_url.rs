//! An `https` peer URL applies the peers' rules to each connection.

use std::path::Path;

use super::pki::{AUTHORITY, CLIENT, Pki, SERVER, Shape, by};
use super::{CLIENT_RULES, PING, by_tcp, by_tls, member, peer_port_admits, raftkv, text};
use crate::common::{eventually, require};
use crate::swap::Member;

fn assert_names_the_variable(member: &Member, folder: Option<&Path>) {
    let output = raftkv(member, folder, "get a");
    assert!(!output.status.success() && text(&output).contains(CLIENT_RULES), "{}", text(&output));
}

#[test]
fn no_protocol_passes_without_tls_beside_a_plain_client_url() {
    require!("openssl");
    let pki = Pki::new();
    let peer = pki.issue("peer", by("root", SERVER));
    let mut automatic = Member::new("a");
    automatic.peer_url = format!("https://{}", automatic.peer_address());
    automatic.flag("--peer-auto-tls");
    let mut without_authority = member("a", Some(&peer), None);
    without_authority.flags.pop();
    for (mut member, needs_certificate) in
        [(member("a", Some(&peer), None), true), (automatic, false), (without_authority, false)]
    {
        member.start();
        for input in [PING, "PUT a 1\n", "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n", "STATUS\n"] {
            let answer = by_tcp(&member.peer_address(), input);
            assert!(answer.contains(CLIENT_RULES) && answer.lines().count() == 1, "{input}: {answer}");
        }
        assert_eq!(member.etcdctl(&["get", "a"]), "");
        assert_names_the_variable(&member, None);
        member.wait_for_log(CLIENT_RULES);
        assert!(peer_port_admits(&member, Some(&peer), &[]));
        assert!(!peer_port_admits(&member, Some(&peer), &["-alpn", "raftkv-peer"]));
        assert_eq!(peer_port_admits(&member, None, &[]), !needs_certificate);

        member.kill();
        assert!(member.variable(CLIENT_RULES, "yes").refusal().contains("on or off"));
        member.variable(CLIENT_RULES, "on").start();
        assert!(by_tcp(&member.peer_address(), PING).contains("+PONG"));
    }
}

#[test]
fn a_client_needs_the_authority_the_names_and_the_list_of_the_peers_and_also_the_rules_of_the_clients() {
    require!("openssl");
    let pki = Pki::new();
    pki.issue("clients-root", by("", AUTHORITY));
    pki.issue("peers-root", by("", AUTHORITY));
    let [peer, server] = ["peer", "server"].map(|name| pki.issue(name, by("root", SERVER)));
    pki.trust("peer", &["root", "peers-root"]);
    pki.trust("server", &["root", "clients-root"]);
    let good = pki.issue("good", Shape { options: "-set_serial 1", ..by("root", CLIENT) });
    let revoked = pki.issue("revoked", Shape { options: "-set_serial 2", ..by("root", CLIENT) });
    let unnamed = pki.issue("unnamed", by("root", CLIENT));
    let [of_clients, of_peers] = ["clients", "peers"].map(|name| pki.issue(name, by(&format!("{name}-root"), CLIENT)));

    let mut anonymous = member("a", Some(&peer), Some(&server));
    anonymous.flags.pop();
    for (mut member, clients_need_certificates) in
        [(member("a", Some(&peer), Some(&server)), true), (anonymous, false), (member("a", Some(&peer), None), false)]
    {
        pki.replace("list", &pki.list("root", &["02"], ""));
        member.flag("--peer-cert-allowed-cn=peer,good,revoked,clients,peers");
        member.flag(format!("--peer-crl-file={}", pki.path("list").display())).start();
        assert!(!peer_port_admits(&member, None, &[]));
        member.wait_for_log(if clients_need_certificates { "no certificate" } else { CLIENT_RULES });
        for version in ["-tls1_2", "-tls1_3"] {
            let verdicts = [&good, &revoked, &unnamed, &of_clients, &of_peers]
                .map(|own| peer_port_admits(&member, Some(own), &[version]));
            assert_eq!(verdicts, [true, false, false, false, !clients_need_certificates]);
        }
        assert!(raftkv(&member, Some(&good), "put a 1").status.success());
        if clients_need_certificates {
            assert_names_the_variable(&member, Some(&of_clients));
        }

        let address = member.peer_address();
        std::thread::scope(|scope| {
            let open = scope.spawn(|| by_tls(&address, Some(&good), &["-sess_out", "session"], "PUT open yes\n"));
            eventually("the connection is open", || text(&raftkv(&member, Some(&peer), "get open")).contains("yes"));
            pki.replace("list", &pki.list("root", &["01"], ""));
            eventually("the connection ends", || open.is_finished());
        });
        assert!(!peer_port_admits(&member, Some(&good), &["-sess_in", "session"]));
    }
}
