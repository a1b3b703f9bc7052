//! The commands that show and operate a running cluster.

pub(crate) mod member;
pub(crate) mod scrub;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod support;
pub(crate) mod transfer;
