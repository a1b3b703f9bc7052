//! `history`, `diff` and `revert` in the name of users.

use super::{Shell, path, protect};
use crate::common::Processes;

#[test]
fn the_history_names_users_and_a_revert_stays_within_a_home_and_its_rights() {
    let cluster = Processes::start(1);
    let (root, shop) = (protect(&cluster), Shell::for_user(&cluster, "shop"));
    let (plan, backup) = (path(&cluster, "plan"), path(&cluster, "backup"));
    shop.succeed("put cart full");
    root.succeed("put cart outside");
    root.succeed(&format!("backup {backup}"));
    root.succeed("delete shop/cart");
    let history = shop.succeed("history cart");
    let changes: Vec<&str> = history.lines().skip(1).map(|line| &line[41..]).collect();
    assert_eq!(changes, ["root  DELETE", "shop  PUT full"]);
    assert_eq!(shop.succeed("diff  --from 2"), "- cart full\n");
    assert_eq!(shop.succeed(&format!("diff  --from-backup {backup}")), "- cart full\n");

    root.succeed("role add reader");
    root.succeed("role grant reader read --prefix shop/");
    root.add_user("reader --role reader");
    let reader = Shell::for_user(&cluster, "reader");
    reader.fail("history cart", 1, "permission_denied");
    reader.fail("diff  --from 2", 1, "permission_denied");
    reader.fail(&format!("revert shop/ --to 2 --yes --plan {plan}"), 1, "permission_denied");
    shop.fail(&format!("revert --resume {plan}"), 1, "another home");
    root.succeed(&format!("revert --resume {plan}"));

    root.succeed("delete shop/cart");
    root.succeed("delete cart");
    shop.succeed(&format!("revert  --to 2 --yes --plan {plan}"));
    assert_eq!(root.succeed("export").trim(), "PUT shop/cart full");
}
