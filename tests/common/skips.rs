//! Tests that can't run on this machine. They pass, but say so, and `tools/check` lists them at its end.

use std::io::Write;
use std::process::Command;

/// The beginning of a line that reports a skipped test. Unit tests print it too.
pub const SKIPPED: &str = "SKIPPED ";

/// Ends the test as skipped, unless all these programs are installed.
#[allow(unused_macros)] // some test programs need no other program
macro_rules! require {
    ($($program:literal),+) => {
        if $crate::common::lacks(&[$($program),+]) {
            return;
        }
    };
}
pub(crate) use require;

/// The name of the running test, with its module. The test harness gives it to the test's own thread.
pub fn test_name() -> String {
    std::thread::current().name().expect("this is the thread of a test").to_string()
}

/// Reports that the running test can't run here, and why.
pub fn skip(why: &str) {
    print_uncaptured(&format!("{SKIPPED}{}: {why}", test_name()));
}

/// The test harness would hide the output of `eprintln!` if the test passes.
pub fn print_uncaptured(line: &str) {
    std::io::stderr().write_all(format!("{line}\n").as_bytes()).expect("the standard error is open");
}

/// Whether a program is on the search path.
pub fn has(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

/// Whether one of the programs is missing. If so, this reports the running test as skipped.
pub fn lacks(programs: &[&str]) -> bool {
    let missing = programs.iter().find(|program| !has(program));
    missing.inspect(|program| skip(&format!("{program} is not installed"))).is_some()
}

/// `tools/release/licenses` reads TOML, which Python can from version 3.11 on.
pub fn has_python_with_toml() -> bool {
    let output = Command::new("python3").args(["-c", "import tomllib"]).output();
    output.is_ok_and(|output| output.status.success())
}
