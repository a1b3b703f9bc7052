//! The notices that the packages carry. `tools/release/check licenses` also compares their texts with the crates' sources.

use std::process::Command;

use crate::common::{has_python_with_toml, skip};

#[test]
fn each_linked_crate_has_a_fit_licence_and_a_notice() {
    if !has_python_with_toml() {
        return skip("it needs Python 3.11");
    }
    let output =
        Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tools/release/licenses")).arg("check").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
