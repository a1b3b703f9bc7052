//! etcd's flags for TLS.
