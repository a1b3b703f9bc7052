//! The latest lines of this process's log, for a support archive.
//!
//! The logger of the program `raftkv` adds each line that it writes, except for those at the level trace. A program that embeds
//! nodes has its own logger, and its list stays empty. No line of the log contains a key or a value;
//! `tests/commands/secrets` checks this.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// Reached: the list forgets the oldest line.
pub const LINES_MAX: usize = 1000;
/// Reached: the end of the line is left out.
const LINE_BYTES_MAX: usize = 2000;

/// The log belongs to the whole process, and so does this list.
pub static LATEST_LINES: LatestLines = LatestLines::new();

pub struct LatestLines(Mutex<VecDeque<String>>);

impl LatestLines {
    const fn new() -> LatestLines {
        LatestLines(Mutex::new(VecDeque::new()))
    }

    pub fn add(&self, mut line: String) {
        if line.len() > LINE_BYTES_MAX {
            line.truncate(line.floor_char_boundary(LINE_BYTES_MAX));
            line.push_str(" ...");
            line.shrink_to_fit();
        }
        let mut lines = self.0.lock();
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(line);
    }

    /// All lines in the order in which they were added.
    pub fn copy(&self) -> Vec<String> {
        self.0.lock().iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_lines_are_kept_in_their_order() {
        let lines = LatestLines::new();
        assert_eq!(lines.copy(), [""; 0]);
        (0..LINES_MAX + 5).for_each(|number| lines.add(number.to_string()));
        let expected: Vec<String> = (5..LINES_MAX + 5).map(|number| number.to_string()).collect();
        assert_eq!(lines.copy(), expected);
    }

    #[test]
    fn a_long_line_is_cut_between_two_characters() {
        let lines = LatestLines::new();
        lines.add("x".repeat(LINE_BYTES_MAX));
        lines.add(format!("x{}", "ä".repeat(LINE_BYTES_MAX)));
        let [whole, cut] = &lines.copy()[..] else { panic!("not two lines") };
        assert_eq!(whole.len(), LINE_BYTES_MAX);
        assert_eq!(*cut, format!("x{} ...", "ä".repeat((LINE_BYTES_MAX - 1) / 2)));
    }
}
