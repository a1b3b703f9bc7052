//! Snapshots in etcd's format.
