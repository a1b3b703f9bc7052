//! Each limit ends a script, and the interpreter works afterwards.

use super::*;
use crate::engine::{CACHED_SCRIPTS_MAX, IDLE_BYTES_MAX};
use crate::{ANSWER_DEPTH_MAX, COMMAND_WORDS_MAX};

/// A table with 31 keys, whose length is 2^29.
fn sparse_table() -> String {
    let keys: String = (0..30).map(|power| format!("[{}]=1,", 1 << power)).collect();
    format!("local t = {{{keys}}} assert(#t > 1e8)")
}

#[track_caller]
fn assert_aborts(mut engine: Engine, limit: &str, sources: &[&str]) {
    for source in sources {
        match run(&mut engine, source) {
            Err(Abort(sentence)) => assert!(sentence.contains(limit), "{source}: {sentence}"),
            Ok(answer) => panic!("{source}: {:.200}", format!("{answer:?}")),
        }
        assert!(engine.memory_bytes() < 1 << 20, "{source}");
        assert_eq!(answer(&mut engine, "return 1"), ":1");
    }
}

#[test]
fn no_script_catches_the_limit_of_steps() {
    let sources = [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "xpcall(function() while true do end end, function() while true do end end)",
        "xpcall(error, function() while true do end end)",
        "pcall(string.gsub, 'a', 'a', function() while true do end end)",
        "local function f() pcall(f) pcall(f) end f()",
    ];
    assert_aborts(engine_with_steps(100_000), "100000 steps", &sources);
}

#[test]
fn library_functions_count_their_steps() {
    let sparse = sparse_table();
    let sources = [
        "string.find(('a'):rep(40), ('a*'):rep(40) .. 'b')",
        "string.gsub(('('):rep(1e4), '%b()', '')",
        "table.insert({}, -2^30, 1)",
        &format!("{sparse} table.insert(t, 1, 1)"),
        &format!("{sparse} table.remove(t, 1)"),
        &format!("{sparse} table.foreachi(t, math.randomseed)"),
        &format!("{sparse} table.sort(t, rawequal)"),
        "local t = {} for i = 1, 1e4 do t[i] = -i end table.sort(t)",
        "local s = (' '):rep(1e5) .. 1 math.max(s, s, s, s, s)",
        "local s = (' '):rep(1e5) .. 1 string.format('%d%d%d%d', s, s, s, s)",
        "local t = {} for _ = 1, 60 do t = {t, t} end cjson.encode(t)",
        "for _ = 1, 1000 do collectgarbage() end",
    ];
    assert_aborts(engine_with_steps(100_000), "steps", &sources);
}

#[test]
fn time_is_checked_in_loops_and_after_commands() {
    let engine = Engine::new(Limits { time: Duration::ZERO, steps: STEPS_MAX });
    assert_aborts(engine, "0 ms of time", &["while true do end", "redis.call('ok')"]);
}

#[test]
fn the_hook_runs_more_often_as_soon_as_a_string_is_large() {
    let mut engine = engine();
    answer(&mut engine, "return 1");
    assert!(engine.budget().hook_interval() >= 128);
    answer(&mut engine, "local s = ('a'):rep(2^12) s = s..s..s..s s = s..s..s..s s = s..s..s..s s = s..s..s..s");
    assert!(engine.budget().hook_interval() <= 32);
}

#[test]
fn collections_are_reported_after_a_finalizer_has_found_the_stack_full() {
    let mut engine = engine();
    let grow = "local s = ('a'):rep(2^16) s = s..s..s..s s = s..s..s..s collectgarbage()";
    answer(&mut engine, &format!("local function f() collectgarbage() table.sort({{1, 2}}, f) end pcall(f) {grow}"));
    assert!(engine.budget().collected_bytes() > 1 << 20);
}

#[test]
fn no_script_catches_the_limit_of_memory() {
    let sources = [
        "local s = 'a' while true do s = s .. s end",
        "pcall(function() local s = 'a' while true do s = s .. s end end)",
        "xpcall(function() return ('a'):rep(1e4):rep(1e9) end, type)",
        "local s = ('a'):rep(1e5) pcall(string.gsub, s, '.', s)",
        "local s = ('a'):rep(1e3):rep(1e4) pcall(cjson.encode, {s, s, s, s, s, s, s})",
        "local s, t = ('a'):rep(1e3):rep(1e3), {} for i = 1, 99 do t[i] = select(2, pcall(redis.call, 'words', s .. i)) end",
    ];
    assert_aborts(engine(), "64 MiB of memory", &sources);
}

#[test]
fn no_script_catches_the_abort_of_a_command() {
    let sources = ["redis.call('abort')", "redis.pcall('abort')", "pcall(pcall, redis.call, 'abort') return 1"];
    assert_aborts(engine(), "from the runner", &sources);
}

#[test]
fn an_answer_is_bounded_in_depth_and_size() {
    let nested = |depth| format!("local t = 1 for _ = 1, {depth} do t = {{t}} end return t");
    assert!(answer(&mut engine(), &nested(ANSWER_DEPTH_MAX)).ends_with(":1"));
    let deep = [&nested(ANSWER_DEPTH_MAX + 1), "local t = {} t.map = {[t]=t} return t"];
    assert_aborts(engine(), "100 nested tables", &deep);
    let large = [
        "return ('a'):rep(2^10):rep(2^13)",
        "local t = {1, 1, 1, 1} for _ = 1, 30 do t = {t, t, 1, 1, 1} end return t",
    ];
    assert_aborts(engine(), "8 MiB in its answer", &large);
}

#[test]
fn a_command_is_bounded_in_words_and_size() {
    let command =
        |words| format!("local t = {{}} for i = 1, {words} do t[i] = 'count' end return redis.call(unpack(t))");
    let mut full = engine();
    for index in 1..CACHED_SCRIPTS_MAX {
        full.compile(&format!("return {index}").into()).unwrap();
    }
    assert_eq!(answer(&mut full, &command(COMMAND_WORDS_MAX)), format!(":{COMMAND_WORDS_MAX}"));
    assert!(answer(&mut full, &command(7_990)).contains("stack overflow"));
    assert_aborts(full, "7500 words", &[&command(COMMAND_WORDS_MAX + 1)]);
    assert_aborts(engine(), "8 MiB in one command", &["local s = ('a'):rep(2^22) redis.call('count', s, s)"]);
}

#[test]
fn extreme_arguments_end_without_an_abort() {
    assert_answers(&[("return #(''):rep(2^31 - 2)", ":0")]);
    assert_errors(&[
        ("string.format('%999d', 1)", "invalid format (width or precision too long)"),
        ("string.find(('a'):rep(300), ('a?'):rep(300))", "pattern too complex"),
    ]);
    assert!(answer(&mut engine(), "local function f() table.sort({1, 2}, f) end f()").contains("C stack overflow"));
}

#[test]
fn memory_is_given_back_after_a_large_run_and_after_many_scripts() {
    let mut engine = engine();
    assert_eq!(answer(&mut engine, "rawset(_G, 'a', ('a'):rep(1e3):rep(1e4)) return #a"), ":10000000");
    assert!(engine.memory_bytes() < IDLE_BYTES_MAX);
    for index in 0..10_000 {
        assert_eq!(answer(&mut engine, &format!("local _ = '{index:1000}' return {index}")), format!(":{index}"));
        assert!(engine.memory_bytes() <= IDLE_BYTES_MAX);
    }
}

/// `pairs` follows the buckets. So two sets of strings come in the same order if the hash skips the bytes in which they differ.
#[test]
fn each_byte_of_a_long_string_counts_for_its_hash() {
    let source = "
        local function order(length, position, byte)
            local set, numbers = {}, {}
            for number = 1, 32 do
                set[('x'):rep(position - 1) .. byte .. ('x'):rep(length - position - 1) .. string.char(number)] = number
            end
            for _, number in pairs(set) do numbers[#numbers + 1] = number end
            return table.concat(numbers, ' ')
        end
        for _, length in ipairs({32, 33, 100}) do
            for position = 1, length - 1 do
                if order(length, position, 'a') == order(length, position, 'b') then return {length, position} end
            end
        end
        return 0";
    super::assert_answers(&[(source, ":0")]);
}
