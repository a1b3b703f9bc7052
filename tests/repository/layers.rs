//! Checks the rules between the crates of `src` that the compiler does not know. Cargo rules out cycles, and clippy
//! checks the code within pure crates (`src/clippy.toml`).

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::crates::{crate_folder, folders_in};

/// The pure crates, each with the impure crates that it may use.
const PURE_CRATES: &[(&str, &[&str])] = &[
    ("api", &[]),
    ("auth", &[]),
    ("base", &[]),
    ("health", &[]),
    ("kv", &[]),
    ("raft", &[]),
    ("redis", &["parking_lot", "raftkv-interthread"]),
    ("replica", &["raftkv-interthread"]),
    ("watch", &["raftkv-interthread"]),
    ("wire", &[]),
];
/// Crates of others that pure code may use. A message of `log` changes no result, and clippy denies the clock of `jiff`.
const PURE_LIBRARIES: &[&str] = &[
    "bcrypt",
    "bytes",
    "crc32fast",
    "data-encoding",
    "itoa",
    "jiff",
    "log",
    "lz4_flex",
    "memchr",
    "orion",
    "prost",
    "sha1_smol",
    "smallvec",
    "thiserror",
    "triomphe",
    "unicode-normalization",
    "xxhash-rust",
];
const PURITY_ATTRIBUTE: &str =
    "#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]";
/// A hint to the processor, two options of sockets, the request for a time slice, the calls of libnghttp2, and one call of glibc.
/// The workspace denies unsafe code in all other files.
const UNSAFE_FILES: [&str; 7] = [
    "src/core/api/prefetch.rs",
    "src/node/net/memory/socket_buffers.rs",
    "src/node/threads/time_slice.rs",
    "src/protocols/http2/allocator.rs",
    "src/protocols/http2/callbacks.rs",
    "src/protocols/http2/lib.rs",
    "src/name_services.rs",
];

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.as_ref().display()))
}

pub fn files_below(path: PathBuf) -> BTreeSet<PathBuf> {
    if !path.is_dir() {
        return BTreeSet::from([path]);
    }
    fs::read_dir(path).unwrap().flat_map(|entry| files_below(entry.unwrap().path())).collect()
}

/// The packages that the crate `raftkv-NAME` uses outside its tests.
fn dependencies(name: &str) -> Vec<String> {
    let manifest = read(crate_folder(name).join("Cargo.toml"));
    let has_other_tables = manifest.contains("[dependencies.") || manifest.contains(".dependencies");
    assert!(!has_other_tables, "{name}: this test reads only the table [dependencies]");
    let table = manifest.lines().skip_while(|line| *line != "[dependencies]").skip(1);
    let entries = table.take_while(|line| !line.starts_with('[')).filter(|line| line.starts_with(char::is_alphabetic));
    entries.filter_map(|line| line.split(['.', ' ', '=']).next()).map(str::to_string).collect()
}

/// Whether one crate of `src` uses another, directly or through further crates.
fn depends_on(name: &str, other: &str) -> bool {
    let packages = dependencies(name);
    let mut crates = packages.iter().filter_map(|package| package.strip_prefix("raftkv-"));
    crates.any(|used| used == other || depends_on(used, other))
}

fn is_pure(package: &str) -> bool {
    match package.strip_prefix("raftkv-") {
        Some(name) => PURE_CRATES.iter().any(|(pure, _)| *pure == name),
        None => PURE_LIBRARIES.contains(&package),
    }
}

#[test]
fn pure_crates_depend_only_on_pure_crates() {
    for (name, exceptions) in PURE_CRATES {
        let mut impure = dependencies(name);
        impure.retain(|package| !is_pure(package));
        assert_eq!(impure, *exceptions, "the impure dependencies of {name}");
    }
}

#[test]
fn clippy_checks_exactly_the_pure_crates() {
    let mut checked = files_below("src".into());
    checked.retain(|path| path.ends_with("lib.rs") && read(path).lines().any(|line| line == PURITY_ATTRIBUTE));
    assert_eq!(checked, PURE_CRATES.iter().map(|(name, _)| crate_folder(name).join("lib.rs")).collect());
}

#[test]
fn replica_and_net_do_not_know_each_other() {
    assert!(depends_on("server", "replica") && depends_on("server", "net"));
    assert!(!depends_on("replica", "net"));
    assert!(!depends_on("net", "replica"));
}

#[test]
fn the_replica_and_the_shared_state_know_no_protocol() {
    let protocols = folders_in(Path::new("src/protocols"));
    assert!(depends_on("net", "redis") && protocols.iter().any(|folder| folder.ends_with("redis")));
    for protocol in protocols.iter().map(|folder| folder.file_name().unwrap().to_str().unwrap()) {
        assert!(!depends_on("replica", protocol), "replica uses {protocol}");
        assert!(!depends_on("interthread", protocol), "interthread uses {protocol}");
    }
}

#[test]
fn only_the_known_files_allow_unsafe_code() {
    let mut files = files_below("src".into());
    assert!(read("Cargo.toml").contains("unsafe_code = \"deny\""));
    for manifest in files.iter().filter(|path| path.ends_with("Cargo.toml")) {
        assert!(read(manifest).contains("[lints]\nworkspace = true"), "{} has its own lints", manifest.display());
    }
    files.retain(|path| {
        path.extension().is_some_and(|extension| extension == "rs") && read(path).contains("unsafe_code")
    });
    assert_eq!(files, UNSAFE_FILES.map(PathBuf::from).into());
}

#[test]
fn a_crate_uses_only_the_layers_and_the_crates_before_it_in_the_map() {
    let map = read("src/README.md");
    let drawing = map.lines().find(|line| line.starts_with("core  <-")).expect("the map draws the layers");
    // The manual uses no crate, so any layer may use it.
    let layers = Vec::from_iter(["manual"].into_iter().chain(drawing.split("<-").map(str::trim)));
    let layer_of = |name: &str| {
        let folder = crate_folder(name);
        let layer = layers.iter().position(|layer| folder.starts_with(Path::new("src").join(layer)));
        layer.unwrap_or_else(|| panic!("{} is in none of {layers:?}", folder.display()))
    };
    let names: Vec<&str> =
        map.lines().filter_map(|line| Some(line.strip_prefix("| `")?.split_once("` |")?.0)).collect();
    assert!(names.len() > 20, "the table was not read: {names:?}");
    for (row, name) in names.iter().enumerate() {
        for used in dependencies(name).iter().filter_map(|package| package.strip_prefix("raftkv-")) {
            assert!(layer_of(used) <= layer_of(name), "{name} uses {used}, which is in a later layer");
            assert!(names[..row].contains(&used), "{name} uses {used}, which is not above it in the table");
        }
    }
}
