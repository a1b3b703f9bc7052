//! Checks that `src/base/protobuf/generated.rs` matches `proto/raftkv.proto`.
//!
//! The generated code is checked in, so that a user's build needs no protoc. This test generates the code again, with a
//! compiler written in Rust, and compares both.

use std::path::Path;

const HEADER: &str = "\
//! The messages of `proto/raftkv.proto`, as prost makes them. Not written by hand: after a change of that file run
//! `RAFTKV_REGENERATE=1 cargo test --test repository generated_code`.

";

fn generate(root: &Path) -> String {
    let proto = root.join("proto");
    let files = protox::compile([proto.join("raftkv.proto")], [&proto]).unwrap();
    let out = tempfile::tempdir().unwrap();
    let mut config = prost_build::Config::new();
    // These answers are large and rare. In a box, they do not enlarge all others.
    for large in ["status", "image_chunk", "storage"] {
        config.boxed(format!(".raftkv.ClientResponse.outcome.{large}"));
    }
    config.boxed(".raftkv.Command.kind.transaction");
    config.bytes(["."]);
    config.out_dir(out.path()).compile_fds(files).unwrap();
    let made = std::fs::read_to_string(out.path().join("raftkv.rs")).unwrap();
    let code = made.lines().filter(|line| !line.starts_with("// This file is @generated"));
    code.fold(HEADER.to_string(), |all, line| all + line + "\n")
}

#[test]
fn the_checked_in_code_is_what_the_proto_file_makes() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let path = root.join("src/base/protobuf/generated.rs");
    let made = generate(root);
    if std::env::var_os("RAFTKV_REGENERATE").is_some_and(|value| value == "1") {
        std::fs::write(&path, &made).unwrap();
    }
    let checked_in = std::fs::read_to_string(&path).unwrap();
    assert!(
        made == checked_in,
        "proto/raftkv.proto has changed; the head of src/base/protobuf/generated.rs says what to run"
    );
}
