//! Why a start failed, for the program. The released [`NodeError`] has only a sentence for a failed bind.

use raftkv_base::OptionNames;
use raftkv_disk::OpenError;

use super::NodeError;
use super::listen::ListenError;

#[derive(Debug, thiserror::Error)]
pub enum StartFailure {
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Other(#[from] NodeError),
}

impl From<OpenError> for StartFailure {
    fn from(error: OpenError) -> StartFailure {
        StartFailure::Other(error.into())
    }
}

impl StartFailure {
    /// Whether the node only lacks an address, which may become available without an operator.
    pub fn is_temporary(&self) -> bool {
        matches!(self, StartFailure::Listen(error) if error.is_temporary())
    }

    pub fn into_node_error(self, names: OptionNames) -> NodeError {
        match self {
            StartFailure::Listen(error) => error.into_node_error(names),
            StartFailure::Other(error) => error,
        }
    }
}
