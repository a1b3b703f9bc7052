//! The takeover of etcd's data.
