//! Nodes that refuse a client, while other nodes accept it.

use std::collections::VecDeque;
use std::io;

use super::*;

/// A follower that accepts clients, and names `full` as the leader.
fn free_beside(full: &Server) -> Server {
    Server::start(2, |_, _| put_done()).led_by(full)
}

#[test]
fn a_write_goes_past_nodes_that_turn_the_client_away() {
    for code in [ErrorCode::Busy, ErrorCode::ShuttingDown, ErrorCode::BadFrame] {
        let full = Server::start(1, |_, _| Act::Close).refuse_greetings(code);
        let also_full = Server::start(3, |_, _| Act::Close).refuse_greetings(code);
        let free = free_beside(&full);
        let mut client = client(&[&full.address, &also_full.address, &free.address], 5000);
        for _ in 0..3 {
            client.put("k", "v").unwrap();
        }
        assert_eq!((full.asked(), also_full.asked(), free.asked()), (0, 0, 3), "{code}");
        assert_eq!(full.state.lock().unwrap().connections.len(), 1, "the client avoids a full leader for a while");
    }
}

#[test]
fn a_write_that_is_certainly_refused_goes_to_another_node() {
    for code in [ErrorCode::Busy, ErrorCode::ShuttingDown, ErrorCode::BadFrame] {
        for answer_id in [None, Some(0)] {
            let refusal = move || match answer_id {
                None => refused(code),
                Some(id) => Act::AnswerAs(id, Err(api::Error::new(code, "it could not be read"))),
            };
            let busy = Server::start(1, move |_, _| refusal());
            let busy = busy.clone().led_by(&busy);
            let free = free_beside(&busy);
            let mut client = client(&[&busy.address, &free.address], 5000);
            client.put("k", "v").unwrap();
            client.put("k", "v").unwrap();
            assert_eq!((busy.asked(), free.asked()), (1, 2), "{code}, answered under {answer_id:?}");
        }
    }
}

#[test]
fn when_all_nodes_are_full_the_error_says_so_and_never_that_the_outcome_is_unknown() {
    let full = [1, 2].map(|number| Server::start(number, |_, _| Act::Close).refuse_greetings(ErrorCode::Busy));
    let error = client(&[&full[0].address], 1000).put("k", "v").unwrap_err();
    assert_eq!((error.code(), error.message().as_str()), ("busy", "as the test says"));
    let error = client(&[&full[0].address, &unused_address(), &full[1].address], 1000).put("k", "v").unwrap_err();
    assert_eq!((error.code(), error.applied()), ("busy", Applied::No));
    let message = error.message();
    assert!(message.contains("connection refused") && message.matches("as the test says").count() == 2, "{message}");
}

#[test]
fn a_request_that_no_node_understands_is_refused_after_each_node_was_asked_once() {
    let servers = [1, 2, 3].map(|number| Server::start(number, |_, _| refused(ErrorCode::BadFrame)));
    let addresses = servers.each_ref().map(|server| server.address.as_str());
    let error = client(&addresses, 60_000).put("k", "v").unwrap_err();
    assert_eq!(error.code(), "bad_frame");
    assert_eq!(servers.map(|server| server.asked()), [1, 1, 1]);
}

#[test]
fn requests_behind_an_unreadable_request_are_refused_with_it() {
    let refusal = api::Error::new(ErrorCode::BadFrame, "not a frame");
    let unread = refusal.clone();
    let server = Server::start(1, move |at, _| match at {
        0 => put_done(),
        1 => Act::AnswerAs(0, Err(unread.clone())),
        _ => Act::Silence,
    });
    let deadline = Deadline::until(Instant::now() + Duration::from_secs(60));
    let mut connection = Connection::dial(&server.address, deadline).unwrap();
    let put = Request::Write(Operation::Put { key: "k".into(), value: "v".into() });
    let ids = [(); 3].map(|()| connection.queue(&put, IfNotLeading::Forward));
    connection.flush(deadline).unwrap();
    let answers = ids.map(|id| {
        let (answered, reply) = connection.receive(deadline).unwrap();
        assert_eq!(answered, id);
        reply.result
    });
    assert_eq!(answers, [Ok(Outcome::Put { revision: Revision(1) }), Err(refusal.clone()), Err(refusal)]);
}

/// Connects to two nodes. The connection to the first one breaks before it has sent a whole write.
#[derive(Debug)]
struct Breaking;

#[derive(Debug)]
struct BreakingChannel {
    breaks: bool,
    last_id: u64,
    answers: VecDeque<Outcome>,
}

impl Dialer for Breaking {
    fn dial(&self, address: &str, _: Deadline<'_>) -> io::Result<Box<dyn Channel>> {
        Ok(Box::new(BreakingChannel { breaks: address == "breaks:1", last_id: 0, answers: VecDeque::new() }))
    }
}

impl Channel for BreakingChannel {
    fn queue(&mut self, request: &Request, _: IfNotLeading) -> u64 {
        self.answers.push_back(match request {
            Request::Status => {
                let server = Server { id: id(1), address: String::new(), state: Arc::default() };
                Outcome::Status(Box::new(server.status()))
            }
            _ => Outcome::Put { revision: Revision(1) },
        });
        self.last_id += 1;
        self.last_id
    }

    fn flush(&mut self, _: Deadline<'_>) -> io::Result<()> {
        if self.breaks && self.last_id > 1 { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
    }

    fn receive(&mut self, _: Deadline<'_>) -> io::Result<(u64, Reply)> {
        let outcome = self.answers.pop_front().expect("something was asked");
        Ok((self.last_id, Reply { result: Ok(outcome), leader: None }))
    }

    fn is_quiet(&self) -> bool {
        true
    }
}

#[test]
fn a_write_of_which_only_a_part_has_left_is_sent_elsewhere() {
    let addresses = ["breaks:1", "works:1"].map(String::from).to_vec();
    let mut client = Client::over(Breaking, addresses, ClientSettings::default());
    assert_eq!(client.put("k", "v"), Ok(Revision(1)));
    assert_eq!(client.server().map(|(address, _)| address), Some("works:1"));
}
