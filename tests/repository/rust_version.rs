//! The oldest Rust that the README promises. `tools/release/check rust` builds with it.

use std::process::Command;

use serde_json::Value;

/// The major and the minor number.
fn numbers(version: &str) -> Vec<u32> {
    version.split('.').take(2).map(|part| part.parse().expect("a version has numbers")).collect()
}

fn promised_in(page: &str) -> Vec<u32> {
    let (before, _) = page.split_once(" or later, and a C compiler").expect("the page names the tools of a build");
    numbers(before.rsplit_once("Rust ").expect("the page names a version of Rust").1)
}

#[test]
fn no_locked_crate_needs_a_newer_rust_than_the_readme_promises() {
    let promised = promised_in(include_str!("../../README.md"));
    assert_eq!(promised, promised_in(include_str!("../../src/manual/start.md")));
    assert_eq!(promised, numbers(env!("CARGO_PKG_RUST_VERSION")));

    // Cargo may have to download the crates of the models, which the quick tier does not build. It needs none of other platforms.
    let mut metadata = Command::new(env!("CARGO"));
    metadata.current_dir(env!("CARGO_MANIFEST_DIR"));
    metadata.args(["metadata", "--locked", "--format-version=1", "--filter-platform=host-tuple"]);
    let output = metadata.output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo prints JSON");
    let packages = metadata["packages"].as_array().expect("cargo lists the packages");
    let declared: Vec<(&Value, &str)> =
        packages.iter().filter_map(|package| Some((&package["name"], package["rust_version"].as_str()?))).collect();
    assert!(declared.iter().any(|(name, _)| *name == "parking_lot"), "the list lacks the dependencies");
    let newer: Vec<_> = declared.into_iter().filter(|(_, version)| numbers(version) > promised).collect();
    assert!(newer.is_empty(), "{newer:?}");
}
