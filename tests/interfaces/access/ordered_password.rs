//! Nodes whose options demand logins, while their state does not.

use raftkv::api::{Credentials, ErrorCode, Request};

use super::guarded::{Link, PASSWORD, get, put};
use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::{eventually, require};
use crate::compatibility::grpc::client::{GrpcClient, await_port};
use crate::compatibility::resp::Redis;
use crate::compatibility::rest::Gateway;

const UNAVAILABLE: u32 = 14;

/// Gives `node` the password from its next start on, in a file as Windows saves it.
fn order_password(site: &mut Site, node: usize) {
    let file = site.path("root.txt");
    std::fs::write(&file, format!("\u{feff}{PASSWORD}\r\n")).unwrap();
    site.cluster.add_options(node, &["--root-password-file", file.to_str().unwrap()]);
}

fn as_root(command: &str) -> String {
    format!("raftkv {command} --user root --password-file root.txt --timeout-ms 60000")
}

/// Node 1 must serve nobody in any protocol, and must show neither the key `k` nor its own status.
fn assert_closed(site: &Site) {
    let (address, http) = (site.cluster.address(1), site.http(1));
    let mut link = Link::to(&address, None);
    for request in [get("k"), put("k", "new"), Request::Status, Request::Report, Request::Latency, Request::Members] {
        assert_eq!(link.ask(&request).unwrap_err().code, ErrorCode::NoLeader, "{request:?}");
    }
    assert!(link.log_in(Credentials::password("root", "wrong")).is_err());
    for line in ["GET k", "PUT k new", "STATUS"] {
        let answer = netcat(&site.cluster, 1).say(line).line();
        assert!(answer.contains("no_leader"), "{line}: {answer}");
    }
    for command in
        ["GET k", "SET k new", "PING", "INFO", "SUBSCRIBE c", "PUBLISH c m", "CLIENT LIST", "AUTH root wrong"]
    {
        Redis::to(&address).expect(command, "-");
    }
    for path in
        ["v1/kv/k", "v1/keys", "v1/watch?from=1", "v1/folder", "v1/status", "v1/node?id=1", "v1/activity", "metrics"]
    {
        site.expect(&format!("curl '{http}/{path}'"), 0, "no_leader");
    }
    let calls = [
        r#"kv/range {"key":"aw==","serializable":true}"#,
        r#"kv/put {"key":"aw=="}"#,
        r#"auth/authenticate {"name":"root","password":"wrong"}"#,
        "cluster/member/list {}",
        "maintenance/status {}",
    ];
    // Without this header, a call waits for some time, as it does during an election.
    for call in calls {
        assert_eq!(Gateway::to(&http).code_of(call, "Grpc-Metadata-Hasleader: true\r\n"), UNAVAILABLE, "{call}");
    }
    let mut grpc = GrpcClient::to(&http);
    grpc.metadata.push(("hasleader", "true"));
    assert_eq!(grpc.refusal("/etcdserverpb.Lease/LeaseLeases", &()).0, UNAVAILABLE);
    site.expect("curl -i $HTTP/health", 0, "200 OK");
}

#[test]
fn a_node_with_a_root_password_serves_nobody_until_it_leads_and_turns_authentication_on() {
    require!("curl");
    let mut site = Site::prepare(3).start(&["--request-timeout-ms", "1000"]);
    site.succeed("raftkv put k kept");
    site.cluster.stop(1);
    order_password(&mut site, 1);
    // The long timeouts keep the node from leading.
    site.cluster.add_options(1, &["--election-timeout-min-ms", "50000", "--election-timeout-max-ms", "60000"]);
    site.cluster.spawn(1);
    eventually("the probe passes", || site.shell("curl -f $HTTP/ready").0 == 0);
    assert_closed(&site);

    eventually("the node leads", || {
        site.shell(&format!("raftkv transfer 1 --server {} --timeout-ms 2000", site.cluster.address(2)));
        site.cluster.log(2).contains("authentication is on")
    });
    site.expect(&as_root("get k"), 0, "kept");
    site.expect("raftkv get k", 1, "login_required");
}

#[test]
fn a_root_password_holds_on_a_new_directory_and_after_a_restore() {
    let mut site = Site::prepare(1).start(&[]);
    site.succeed("raftkv put k kept; raftkv backup open.backup");
    order_password(&mut site, 1);
    for fill in ["true", "raftkv restore open.backup --data-dir node1 --address $NODE"] {
        site.cluster.stop(1);
        site.succeed(&format!("rm -r node1; {fill}"));
        site.cluster.spawn(1);
        await_port(&site.cluster.address(1));
        eventually("authentication is on", || {
            let refusal = Link::to(&site.cluster.address(1), None).ask(&put("k", "new")).unwrap_err();
            refusal.code == ErrorCode::LoginRequired
        });
        site.succeed(&as_root("put other v"));
    }
    site.expect(&as_root("get k"), 0, "kept");

    for command in ["auth disable", "auth enable --trial"] {
        site.expect(
            &as_root(command),
            1,
            "authentication stays on, because node 1 has the option --root-password-file",
        );
    }
    site.expect("raftkv auth disable", 1, "login_required");
    let shown = site.succeed(&format!(
        "{}; tar xOzf support.tar.gz; raftkv config check --id 1 --root-password-file root.txt",
        as_root("support support.tar.gz")
    ));
    assert!(shown.contains("demands authentication") && !(shown + &site.cluster.log(1)).contains(PASSWORD));
}

#[test]
fn an_empty_member_shows_its_status_only_to_root_if_its_options_demand_logins() {
    require!("curl");
    for has_password in [false, true] {
        let mut site = Site::prepare(3).secured();
        site.succeed("raftkv certs add-user certs root");
        site.cluster.add_options(1, &["--tls-mode", "login"]);
        if has_password {
            order_password(&mut site, 1);
        }
        site.cluster.spawn(1);
        let curl =
            |options: &str, path: &str| format!("curl --cacert certs/root/ca.pem {options} https://$HTTP/{path}");
        eventually("the probe passes", || site.shell(&curl("-f", "health")).0 == 0);
        site.expect(&curl("", "v1/status"), 0, "use root's certificate");
        site.expect(&curl("--cert certs/root/cert.pem --key certs/root/key.pem", "v1/status"), 0, "\"role\"");
        let mut client = site.cluster.client();
        let refusal = client.status(&site.cluster.address(1)).unwrap_err();
        assert!(refusal.is(ErrorCode::NoLeader), "{refusal:?}");
        site.cluster.certificates = Some(site.certificates("certs/root"));
        client = site.cluster.client();
        client.status(&site.cluster.address(1)).unwrap();
    }
}
