//! Checks that the generated code matches the files in `proto`.
//!
//! The generated code is checked in, so that a user's build needs no protoc. These tests generate the code again, with a
//! compiler written in Rust, and compare both.

use std::path::{Path, PathBuf};

use protox::Compiler;

const ETCD_FILES: [&str; 7] = [
    "etcd/auth.proto",
    "etcd/kv.proto",
    "etcd/rpc.proto",
    "etcd/lock.proto",
    "etcd/election.proto",
    "grpc/health.proto",
    "grpc/reflection.proto",
];
/// The package of each of these files.
const ETCD_PACKAGES: [&str; 7] =
    ["authpb", "mvccpb", "etcdserverpb", "v3lockpb", "v3electionpb", "grpc.health.v1", "grpc.reflection.v1"];
/// The packages whose messages etcd also stores in its database.
const ETCD_STORED_PACKAGES: [&str; 2] = ["authpb", "mvccpb"];

fn root() -> PathBuf {
    env!("CARGO_MANIFEST_DIR").into()
}

fn compile(files: &[&str], with_comments: bool) -> Compiler {
    let mut compiler = Compiler::new([root().join("proto")]).unwrap();
    compiler.include_source_info(with_comments).open_files(files).unwrap();
    compiler
}

/// The code that prost has written for `package`, with a head that names its `source`.
fn code_of(out: &Path, package: &str, source: &str) -> String {
    let head = format!(
        "//! The messages of `proto/{source}`, as prost makes them. Not written by hand: after a change of that file run\n\
         //! `RAFTKV_REGENERATE=1 cargo test --test repository generated_code`.\n\n"
    );
    let made = std::fs::read_to_string(out.join(format!("{package}.rs"))).unwrap();
    let code = made.lines().filter(|line| !line.starts_with("// This file is @generated"));
    code.fold(head, |all, line| all + line + "\n")
}

pub fn assert_checked_in(path: &str, made: &[u8]) {
    if std::env::var_os("RAFTKV_REGENERATE").is_some_and(|value| value == "1") {
        std::fs::write(root().join(path), made).unwrap();
    }
    let is_current = std::fs::read(root().join(path)).unwrap() == made;
    assert!(is_current, "{path} is out of date; run RAFTKV_REGENERATE=1 cargo test --test repository");
}

#[test]
fn the_checked_in_code_matches_the_proto_file() {
    let out = tempfile::tempdir().unwrap();
    let mut config = prost_build::Config::new();
    // These answers are large and rare. In a box, they do not enlarge all others.
    for large in ["status", "image_chunk", "storage"] {
        config.boxed(format!(".raftkv.ClientResponse.outcome.{large}"));
    }
    config.boxed(".raftkv.Command.kind.transaction");
    config.bytes(["."]);
    config.out_dir(out.path()).compile_fds(compile(&["raftkv.proto"], true).file_descriptor_set()).unwrap();
    assert_checked_in("src/core/api/protobuf/generated.rs", code_of(out.path(), "raftkv", "raftkv.proto").as_bytes());
}

#[test]
fn the_checked_in_messages_of_etcd_match_their_proto_files() {
    let out = tempfile::tempdir().unwrap();
    let mut config = prost_build::Config::new();
    config.bytes(["."]).out_dir(out.path()).compile_fds(compile(&ETCD_FILES, true).file_descriptor_set()).unwrap();
    for (package, source) in ETCD_PACKAGES.into_iter().zip(ETCD_FILES) {
        let is_stored = ETCD_STORED_PACKAGES.contains(&package);
        let folder = if is_stored { "src/storage/bbolt/schema" } else { "src/protocols/etcd/messages" };
        let path = format!("{folder}/{}.rs", package.replace('.', "_"));
        assert_checked_in(&path, code_of(out.path(), package, source).as_bytes());
    }
    assert_checked_in(
        "src/protocols/etcd/messages/descriptors.bin",
        &compile(&ETCD_FILES, false).encode_file_descriptor_set(),
    );
}
