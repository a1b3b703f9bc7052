//! The forms of flags and of the YAML file that etcd accepts.
