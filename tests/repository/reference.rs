//! Checks that the manual's page `reference` matches the help.

use crate::generated_code::assert_checked_in;

#[test]
fn the_reference_matches_the_help() {
    assert_checked_in("src/manual/reference.md", raftkv::cli::reference_page().as_bytes());
}
