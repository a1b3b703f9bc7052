//! A secret appears only where somebody has asked for it. Each key, value, password and variable holds a marker.
//!
//! | file | content |
//! |---|---|
//! | `cases` | the uses of each command, and what each use asks for |
//! | `commands` | runs these uses and their failures, and searches all output, logs, archives and files |
//! | `arguments` | puts a password into each variable, each option for addresses, and each stray argument; puts a value into refused lines |
//! | `terminal` | a terminal gets the values that a pipe does not get |

mod arguments;
mod cases;
mod commands;
mod terminal;

use std::collections::BTreeSet;

const KEY: &str = "Kq7key";
const VALUE: &str = "Vq7value";
const PASSWORD: &str = "Pq7password";

/// Each command of the program that has no further commands below it, such as `put` and `user token add`.
fn all_commands() -> BTreeSet<String> {
    let reference = raftkv::cli::full_reference();
    let names = Vec::from_iter(reference.lines().filter_map(|line| line.strip_prefix("## raftkv ")));
    let is_group = |name: &str| names.iter().any(|other| other.starts_with(&format!("{name} ")));
    names.iter().filter(|name| !is_group(name)).map(|name| name.to_string()).collect()
}

/// Whether `text` has the marker in any letter case, as hexadecimal digits, or as a list of its bytes.
fn has_marker(text: &str, marker: &str) -> bool {
    let hexadecimal: String = marker.bytes().map(|byte| format!("{byte:02x}")).collect();
    let numbers = Vec::from_iter(marker.bytes().map(|byte| byte.to_string())).join(", ");
    let text = text.to_lowercase();
    [marker.to_lowercase(), hexadecimal, numbers].iter().any(|form| text.contains(form))
}

/// The leaks so far. The test reports them together.
#[derive(Default)]
struct Leaks(Vec<String>);

impl Leaks {
    fn search(&mut self, source: &str, text: &str, markers: &[&str]) {
        let leak = text.lines().find(|line| markers.iter().any(|marker| has_marker(line, marker)));
        self.0.extend(leak.map(|line| format!("{source}\n    {line:.400}")));
    }

    #[track_caller]
    fn assert_none(self) {
        assert!(self.0.is_empty(), "nobody has asked for these secrets:\n{}", self.0.join("\n"));
    }
}
