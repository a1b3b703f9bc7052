//! Advises a person after the delete of a prefix or range.

use raftkv_api::{ActionResult, Outcome};
use raftkv_base::Revision;
use raftkv_base::words::shell_word;

use crate::arguments::pasted::warn_about_pattern;
use crate::output::complain;
use crate::output::readable::Style;

/// From this number of keys on, a terminal shows the way back.
const LARGE_KEYS_MIN: u64 = 100;

#[derive(Clone, Copy)]
pub struct DeletedRange {
    count: u64,
    revision: Revision,
}

impl DeletedRange {
    pub fn of(outcome: &Outcome) -> Option<DeletedRange> {
        match (outcome, outcome.only_result()?) {
            (Outcome::Transaction(result), ActionResult::DeletedRange { count }) => {
                Some(DeletedRange { count: *count, revision: result.revision })
            }
            _ => None,
        }
    }

    /// `prefix` is `None` for a range between two keys.
    pub fn advise(self, prefix: Option<&[u8]>) {
        if let Some(prefix) = prefix
            && self.count == 0
        {
            warn_about_pattern(prefix);
        }
        if self.count >= LARGE_KEYS_MIN && Style::of_stderr() == Style::Terminal {
            complain(&self.way_back(prefix));
        }
    }

    fn way_back(self, prefix: Option<&[u8]>) -> String {
        let before = self.revision.0 - 1;
        let undo = match prefix.and_then(|prefix| str::from_utf8(prefix).ok()) {
            Some(prefix) => {
                format!(
                    "to undo this, run raftkv revert {} --to {before} with the same --server and login",
                    shell_word(prefix)
                )
            }
            None => format!("raftkv revert can bring these keys back from revision {before}"),
        };
        format!(
            "{undo}. If the old values exceed the history limit, they are gone within a minute; see raftkv manual undo"
        )
    }
}
