//! Writes in flight together keep their order and take effect once, whichever of them a node refuses or loses.

use std::collections::BTreeMap;

use raftkv_base::api::Transaction;

use super::*;

/// What a node does with the first copy of a write.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Refuse,
    Lose,
    LoseAnswer,
    RunAndClose,
}

/// Sends 15 writes to a node with sessions. The writes 7 to 14 are in flight together. Returns the code of each answer, and the
/// writes that have run, in their order.
fn run(faults: impl IntoIterator<Item = (u8, Fault)>) -> (Vec<&'static str>, Vec<u8>) {
    let (mut faults, mut kept) = (BTreeMap::from_iter(faults), BTreeMap::new());
    let (to_test, ran) = mpsc::channel();
    let server = Server::start(1, move |_, request| {
        let Request::Once { id, write } = request else { panic!("{request:?}") };
        kept.retain(|number, _| *number > id.confirmed);
        if let Some(first) = kept.get(&id.number) {
            return if first == write { put_done() } else { refused(ErrorCode::BadArguments) };
        }
        let mut fault = None;
        if let Request::Write(Operation::Put { key, .. }) = &**write {
            fault = faults.remove(&key[0]);
            match fault {
                Some(Fault::Refuse) => return refused(ErrorCode::NoLeader),
                Some(Fault::Lose) => return refused(ErrorCode::OutcomeUnknown),
                _ => to_test.send(key[0]).unwrap(),
            }
        } else {
            assert_eq!(**write, Transaction::new().into());
        }
        kept.insert(id.number, write.clone());
        match fault {
            Some(Fault::LoseAnswer) => refused(ErrorCode::OutcomeUnknown),
            Some(Fault::RunAndClose) => Act::Close,
            _ => put_done(),
        }
    });
    server.state.lock().unwrap().sessions = Some(0);
    let put = |key| Request::Write(Operation::Put { key: vec![key].into(), value: Bytes::new() });
    let writes: Vec<Request> = (0..15).map(put).collect();
    let (mut client, mut window, mut answers) = (client(&[&server.address], 60_000), WriteWindow::default(), vec![]);
    while answers.len() < writes.len() {
        answers.extend(window.send(&mut client, &writes[answers.len()..]));
    }
    let codes = answers.iter().map(|answer| answer.as_ref().map_or_else(Error::code, |_| "ok"));
    (codes.collect(), ran.try_iter().collect())
}

#[test]
fn writes_that_no_later_write_has_overtaken_run_once_and_in_order() {
    let from = |first, fault| (first..15).map(move |write| (write, fault));
    for faults in [
        vec![],
        from(9, Fault::Refuse).collect(),
        from(7, Fault::Lose).collect(),
        from(9, Fault::LoseAnswer).collect(),
        vec![(10, Fault::RunAndClose)],
        from(11, Fault::Lose).chain([(8, Fault::LoseAnswer), (10, Fault::Refuse)]).collect(),
    ] {
        assert_eq!(run(faults), (vec!["ok"; 15], (0..15).collect()));
    }
}

#[test]
fn an_overtaken_write_gets_an_error_and_never_runs() {
    for (faults, code) in [
        (vec![(9, Fault::Refuse)], "no_leader"),
        (vec![(9, Fault::Lose)], "busy"),
        (vec![(9, Fault::Lose), (10, Fault::RunAndClose)], "busy"),
    ] {
        let (codes, ran) = run(faults);
        assert_eq!(codes, (0..15).map(|write| if write == 9 { code } else { "ok" }).collect::<Vec<_>>());
        assert_eq!(ran, (0..15).filter(|write| *write != 9).collect::<Vec<u8>>());
    }
}
