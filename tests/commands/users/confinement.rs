//! Homes that change, and homes and prefixes without a separator, which an older version has stored.

use raftkv::api::{Instruction, Request};
use raftkv::base::access::{AccessChange, NewUser};

use super::Shell;
use crate::common::Processes;
use crate::common::site::Site;
use crate::common::talk::Running;

#[test]
fn an_existing_prefix_without_a_separator_stays_usable() {
    let cluster = Processes::start(1);
    let shell = Shell::anonymous(&cluster);
    shell.succeed("put k v");
    let shop = NewUser { name: "shop".into(), home: "shop".into(), ..NewUser::default() };
    let mut client = cluster.client();
    for change in [AccessChange::AddUser(shop), AccessChange::SetRedisPrefix("app".into())] {
        client.call(&Request::from(Instruction::from(change))).unwrap();
    }
    shell.succeed("user add shop --home shop --no-password --if-absent");
    shell.succeed("user set shop --home shop");
    shell.succeed("user add second --home shop --no-password");
    shell.succeed("redis prefix app");
    shell.fail("user set second --home sho", 2, "end it with a separator");
}

#[test]
fn a_command_with_only_a_certificate_does_not_follow_its_user_into_another_home() {
    let site = Site::prepare(1).secured().start(&[]);
    let operate = |line: &str| site.succeed(&format!("raftkv {line} --certs certs/client --timeout-ms 60000"));
    site.succeed("raftkv certs add-user certs ada");
    operate("user add ada --no-password --home old/");
    let start = |words: &str| Running::start_line(&site.cluster, &format!("raftkv {words} --certs certs/ada"));
    let (mut script, mut watch) = (start("client"), start("watch k --from 1"));
    script.talk.say("PUT k 1").hear("OK");
    watch.talk.hear_line_with("PUT k 1");

    operate("user set ada --home new/");
    watch.talk.hear_line_with("the user's home has changed");
    assert_eq!(watch.end().0, Some(1));
    for line in ["GET k", "PUT k 2"] {
        script.talk.say(line).hear_line_with("the user's home has changed");
    }
    assert_eq!(operate("list"), "old/k\n");
}
