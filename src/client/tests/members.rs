//! Clients that outlive the members of their cluster.

use super::*;
use crate::retry::Failure;

/// Has the lineage of [`CLUSTER`].
const SUCCESSOR: &str = "test 000000020000000a0000000000000002";
const UNRELATED: &str = "test 000000030000000b0000000000000003";

fn server(number: u32) -> Server {
    Server::start(number, |_, request| if request.is_write() { put_done() } else { absent() })
}

/// Makes `members` a cluster at this log index. The first member leads.
fn form(members: &[&Server], applied: u64) {
    for member in members {
        member.set_leader(members[0].as_leader());
        let mut state = member.state.lock().unwrap();
        state.applied = applied;
        state.peers.clear();
        drop(state);
        for peer in members.iter().filter(|peer| peer.id != member.id) {
            (*member).clone().knows(peer);
        }
    }
}

impl Server {
    /// The address passes to the only node of another cluster.
    fn pass_to_other_cluster(&self) {
        form(&[self], 1);
        self.state.lock().unwrap().cluster = Some(UNRELATED);
        self.hang_up();
    }

    fn pass_to_restored_cluster(&self) {
        self.state.lock().unwrap().restores += 1;
        self.pass_to_other_cluster();
        self.state.lock().unwrap().cluster = Some(SUCCESSOR);
    }

    fn go_down(&self) {
        self.state.lock().unwrap().is_down = true;
        self.hang_up();
    }
}

/// Makes one attempt at each address, with plenty of time.
fn connect_once(client: &mut Client) -> Result<(), Failure> {
    client.node = None;
    client.ensure_connected(Deadline::until(Instant::now() + Duration::from_secs(60)))
}

/// Replaces the older of two members `count` times, while `client` works. Returns all servers.
fn replace_members(first: [Server; 2], count: u32, client: &mut Client) -> Vec<Server> {
    let mut servers = Vec::from(first);
    for number in 3..3 + count {
        servers.push(server(number));
        let [.., old, new] = &servers[..] else { unreachable!() };
        form(&[new, old], number.into());
        // The first answer names the new leader, and the second request moves there.
        (0..2).for_each(|_| _ = client.get("k").unwrap());
    }
    servers
}

fn pair() -> [Server; 2] {
    let servers = [1, 2].map(server);
    form(&[&servers[1], &servers[0]], 1);
    servers
}

#[test]
fn the_learned_addresses_follow_the_members_and_the_callers_retired_address_comes_last() {
    let first = pair();
    let mut client = client(&[&first[0].address], 5000);
    client.connect().unwrap();
    let servers = replace_members(first, 70, &mut client);
    let [given, .., follower, leader] = &Vec::from_iter(servers.iter().map(|server| server.address.as_str()))[..]
    else {
        unreachable!()
    };
    assert_eq!(client.addresses(), [*given, *follower, *leader]);
    client.leave_node();
    assert_eq!(client.addresses.candidates(ReadBy::Leader, Instant::now()), [*follower, *leader, *given]);
}

#[test]
fn a_lagging_node_does_not_replace_newer_members() {
    let [lagging, leader, former] = [1, 2, 3].map(server);
    form(&[&former, &lagging], 1);
    leader.set_leader(leader.as_leader());
    leader.clone().knows(&lagging).state.lock().unwrap().applied = 9;
    let mut client = client(&[&lagging.address], 5000);
    client.addresses.on_member_status(&leader.address, &leader.status());
    client.addresses.on_member_status(&lagging.address, &lagging.status());
    assert!(client.addresses().contains(&leader.address));
}

#[test]
fn an_idle_clone_finds_the_members_that_a_working_one_has_learned() {
    let first = pair();
    let mut idle = client(&[&first[0].address], 5000);
    let mut working = idle.clone();
    working.connect().unwrap();
    let servers = replace_members(first, 4, &mut working);
    servers[..4].iter().for_each(Server::pass_to_other_cluster);
    idle.put("k", "v").unwrap();
    assert_eq!(idle.server().unwrap().0, servers[5].address);
}

#[test]
fn no_request_goes_to_another_cluster_at_a_learned_address() {
    let [given, learned] = pair();
    let mut client = client(&[&given.address], 60_000);
    client.connect().unwrap();
    learned.pass_to_other_cluster();
    given.go_down();
    let Err(Failure::Retry(error)) = connect_once(&mut client) else { panic!("the client must try again") };
    assert!(error.message().contains("belongs to another cluster"), "{error}");
}

#[test]
fn a_restored_cluster_at_a_learned_address_serves_only_when_no_old_member_answers() {
    let [given, learned] = pair();
    let mut client = client(&[&given.address], 60_000);
    client.connect().unwrap();
    learned.pass_to_restored_cluster();
    client.put("k", "v").unwrap();
    assert_eq!([given.asked(), learned.asked()], [1, 0]);
    given.go_down();
    assert!(connect_once(&mut client).is_ok());
    assert_eq!(client.cluster(), Some(SUCCESSOR));
}

#[test]
fn a_client_that_has_started_after_the_loss_of_the_quorum_follows_the_recovery() {
    let [given, learned] = pair();
    given.state.lock().unwrap().leader = None;
    let mut client = client(&[&given.address], 60_000);
    client.connect().unwrap();
    given.go_down();
    learned.pass_to_restored_cluster();
    assert!(connect_once(&mut client).is_ok());
}

#[test]
fn a_cluster_from_an_earlier_restore_does_not_serve_at_a_learned_address() {
    let [given, learned] = pair();
    given.state.lock().unwrap().restores = 2;
    let mut client = client(&[&given.address], 60_000);
    client.connect().unwrap();
    given.go_down();
    learned.pass_to_restored_cluster();
    assert!(connect_once(&mut client).is_err());
}

#[test]
fn a_restored_cluster_does_not_serve_at_the_address_of_a_removed_member() {
    let [given, removed] = pair();
    let lagging_status = given.status();
    form(&[&given], 2);
    let mut client = client(&[&given.address], 60_000);
    client.connect().unwrap();
    client.addresses.on_member_status(&given.address, &lagging_status);
    assert!(client.addresses().contains(&removed.address));
    given.go_down();
    removed.pass_to_restored_cluster();
    assert!(connect_once(&mut client).is_err());
}

#[test]
fn a_restored_cluster_at_the_callers_address_serves_only_when_no_old_member_answers() {
    let [given, learned] = pair();
    let mut client = client(&[&given.address], 60_000);
    client.connect().unwrap();
    given.pass_to_restored_cluster();
    for code in [ErrorCode::Busy, ErrorCode::LoginRequired] {
        learned.clone().refuse_greetings(code);
        assert!(connect_once(&mut client).is_err(), "{code}");
    }
    learned.state.lock().unwrap().refusal = None;
    client.put("k", "v").unwrap();
    assert_eq!([given.asked(), learned.asked()], [0, 1]);

    learned.go_down();
    client.put("k", "v").unwrap();
    assert_eq!([given.asked(), learned.asked()], [1, 1]);
    assert_eq!(client.addresses(), [given.address]);
}

#[test]
fn the_restore_of_an_unrelated_cluster_does_not_serve_at_a_learned_address() {
    let [given, learned] = pair();
    let mut client = client(&[&given.address], 60_000);
    client.connect().unwrap();
    given.go_down();
    learned.pass_to_restored_cluster();
    learned.state.lock().unwrap().cluster = Some(UNRELATED);
    assert!(connect_once(&mut client).is_err());
}

#[test]
fn a_client_refuses_an_unrelated_cluster_at_the_callers_address_and_follows_the_later_restore() {
    let [given, learned] = pair();
    let mut client = client(&[&given.address], 60_000);
    client.connect().unwrap();
    learned.go_down();
    given.pass_to_other_cluster();
    given.state.lock().unwrap().cluster = Some(format!("test {}", Status::UNFORMED).leak());
    assert!(matches!(connect_once(&mut client), Err(Failure::Retry(_))));
    given.pass_to_other_cluster();
    let error = client.put("k", "v").unwrap_err();
    assert!(error.is(ErrorCode::BadArguments) && error.message().contains("restart this program"), "{error}");
    assert_eq!(given.asked(), 0);
    given.pass_to_restored_cluster();
    client.put("k", "v").unwrap();
}

#[test]
fn a_new_node_at_a_learned_address_does_not_make_the_client_forget_its_cluster() {
    let [given, learned] = pair();
    let mut client = client(&[&given.address], 60_000);
    client.connect().unwrap();
    given.go_down();
    learned.pass_to_other_cluster();
    for cluster in [format!("test {}", Status::UNFORMED).leak(), UNRELATED] {
        learned.state.lock().unwrap().cluster = Some(cluster);
        assert!(connect_once(&mut client).is_err(), "{cluster}");
    }
}

#[test]
fn the_refusal_of_one_address_does_not_end_the_call_of_a_client_that_was_accepted_before() {
    let [follower, leader] = pair();
    let mut client = client(&[&follower.address], 5000);
    client.connect().unwrap();
    leader.clone().refuse_greetings(ErrorCode::LoginRequired).hang_up();
    follower.hang_up();
    client.put("k", "v").unwrap();
    follower.refuse_greetings(ErrorCode::LoginRequired).hang_up();
    assert!(client.put("k", "v").unwrap_err().is(ErrorCode::LoginRequired));
}

#[test]
fn the_refusal_of_a_learned_or_retired_address_does_not_turn_an_outage_into_a_refused_login() {
    let first = pair();
    let mut client = client(&[&first[0].address], 60_000);
    client.connect().unwrap();
    let [retired, follower, leader] = &replace_members(first, 1, &mut client)[..] else { unreachable!() };
    for stranger in [retired, follower] {
        stranger.clone().refuse_greetings(ErrorCode::LoginRequired);
    }
    leader.go_down();
    assert!(matches!(connect_once(&mut client), Err(Failure::Retry(Error::Unreachable { .. }))));
}

#[test]
fn a_backup_passes_over_a_single_address_that_refuses_its_login() {
    let follower = server(1).refuse_greetings(ErrorCode::LoginRequired);
    let leader = Server::start(2, |_, _| refused(ErrorCode::NoSnapshot));
    form(&[&leader, &follower], 1);
    assert!(client(&[&leader.address], 60_000).image("").unwrap_err().is(ErrorCode::NoSnapshot));
}

#[test]
fn a_backup_takes_no_image_from_another_cluster_at_a_learned_address() {
    let follower = server(1);
    let leader = Server::start(2, |_, _| refused(ErrorCode::NoSnapshot));
    form(&[&leader, &follower], 1);
    let mut client = client(&[&leader.address], 500);
    client.connect().unwrap();
    follower.pass_to_other_cluster();
    client.image("").unwrap_err();
    assert_eq!(follower.asked(), 0);
}

#[test]
fn a_reader_of_the_log_learns_the_members_from_its_source() {
    let page = api::LogPage {
        cluster: raftkv_base::ClusterId(1),
        entries: Vec::new(),
        applied: LogIndex(1),
        revision: Revision(1),
        digest: 0,
        date_ms: 0,
        is_gone: false,
        after_checksum: None,
    };
    let source = Server::start(1, move |_, _| Act::Answer(Ok(Outcome::Log(Box::new(page.clone())))));
    let [old, new] = [2, 3].map(server);
    form(&[&old, &source], 1);
    let mut reader = LogFollower::new(client(&[&source.address], 60_000));
    reader.poll(None, api::LogPoll::default()).unwrap();
    form(&[&new, &source], 2);
    reader.expire_status();
    reader.poll(None, api::LogPoll::default()).unwrap();
    assert_eq!(reader.client().addresses(), [source.address, new.address]);
}

#[test]
fn a_change_is_repeated_while_the_leader_is_busy_and_its_final_refusal_keeps_the_reason() {
    let refusal = |code| {
        let (error, reason) = (api::Error::new(code, "no phrase"), Some(api::ChangeRefusal::OtherDirectory));
        Outcome::ChangeRefused(Box::new(api::RefusedChange { error, reason }))
    };
    let leader =
        Server::start(1, move |at, _| Act::Answer(Ok(refusal([ErrorCode::Busy, ErrorCode::BadArguments][at]))));
    form(&[&leader], 1);
    let mut client = Client::new(vec![leader.address.clone()], ClientSettings::default());
    let request = Request::ChangeMembersWithReason { change: api::MemberChange::Remove { id: id(2) }, force: false };
    assert_eq!(client.call(&request), Ok(refusal(ErrorCode::BadArguments)));
}

#[test]
fn a_refusal_with_an_unrequested_reason_is_an_error() {
    let refusal = Outcome::ChangeRefused(Box::new(api::RefusedChange::other("no".into())));
    let leader = Server::start(1, move |_, _| Act::Answer(Ok(refusal.clone())));
    form(&[&leader], 1);
    let mut client = Client::new(vec![leader.address.clone()], ClientSettings::default());
    let request = Request::ChangeMembers { change: api::MemberChange::Remove { id: id(2) }, force: false };
    assert_eq!(client.call(&request).unwrap_err().message(), "no");
}
