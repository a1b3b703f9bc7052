//! Why a start failed, for the program. The released [`NodeError`] has only a sentence for a failed bind or a
//! refused certificate.

use raftkv_base::OptionNames;
use raftkv_disk::OpenError;
use raftkv_tls::CertificateError;

use super::NodeError;
use super::listen::ListenError;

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
