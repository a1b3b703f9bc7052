//! Arguments that a person or a script means in another way than a plain parser reads them.

use crate::common::site::Site;

fn one_node() -> Site {
    Site::prepare(1).start(&[])
}

#[test]
fn only_a_plain_option_asks_for_help() {
    let site = one_node();
    for words in ["put k '-h db.example -p 5432'", "put k -hunter2", "put help -hx", "get -eh k", "add k -h1"] {
        let message = site.expect(&format!("raftkv {words}"), 2, "only a plain -h or --help asks for help");
        assert!(!message.contains("unter2"), "{message}");
    }
    for words in ["put -h", "put k -h", "put --help", "help put"] {
        site.expect(&format!("raftkv {words}"), 0, "Stores a value under a key");
    }
    assert_eq!(site.succeed("raftkv put -- k -hunter2; raftkv get k"), "OK\n-hunter2\n");
}

#[test]
fn a_guessed_subcommand_of_backup_makes_no_backup() {
    let site = one_node();
    for word in ["status", "list", "show", "verify", "restore", "help", "Status", "ls", "prune", "list-all"] {
        for further in ["", "--force", "monday.backup"] {
            site.expect(&format!("raftkv backup {word} {further}"), 2, &format!("use ./{word}"));
        }
        assert!(!site.path(word).exists(), "{word}");
    }
    site.expect("raftkv backup ./status && raftkv verify status", 0, "intact");
    site.succeed("raftkv backup ls.backup; raftkv backup backup-2026-12-24");
}

#[test]
fn key_and_exact_name_one_key_in_each_command() {
    let site = one_node();
    site.succeed("raftkv put first 1; raftkv put app/mode2 b; raftkv put app/mode a");
    for option in ["--key", "--exact"] {
        for command in ["watch --from 1 --limit 1", "diff --from 1", "revert --to 1 --dry-run"] {
            let output = site.expect(&format!("raftkv {command} {option} app/mode"), 0, "app/mode");
            assert!(!output.contains("mode2"), "{command} {option}: {output}");
            site.expect(&format!("raftkv {command} {option} --prefix app/mode"), 2, "cannot be used with");
        }
    }
}

#[test]
fn a_command_whose_argument_is_a_prefix_accepts_the_option_prefix() {
    let site = one_node();
    site.succeed("raftkv put first 1; raftkv put other 1; raftkv put app/mode a");
    for command in ["list", "export", "watch --from 1 --limit 1", "diff --from 1", "revert --to 1 --dry-run"] {
        let output = site.expect(&format!("raftkv {command} --prefix app/"), 0, "app/mode");
        assert_eq!(output, site.expect(&format!("raftkv {command} app/"), 0, "app/mode"));
    }
    site.succeed("raftkv quota set --prefix app/ --keys 5 && raftkv quota change --prefix app/ --keys 7");
    site.expect("raftkv quota list", 0, "app/");
    assert!(!site.succeed("raftkv quota remove --prefix app/ && raftkv quota list").contains("app/"));
    site.expect("raftkv redis prefix --prefix app/ && raftkv redis prefix", 0, "app/");
}
