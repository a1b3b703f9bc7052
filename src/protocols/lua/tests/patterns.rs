//! Compares the matcher with Lua's own, on random patterns.

use raftkv_base::random::Random;

use super::*;

const PATTERN_PARTS: &str = r"a a b b 1 . . %a %d %s %w %p %l %u %c %x %z %A %S %. % ( ( ) ) () (.) (a*) [ ] [ab] [^a] [a-c] []] [%d-] [a-%] ^ $ * * + - ? %b() %baa %b %f[a] %f[%z] %f %1 %2 %0 \000";
const SUBJECT_PARTS: &str = r"a a a b b c 1 A ( ) ] - . ^ % \032 \011 \000 \200";
const TEMPLATE_PARTS: &str = "x %0 %1 %2 %% %";

/// Returns the results or the errors of all searches as one text.
const SEARCHES: &str = r"
    local out = {}
    local function note(ok, ...)
        local results = {...}
        if not ok then results[1] = results[1]:gsub('^.*:%d+: ', '') end
        for i = 1, select('#', ...) do out[#out + 1] = type(results[i]) .. tostring(results[i]) end
        out[#out + 1] = ';'
    end
    note(pcall(string.find, s, p))
    note(pcall(string.find, s, p, n))
    note(pcall(string.find, s, p, n, true))
    note(pcall(string.match, s, p, n))
    note(pcall(string.gsub, s, p, r))
    note(pcall(string.gsub, s, p, r, n))
    -- With a table, C overlooks an unfinished second capture.
    if pcall(string.gsub, s, p, type) then note(pcall(string.gsub, s, p, {a = 'A', b = false, c = true, [2] = 7})) end
    note(pcall(string.gsub, s, p, function(...) return table.concat({...}, '|') end, n))
    note(pcall(function() for a, b in s:gmatch(p) do note(true, a, b) end end))
    return table.concat(out, ' ')";

fn random_text(random: &mut Random, parts: &str, count_max: u64) -> String {
    let parts: Vec<_> = parts.split(' ').collect();
    (0..random.below(count_max + 1)).map(|_| parts[random.below(parts.len() as u64) as usize]).collect()
}

#[test]
fn random_patterns_match_as_in_c() {
    let reference = mlua::Lua::new();
    let mut engine = engine();
    for seed in 0..5_000 {
        let mut random = Random::new(seed);
        let subject = random_text(&mut random, SUBJECT_PARTS, 10);
        let pattern = random_text(&mut random, PATTERN_PARTS, 5);
        let template = random_text(&mut random, TEMPLATE_PARTS, 2);
        let number = random.below(16) as i64 - 4;
        let inputs = format!("local s, p, r, n = '{subject}', '{pattern}', '{template}', {number}");
        let source = format!("{inputs} {SEARCHES}");
        let expected: mlua::LuaString = reference.load(&source).set_name("=reference").call(()).unwrap();
        assert_eq!(run(&mut engine, &source), Ok(RespValue::bulk(&expected.as_bytes()[..])), "seed {seed}: {inputs}");
    }
}
