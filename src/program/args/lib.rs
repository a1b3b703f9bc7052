//! The arguments that `raftkv` shares with the tools: addresses, and the options for certificates.

pub mod addresses;
pub mod tls;
