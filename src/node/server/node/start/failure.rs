//! The errors of a start.

use raftkv_base::{OptionNames, Worded};
use raftkv_disk::OpenError;
use raftkv_tls::CertificateError;

use super::listen::ListenError;

/// Why a node did not start, with the way out.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The settings can't work, contradict each other, or don't suit this machine.
    #[error("{0}")]
    Configuration(String),
    #[error("{0}")]
    Open(#[from] OpenError),
    #[error("{what}: {source}")]
    Io { what: String, source: std::io::Error },
}

/// The sentence of [`NodeError::Configuration`] has the names of `MoreSettings::option_names` already.
#[doc(hidden)]
impl Worded for NodeError {
    fn worded(&self, names: OptionNames) -> String {
        match self {
            NodeError::Open(error) => error.worded(names),
            other => other.to_string(),
        }
    }
}

pub(super) fn io_error(what: &str) -> impl Fn(std::io::Error) -> NodeError + Copy {
    move |source| NodeError::Io { what: what.to_string(), source }
}

/// Why a start failed, for the program. The released [`NodeError`] has only a sentence for a failed bind or a refused certificate.
#[derive(Debug, thiserror::Error)]
pub enum StartFailure {
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Other(#[from] NodeError),
}

impl From<OpenError> for StartFailure {
    fn from(error: OpenError) -> StartFailure {
        StartFailure::Other(error.into())
    }
}

impl StartFailure {
    /// Whether the cause may end without an operator. After a boot, a machine can get its address or the right time late.
    pub fn is_temporary(&self) -> bool {
        match self {
            StartFailure::Listen(error) => error.is_temporary(),
            StartFailure::Certificate(error) => error.depends_on_clock(),
            StartFailure::Other(_) => false,
        }
    }

    pub fn into_node_error(self, names: OptionNames) -> NodeError {
        match self {
            StartFailure::Listen(error) => error.into_node_error(names),
            StartFailure::Certificate(error) => NodeError::Configuration(error.to_string()),
            StartFailure::Other(error) => error,
        }
    }
}
