//! The libraries that replace C code.

use super::*;

/// Runs `source` on a stack as large as the script worker's. Unoptimised code overflows the smaller stack of a test.
fn assert_too_deep(source: &'static str, sentence: &'static str) {
    let worker = std::thread::Builder::new().stack_size(16 * 1024 * 1024);
    worker.spawn(move || assert_errors(&[(source, sentence)])).unwrap().join().unwrap();
}

#[test]
fn json_is_encoded_as_in_redis() {
    let value = r"{1, 'a/\0\127\n', {}, {a=1.5}, 0.1, 1e15, cjson.null, true, {[3]=1}, {[1.5]=1}}";
    let expected = r#"[1,"a\/\u0000\u007f\n",{},{"a":1.5},0.1,1e+15,null,true,[null,null,1],{"1.5":1}]"#;
    assert_eq!(run(&mut engine(), &format!("return cjson.encode({value})")), Ok(RespValue::bulk(expected)));
    assert_errors(&[
        ("cjson.encode({[100]=1})", "Cannot serialise table: excessively sparse array"),
        ("cjson.encode(0/0)", "Cannot serialise number: must not be NaN or Inf"),
        ("cjson.encode(type)", "Cannot serialise function: type not supported"),
        ("cjson.encode({[true]=1})", "Cannot serialise boolean: table key must be a number or string"),
    ]);
    assert_too_deep("local t = {} t.a = t cjson.encode(t)", "Cannot serialise, excessive nesting (1001)");
}

#[test]
fn json_is_decoded_as_in_redis() {
    assert_answers(&[
        (r#"return cjson.decode(' {"a": [1e2, "\\ud83d\\ude00\\u00e9\\t.", true, []]}').a"#, "*4 :100 $8 😀é\t. :1 *0"),
        (r#"return {cjson.decode('null') == cjson.null, cjson.decode('"\255"') == '\255'}"#, "*2 :1 :1"),
    ]);
    assert_errors(&[
        ("cjson.decode('{')", "Expected object key string but found T_END at character 2"),
        ("cjson.decode('[1,]')", "Expected value but found T_ARR_END at character 4"),
        ("cjson.decode('1 2')", "Expected the end but found T_NUMBER at character 3"),
        (r#"cjson.decode('"\\ud800"')"#, "Expected value but found invalid unicode escape code at character 2"),
        (r#"cjson.decode('"a')"#, "Expected value but found unexpected end of string at character 3"),
    ]);
    assert_too_deep("cjson.decode(('['):rep(1001))", "Found too many nested data structures (1001) at character 1001");
}

#[test]
fn bit_works_on_32_bits() {
    assert_answers(&[
        (
            "return {bit.tobit(2^32 + 1.5), bit.band(7, 6, 12), bit.bor(1, 2), bit.bxor(3, 1), bit.bnot(0)}",
            "*5 :2 :4 :3 :2 :-1",
        ),
        ("return {bit.lshift(1, 31), bit.rshift(-1, 28), bit.arshift(-16, 34)}", "*3 :-2147483648 :15 :-4"),
        (
            "return {bit.tohex(255, -4), bit.tohex(-1, -2^31), bit.tohex(bit.bswap(0x12345678))}",
            "*3 $4 00FF $8 FFFFFFFF $8 78563412",
        ),
    ]);
}

#[test]
fn table_functions_keep_their_meaning() {
    assert_answers(&[
        (
            "local t = {1, 2} table.insert(t, 4) table.insert(t, 1, 0) table.insert(t, 4, 3) return t",
            "*5 :0 :1 :2 :3 :4",
        ),
        ("local t = {1, 2, 3} return {table.remove(t, 1), table.remove(t), t, table.remove(t, 5)}", "*3 :1 :3 *1 :2"),
        ("local t = {2, 3, 1} table.sort(t) return t", "*3 :1 :2 :3"),
        ("local t = {2, 3, 1} table.sort(t, function(a, b) return a > b end) return t", "*3 :3 :2 :1"),
        ("return {table.maxn({[9]=1}), table.foreachi({5}, math.max), table.foreach({5}, math.min)}", "*3 :9 :5 :1"),
    ]);
}

#[test]
fn the_small_functions_of_redis_answer() {
    assert_answers(&[
        ("return redis.sha1hex('')", "$40 da39a3ee5e6b4b0d3255bfef95601890afd80709"),
        ("redis.log(redis.LOG_WARNING, 'a') redis.set_repl(redis.REPL_ALL) return redis.replicate_commands()", ":1"),
        (
            "local t = {} for _ = 1, 999 do t[math.random(3)] = 1 end return {t[0] or 0, t[4] or 0, t}",
            "*3 :0 :0 *3 :1 :1 :1",
        ),
    ]);
}
