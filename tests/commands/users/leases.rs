//! `raftkv lease list`.

use serde_json::{Value, json};

use super::{Shell, protect, said};
use crate::common::Processes;
use crate::common::commands::text;

fn listed(shell: &Shell) -> Vec<Value> {
    shell.succeed("lease list --json").lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn root_lists_all_leases_over_several_pages_and_another_user_only_its_own() {
    let cluster = Processes::start_with(1, &["--request-timeout-ms", "60000"]);
    assert_eq!(Shell::anonymous(&cluster).succeed("lease list"), "");
    let granted = Shell::anonymous(&cluster).run("client", &"LEASE GRANT 1h\n".repeat(2000));
    assert!(granted.status.success(), "{}", said(&granted));
    let (root, shop) = (protect(&cluster), Shell::for_user(&cluster, "shop"));
    let own = shop.succeed("lease grant 2h").trim().to_string();
    shop.succeed(&format!("put --lease {own} cart 1"));

    let all = listed(&root);
    let ids = all.iter().map(|lease| lease["lease"].as_str().unwrap());
    assert!(ids.eq(text(&granted.stdout).lines().chain([own.as_str()])));
    assert_eq!([&all[0]["owner"], &all[2000]["owner"]], [&Value::Null, &json!("shop")]);

    let of_shop = listed(&shop);
    let left_ms = of_shop[0]["left_ms"].as_u64().unwrap();
    assert!((3_600_000..=7_200_000).contains(&left_ms), "{left_ms}");
    assert_eq!(of_shop, [json!({ "lease": own, "ttl_ms": 7_200_000, "left_ms": left_ms, "keys": 1, "owner": "shop" })]);
    let table = root.succeed("lease list");
    let last: Vec<&str> = table.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(
        (table.lines().count(), &last[..2], &last[3..]),
        (2002, &[own.as_str(), "7200000ms"][..], &["1", "shop"][..])
    );
    Shell::anonymous(&cluster).fail("lease list", 1, "login_required");
}
