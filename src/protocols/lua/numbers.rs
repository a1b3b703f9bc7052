//! Lua's numbers as text and as integers, with the results that C gives in Redis.

use mlua::Value;

/// The significant digits of a number in a command or in a `double` answer.
pub const COMMAND_DIGITS: usize = 17;
/// The significant digits of a number in JSON.
pub const JSON_DIGITS: usize = 14;

pub fn as_number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// A number outside the range becomes the smallest integer, as in Redis on x86-64.
pub fn truncate(number: f64) -> i64 {
    if number.abs() < i64::MAX as f64 { number as i64 } else { i64::MIN }
}

/// C's `%.{digits}g`.
pub fn format_number(number: f64, digits: usize) -> String {
    if number.is_nan() {
        return if number.is_sign_negative() { "-nan" } else { "nan" }.into();
    }
    if number != 0.0 && number.abs() < 1e14 && number == (number as i64) as f64 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.*e}", digits - 1);
    // Only infinity has no exponent.
    let Some((mantissa, exponent)) = scientific.split_once('e') else { return scientific };
    let exponent: i32 = exponent.parse().expect("Rust writes a decimal exponent");
    if (-4..digits as i32).contains(&exponent) {
        without_trailing_zeros(&format!("{number:.*}", (digits as i32 - 1 - exponent) as usize)).into()
    } else {
        format!("{}e{exponent:+03}", without_trailing_zeros(mantissa))
    }
}

fn without_trailing_zeros(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}
