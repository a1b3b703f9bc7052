//! The isolation of scripts, and the published flaws of Lua.

use super::*;

#[test]
fn dangerous_globals_are_absent() {
    let names = "os io debug package require module load loadstring loadfile dofile getfenv setfenv newproxy coroutine print gcinfo";
    for name in names.split(' ') {
        let sentence = format!("Script attempted to access nonexistent global variable '{name}'");
        assert_errors(&[(&format!("return {name}"), &sentence)]);
    }
    assert_answers(&[("return {type(string.dump), type(('').dump)}", "*2 $3 nil $3 nil")]);
}

#[test]
fn bytecode_is_refused() {
    let bytecode = mlua::Lua::new().load("return 1").into_function().unwrap().dump(false);
    assert!(engine().compile(&bytecode.into()).is_err());
}

#[test]
fn a_script_leaves_nothing_for_the_next_run() {
    let source = "
        local traces = 0
        for _, t in ipairs({_G, KEYS, ARGV, redis, string, table, math, cjson, bit}) do
            if pcall(function() assert(t.trace or t[3]) end) then traces = traces + 1 end
            rawset(t, 'trace', 1)
            table.insert(t, 3, 1)
        end
        return {traces, type(('').trace), string.trace}";
    assert_answers(&[(source, "*3 :0 $3 nil :1"), (source, "*3 :0 $3 nil :1")]);
}

#[test]
fn shared_metatables_are_hidden_and_fixed() {
    assert_answers(&[(
        "return {getmetatable('') == false, getmetatable(_G) == false, getmetatable(redis) == false,
            not pcall(setmetatable, string, {}), not pcall(setmetatable, cjson.null, {})}",
        "*5 :1 :1 :1 :1 :1",
    )]);
}

#[test]
fn a_seed_holds_for_one_run() {
    let mut engine = engine();
    let seeded = "math.randomseed(1) return tostring(math.random())";
    let mut next_after_seed = || {
        assert_eq!(answer(&mut engine, seeded), answer(&mut engine, seeded));
        answer(&mut engine, "return tostring(math.random())")
    };
    assert_ne!(next_after_seed(), next_after_seed());
}

#[test]
fn unpack_refuses_ranges_that_overflow_in_c() {
    assert_errors(&[
        ("unpack({}, -2^31 + 2, 2^31 - 2)", "too many results to unpack"),
        ("unpack({}, 0, 2^31 - 1)", "bad argument #3 to 'unpack' (number out of range)"),
        ("unpack({}, -2^31, -2^31)", "bad argument #2 to 'unpack' (number out of range)"),
        ("unpack({}, 0/0, 1)", "bad argument #2 to 'unpack' (number out of range)"),
    ]);
    assert_answers(&[("local t = {1, 2} return {type(t[-2^31]), unpack(t, '2')}", "*2 $3 nil :2")]);
}

#[test]
fn a_function_with_many_parameters_and_few_arguments_gets_its_stack() {
    let parameters: String = (0..120).map(|index| format!("p{index}, ")).collect();
    let source = format!("local function f(n, {parameters}...) return n > 0 and 1 + f(n - 1) or 0 end return f(500)");
    assert_answers(&[(&source, ":500")]);
}

#[test]
fn a_compile_error_names_the_chunk_after_collections_in_the_parser() {
    let names: String = (0..7000).map(|index| format!("x='{index}' ")).collect();
    assert_answers(&[(
        &format!("{names} ("),
        "-ERR Error compiling script (new function): user_script:1: unexpected symbol near '<eof>'",
    )]);
}

#[test]
fn a_delimiter_as_long_as_the_source_allows_is_read_correctly() {
    let signs = "=".repeat(crate::SOURCE_BYTES_MAX / 2 - 10);
    assert_answers(&[(&format!("return [{signs}[a]{signs}]"), "$1 a")]);
}
