//! Prints this crate's warnings in the program's own form.

use std::io::Write;
use std::sync::OnceLock;

static PRINTER: OnceLock<fn(&str)> = OnceLock::new();

/// Without this call, the warnings go to standard error as they are.
pub fn print_with(printer: fn(&str)) {
    PRINTER.get_or_init(|| printer);
}

pub(crate) fn warn(text: &str) {
    match PRINTER.get() {
        Some(printer) => printer(text),
        None => drop(writeln!(std::io::stderr(), "{text}")),
    }
}
