//! Homes and prefixes without a separator, which an older version has stored.

use raftkv::api::{Instruction, Request};
use raftkv::base::access::{AccessChange, NewUser};

use super::Shell;
use crate::common::Processes;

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
