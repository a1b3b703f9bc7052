//! Reads the filters of `RUST_LOG`.
//!
//! Users name a module as `raftkv::node`, but the target of its log lines begins with the name of its crate.

/// Each path below `raftkv` whose code logs, and the beginning of its targets.
const MODULES: [(&str, &str); 9] = [
    ("raftkv::cli", "raftkv_cli"),
    ("raftkv::disk", "raftkv_disk"),
    ("raftkv::http", "raftkv_http"),
    ("raftkv::metrics", "raftkv_server::metrics"),
    ("raftkv::net", "raftkv_server::net"),
    ("raftkv::node", "raftkv_server::node"),
    ("raftkv::raft", "raftkv_raft"),
    ("raftkv::threads", "raftkv_server::threads"),
    ("raftkv::wire", "raftkv_wire"),
];

/// Replaces the modules in `filters` by their targets. The pattern after a slash stays as it is.
pub fn for_crates(filters: &str) -> String {
    let (directives, pattern) = filters.split_at(filters.find('/').unwrap_or(filters.len()));
    let mut directives = directives.to_string();
    for (module, target) in MODULES {
        directives = directives.replace(module, target);
    }
    directives + pattern
}
