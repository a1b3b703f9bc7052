//! The options for certificates, of a node and of a client.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Args, Command};
use raftkv_tls::{Certificates, TlsFiles, TlsMode};

/// The environment variable with a client's default for `--certs`.
pub const CERTS_VARIABLE: &str = "RAFTKV_CERTS";

#[derive(Args, Clone, Debug)]
pub struct NodeTlsArgs {
    /// This node's directory from raftkv certs, or a Kubernetes Secret. The node then accepts only TLS, and follows changes of the files [default: no TLS]
    #[arg(long, value_name = "DIR")]
    certs: Option<PathBuf>,

    /// This node's certificate in PEM, with the name nodeID.raftkv.internal [default: cert.pem or tls.crt in --certs]
    #[arg(long, value_name = "FILE")]
    tls_cert: Option<PathBuf>,

    /// The certificate's key [default: key.pem or tls.key in --certs]
    #[arg(long, value_name = "FILE")]
    tls_key: Option<PathBuf>,

    /// The certificate authorities that sign the nodes' certificates [default: ca.pem or ca.crt in --certs]
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,

    /// Further certificate authorities. The node trusts them only for the certificates of clients [default:
    /// client-ca.pem in --certs, if it exists]
    #[arg(long, value_name = "FILE")]
    tls_client_ca: Option<PathBuf>,

    /// Revocation lists [default: crl.pem or ca.crl in --certs, if it exists]
    #[arg(long, value_name = "FILE")]
    tls_crl: Option<PathBuf>,

    /// With optional, the node also accepts connections without TLS, while a cluster changes to TLS. With login, clients need TLS but no certificate [default: required]
    #[arg(long, value_name = "required|optional|login", value_parser = mode)]
    pub tls_mode: Option<TlsMode>,
}

fn mode(text: &str) -> Result<TlsMode, String> {
    let mode = [TlsMode::Required, TlsMode::Optional, TlsMode::Login]
        .into_iter()
        .find(|mode| text.eq_ignore_ascii_case(mode.as_str()));
    mode.ok_or_else(|| "use required, optional or login".to_string())
}

impl NodeTlsArgs {
    /// The node's certificate files, or `None` without TLS. An incomplete set of options is an error, because the node would
    /// run without the protection that its operator expects.
    pub fn files(&self) -> Result<Option<TlsFiles>, String> {
        let NodeTlsArgs { certs, tls_cert, tls_key, tls_ca, tls_client_ca, tls_crl, tls_mode } = self.clone();
        let defaults = match (certs, &tls_cert, &tls_key, &tls_ca) {
            // Refuse a missing folder even if the other options name all required files. The node would otherwise start
            // without the folder's revocation list, and the operator would not notice.
            (Some(folder), ..) if !folder.exists() => {
                return Err(format!("--certs {}: there is no such folder", folder.display()));
            }
            (Some(folder), ..) => in_folder(&folder, "node1")?,
            (None, Some(certificate), Some(key), Some(authority)) => TlsFiles::new(certificate, key, authority),
            (None, None, None, None) if tls_client_ca.is_none() && tls_crl.is_none() && tls_mode.is_none() => {
                return Ok(None);
            }
            _ => return Err("TLS needs --certs DIR, or all of --tls-cert, --tls-key and --tls-ca".to_string()),
        };
        let mut files = TlsFiles::new(
            tls_cert.unwrap_or(defaults.certificate),
            tls_key.unwrap_or(defaults.key),
            tls_ca.unwrap_or(defaults.authority),
        );
        files.client_authority = tls_client_ca;
        files.revocations = tls_crl;
        files.directory = defaults.directory;
        Ok(Some(files))
    }

    /// Warns an operator who has set the clients' variable for a node, which then runs without TLS.
    pub fn warning(&self) -> Option<String> {
        let is_mistaken = std::env::var_os(CERTS_VARIABLE).is_some_and(|folder| !folder.is_empty());
        (is_mistaken && matches!(self.files(), Ok(None))).then(|| {
            format!("this node runs without TLS: {CERTS_VARIABLE} is for clients, and a node reads RAFTKV_NODE_CERTS")
        })
    }
}

/// The certificate files in `folder`. If the user has named the parent folder from `raftkv certs`, the error suggests its
/// subfolder `example`.
fn in_folder(folder: &Path, example: &str) -> Result<TlsFiles, String> {
    if folder.join("authority").is_dir() {
        return Err(format!(
            "{} holds all certificates; name one folder in it, such as {}",
            folder.display(),
            folder.join(example).display()
        ));
    }
    if folder.is_file() {
        return Err(format!("{} is a file; name its folder", folder.display()));
    }
    Ok(TlsFiles::in_directory(folder))
}

/// A client's files in `folder`. If the folder holds only the authority, the client connects without a certificate. If it
/// holds a certificate without a key, or the reverse, loading the files fails and names the missing file.
fn client_files(folder: &Path) -> Result<TlsFiles, String> {
    let files = in_folder(folder, "client")?;
    let is_present = |path: &PathBuf| path.symlink_metadata().is_ok();
    if is_present(&files.certificate) || is_present(&files.key) || !is_present(&files.authority) {
        return Ok(files);
    }
    let mut anonymous = TlsFiles::of_authority(files.authority);
    anonymous.directory = files.directory;
    Ok(anonymous)
}

#[derive(Args, Clone, Debug)]
pub struct ClientTlsArgs {
    /// Use TLS with this directory from raftkv certs. It holds cert.pem, key.pem and ca.pem, or tls.crt, tls.key and ca.crt. For --tls-mode login, ca.pem is enough [default: no TLS]
    #[arg(long, value_name = "DIR", env = CERTS_VARIABLE, hide_env_values = true, value_parser = FolderParser)]
    certs: Option<ClientFolder>,
}

/// The folder of `--certs` with its loaded certificates. It is `None` for an empty name, which counts as unset.
type ClientFolder = Option<(PathBuf, Certificates)>;

impl ClientTlsArgs {
    pub fn certificates(&self) -> Option<Certificates> {
        self.certs.clone().flatten().map(|(_, certificates)| certificates)
    }

    /// The absolute path of the folder, which stays valid in another working directory. The path is empty without TLS.
    pub fn folder(&self) -> PathBuf {
        self.certs
            .clone()
            .flatten()
            .map(|(folder, _)| std::path::absolute(&folder).unwrap_or(folder))
            .unwrap_or_default()
    }
}

/// Loads the folder of `--certs`. Unlike clap's own parsers, it does not repeat the value in an error, because a user may
/// have passed a private key by mistake.
#[derive(Clone)]
struct FolderParser;

impl TypedValueParser for FolderParser {
    type Value = ClientFolder;

    fn parse_ref(&self, _: &Command, _: Option<&Arg>, folder: &OsStr) -> Result<ClientFolder, clap::Error> {
        let load = || Certificates::load(client_files(Path::new(folder))?).map_err(|error| error.to_string());
        let loaded = (!folder.is_empty()).then(|| load().map(|loaded| (folder.into(), loaded))).transpose();
        loaded.map_err(|why| clap::Error::raw(ErrorKind::InvalidValue, format!("{why} (--certs or RAFTKV_CERTS)\n")))
    }
}
