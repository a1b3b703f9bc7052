//! Certificates for clients and nodes. Both sides of a connection show one, over TLS 1.3. See the page `tls` of the
//! manual.
//!
//! # For maintainers
//!
//! Nothing here opens a socket or starts a thread.
//!
//! | file | content |
//! |---|---|
//! | `files` | reads PEM files, and never shows their content |
//! | `trust` | one reading of the files: the settings for rustls, and the checks of certificates |
//! | `certificates` | the current reading, which all ports of a process share |
//! | `session` | encrypts one connection, and behaves like its socket |
//! | `reasons` | sentences for the errors of rustls |

mod certificates;
mod files;
mod reasons;
mod session;
mod trust;

pub use certificates::Certificates;
pub use files::{CertificateError, TlsFiles};
#[doc(hidden)]
pub use {
    files::check_file_name,
    session::TlsSession,
    trust::{AUTHORITY_NAME, Anonymous, ListSummary, NODE_DOMAIN, Trust, node_name},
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
}

impl TlsMode {
    #[doc(hidden)]
    pub fn as_str(self) -> &'static str {
        match self {
            TlsMode::Required => "required",
            TlsMode::Optional => "optional",
        }
    }
}
