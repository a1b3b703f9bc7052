//! Commands that replace a setting which they don't name.

use super::{Shell, said};
use crate::common::commands::text;
use crate::common::terminal::Terminal;
use crate::common::{Processes, RAFTKV};

#[track_caller]
fn warning(shell: &Shell, line: &str) -> String {
    let output = shell.run(line, "");
    assert_eq!(text(&output.stdout), "OK\n", "{line}: {}", said(&output));
    text(&output.stderr).to_string()
}

#[test]
fn a_command_names_the_setting_that_it_drops_and_a_quota_can_change_one_bound() {
    let cluster = Processes::start(1);
    let shell = &Shell::anonymous(&cluster);
    let bounds = || {
        let table = shell.succeed("quota list");
        let cells: Vec<&str> = table.lines().last().unwrap().split_whitespace().collect();
        format!("{} {}", cells[2], cells[4])
    };
    shell.fail("quota change shop/ --keys 5", 1, "raftkv quota set");
    assert_eq!(warning(shell, "quota set shop/ --keys 10"), "");
    assert!(warning(shell, "quota set shop/ --bytes 2KiB").ends_with("raftkv quota change shop/ --keys 10\n"));
    assert_eq!(bounds(), "2048 -");
    assert_eq!(warning(shell, "quota change shop/ --keys 10"), "");
    assert_eq!(bounds(), "2048 10");
    assert_eq!(warning(shell, "quota change shop/ --no-bytes"), "");
    shell.fail("quota change shop/ --no-keys", 1, "raftkv quota remove shop/");
    assert_eq!(bounds(), "- 10");

    shell.succeed("put --ttl 30d k v");
    let on_terminal = |words: &str| {
        let line = format!("{RAFTKV} {words} --timeout-ms 60000 --server {}", cluster.address(1));
        Terminal::run(&line, cluster.directory.path())
    };
    on_terminal("put k w").expect("the key is permanent now; its TTL had ");
    shell.succeed("quota change shop/ --bytes 1536");
    on_terminal("quota list").expect("1.5 KiB");
}
