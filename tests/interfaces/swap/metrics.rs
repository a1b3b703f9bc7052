//! etcd's metrics.
