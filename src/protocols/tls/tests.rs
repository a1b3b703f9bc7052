//! Handshakes under [`TlsRules`], over a pair of sockets.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;

use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};

use super::*;

struct TestAuthority {
    folder: tempfile::TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl TestAuthority {
    fn new() -> TestAuthority {
        let (folder, key) = (tempfile::tempdir().unwrap(), KeyPair::generate().unwrap());
        let mut params = CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        std::fs::write(folder.path().join("ca"), params.self_signed(&key).unwrap().pem()).unwrap();
        TestAuthority { folder, issuer: Issuer::new(params, key) }
    }

    /// `name` is the host, the common name and the serial number.
    fn issue(&self, name: &str, purposes: &[ExtendedKeyUsagePurpose]) -> TlsFiles {
        self.issue_from(name, purposes, 1975)
    }

    fn issue_from(&self, name: &str, purposes: &[ExtendedKeyUsagePurpose], first_year: i32) -> TlsFiles {
        let (mut params, key) = (CertificateParams::new([name.to_string()]).unwrap(), KeyPair::generate().unwrap());
        params.not_before = date_time_ymd(first_year, 1, 1);
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages = purposes.to_vec();
        params.serial_number = Some(name.as_bytes().to_vec().into());
        let path = self.folder.path().join(name);
        std::fs::write(&path, params.signed_by(&key, &self.issuer).unwrap().pem() + &key.serialize_pem()).unwrap();
        TlsFiles::new(&path, &path, self.folder.path().join("ca"))
    }

    fn peer(&self, name: &str, rules: TlsRules) -> TlsFiles {
        self.issue(name, &[ServerAuth, ClientAuth]).with_rules(rules)
    }
}

fn peers() -> TlsRules {
    TlsRules::new(Counterpart::Peers)
}

/// `from` dials the host `a`, and claims to be the member at the host `b`. Returns the errors of both sides.
fn link(from: &TlsFiles, to: &TlsFiles) -> String {
    let [from, to] = [from, to].map(|files| Certificates::load(files.clone()).unwrap());
    let (near, far) = UnixStream::pair().unwrap();
    let accepting = std::thread::spawn(move || {
        let mut stream = PeerStream::accept(&to, far)?;
        stream.check_peer(&["other:1", "b:1"])?;
        stream.write_all(&vec![7; 100_000])
    });
    let dialed =
        PeerStream::connect(&from, near, "a:1").and_then(|mut stream| stream.read_exact(&mut vec![0; 100_000]));
    [dialed, accepting.join().unwrap()].into_iter().filter_map(Result::err).map(|error| error.to_string()).collect()
}

#[test]
fn a_peer_needs_the_authority_and_its_host_in_both_directions() {
    let authority = TestAuthority::new();
    let [a, b, c] = ["a", "b", "c"].map(|name| authority.peer(name, peers()));
    assert_eq!(link(&b, &a), "");
    assert!(link(&c, &a).contains("lacks the name b"));
    assert!(link(&b, &c).contains("lacks the name a"));
    assert!(link(&b, &TestAuthority::new().peer("a", peers())).contains("another authority"));
    assert_eq!(link(&c, &a.with_rules(TlsRules::new(Counterpart::PeersOfAnyHost))), "");
    assert_eq!(Certificates::load(b).unwrap().problems(), [""; 0]);
}

#[test]
fn a_wildcard_stands_for_one_label_even_before_the_last_label() {
    let authority = TestAuthority::new();
    let trust = Certificates::load(authority.peer("*.etcd", peers())).unwrap().trust();
    let hosts = ["etcd-0.etcd", "A_1.ETCD", "a.etcd.", "etcd", "a.b.etcd", "a.other", "aetcd"];
    assert_eq!(hosts.map(|host| trust.names(host)), [true, true, true, false, false, false, false]);

    // raftkv's commands have no rules.
    let client = Certificates::load(authority.issue("client", &[ExtendedKeyUsagePurpose::Any])).unwrap();
    let server =
        Certificates::load(authority.issue("*.etcd", &[ExtendedKeyUsagePurpose::Any]).with_rules(peers())).unwrap();
    let (near, far) = UnixStream::pair().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| PeerStream::accept(&server, far).unwrap().write_all(&[7]).unwrap());
        PeerStream::connect(&client, near, "etcd-0.etcd:1").unwrap().read_exact(&mut [0]).unwrap();
    });
}

#[test]
fn only_a_client_of_grpc_offers_http2() {
    /// The extension's type and length, the length of its list, and the name with its length.
    const ALPN_H2: &[u8] = b"\0\x10\0\x05\0\x03\x02h2";
    let authority = TestAuthority::new();
    let trust = Certificates::load(authority.issue("client", &[ClientAuth])).unwrap().trust();
    let offers = [trust.dial_http2("a:1"), trust.dial_address("a:1")].map(|session| {
        let mut hello = std::io::Cursor::new(Vec::new());
        session.unwrap().begin_with(&mut hello, &[]).unwrap();
        hello.get_ref().windows(ALPN_H2.len()).any(|bytes| bytes == ALPN_H2)
    });
    assert_eq!(offers, [true, false]);
}

#[test]
fn a_certificate_without_server_auth_never_passes_as_a_peer() {
    let authority = TestAuthority::new();
    let client = authority.issue("b", &[ClientAuth]);
    for counterpart in [Counterpart::Peers, Counterpart::PeersOfAnyHost] {
        assert!(link(&client, &authority.peer("a", TlsRules::new(counterpart))).contains("another purpose"));
    }
    assert!(Certificates::load(client.with_rules(peers())).unwrap_err().to_string().contains("another purpose"));
}

#[test]
fn the_rules_for_clients_admit_no_peer() {
    let authority = TestAuthority::new();
    for counterpart in [Counterpart::AnonymousClients, Counterpart::Clients, Counterpart::Users] {
        let server = authority.peer("a", TlsRules::new(counterpart));
        assert!(link(&authority.peer("b", peers()), &server).contains("as a client"));
    }
}

#[test]
fn allowed_names_narrow_both_directions() {
    let authority = TestAuthority::new();
    for kind in [AllowedNames::CommonNames, AllowedNames::Hosts] {
        let allowing =
            |own, other: &str| authority.peer(own, TlsRules { allowed: kind(vec![other.into()]), ..peers() });
        assert_eq!(link(&allowing("b", "a"), &allowing("a", "b")), "");
        assert!(link(&allowing("b", "c"), &allowing("a", "b")).contains("allowed names"));
        assert!(link(&allowing("b", "a"), &allowing("a", "c")).contains("allowed names"));
    }
}

#[test]
fn a_node_dials_with_its_certificate_for_dialing() {
    let authority = TestAuthority::new();
    let b = authority.peer("b", peers());
    let rules = TlsRules { dialing: Some((b.certificate, b.key)), ..peers() };
    assert_eq!(link(&authority.issue("c", &[ServerAuth]).with_rules(rules), &authority.peer("a", peers())), "");
}

#[test]
fn without_an_authority_only_anonymous_peers_link() {
    let authority = TestAuthority::new();
    let alone = |name, rules| TlsFiles { authority: "".into(), ..authority.peer(name, rules) };
    let anonymous = alone("x", TlsRules::new(Counterpart::AnonymousPeers));
    assert_eq!(link(&anonymous, &anonymous), "");
    assert_ne!(link(&anonymous, &alone("a", peers())), "");
    assert_ne!(link(&alone("b", peers()), &authority.peer("a", peers())), "");
}

#[test]
fn peers_keep_to_their_versions() {
    let authority = TestAuthority::new();
    let only = |name, version| {
        authority.peer(name, TlsRules { protocols: Protocols::restricted(version, version, &[]).unwrap(), ..peers() })
    };
    assert_eq!(link(&only("b", TlsVersion::V1_2), &authority.peer("a", peers())), "");
    assert!(link(&only("b", TlsVersion::V1_2), &only("a", TlsVersion::V1_3)).contains("no common version"));
    assert!(link(&only("b", TlsVersion::V1_3), &only("a", TlsVersion::V1_2)).contains("no common version"));
}

#[test]
fn a_list_in_der_or_pem_revokes_and_data_after_der_is_a_fault() {
    let authority = TestAuthority::new();
    let revoked = rcgen::RevokedCertParams {
        serial_number: b"b".to_vec().into(),
        revocation_time: date_time_ymd(2020, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let params = rcgen::CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: date_time_ymd(2021, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![revoked],
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    let (list, path) = (params.signed_by(&authority.issuer).unwrap(), authority.folder.path().join("list"));
    let server = TlsFiles { revocations: Some(path.clone()), ..authority.peer("a", peers()) };
    for content in [list.der().to_vec(), list.pem().unwrap().into_bytes()] {
        std::fs::write(&path, content).unwrap();
        assert!(link(&authority.peer("b", peers()), &server).contains("is revoked"));
    }
    std::fs::write(&path, list.der().repeat(2)).unwrap();
    assert!(Certificates::load(server).is_err());
}

#[test]
fn the_first_message_shows_the_role_even_if_it_arrives_byte_by_byte() {
    let authority = TestAuthority::new();
    let [ruled, own] = [authority.peer("a", peers()), authority.issue("b", &[])]
        .map(|files| Certificates::load(files).unwrap().trust());
    for (session, expected) in [
        (ruled.dial_peer(&PeerName::from_addresses(&["127.0.0.1:1"])), ClaimedRole::Peer),
        (own.dial_peer(&PeerName::Node(raftkv_base::NodeId::new(1).unwrap())), ClaimedRole::Peer),
        (own.dial("a"), ClaimedRole::Client),
    ] {
        let (mut message, mut reader) = (Vec::new(), ClientHelloReader::default());
        session.unwrap().flush(&mut message).unwrap();
        let read = message.chunks(1).find_map(|mut byte| reader.read(&mut byte, 4096).ok());
        assert_eq!(read, Some((expected, message.clone())));
        let too_long = ClientHelloReader::default().read(&mut &message[..20], 10).unwrap_err();
        assert_eq!(too_long.kind(), io::ErrorKind::PermissionDenied);
    }
}

#[test]
fn both_sides_say_that_a_certificate_is_not_valid_yet() {
    let authority = TestAuthority::new();
    let errors = link(&authority.issue_from("b", &[ClientAuth], 3000), &authority.peer("a", peers()));
    assert_eq!(errors.matches("not valid yet").count(), 2, "{errors}");
}

/// The PEM texts of node 1, whose certificate comes from an intermediate authority.
struct ChainTexts {
    root: String,
    intermediate: String,
    own: String,
    key: String,
}

impl ChainTexts {
    fn new(key: KeyPair) -> ChainTexts {
        ChainTexts::with_intermediate_years(key, 1975..4096)
    }

    fn with_intermediate_years(key: KeyPair, years: std::ops::Range<i32>) -> ChainTexts {
        let root = TestAuthority::new();
        let (mut params, intermediate_key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "intermediate");
        params.not_before = date_time_ymd(years.start, 1, 1);
        params.not_after = date_time_ymd(years.end, 1, 1);
        let intermediate = params.signed_by(&intermediate_key, &root.issuer).unwrap().pem();
        let mut own = CertificateParams::new(["node1.raftkv.internal".to_string()]).unwrap();
        own.distinguished_name.push(DnType::CommonName, "own");
        ChainTexts {
            root: std::fs::read_to_string(root.folder.path().join("ca")).unwrap(),
            intermediate,
            own: own.signed_by(&key, &Issuer::new(params, intermediate_key)).unwrap().pem(),
            key: key.serialize_pem(),
        }
    }
}

/// The error for these contents of `cert.pem`, `key.pem` and `ca.pem`.
fn fault_of_node(texts: [&str; 3]) -> Option<String> {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in ["cert.pem", "key.pem", "ca.pem"].into_iter().zip(texts) {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let error = Certificates::load_as(TlsFiles::in_directory(folder.path()), raftkv_base::NodeId::new(1)).err()?;
    Some(error.to_string().replace(&format!("{}/", folder.path().display()), ""))
}

#[test]
fn the_content_of_a_key_decides_its_form_and_not_its_label() {
    for algorithm in [&rcgen::PKCS_RSA_SHA256, &rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ED25519] {
        let ChainTexts { root, intermediate, own, key } = ChainTexts::new(KeyPair::generate_for(algorithm).unwrap());
        for label in ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY", "ECDSA PRIVATE KEY"] {
            let texts = [&format!("{own}{intermediate}"), &key.replace("PRIVATE KEY", label), &root];
            assert_eq!(fault_of_node(texts.map(String::as_str)), None, "{algorithm:?} {label}");
        }
    }
}

#[test]
fn the_dates_of_an_intermediate_are_not_blamed_on_the_own_certificate() {
    for (years, cause) in
        [(1975..1976, "an authority that has expired"), (3000..3001, "an authority that is not valid yet")]
    {
        let ChainTexts { root, intermediate, own, key } =
            ChainTexts::with_intermediate_years(KeyPair::generate().unwrap(), years);
        let fault = fault_of_node([&format!("{own}{intermediate}"), &key, &root]).unwrap();
        assert!(fault.contains(cause), "{fault}");
    }
}

#[test]
fn a_key_of_openssh_is_refused_for_its_format() {
    let ChainTexts { root, intermediate, own, .. } = ChainTexts::new(KeyPair::generate().unwrap());
    let key =
        "-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaC1rZXktdjEAAAAABG5vbmUA\n-----END OPENSSH PRIVATE KEY-----\n";
    let fault = fault_of_node([&format!("{own}{intermediate}"), key, &root]).unwrap();
    assert!(fault.contains("key.pem, line 1: this key has OpenSSH's format"), "{fault}");
}

#[test]
fn a_wrong_order_a_missing_intermediate_and_swapped_files_are_named() {
    let ChainTexts { root, intermediate, own, key } = ChainTexts::new(KeyPair::generate().unwrap());
    let (chain, reversed) = (format!("{own}{intermediate}"), format!("{intermediate}{own}"));
    let second_line = intermediate.lines().count() + 1;
    for (texts, cause) in [
        ([&reversed, &key, &root], &*format!("cert.pem, line {second_line}: the chain is in the wrong order")),
        ([&own, &key, &root], "lacks an intermediate authority"),
        ([&key, &chain, &root], "cert.pem: it has a private key, but no certificate; are two files swapped?"),
        ([&chain, &root, &key], "key.pem: it has a certificate, but no private key; are two files swapped?"),
        ([&root, &key, &chain], "it is the key of ca.pem, line 1, and not of cert.pem; are these files swapped?"),
    ] {
        let fault = fault_of_node(texts.map(String::as_str)).unwrap();
        assert!(fault.contains(cause), "{fault}");
    }
}
