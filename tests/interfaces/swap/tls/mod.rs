//! etcd's flags for TLS, and the admission of clients and peers at the peer port.

mod before_fence;
mod expiry;
mod kinds;
mod peer_url;
mod pki;
mod revocations;

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use raftkv::base::NodeId;
use raftkv::net::MemberQuery;
use raftkv::tls::{Certificates, Counterpart, TlsFiles, TlsRules};
use tempfile::TempDir;

use super::{Member, initial_cluster, start_all};
use crate::common::{RAFTKV, eventually, require};

const CLIENT_RULES: &str = "RAFTKV_ETCD_PEER_URL_AS_CLIENT_URL";
const BOTH_PURPOSES: &str = "serverAuth,clientAuth";

/// An authority with RSA, like kubeadm's. All its certificates share one key, because a new key takes long.
pub(super) struct Authority(TempDir);

impl Authority {
    pub(super) fn new() -> Authority {
        let authority = Authority(tempfile::tempdir().unwrap());
        authority.openssl("req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.pem -subj /CN=etcd-ca -days 3650");
        authority
    }

    fn openssl(&self, words: &str) {
        let output = Command::new("openssl").current_dir(&self.0).args(words.split(' ')).output().unwrap();
        assert!(output.status.success(), "{}", text(&output));
    }

    /// Returns a folder for `--certs`.
    fn issue(&self, name: &str, address: &str, purposes: &str) -> PathBuf {
        let folder = self.0.path().join(name);
        fs::create_dir(&folder).unwrap();
        self.openssl(&format!(
            "req -x509 -CA ca.pem -CAkey key.pem -key key.pem -out {name}/cert.pem -subj /CN={name} -days 365 \
             -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{address} -addext extendedKeyUsage={purposes}"
        ));
        copy(self.0.path(), &folder, &["ca.pem", "key.pem"]);
        folder
    }

    pub(super) fn server(&self, name: &str) -> PathBuf {
        self.issue(name, "127.0.0.1", BOTH_PURPOSES)
    }

    fn client(&self, name: &str) -> PathBuf {
        self.issue(name, "127.0.0.1", "clientAuth")
    }

    /// Adds `name` to the list in DER, and returns the path of that list.
    fn revoke(&self, name: &str) -> PathBuf {
        let settings = "[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\ncrl_extensions=list\n\
                        certificate=ca.pem\nprivate_key=key.pem\n[list]\nauthorityKeyIdentifier=keyid\n";
        fs::write(self.0.path().join("settings"), settings).unwrap();
        fs::File::options().create(true).append(true).open(self.0.path().join("index")).unwrap();
        self.openssl(&format!("ca -config settings -revoke {name}/cert.pem"));
        self.openssl("ca -config settings -gencrl -crldays 1 -out list.pem");
        self.openssl("crl -in list.pem -outform DER -out list.der");
        self.0.path().join("list.der")
    }
}

fn copy(from: &Path, to: &Path, names: &[&str]) {
    for name in names {
        fs::copy(from.join(name), to.join(name)).unwrap();
    }
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// The flags with these names for the certificate, the key and the authority in `folder`.
fn file_flags(names: [&str; 3], folder: &Path) -> Vec<String> {
    let files = names.into_iter().zip(["cert.pem", "key.pem", "ca.pem"]);
    files.map(|(name, file)| format!("--{name}={}", folder.join(file).display())).collect()
}

pub(super) fn member(name: &str, peers: Option<&Path>, clients: Option<&Path>) -> Member {
    let mut member = Member::new(name);
    if let Some(folder) = peers {
        member.peer_url = format!("https://{}", member.peer_address());
        member.flags.extend(file_flags(["peer-cert-file", "peer-key-file", "peer-trusted-ca-file"], folder));
    }
    if let Some(folder) = clients {
        member.client_url = format!("https://{}", member.client_address());
        member.flags.extend(file_flags(["cert-file", "key-file", "trusted-ca-file"], folder));
    }
    member
}

pub(super) fn cluster<const COUNT: usize>(mut members: [Member; COUNT]) -> [Member; COUNT] {
    let flag = format!("--initial-cluster={}", initial_cluster(&members));
    members.iter_mut().for_each(|member| _ = member.flag(&flag));
    members
}

fn raftkv(member: &Member, certificates: Option<&Path>, words: &str) -> Output {
    let mut command = Command::new(RAFTKV);
    command.args(words.split(' ')).args(["--server", &member.peer_address()]);
    command.args(certificates.map(|folder| format!("--certs={}", folder.display()))).output().unwrap()
}

fn etcdctl(member: &Member, folder: &Path, words: &str) -> Output {
    let flags = file_flags(["cert", "key", "cacert"], folder);
    member.try_etcdctl(&flags.iter().map(String::as_str).chain(words.split(' ')).collect::<Vec<_>>())
}

/// Sends `input` by TLS without a check of the server, and reads to the end.
fn by_tls(address: &str, folder: Option<&Path>, options: &[&str], input: &str) -> String {
    let mut command = Command::new("openssl");
    command.args(["s_client", "-quiet", "-connect", address]).args(options);
    if let Some(folder) = folder {
        command.current_dir(folder).args(["-cert", "cert.pem", "-key", "key.pem"]);
    }
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    text(&child.wait_with_output().unwrap())
}

fn by_tcp(address: &str, input: &str) -> String {
    let (mut stream, mut answer) = (TcpStream::connect(address).unwrap(), String::new());
    stream.write_all(input.as_bytes()).unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    let _ = stream.read_to_string(&mut answer);
    answer
}

const PING: &str = "*1\r\n$4\r\nPING\r\n*1\r\n$4\r\nQUIT\r\n";

fn peer_port_admits(member: &Member, folder: Option<&Path>, options: &[&str]) -> bool {
    by_tls(&member.peer_address(), folder, options, PING).contains("+PONG")
}

/// Asserts that both ports give the same verdict, and returns it.
fn admits(member: &Member, folder: Option<&Path>, options: &[&str]) -> bool {
    let request = "GET /livez HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let answer = by_tls(&member.client_address(), folder, options, request);
    let is_admitted = answer.contains("HTTP/1.1 ");
    assert_eq!(peer_port_admits(member, folder, options), is_admitted, "{answer}");
    is_admitted
}

fn assert_refuses_plain_clients(member: &Member) {
    for input in [PING, "*1\r\n$4\r\nINFO\r\n", "STATUS\n", "GET a\n", "PUT a 1\n"] {
        let answer = by_tcp(&member.peer_address(), input);
        assert!(answer.contains("tls_required") && answer.lines().count() == 1, "{input}: {answer}");
    }
    for words in ["status", "get a", "member list"] {
        let output = raftkv(member, None, words);
        assert!(!output.status.success() && text(&output).contains("client URL"), "{words}: {}", text(&output));
    }
}

#[test]
fn the_peer_port_can_apply_only_the_rules_of_the_client_urls_in_each_mix_of_plain_and_tls() {
    require!("openssl");
    let (of_peers, of_clients) = (Authority::new(), Authority::new());
    let (peer, server, client) = (of_peers.server("peer"), of_clients.server("server"), of_clients.client("client"));
    for (peers, clients) in [(None, None), (Some(&*peer), None), (None, Some(&*server)), (Some(&*peer), Some(&*server))]
    {
        let mut members = cluster(["a", "b"].map(|name| member(name, peers, clients)));
        members[1].variable("RAFTKV_NODE_NET_THREADS", "2");
        if peers.is_some() {
            members.iter_mut().for_each(|member| _ = member.variable(CLIENT_RULES, "on"));
        }
        start_all(&mut members);
        for member in &members {
            let put = raftkv(member, clients.and(Some(&client)), "put a 1");
            assert!(put.status.success(), "{}", text(&put));
            if clients.is_some() {
                assert_refuses_plain_clients(member);
                assert_eq!(
                    [Some(&*client), Some(&*peer), None].map(|own| admits(member, own, &[])),
                    [true, false, false]
                );
                assert!(!peer_port_admits(member, Some(&peer), &["-alpn", "raftkv-peer"]));
            }
        }
    }
}

#[test]
fn the_peer_port_serves_no_client_at_an_address_without_a_client_url() {
    require!("openssl");
    let authority = Authority::new();
    let server = authority.server("server");
    for files in [None, Some(&*server)] {
        let mut members = cluster(["a", "b"].map(|name| member(name, files, files)));
        members[0].client_url = members[0].client_url.replace("127.0.0.1", "127.0.0.2");
        members[1].client_url = members[1].client_url.replace("http", "unix");
        start_all(&mut members);
        for member in &members {
            assert_refuses_plain_clients(member);
            assert!(!peer_port_admits(member, Some(&server), &[]));
        }
    }
}

#[test]
fn a_cluster_with_one_authority_has_no_problems_and_only_client_cert_auth_makes_users() {
    require!("openssl");
    require!("etcdctl");
    let authority = Authority::new();
    let (peer, server, root) = (authority.server("peer"), authority.server("server"), authority.client("root"));
    let mut members = cluster(["a", "b", "c"].map(|name| member(name, Some(&peer), Some(&server))));
    members[0].flag("--client-cert-auth").flag("--peer-client-cert-auth");
    start_all(&mut members);
    eventually("the status is healthy", || raftkv(&members[0], Some(&root), "status").status.success());
    for words in ["user add root --no-password", "user grant-role root root", "auth enable", "put a secret"] {
        let output = etcdctl(&members[0], &root, words);
        assert!(output.status.success(), "{words}: {}", text(&output));
    }
    let get = "*2\r\n$3\r\nGET\r\n$1\r\na\r\n*1\r\n$4\r\nQUIT\r\n";
    for (member, is_user) in members.iter().zip([true, false]) {
        assert_eq!(etcdctl(member, &root, "get a").status.success(), is_user);
        let answer = by_tls(&member.peer_address(), Some(&root), &[], get);
        assert_eq!(answer.contains("NOAUTH"), !is_user, "{answer}");
    }
}

#[test]
fn a_hello_needs_server_auth_and_the_listed_host_or_else_the_announced_one() {
    require!("openssl");
    let authority = Authority::new();
    let (peer, other) = (authority.server("peer"), authority.issue("other", "127.0.0.9", BOTH_PURPOSES));
    let mut member = member("a", Some(&peer), Some(&peer));
    member.start();
    let url = member.peer_url.parse().unwrap();
    let ask = |files, id, address: &str| {
        let query = MemberQuery { id, address: address.into(), certificates: Some(Certificates::load(files).unwrap()) };
        query.ask(&url).map_err(|error| format!("{error:?}"))
    };
    // These rules dial as a peer, and skip the check of the own certificate.
    let as_peer = |folder: &Path| TlsFiles::in_directory(folder).with_rules(TlsRules::new(Counterpart::Clients));
    let (unlisted, api_server) = (NodeId::new(7).unwrap(), authority.client("api-server"));
    let listed = ask(as_peer(&other), unlisted, "127.0.0.9:1").unwrap().node;
    for (files, id, address, expected) in [
        (as_peer(&other), listed, "127.0.0.9:1", "lacks the name 127.0.0.1"),
        (as_peer(&other), unlisted, "127.0.0.1:1", "lacks the name 127.0.0.1"),
        (as_peer(&api_server), unlisted, "127.0.0.1:1", "another purpose"),
        (TlsFiles::in_directory(&api_server), listed, "127.0.0.1:1", "as a client"),
    ] {
        let error = ask(files, id, address).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }

    member.kill();
    member.flag("--peer-skip-client-san-verification").start();
    assert!(ask(as_peer(&other), listed, "127.0.0.9:1").is_ok());
    assert!(ask(as_peer(&api_server), listed, "127.0.0.1:1").is_err());

    member.kill();
    let named = authority.issue("named", &format!("127.0.0.1,DNS:node{listed}.raftkv.internal"), BOTH_PURPOSES);
    member.flag(format!("--peer-cert-file={}", named.join("cert.pem").display())).start();
    assert!(ask(as_peer(&peer), unlisted, "127.0.0.1:1").unwrap_err().contains("node7.raftkv.internal"));
}

#[test]
fn a_certificate_for_another_host_claims_no_member_until_it_is_replaced() {
    require!("openssl");
    let authority = Authority::new();
    let (peer, other) = (authority.server("peer"), authority.issue("other", "127.0.0.9", BOTH_PURPOSES));
    let mut members = cluster(["a", "b"].map(|name| member(name, Some(&peer), None)));
    members[1]
        .flags
        .extend(file_flags(["peer-client-cert-file", "peer-client-key-file", "peer-trusted-ca-file"], &other));
    members.iter_mut().for_each(Member::spawn);
    members[0].wait_for_log("lacks the name 127.0.0.1");
    copy(&peer, &other, &["cert.pem"]);
    members.iter_mut().for_each(Member::wait_until_ready);
}

#[test]
fn the_scheme_of_a_peers_url_decides_whether_it_is_dialed_with_tls() {
    require!("openssl");
    let authority = Authority::new();
    let peer = authority.server("peer");
    let mut members = ["a", "b"].map(|name| member(name, Some(&peer), None));
    members[1].peer_url = format!("http://{}", members[1].peer_address());
    let mut members = cluster(members);
    start_all(&mut members);

    members[1].kill();
    members[1].flags.retain(|flag| !flag.starts_with("--peer-"));
    members[1].spawn();
    members[1].wait_for_log("needs TLS, and this node has no certificate");
}

#[test]
fn a_plain_peer_is_refused_even_where_plain_clients_pass() {
    require!("openssl");
    let authority = Authority::new();
    let mut members = cluster(["a", "b"].map(Member::new));
    start_all(&mut members);
    let [first, _] = &mut members;
    first.kill();
    first.peer_url = format!("https://{}", first.peer_address());
    first.flags.extend(member("a", Some(&authority.server("peer")), None).flags.clone());
    first.variable(CLIENT_RULES, "on").spawn();
    first.wait_for_log("has connected without TLS");
}

#[test]
fn revocations_names_and_ciphers_hold_at_both_ports() {
    require!("openssl");
    let authority = Authority::new();
    let [server, good, revoked] = ["server", "good", "revoked"].map(|name| authority.server(name));
    let foreign = authority.issue("foreign", "127.0.0.9", "clientAuth");
    let mut member = member("a", Some(&server), Some(&server));
    member.flag(format!("--client-crl-file={}", authority.revoke("revoked").display()));
    member.flag("--client-cert-allowed-hostname=db.test,127.0.0.1").flag("--tls-max-version=TLS1.2");
    member.flag("--cipher-suites=TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_RSA_WITH_AES_128_CBC_SHA").start();
    assert_eq!([&good, &revoked, &foreign].map(|own| admits(&member, Some(own), &[])), [true, false, false]);
    assert!(!admits(&member, Some(&good), &["-tls1_3"]));
    assert!(!admits(&member, Some(&good), &["-cipher", "ECDHE-RSA-AES128-GCM-SHA256"]));

    let address = member.peer_address();
    std::thread::scope(|scope| {
        // Only the revocation ends this connection.
        let open = scope.spawn(|| by_tls(&address, Some(&good), &[], "PUT open 1\n"));
        eventually("the connection is open", || !etcdctl(&member, &server, "get open").stdout.is_empty());
        authority.revoke("good");
        eventually("the connection ends", || open.is_finished());
    });
    assert!(!admits(&member, Some(&good), &[]));
}

#[test]
fn self_signed_certificates_encrypt_and_ask_for_no_certificate() {
    require!("openssl");
    let mut members = cluster(["a", "b"].map(|name| {
        let mut member = Member::new(name);
        member.peer_url = format!("https://{}", member.peer_address());
        member.client_url = format!("https://{}", member.client_address());
        member.flag("--auto-tls").flag("--peer-auto-tls");
        member
    }));
    start_all(&mut members);
    members[0].etcdctl(&["--cacert=data/fixtures/client/cert.pem", "put", "a", "1"]);
    assert!(admits(&members[0], None, &[]));
    assert_refuses_plain_clients(&members[0]);
}

#[test]
fn one_self_signed_certificate_can_serve_as_its_own_authority() {
    require!("openssl");
    let [shared, foreign] = [(); 2].map(|()| {
        let files = Authority::new();
        files.openssl("req -x509 -key key.pem -out cert.pem -subj /CN=etcd -addext subjectAltName=IP:127.0.0.1");
        files
    });
    let folder = shared.0.path();
    for files in [&shared, &foreign] {
        fs::copy(folder.join("cert.pem"), files.0.path().join("ca.pem")).unwrap();
    }
    let mut all = cluster(["one", "two"].map(|name| member(name, Some(folder), Some(folder))));
    start_all(&mut all);
    assert!(etcdctl(&all[0], folder, "put k stored").status.success());
    assert!(text(&raftkv(&all[1], Some(folder), "get k")).contains("stored"));
    assert!(!by_tls(&all[1].peer_address(), Some(foreign.0.path()), &[], "GET k\nQUIT\n").contains("stored"));
    all[1].wait_for_log("is that of an authority");
}
