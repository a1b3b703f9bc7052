//! Finds the commit for `raftkv --version`, while `src/main.rs` is compiled.
//!
//! A build script would belong to the whole package, so each commit would rebuild the library and all tests. With this
//! macro, a commit rebuilds only `main.rs`.

mod source;

use std::path::Path;

use proc_macro::TokenStream;

/// Expands to the commit of the calling package as a `&'static str`, or to `"unknown"`.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it for the compiler");
    let source = source::find(Path::new(&package));
    let commit = source.commit.as_deref().unwrap_or("unknown");
    // Cargo compiles the caller again when an included file changes. The program does not keep the unused bytes.
    let watched = source.changes_with.as_deref().and_then(Path::to_str);
    let include = watched.map(|path| format!("const _: &[u8] = include_bytes!({path:?});")).unwrap_or_default();
    format!("{{ {include} {commit:?} }}").parse().expect("it is a block with two literals")
}
