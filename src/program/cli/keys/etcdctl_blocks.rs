//! Notices a transaction in the layout of `etcdctl txn`. There, empty lines separate the comparisons, the operations for success and
//! those for failure. raftkv ignores empty lines, and would run both branches. So `raftkv txn` refuses such a text.

use raftkv_api::{Error, ErrorCode};

const SEPARATE_BLOCKS: &str = "nothing was done, because an empty line may be meant to begin another branch, as in etcdctl txn; write \
    ELSE before the operations for failure, or remove the empty lines";

/// Advice for a line that is a comparison of etcdctl.
pub fn about_comparison(line: &[u8]) -> Option<&'static str> {
    raftkv_wire::is_etcdctl_comparison(line).then_some(
        "this is a comparison of etcdctl txn; write conditions such as IF VALUE \"1\" key, and ELSE before the operations for \
         failure: see raftkv txn --help",
    )
}

/// In etcdctl, the operations for failure follow this many empty lines.
const EMPTY_LINES_BEFORE_FAILURE: usize = 2;

#[derive(Debug, Default)]
pub struct EtcdctlBlocks {
    empty_lines: usize,
    /// The value of `empty_lines` at the first operation.
    first_block: Option<usize>,
    has_later_block: bool,
    /// A line shows that the author knows raftkv's layout.
    has_own_layout: bool,
}

impl EtcdctlBlocks {
    pub fn take(&mut self, line: &[u8]) {
        let mut words = raftkv_wire::without_mark(line).trim_ascii().split(|byte| *byte == b' ');
        match words.next().unwrap_or_default().to_ascii_uppercase().as_slice() {
            b"" => self.empty_lines += 1,
            b"TXN" | b"ELSE" => self.has_own_layout = true,
            b"IF" | b"COMMIT" | b"ABORT" => {}
            _ => {
                let first_block = *self.first_block.get_or_insert(self.empty_lines);
                self.has_later_block |=
                    self.empty_lines > first_block || self.empty_lines >= EMPTY_LINES_BEFORE_FAILURE;
            }
        }
    }

    /// Call this after the last line.
    pub fn check(&self) -> Result<(), Error> {
        if self.are_separate() { Err(Error::new(ErrorCode::BadArguments, SEPARATE_BLOCKS)) } else { Ok(()) }
    }

    /// Whether etcdctl would not run all operations together.
    fn are_separate(&self) -> bool {
        self.has_later_block && !self.has_own_layout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn are_separate(text: &str) -> bool {
        let mut blocks = EtcdctlBlocks::default();
        text.lines().for_each(|line| blocks.take(line.as_bytes()));
        blocks.are_separate()
    }

    #[test]
    fn only_operations_that_etcdctl_would_separate_are_noticed() {
        for text in
            ["\nput a 1\n\nput a 2\n\n", "\n\nput a 2\n", "IF ABSENT a\n\nput a 1\n \nget a", "put a 1\n\nput b 2"]
        {
            assert!(are_separate(text), "{text:?}");
        }
        for text in [
            "PUT a 1\nPUT b 2\n\n\n",
            "\nput a 1\nput b 2\n\n\n",
            "IF ABSENT a\n\nPUT a 1\n\nELSE\n\nGET a",
            "TXN\nPUT a 1\n\nPUT b 2\nCOMMIT",
        ] {
            assert!(!are_separate(text), "{text:?}");
        }
    }
}
