//! Builds Lua from the source in the crate `lua-src`, with the hash of `string_hash.h`.
//!
//! mlua builds Lua too, but the linker meets this crate's copy first, and so takes nothing from that one. Turning it off would need
//! the feature `external` of mlua-sys, which breaks the build of each program that uses raftkv beside its own vendored mlua.
//!
//! `lua-src` takes options for the compiler only from the environment. So this program runs itself again with longer `CFLAGS`.

use std::env;
use std::process::Command;

/// `LUA_USER_H` is Lua's own way to include a header in each of its files.
const FLAGS: &str = " -I. -DLUA_USER_H=<string_hash.h>";
const COMPILE: &str = "compile";

fn main() {
    if env::args().any(|argument| argument == COMPILE) {
        return compile();
    }
    println!("cargo::rerun-if-changed=string_hash.h");
    let mut flags = env::var_os("CFLAGS").unwrap_or_default();
    flags.push(FLAGS);
    let program = env::current_exe().expect("cargo runs this program from a file");
    let status = Command::new(program).arg(COMPILE).env("CFLAGS", flags).status().expect("this program can run");
    assert!(status.success(), "Lua does not compile");
}

fn compile() {
    let artifacts = lua_src::Build::new().build(lua_src::Lua51);
    println!("cargo::rustc-link-search=native={}", artifacts.lib_dir().display());
    for library in artifacts.libs() {
        // Both copies are in the search path, so they need different names.
        let [built, renamed] =
            ["", "raftkv_"].map(|prefix| artifacts.lib_dir().join(format!("lib{prefix}{library}.a")));
        std::fs::rename(built, renamed).expect("lua-src has built this archive");
        // The linker reads this crate before mlua, and does not know yet which functions mlua needs.
        println!("cargo::rustc-link-lib=static:+whole-archive=raftkv_{library}");
    }
}
