//! The crates of each build, and their features.
//!
//! A program may need only a part of the package. `.ci/run` checks that these parts compile.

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
    "xxhash-rust",
];

/// Crates that only the program `raftkv` needs.
const COMMAND_LINE: &[&str] = &[
    "clap",
    "crc32c",
    "encoding_rs",
    "env_logger",
    "flate2",
    "mimalloc",
    "rustyline",
    "serde_json",
    "signal-hook",
    "tar",
    "tempfile",
];

/// A line for each crate in the tree, with its version and features.
fn tree(arguments: &[&str]) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.current_dir(env!("CARGO_MANIFEST_DIR")).args(["tree", "--offline", "--locked"]);
    let output = tree.args(["--prefix", "none", "--format", "{p} {f}"]).args(arguments).output().expect("cargo runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let lines = String::from_utf8(output.stdout).expect("cargo prints text");
    lines.lines().map(|line| line.trim_end_matches(" (*)").to_string()).collect()
}

/// The crates that a program builds if it enables only these features of raftkv.
fn crates(features: &str) -> BTreeSet<String> {
    let lines = tree(&["--package=raftkv", "--edges=normal,build", "--no-default-features", "--features", features]);
    lines.iter().filter_map(|line| line.split(' ').next()).map(String::from).collect()
}

#[test]
fn the_tests_reuse_each_crate_of_the_programs_build() {
    // The quick tier does not build these packages, and has not downloaded their crates.
    let excluded = ["benchmarks", "compare", "cost", "limit", "model"].map(|package| ["--exclude", package]);
    let tests = tree(&[&["--workspace"], excluded.as_flattened()].concat());
    let program = tree(&["--edges=normal,build"]);
    assert!(program.iter().any(|line| line.starts_with("raftkv-cli ")), "the list was not read: {program:?}");
    let rebuilt = Vec::from_iter(program.difference(&tests).filter(|line| !line.starts_with("benchmarks ")));
    assert!(rebuilt.is_empty(), "the tests add features to these crates; see tools/unified-features: {rebuilt:#?}");
}

#[test]
fn a_program_that_needs_only_the_client_builds_few_crates() {
    let crates = crates("");
    assert!(crates.contains("prost"), "the list was not read: {crates:?}");
    let further: Vec<&String> = crates.iter().filter(|name| !CLIENT.contains(&name.as_str())).collect();
    assert!(further.is_empty(), "the client needs these crates, too: {further:?}");
}

/// The lock file can't prove this rule: it names tokio, which `js-sys` needs for WebAssembly.
#[test]
fn the_program_builds_no_async_runtime() {
    let crates = crates("default");
    assert!(crates.contains("mio"), "the list was not read: {crates:?}");
    let is_async = |name: &&String| ["async-", "futures", "smol", "tokio"].iter().any(|start| name.starts_with(start));
    let found = Vec::from_iter(crates.iter().filter(is_async));
    assert!(found.is_empty(), "the program builds these crates: {found:?}");
}

#[test]
fn a_program_that_embeds_a_cluster_builds_no_command_line() {
    let (node, all) = (crates("node"), crates("default"));
    for name in COMMAND_LINE {
        assert!(all.contains(*name) && !node.contains(*name), "{name}");
    }
}
