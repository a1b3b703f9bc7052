//! Conversions and error texts. The expected answers are those of Redis 7.0.15.

use super::*;
use crate::SOURCE_BYTES_MAX;

#[test]
fn values_become_answers_by_the_rules_of_redis() {
    assert_answers(&[
        ("return {KEYS[1], ARGV[2], #ARGV}", "*3 $3 key $1 b :2"),
        ("return {1.9, -1.9, 1e30, true, false, type, nil, 2}", "*6 :1 :-1 :-9223372036854775808 :1 _ _"),
        ("return {{ok='A'}, {err='B c'}, {double=0.1}, {double=1/0}}", "*4 +A -B c ,0.10000000000000001 ,inf"),
        ("return {{map={a=1}}, {set={a=1}}, {ok=1}}", "*3 %1 $1 a :1 ~1 $1 a *0"),
        ("return {verbatim_string={format='txt', string='a'}}", "=5 txt:a"),
        ("redis.setresp(3) return {true, false}", "*2 #t #f"),
        ("return false", "_"),
        ("return setmetatable({}, {__index=function() return 'x' end})", "*0"),
        ("return {redis.error_reply('a'), redis.error_reply('-A b'), redis.status_reply('c')}", "*3 -ERR a -A b +c"),
    ]);
}

#[test]
fn numbers_become_words_with_17_digits() {
    assert_answers(&[(
        "return table.concat(redis.call('words', 7, 0.1, 1e16, 1e17, 1e-5, 0, -1/0), ' ')",
        "$75 7 0.10000000000000001 10000000000000000 1e+17 1.0000000000000001e-05 0 -inf",
    )]);
}

#[test]
fn answers_of_commands_follow_the_chosen_version() {
    assert_answers(&[
        (
            "return {redis.call('ok').ok, redis.call('nil') == false, redis.pcall('x').err}",
            "*3 $2 OK :1 $12 WRONGTYPE no",
        ),
        (
            "redis.setresp(3) return {redis.call('map'), redis.call('set'), type(redis.call('nil'))}",
            "*3 %1 $1 a ,1.5 ~1 $1 a $3 nil",
        ),
        ("return {redis.call('map'), redis.call('set')}", "*2 *2 $1 a $3 1.5 *1 $1 a"),
        ("local t = redis.call('written') return {#t[1], t[2], t[3]}", "*3 :2 _ *1 :7"),
    ]);
}

#[test]
fn an_error_names_the_script_and_the_line() {
    assert_answers(&[
        ("\nif true then return redis.call('x') end\nreturn 1", "-WRONGTYPE no script: SHA, on @user_script:2."),
        (
            "\nstring.format('%d', {})\nreturn 1",
            "-ERR user_script:2: bad argument #2 to 'format' (number expected, got table) script: SHA, on @user_script:2.",
        ),
        ("\nreturn redis.setresp(4)\n", "-ERR RESP version must be 2 or 3. script: SHA, on @user_script:2."),
        ("error('a', 0)", "-ERR a script: SHA, on @user_script:1."),
        ("error()", "-ERR nil script: SHA, on @user_script:1."),
        ("error({err='X y'})", "-X y script: SHA, on @user_script:1."),
        ("error({})", "-ERR unknown error script: SHA, on @user_script:1."),
        ("return redis.pcall()", "-ERR Please specify at least one argument for this redis lib call"),
        ("return redis.pcall('a', {})", "-ERR Lua redis lib command arguments must be strings or integers"),
        ("return (", "-ERR Error compiling script (new function): user_script:1: unexpected symbol near '<eof>'"),
    ]);
    assert_errors(&[
        ("return x", "Script attempted to access nonexistent global variable 'x'"),
        ("x = 1", "Attempt to modify a readonly table"),
        ("KEYS = 1", "Attempt to modify a readonly table"),
        ("string.len = 1", "Attempt to modify a readonly table"),
        ("local function f() return 1 + f() end f()", "stack overflow"),
    ]);
}

#[test]
fn a_caught_error_is_a_string_or_a_table_and_never_userdata() {
    assert_answers(&[
        ("return {pcall(redis.call, 'x')}", "*2 _ $12 WRONGTYPE no"),
        ("return {pcall(string.find, 'a', '(')}", "*2 _ $33 user_script:1: unfinished capture"),
        ("return {xpcall(function() redis.call('x') end, type)}", "*2 _ $5 table"),
        ("return {xpcall(function() cjson.decode('') end, type)}", "*2 _ $6 string"),
        ("return {pcall(function(...) return select('#', ...), 2 end, nil, nil)}", "*3 :1 :2 :2"),
        ("return select(2, pcall(string.gsub, 'a', 'a', function() error({7}) end))", "*1 :7"),
    ]);
}

#[test]
fn source_above_the_limit_is_refused() {
    let mut engine = engine();
    assert_eq!(engine.compile(&" ".repeat(SOURCE_BYTES_MAX).into()), Ok(()));
    let source = " ".repeat(SOURCE_BYTES_MAX + 1);
    assert!(answer(&mut engine, &source).ends_with("the script has 65537 bytes, and the limit is 65536"));
    assert!(engine.compile(&source.into()).is_err());
}
