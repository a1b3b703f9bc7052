//! The certificates of a run with TLS.
//!
//! The keys and the handshakes use real randomness, but only the lengths of their bytes affect a run. These lengths are constant:
//! Ed25519's signatures have one size, unlike ECDSA's, and each run has its own session tickets.

use raftkv_tls::{Certificates, TlsFiles, TlsSession, node_name};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, PKCS_ED25519};

use crate::prelude::*;

pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    /// By the name of the user. They also hold the session tickets.
    clients: BTreeMap<Option<&'static str>, Certificates>,
}

fn parameters_and_key(name: &str) -> (CertificateParams, KeyPair) {
    let mut parameters = CertificateParams::new([name.to_string()]).unwrap();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.serial_number = Some(1.into());
    (parameters, KeyPair::generate_for(&PKCS_ED25519).unwrap())
}

/// Without a name, the owner only trusts the authority.
fn issue(issuer: &CertifiedIssuer<'_, KeyPair>, name: Option<&str>, node: Option<NodeId>) -> Certificates {
    let folder = tempfile::tempdir().unwrap();
    let write = |file, text| std::fs::write(folder.path().join(file), text).unwrap();
    write("ca.pem", issuer.pem());
    let Some((parameters, key)) = name.map(parameters_and_key) else {
        return Certificates::load(TlsFiles::of_authority(folder.path().join("ca.pem"))).unwrap();
    };
    write("cert.pem", parameters.signed_by(&key, issuer).unwrap().pem());
    write("key.pem", key.serialize_pem());
    Certificates::load_as(TlsFiles::in_directory(folder.path()), node).unwrap()
}

impl Authority {
    pub(super) fn new() -> Authority {
        let (mut parameters, key) = parameters_and_key("authority");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Authority { issuer: CertifiedIssuer::self_signed(parameters, key).unwrap(), clients: BTreeMap::new() }
    }

    pub(super) fn certify_node(&self, id: NodeId) -> Certificates {
        issue(&self.issuer, Some(&node_name(id)), Some(id))
    }

    pub fn dial(&mut self, user: Option<&'static str>, node: NodeId) -> TlsSession {
        let certificates = self.clients.entry(user).or_insert_with(|| issue(&self.issuer, user, None));
        certificates.trust().dial(&node_name(node)).unwrap()
    }
}
