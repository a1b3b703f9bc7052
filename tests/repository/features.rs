//! The crates that a program builds if it needs only a part of the package. `.ci/run` checks that these parts compile.

use std::collections::BTreeSet;
use std::process::Command;

/// All crates that the client needs. Each additional crate makes the build of every program longer.
const CLIENT: &[&str] = &[
    "anyhow",
    "bitflags",
    "bytes",
    "either",
    "errno", // for rustix, outside of Linux
    "itertools",
    "libc",
    "linux-raw-sys",
    "proc-macro2",
    "prost",
    "prost-derive",
    "quote",
    "raftkv",
    "raftkv-api",
    "raftkv-base",
    "raftkv-client",
    "raftkv-clock",
    "raftkv-manual",
    "rustix",
    "smallvec",
    "socket2",
    "syn",
    "thiserror",
    "thiserror-impl",
    "triomphe",
    "unicode-ident",
];

/// Crates that only the program `raftkv` needs.
const COMMAND_LINE: &[&str] =
    &["clap", "env_logger", "flate2", "mimalloc", "rustyline", "serde_json", "signal-hook", "tar", "tempfile"];

/// The crates that a program builds if it enables only these features of raftkv.
fn crates(features: &str) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.current_dir(env!("CARGO_MANIFEST_DIR")).args(["tree", "--offline", "--locked", "--package", "raftkv"]);
    tree.args(["--edges", "normal,build", "--prefix", "none", "--format", "{p}"]);
    let output = tree.args(["--no-default-features", "--features", features]).output().expect("cargo runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let lines = String::from_utf8(output.stdout).expect("cargo prints text");
    lines.lines().filter_map(|line| line.split(' ').next()).map(String::from).collect()
}

#[test]
fn a_program_that_needs_only_the_client_builds_few_crates() {
    let crates = crates("");
    assert!(crates.contains("prost"), "the list was not read: {crates:?}");
    let further: Vec<&String> = crates.iter().filter(|name| !CLIENT.contains(&name.as_str())).collect();
    assert!(further.is_empty(), "the client needs these crates, too: {further:?}");
}

#[test]
fn a_program_that_embeds_a_cluster_builds_no_command_line() {
    let (node, all) = (crates("node"), crates("default"));
    for name in COMMAND_LINE {
        assert!(all.contains(*name) && !node.contains(*name), "{name}");
    }
}
