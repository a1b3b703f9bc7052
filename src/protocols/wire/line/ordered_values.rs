//! Finds a comparison of bytes that reads like one of numbers. Pure.
//!
//! In text, `< 50` seems to compare numbers, but its bytes let it hold for `100`. So the interfaces with text refuse such a condition,
//! unless it asks for bytes by name.

use raftkv_api::{Comparison, Expected};

/// An operand that begins like a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumericOperand {
    /// A condition on numbers can take it.
    Whole,
    /// For example `1.5`, `5,000`, `50ms` or a date.
    Other,
}

impl NumericOperand {
    /// `None`: the condition does not order bytes, or its operand does not begin like a number.
    pub fn find(expected: &Expected) -> Option<NumericOperand> {
        let Expected::Value(Comparison::Less | Comparison::Greater, operand) = expected else { return None };
        let operand = String::from_utf8_lossy(operand);
        let operand = operand.trim();
        if operand.parse::<i64>().is_ok() {
            return Some(NumericOperand::Whole);
        }
        let digits = operand.trim_prefix(['+', '-']).trim_prefix('.');
        digits.starts_with(|first: char| first.is_ascii_digit()).then_some(NumericOperand::Other)
    }
}
