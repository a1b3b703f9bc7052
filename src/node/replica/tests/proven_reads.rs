//! Reads whose own request proves the lead, and several ReadIndex requests in progress.

use raftkv_base::Members;

use super::*;

fn leader_of_three() -> Rig {
    let mut rig = Rig::with_three_nodes();
    rig.lead();
    rig
}

/// Node 2 sends a ReadIndex request from this data directory.
fn ask_index(rig: &mut Rig, directory: u32, token: u64) -> Effects {
    let body = Body::ReadIndex { token };
    let message = Message { from: node(2), to: node(1), instance: instance(directory), term: Term(2), body };
    rig.on_net(FromNet::Raft { message })
}

fn forward_get(rig: &mut Rig, directory: u32, id: u64) -> Effects {
    let (from, instance, caller) = (node(2), instance(directory), Default::default());
    rig.on_net(FromNet::Forwarded {
        from,
        instance,
        id,
        term: Term(2),
        caller,
        request: get(),
        is_interleaved: false,
        redis_mark: RedisMark::NONE,
    })
}

/// The tokens and the ids of the answered requests.
fn replied(effects: &Effects) -> Vec<u64> {
    let number = |event: &ToNet| match event {
        ToNet::Send { message: Message { body: Body::ReadIndexReply { token, .. }, .. } } => Some(*token),
        ToNet::ForwardReply { id, reply, .. } => reply.result.is_ok().then_some(*id),
        _ => None,
    };
    effects.net.iter().filter_map(number).collect()
}

#[test]
fn a_follower_that_forms_a_quorum_with_the_leader_gets_its_replies_without_a_round() {
    let mut rig = leader_of_three();
    for effects in [ask_index(&mut rig, 2, 7), forward_get(&mut rig, 2, 7)] {
        assert_eq!((replied(&effects), opened_round(&effects)), (vec![7], None));
    }
}

#[test]
fn a_request_from_another_directory_proves_nothing() {
    let mut rig = leader_of_three();
    assert_eq!([ask_index(&mut rig, 9, 7), forward_get(&mut rig, 9, 8)].map(|effects| replied(&effects)), [[]; 2]);
}

#[test]
fn only_a_request_of_this_term_from_a_quorum_of_each_configuration_proves_the_lead() {
    let some = |ids: &[usize]| Vec::from_iter(ids.iter().map(|id| members().voters[id - 1].clone()));
    let three = || Members::new(ClusterId(1), some(&[1, 2, 3]));
    let with_learner = Members { learners: some(&[4]), ..three() };
    let joint = Members { outgoing: some(&[1, 2, 4]), ..three() };
    for (members, provers) in [(with_learner, vec![2, 3]), (joint, vec![2])] {
        let mut rig = Rig::from_members(1, members, 0);
        rig.lead();
        let proves = |id: u32, term| rig.replica.raft().is_lead_proven_by((node(id), instance(id)), Term(term));
        assert_eq!(Vec::from_iter((2..=5).filter(|id| proves(*id, 2))), provers);
        assert!(!proves(2, 1) && !proves(2, 3));
    }
}

#[test]
fn a_request_proves_nothing_before_the_first_commit_of_the_term() {
    let mut rig = Rig::with_three_nodes();
    rig.win([(2, false)]);
    assert_eq!([ask_index(&mut rig, 2, 7), forward_get(&mut rig, 2, 8)].map(|effects| replied(&effects)), [[]; 2]);
}

#[test]
fn a_request_proves_nothing_for_a_read_of_the_leader_s_own_client() {
    let mut rig = leader_of_three();
    let round = opened_round(&rig.ask(get())).expect("the leader has no lease");
    assert!(replies(&ask_index(&mut rig, 2, 7)).is_empty() && replies(&forward_get(&mut rig, 2, 8)).is_empty());
    assert_eq!(replies(&echo(&mut rig, 3, round)).len(), 1);
}

#[test]
fn a_proven_read_overtakes_no_forwarded_read_and_opens_no_round() {
    let mut rig = leader_of_three();
    let round = opened_round(&forward_get(&mut rig, 9, 7)).expect("this read proves nothing");
    let proven = forward_get(&mut rig, 2, 8);
    assert_eq!((replied(&proven), opened_round(&proven)), (vec![], None));
    assert_eq!(replied(&echo(&mut rig, 3, round)), [7, 8]);
    assert_eq!(replied(&forward_get(&mut rig, 2, 9)), [9]);
}

#[test]
fn a_leader_of_five_answers_the_first_request_of_a_steady_reader_after_its_own_round() {
    let mut rig = Rig::start(0);
    rig.lead();
    let rounds = [7, 8, 9].map(|token| opened_round(&ask_index(&mut rig, 2, token)).expect("two nodes are no quorum"));
    assert_eq!(replied(&echo(&mut rig, 2, rounds[0])), []);
    assert_eq!(replied(&echo(&mut rig, 3, rounds[0])), [7]);
}

#[test]
fn a_leader_remembers_a_bounded_number_of_requests_of_each_follower() {
    let mut rig = Rig::start(0);
    rig.lead();
    let last_round = (0..100).filter_map(|token| opened_round(&ask_index(&mut rig, 2, token))).max().unwrap();
    echo(&mut rig, 2, last_round);
    assert_eq!(replied(&echo(&mut rig, 3, last_round)), Vec::from_iter(68..100));
}

#[test]
fn each_read_asks_at_once_and_a_reply_confirms_only_the_reads_before_its_request() {
    let mut rig = following();
    let tokens = [1, 2, 3].map(|sequence| read_index_token(&read_here(&mut rig, sequence)).expect("it asks node 2"));
    let mut confirmed_by = |token| {
        let told = rig.receive(2, 2, Body::ReadIndexReply { token, index: LogIndex(2) });
        Vec::from_iter(replies(&told).iter().map(|(sequence, _)| *sequence))
    };
    assert_eq!(
        [tokens[1], tokens[0], tokens[1], tokens[2]].map(&mut confirmed_by),
        [vec![1, 2], vec![], vec![], vec![3]]
    );
}

#[test]
fn a_follower_that_has_lost_its_leader_uses_no_token_twice_in_that_term() {
    let mut rig = following();
    let tokens = [1, 2, 3].map(|sequence| read_index_token(&read_here(&mut rig, sequence)).expect("it asks node 2"));
    for _ in 0..20 {
        rig.now = rig.now + Duration::from_millis(25);
        rig.tick();
    }
    assert!(!rig.replica.has_leader());
    let asked_again = rig.append(2, 2, (2, 2), Vec::new(), 2);
    assert!(read_index_token(&asked_again).is_some_and(|token| token > tokens[2]));
}
