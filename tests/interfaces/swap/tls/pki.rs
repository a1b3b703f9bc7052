//! Certificates and revocation lists of any shape, and a member that judges them.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use super::{by_tls, file_flags, text};
use crate::swap::Member;

pub const AUTHORITY: &str = "basicConstraints=critical,CA:TRUE";
pub const CLIENT: &str = "extendedKeyUsage=clientAuth";
pub const SERVER: &str = "extendedKeyUsage=serverAuth,clientAuth\nsubjectAltName=IP:127.0.0.1";

/// A certificate to issue. An empty issuer makes it self-signed, and no extensions give it version 1.
#[derive(Clone, Copy)]
pub struct Shape<'a> {
    pub issuer: &'a str,
    pub extensions: &'a str,
    /// The words after `openssl req -newkey`.
    pub key: &'a str,
    /// Further options of `openssl x509`.
    pub options: &'a str,
}

pub fn by<'a>(issuer: &'a str, extensions: &'a str) -> Shape<'a> {
    Shape { issuer, extensions, key: "ec -pkeyopt ec_paramgen_curve:P-256", options: "" }
}

/// Each certificate has a folder with its name. The certificate `root` exists from the beginning.
pub struct Pki(TempDir);

impl Pki {
    pub fn new() -> Pki {
        let pki = Pki(tempfile::tempdir().unwrap());
        pki.issue("root", by("", AUTHORITY));
        pki
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn openssl(&self, words: &str) {
        let output = Command::new("openssl").current_dir(&self.0).args(words.split_whitespace()).output().unwrap();
        assert!(output.status.success(), "{words}: {}", text(&output));
    }

    /// Returns a folder for `--certs` that trusts `root`.
    pub fn issue(&self, name: &str, Shape { issuer, extensions, key, options }: Shape<'_>) -> PathBuf {
        fs::create_dir(self.path(name)).unwrap();
        self.openssl(&format!("req -newkey {key} -nodes -subj /CN={name} -keyout {name}/key.pem -out request"));
        let signer = match issuer {
            "" => format!("-signkey {name}/key.pem"),
            _ => format!("-CA {issuer}/cert.pem -CAkey {issuer}/key.pem"),
        };
        fs::write(self.path("extensions"), extensions).unwrap();
        let file = if extensions.is_empty() { "" } else { "-extfile extensions" };
        self.openssl(&format!("x509 -req -in request {signer} {file} -days 365 {options} -out {name}/cert.pem"));
        self.trust(name, &["root"]);
        self.path(name)
    }

    pub fn trust(&self, name: &str, authorities: &[&str]) {
        fs::write(self.path(name).join("ca.pem"), self.joined(authorities)).unwrap();
    }

    /// The client `name` sends these certificates after its own.
    pub fn show(&self, name: &str, chain: &[&str]) {
        fs::write(self.path(name).join("chain.pem"), self.joined(chain)).unwrap();
    }

    fn joined(&self, names: &[&str]) -> String {
        names.iter().map(|name| fs::read_to_string(self.path(name).join("cert.pem")).unwrap()).collect()
    }

    /// A list in the PEM format. `serials` are hexadecimal, and `options` are those of `openssl ca`. Without `-crlexts own`,
    /// the list has version 1.
    pub fn list(&self, signer: &str, serials: &[&str], options: &str) -> Vec<u8> {
        let line = |serial| format!("R\t491231000000Z\t200101000000Z\t{serial}\tunknown\t/CN={serial}\n");
        fs::write(self.path("index"), serials.iter().map(line).collect::<String>()).unwrap();
        let settings = "[ca]\ndefault_ca=lists\n[lists]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=9\n\
                        [own]\nauthorityKeyIdentifier=keyid\n[delta]\n2.5.29.27=critical,ASN1:INTEGER:1\n";
        fs::write(self.path("settings"), settings).unwrap();
        self.openssl(&format!(
            "ca -config settings -gencrl -cert {signer}/cert.pem -keyfile {signer}/key.pem {options} -out made.pem"
        ));
        fs::read(self.path("made.pem")).unwrap()
    }

    pub fn list_in_der(&self, signer: &str, serials: &[&str], options: &str) -> Vec<u8> {
        self.list(signer, serials, options);
        self.openssl("crl -in made.pem -outform DER -out made.der");
        fs::read(self.path("made.der")).unwrap()
    }

    /// Replaces a file in one step.
    pub fn replace(&self, name: &str, content: &[u8]) {
        fs::write(self.path("new"), content).unwrap();
        fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    /// A member whose client URL has the files of `server`.
    pub fn member(&self, server: &str) -> Member {
        let mut member = Member::new("a");
        member.client_url = format!("https://{}", member.client_address());
        member.flags.extend(file_flags(["cert-file", "key-file", "trusted-ca-file"], &self.path(server)));
        member
    }

    /// The answer at `address` to the client `name`.
    pub fn ask(&self, address: &str, name: &str, options: &[&str], input: &str) -> String {
        let mut options = [options, &["-cipher", "DEFAULT@SECLEVEL=0"]].concat();
        if self.path(name).join("chain.pem").exists() {
            options.extend(["-cert_chain", "chain.pem"]);
        }
        by_tls(address, Some(&self.path(name)), &options, input)
    }

    /// The verdict of the client URL. It works with the real etcd too.
    pub fn is_admitted(&self, member: &Member, name: &str, options: &[&str]) -> bool {
        let request = "GET /version HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        self.ask(&member.client_address(), name, options, request).contains("etcdserver")
    }
}
