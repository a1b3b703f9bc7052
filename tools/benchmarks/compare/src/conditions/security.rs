//! Secures a cluster with TLS and users. The load logs in by its certificate, as kube-apiserver does.
//! All certificates lie below the cluster's directory.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use raftkv_tls::{Certificates, TlsFiles};
use serde_json::Value;

use crate::commands::output_of;
use crate::programs::Programs;

/// The name in the client's certificate, and the name of its folder.
const CLIENT: &str = "client";
const ROOT_LOGIN: &str = "root:benchmark-password";

/// Creates the certificates of three nodes, and returns those of the client.
pub fn create_certificates(programs: &Programs, directory: &Path) -> io::Result<Certificates> {
    let arguments = ["certs", "new-cluster", "--nodes=1=localhost,2=localhost,3=localhost"];
    output_of(Command::new(&programs.raftkv).args(arguments).arg(directory.join("certs")))?;
    Certificates::load(TlsFiles::in_directory(folder(directory, CLIENT))).map_err(io::Error::other)
}

/// The folder with the certificate of `owner`, such as `node1`.
pub fn folder(directory: &Path, owner: &str) -> PathBuf {
    directory.join("certs").join(owner)
}

pub fn add_etcd_flags(command: &mut Command, directory: &Path, id: u32) {
    let folder = folder(directory, &format!("node{id}"));
    for prefix in ["--", "--peer-"] {
        command.arg(format!("{prefix}client-cert-auth"));
        for (flag, file) in [("cert-file", "cert.pem"), ("key-file", "key.pem"), ("trusted-ca-file", "ca.pem")] {
            command.arg(format!("{prefix}{flag}")).arg(folder.join(file));
        }
    }
}

/// Administers a secured cluster. etcd's JSON gateway refuses a certificate that names a user.
pub struct Etcdctl {
    program: PathBuf,
    certificates: PathBuf,
}

impl Etcdctl {
    pub fn new(programs: &Programs, directory: &Path) -> io::Result<Etcdctl> {
        Ok(Etcdctl { program: programs.etcdctl()?, certificates: folder(directory, CLIENT) })
    }

    /// The client may then use only the keys of the load.
    pub fn enable_authentication(&self, endpoint: &str) -> io::Result<()> {
        let lines = [
            &format!("user add {ROOT_LOGIN}"),
            "user grant-role root root",
            "role add load",
            "role grant-permission load --prefix readwrite load/",
            &format!("user add {CLIENT} --no-password"),
            &format!("user grant-role {CLIENT} load"),
            "auth enable",
        ];
        lines.into_iter().try_for_each(|line| self.run(endpoint, line).map(drop))
    }

    /// etcdctl ignores the login while authentication is off.
    pub fn status(&self, endpoint: &str) -> io::Result<Value> {
        let output = self.run(endpoint, &format!("endpoint status --write-out json --user {ROOT_LOGIN}"))?;
        Ok(output.parse::<Value>()?[0]["Status"].clone())
    }

    fn run(&self, endpoint: &str, line: &str) -> io::Result<String> {
        let mut command = Command::new(&self.program);
        // The caller's ETCDCTL_ variables belong to another cluster.
        command.env_clear().current_dir(&self.certificates).arg(format!("--endpoints=https://{endpoint}"));
        output_of(command.args(["--cacert=ca.pem", "--cert=cert.pem", "--key=key.pem"]).args(line.split(' ')))
    }
}
