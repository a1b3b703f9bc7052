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
    for word in ["status", "list", "show", "verify", "restore", "help", "Status"] {
        for further in ["", "--force", "monday.backup"] {
            site.expect(&format!("raftkv backup {word} {further}"), 2, &format!("use ./{word}"));
        }
        assert!(!site.path(word).exists(), "{word}");
    }
    site.expect("raftkv backup ./status && raftkv verify status", 0, "intact");
}
