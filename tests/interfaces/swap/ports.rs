//! etcd's URLs.
