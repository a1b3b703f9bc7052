//! The writes of a script keep their order and take effect once, whichever run a node refuses or loses.

use std::collections::BTreeSet;

use super::*;

/// A node's reaction to the first write group.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Refuse(ErrorCode),
    LoseAnswer,
    RunAndClose,
    /// The session expires before the write group.
    ForgetSession,
    /// The write group's answer is lost, and the node refuses each write of the next group.
    RunAndRefuseEach(ErrorCode),
    /// The write group's answer is lost, and the node refuses the first write of the next group.
    RunAndRefuseFirst(ErrorCode),
    /// The node has no space for a write group with this write.
    NoSpaceWith(u8),
}

/// Sends 15 writes to a node with sessions. Returns the code of each answer, the writes that have run in their order, and the
/// number of requests.
fn run(mut fault: Option<Fault>) -> (Vec<&'static str>, Vec<u8>, usize) {
    let (mut kept, mut next_refusal) = (BTreeSet::new(), None);
    let mut first_refusal = None;
    let ((to_test, ran), (count, requests)) = (mpsc::channel(), mpsc::channel());
    let server = Server::start(1, move |_, request| {
        count.send(()).unwrap();
        let mut apply = |command: raftkv_api::Command| {
            if kept.insert(command.operations[0].key()[0]) {
                to_test.send(command.operations[0].key()[0]).unwrap();
            }
            Ok(Outcome::Put { revision: Revision(1) })
        };
        let Request::WriteGroup(group) = request else {
            apply(raftkv_api::Command::from_write(request.clone())).unwrap();
            return put_done();
        };
        assert!(group.is_numbered() && group.admission == raftkv_api::GroupAdmission::AllOrNone);
        let answer = |results| Act::Answer(Ok(Outcome::WriteGroup(results)));
        let fault = if let Some(Fault::NoSpaceWith(_)) = fault { fault } else { fault.take() };
        let expiry = matches!(fault, Some(Fault::ForgetSession)).then_some(ErrorCode::SessionExpired);
        if let Some(code) = next_refusal.take().or(expiry) {
            return answer(vec![Err(raftkv_api::Error::new(code, "refused")); group.len()]);
        }
        match fault {
            Some(Fault::Refuse(code)) => return refused(code),
            Some(Fault::NoSpaceWith(key))
                if group.commands().iter().any(|write| write.operations[0].key() == [key]) =>
            {
                return refused(ErrorCode::NoSpace);
            }
            Some(Fault::RunAndRefuseEach(code)) => next_refusal = Some(code),
            _ => {}
        }
        let mut results = Vec::from_iter(group.commands().into_iter().map(apply));
        if let Some(code) = first_refusal.take() {
            results[0] = Err(raftkv_api::Error::new(code, "refused"));
        }
        match fault {
            Some(Fault::RunAndRefuseFirst(code)) => {
                first_refusal = Some(code);
                refused(ErrorCode::OutcomeUnknown)
            }
            Some(Fault::LoseAnswer | Fault::RunAndRefuseEach(_)) => refused(ErrorCode::OutcomeUnknown),
            Some(Fault::RunAndClose) => Act::Close,
            _ => answer(results),
        }
    });
    server.state.lock().unwrap().sessions = Some(0);
    let put = |key| Request::Write(Operation::Put { key: vec![key].into(), value: Bytes::new() });
    let writes: Vec<Request> = (0..15).map(put).collect();
    let (mut client, mut writer, mut answers) = (client(&[&server.address], 60_000), ScriptWriter::default(), vec![]);
    while answers.len() < writes.len() {
        answers.extend(writer.send(&mut client, &writes[answers.len()..]));
    }
    let codes = answers.iter().map(|answer| answer.as_ref().map_or_else(Error::code, |_| "ok"));
    (codes.collect(), ran.try_iter().collect(), requests.try_iter().count())
}

#[test]
fn all_writes_run_once_and_in_order_after_a_refusal_or_a_lost_answer() {
    for (fault, requests) in [
        (None, 2),
        (Some(Fault::Refuse(ErrorCode::Busy)), 3),
        (Some(Fault::Refuse(ErrorCode::NoLeader)), 3),
        (Some(Fault::Refuse(ErrorCode::OutcomeUnknown)), 3),
        (Some(Fault::Refuse(ErrorCode::UpgradeNeeded)), 4),
        (Some(Fault::LoseAnswer), 3),
        (Some(Fault::RunAndClose), 3),
        (Some(Fault::ForgetSession), 4),
    ] {
        assert_eq!(run(fault), (vec!["ok"; 15], (0..15).collect(), requests), "{fault:?}");
    }
}

#[test]
fn a_group_whose_writes_are_refused_after_a_lost_answer_has_an_unknown_outcome() {
    for code in [ErrorCode::SessionExpired, ErrorCode::LoginRequired, ErrorCode::PermissionDenied] {
        let (codes, ran, _) = run(Some(Fault::RunAndRefuseEach(code)));
        assert_eq!((codes[0], &codes[1..]), ("ok", &["outcome_unknown"; 14][..]));
        assert_eq!(ran, (0..15).collect::<Vec<u8>>());
    }
}

#[test]
fn one_refusal_after_a_lost_answer_leaves_the_other_writes_of_the_group_known() {
    let (codes, ..) = run(Some(Fault::RunAndRefuseFirst(ErrorCode::PermissionDenied)));
    assert_eq!((&codes[..2], &codes[2..]), (&["ok", "outcome_unknown"][..], &["ok"; 13][..]));
}

/// A repeated write group would hold up each line before the one without space for the whole timeout.
#[test]
fn a_group_without_space_is_halved_and_not_repeated() {
    let (codes, ran, requests) = run(Some(Fault::NoSpaceWith(14)));
    assert_eq!((codes, ran), (vec!["ok"; 15], (0..15).collect()));
    assert!(requests < 15, "{requests}");
}
