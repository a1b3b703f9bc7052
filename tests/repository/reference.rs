//! Checks that the manual's page `reference`, and the full reference of the site, match the help.

use raftkv::cli::{full_reference, short_reference_page};

use crate::generated_code::assert_checked_in;

#[test]
fn the_reference_matches_the_help() {
    assert_checked_in("src/manual/reference.md", short_reference_page().as_bytes());
}

/// With this copy, `tools/site` needs no build of the program.
#[test]
fn the_full_reference_of_the_site_matches_the_help() {
    assert_checked_in("tools/src/site/reference.md", full_reference().as_bytes());
}

#[test]
fn each_heading_of_the_short_reference_is_in_the_full_one() {
    let full = full_reference();
    for heading in short_reference_page().lines().filter(|line| line.starts_with('#')) {
        assert!(full.lines().any(|line| line == heading), "{heading}");
    }
}
