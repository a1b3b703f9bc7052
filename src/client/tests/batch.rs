//! Lists of writes, and many reads without waiting for answers.

use std::ops::ControlFlow;

use raftkv_api::Written;

use super::*;

fn operations() -> Vec<Operation> {
    vec![Operation::Put { key: "a".into(), value: "1".into() }, Operation::Delete { key: "a".into() }]
}

fn written() -> Act {
    let written = vec![Written::Put, Written::Deleted { existed: true }];
    Act::Answer(Ok(Outcome::Writes { revision: Revision(9), written }))
}

fn gets(count: u32) -> Vec<Request> {
    (0..count).map(|key| Request::Get { key: key.to_string().into(), revision: None }).collect()
}

#[test]
fn a_list_that_is_refused_for_certain_is_sent_again_whole() {
    let server = Server::start(1, |at, _| if at < 2 { refused(ErrorCode::Busy) } else { written() });
    let answers = client(&[&server.address], 5000).write_all(&operations()).unwrap();
    let expected = [Outcome::Put { revision: Revision(8) }, Outcome::Deleted { revision: Revision(9), existed: true }];
    assert_eq!(answers, expected);
    assert_eq!(server.state.lock().unwrap().asked, vec![Request::Writes(operations()); 3]);
}

#[test]
fn a_list_of_unknown_outcome_is_not_sent_again() {
    let server = Server::start(1, |_, _| Act::Close);
    let error = client(&[&server.address], 5000).write_all(&operations()).unwrap_err();
    assert_eq!((error.applied(), server.asked()), (Applied::Maybe, 1), "{error}");
    // An answer with the wrong number of writes proves nothing.
    let server = Server::start(1, |_, _| Act::Answer(Ok(Outcome::Writes { revision: Revision(9), written: vec![] })));
    let error = client(&[&server.address], 5000).write_all(&operations()).unwrap_err();
    assert_eq!((error.applied(), server.asked()), (Applied::Maybe, 1), "{error}");
}

#[test]
fn answers_behind_a_refused_read_are_dropped() {
    let server = Server::start(1, |at, _| if at == 2 { refused(ErrorCode::NoLeader) } else { absent() });
    let mut client = client(&[&server.address], 5000);
    let mut taken = Vec::new();
    let mut take = |outcome| {
        taken.push(outcome);
        ControlFlow::Continue(())
    };
    assert_eq!(client.read_each(&gets(5), &mut take), 2);
    assert_eq!(client.read_each(&gets(5), &mut take), 5, "the client keeps the connection");
    assert_eq!((taken.len(), server.asked()), (7, 10));
    assert_eq!(server.state.lock().unwrap().connections.len(), 1);
}

#[test]
fn reads_end_where_the_caller_wants_or_the_connection_breaks() {
    let server = Server::start(1, |at, _| if at == 7 { Act::Close } else { absent() });
    let mut client = client(&[&server.address], 5000);
    let mut left = 3;
    let until_none_is_left = |_| {
        left -= 1;
        if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    assert_eq!(client.read_each(&gets(5), until_none_is_left), 3);
    assert_eq!(client.read_each(&gets(5), |_| ControlFlow::Continue(())), 2);
    assert_eq!(client.read_each(&gets(5), |_| ControlFlow::Continue(())), 5, "the client opens another connection");
    let nobody = &mut super::client(&[&unused_address()], 50);
    assert_eq!(nobody.read_each(&gets(5), |_| ControlFlow::Continue(())), 0);
}
