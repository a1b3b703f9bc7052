//! Certificates for clients and nodes. Both sides of a connection show one, except for a client that logs in. raftkv dials with TLS 1.3, and a node
//! also accepts TLS 1.2 from other clients. See the page `security` of the manual.
//!
//! # For maintainers
//!
//! Nothing here opens a socket or starts a thread.
//!
//! | file | content |
//! |---|---|
//! | `files` | reads PEM files, and never shows their content |
//! | `pem` | splits a file into blocks |
//! | `contents` | sorts the blocks by their use, and reports the unused ones |
//! | `x509`, `lifetime` | the facts of a certificate or a revocation list |
//! | `revocations` | assigns each list to its authority |
//! | `listed_serials` | the list of etcd's flags, which revokes by serial number alone |
//! | `authorities` | decides which authorities still count |
//! | `names` | compares the names in a certificate |
//! | `rules`, `protocols` | the rules of a node with separate files for clients and peers; its versions and cipher suites |
//! | `go_rules` | the differences between webpki and etcd's verifier |
//! | `verifier` | checks the chain of the other side |
//! | `trust` | one reading of the files: the settings for rustls, and the checks of certificates |
//! | `certificates` | the current reading, which all ports of a process share |
//! | `session` | encrypts one connection, and behaves like its socket |
//! | `client_hello` | selects the rules for an accepted connection |
//! | `peer_stream` | a blocking connection between peers |
//! | `reasons` | sentences for the errors of rustls |
//! | `limits` | the limits of this crate |

mod authorities;
mod certificates;
mod client_hello;
mod contents;
mod files;
mod go_rules;
mod lifetime;
#[doc(hidden)]
pub mod limits;
mod listed_serials;
mod names;
mod peer_stream;
mod pem;
mod protocols;
mod reasons;
mod revocations;
mod rules;
mod session;
#[cfg(test)]
mod tests;
mod trust;
mod verifier;
mod x509;

pub use certificates::Certificates;
pub use files::{CertificateError, TlsFiles};
#[doc(hidden)]
pub use {
    client_hello::{ClaimedRole, ClientHelloReader},
    files::check_file_name,
    names::{AllowedNames, NODE_DOMAIN, PeerName, node_name},
    peer_stream::PeerStream,
    pem::{Block, BlockKind, pem_blocks, pem_text},
    protocols::{Protocols, TlsVersion},
    reasons::is_expiry,
    rules::{Counterpart, TlsRules},
    session::TlsSession,
    trust::{AUTHORITY_NAME, Anonymous, ClientVerdict, Trust},
    x509::RevocationList,
};

/// The connections that a node with certificates accepts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsMode {
    /// Only TLS with a valid certificate.
    #[default]
    Required,
    /// Also connections without TLS, while a cluster changes to TLS. This mode keeps nobody out.
    Optional,
    /// Only TLS. Peers need a certificate, and clients may log in without one. While authentication is off, this mode keeps no
    /// client out.
    Login,
}

impl TlsMode {
    #[doc(hidden)]
    pub fn as_str(self) -> &'static str {
        match self {
            TlsMode::Required => "required",
            TlsMode::Optional => "optional",
            TlsMode::Login => "login",
        }
    }
}
