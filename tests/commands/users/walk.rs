//! The steps of the manual's page `security`, and the ways to log in.

use serde_json::{Value, json};

use super::*;

#[test]
fn the_manual_takes_a_cluster_from_open_to_protected() {
    let cluster = Processes::start(3);
    let (anonymous, root) = (Shell::anonymous(&cluster), Shell::for_user(&cluster, "root"));
    let (ada, shop) = (Shell::for_user(&cluster, "ada"), Shell::for_user(&cluster, "shop"));
    assert!(anonymous.succeed("auth status").contains("is off"));
    anonymous.fail("auth enable", 1, "raftkv user add root --role root");
    anonymous.add_user("root --role root");
    anonymous.succeed("role add billing");
    anonymous.succeed("role grant billing readwrite --prefix invoices/");
    anonymous.succeed("role grant billing read --from prices/a --before prices/n");
    anonymous.add_user("ada --role billing");
    anonymous.add_user("shop --home shop/");
    anonymous.succeed("quota set shop/ --bytes 100MiB --keys 2");
    anonymous.succeed("user add prometheus --role monitor --no-password");
    let token = anonymous.succeed("user token add prometheus scraper");
    let token_file = file(&cluster, "token", &token);

    anonymous.succeed("auth enable --trial");
    anonymous.succeed("put other 1");
    root.succeed("auth enable");
    await_on(&cluster);
    assert_eq!(anonymous.succeed("auth status --json"), "{\"mode\":\"on\"}\n");
    anonymous.fail("get other", 1, "--user NAME");
    anonymous.fail("status --wait", 1, "login_required");

    ada.succeed("put invoices/7 paid");
    ada.fail("put prices/b 1", 1, "permission_denied");
    ada.fail("user list", 1, "role root");
    assert!(ada.succeed("auth check ada read prices/b").contains("billing"));
    root.fail("auth check ada write prices/b", 6, "lack the right write");
    shop.succeed("put a 1");
    shop.succeed("put b 2");
    shop.fail("put c 3", 1, "quota_exceeded");
    assert_eq!(shop.succeed("export").trim(), "PUT a 1\nPUT b 2");
    assert_eq!(root.succeed("list shop/"), "shop/a\nshop/b\n");
    shop.fail(&format!("backup {}", path(&cluster, "refused")), 1, "role backup");

    let object = |line: &str| serde_json::from_str::<Value>(&root.succeed(line)).unwrap();
    assert_eq!(object("user show shop --json")["roles"], json!(["home"]));
    assert_eq!(object("quota list --json")["quotas"][0]["keys"], 2);
    assert!(root.succeed("role list").contains("the keys with the prefix \"invoices/\""));
    assert!(root.succeed("user list").contains("scraper"));

    let status = ada.run("status --json", "");
    assert!(status.status.success() && text(&status.stderr).contains("role monitor"), "{}", said(&status));
    assert_eq!(serde_json::from_slice::<Value>(&status.stdout).unwrap()["nodes"][0]["digest"], Value::Null);
    assert!(anonymous.succeed(&format!("status --token-file {token_file}")).contains("DISK FREE"));

    root.succeed("user token remove prometheus scraper");
    Shell::anonymous(&cluster).with("RAFTKV_TOKEN", &token).fail("get a", 1, "login_failed");
    root.succeed("role revoke billing --prefix invoices/");
    ada.fail("get invoices/7", 1, "permission_denied");
    root.succeed("user set shop --home other/ --rate 1000");
    assert_eq!(shop.succeed("list"), "");
    root.succeed("user remove ada");
    ada.fail("get prices/b", 1, "login_failed");
    root.succeed("auth disable");
    let status = serde_json::from_str::<Value>(&shop.succeed("status --json")).unwrap();
    assert_ne!(status["nodes"][0]["digest"], "0000000000000000");
}

#[test]
fn a_password_file_is_read_as_editors_save_it() {
    let cluster = Processes::start(1);
    protect(&cluster);
    let anonymous = Shell::anonymous(&cluster);
    let password = password_of("root");
    let wide: Vec<u8> = format!("\u{feff}{password}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [password.clone().into_bytes(), format!("\u{feff}{password}\r\n").into_bytes(), wide] {
        anonymous.succeed(&format!("get a --user root --password-file {}", file(&cluster, "password", content)));
    }
}

#[test]
fn a_script_changes_its_user_and_runs_nothing_after_a_failed_login() {
    let cluster = Processes::start(1);
    let root = protect(&cluster);
    let [as_shop, as_root] = ["shop", "root"].map(|user| format!("LOGIN {user} {}", password_of(user)));
    let script = format!("{as_shop}\nPUT a 1\nGET a\n{as_root}\nGET a\nGET shop/a\nLOGIN shop {MARK}\nPUT b 2\n");
    let output = Shell::anonymous(&cluster).run("client", &script);
    let answers: Vec<_> = text(&output.stdout).lines().map(|line| line.split(" the ").next().unwrap()).collect();
    assert_eq!(answers, ["OK", "OK", "1", "OK", "(nil)", "1", "ERR login_failed", "ERR login_failed"]);
    assert_eq!(root.succeed("list"), "shop/a\n");
}

#[test]
fn a_token_file_comes_before_the_user_in_a_variable() {
    let cluster = Processes::start(1);
    let root = protect(&cluster);
    let token_file = file(&cluster, "token", root.succeed("user token add shop web"));
    root.succeed(&format!("put a 1 --token-file {token_file}"));
    assert_eq!(root.succeed("list"), "shop/a\n");
    root.fail(&format!("get a --user root --token-file {token_file}"), 1, "login_failed");
}

#[test]
fn each_command_refuses_an_anonymous_client_in_the_same_words() {
    let cluster = Processes::start(1);
    protect(&cluster);
    let refusal = |line: &str| text(&Shell::anonymous(&cluster).run(line, "").stderr).to_string();
    let of_get = refusal("get k");
    assert!(of_get.contains("login_required: ") && of_get.contains("log in") && !of_get.contains("status"), "{of_get}");
    assert_eq!(refusal("export"), of_get);
    assert_eq!(refusal(&format!("backup {}", path(&cluster, "refused"))), of_get);
}
