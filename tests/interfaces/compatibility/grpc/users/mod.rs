//! Users in etcd's interface. This file prepares clusters with authentication.

mod homes;
mod logins;
mod methods;
mod paths;
mod plain_text;

use raftkv::api::Outcome;
use raftkv::base::access::{AccessChange, AccessMode, Credentials, NewUser, Permission, Rule, Secret};
use raftkv::base::{Instruction, InstructionResult, KeyRange};
use raftkv::client::Client;
use raftkv_auth::secrets::hash_password;

use super::client::{CallEnd, ended};
use super::*;

const AUTHENTICATE: &str = "/etcdserverpb.Auth/Authenticate";
const PASSWORD: &str = "test";

fn denied() -> CallEnd {
    ended(7, "etcdserver: permission denied")
}

fn invalid_token() -> CallEnd {
    ended(16, "etcdserver: invalid auth token")
}

fn credentials_of(user: &str) -> AuthenticateRequest {
    AuthenticateRequest { name: user.into(), password: PASSWORD.into() }
}

struct Guarded {
    site: Site,
    root: Client,
}

impl Guarded {
    fn start(nodes: usize, mode: AccessMode) -> Guarded {
        Guarded::on(Site::prepare(nodes).start(LONG_TIMEOUT), mode)
    }

    fn on(site: Site, mode: AccessMode) -> Guarded {
        let mut guarded = Guarded { root: site.cluster.client(), site };
        guarded.add_user(NewUser { name: "root".into(), roles: vec!["root".into()], ..NewUser::default() });
        guarded.change(AccessChange::SetMode(mode));
        guarded.root.set_credentials(Credentials::password("root", PASSWORD));
        guarded
    }

    #[track_caller]
    fn change(&mut self, change: AccessChange) {
        let Outcome::Routine(result) = self.root.call(&Instruction::from(change).into()).unwrap() else { panic!() };
        assert!(!matches!(result.returned, InstructionResult::Access(_)), "{result:?}");
    }

    /// Its hash has the lowest cost.
    fn add_user(&mut self, user: NewUser) {
        let password = Some(hash_password(&Secret::new(PASSWORD), 4, [0; 16]));
        self.change(AccessChange::AddUser(NewUser { password, ..user }));
    }

    /// Adds a user, and a role of the same name with rules for these prefixes.
    fn add_with_rules(&mut self, name: &str, rules: &[(Permission, &str)]) {
        self.change(AccessChange::AddRole { role: name.into() });
        for &(permission, prefix) in rules {
            let rule = Rule { permission, range: KeyRange::prefix(prefix) };
            self.change(AccessChange::AddRule { role: name.into(), rule });
        }
        self.add_user(NewUser { name: name.into(), roles: vec![name.into()], ..NewUser::default() });
    }

    fn anonymous(&self, node: usize) -> GrpcClient {
        GrpcClient::to(&self.site.http(node))
    }

    fn log_in(&self, user: &str, node: usize) -> GrpcClient {
        let mut client = self.anonymous(node);
        client.token = Some(client.call::<AuthenticateResponse>(AUTHENTICATE, &credentials_of(user)).token);
        client
    }

    fn leader_and_follower(&mut self) -> [usize; 2] {
        let leads = |node: &usize| {
            let status: StatusResponse = self.log_in("root", *node).call("/etcdserverpb.Maintenance/Status", &());
            status.leader == *node as u64
        };
        let leader = (1..=3).find(leads).unwrap_or(1);
        [leader, leader % 3 + 1]
    }
}
