//! Chooses the database that holds every write which etcd may have acknowledged. This file is pure.
//!
//! etcd does not sync its commit index. So an entry *may be committed* if a member knows so, or if a quorum has stored it.
//! Half of the voters count as a quorum here: the leader may have committed the entry before it applied the last change of members,
//! with one voter more or less. For an odd number of voters, that is the usual majority.

use raftkv_base::guard::{Guard, mutant};

use crate::refusal::PlanRefusal;
use crate::report::{EtcdMember, LogPosition, LogSummary, MemberReport};

/// Checks the `answer` from the URLs of `peer`.
pub(crate) fn check_agreement(own: &MemberReport, peer: &EtcdMember, answer: &MemberReport) -> Result<(), PlanRefusal> {
    if (answer.etcd_cluster, answer.member) != (own.etcd_cluster, peer.id) && !mutant(Guard::TakeoverPeerIdentified) {
        return Err(PlanRefusal::ForeignDirectory {
            peer: peer.to_string(),
            member: answer.member,
            cluster: answer.etcd_cluster,
            own_cluster: own.etcd_cluster,
        });
    }
    let essentials =
        |member: &EtcdMember| (member.id, member.peer_urls.clone(), member.is_learner, member.has_started());
    if own.members.iter().map(essentials).eq(answer.members.iter().map(essentials))
        || mutant(Guard::TakeoverMembersAgree)
    {
        return Ok(());
    }
    let is_behind = own.log.committed < answer.log.committed;
    if is_behind && answer.members.iter().all(|member| member.id != own.member) {
        return Err(PlanRefusal::RemovedInNewerLog { peer: peer.name.clone() });
    }
    let outdated = if is_behind { "this member" } else { &peer.name };
    Err(PlanRefusal::MembersDiffer { own: own.name().into(), peer: peer.name.clone(), outdated: outdated.into() })
}

/// `reports` come from all started members, and agree about the members.
pub(crate) fn choose_source<'a>(reports: &[&'a MemberReport]) -> Result<&'a MemberReport, PlanRefusal> {
    let required = possibly_committed(reports);
    let is_complete = |report: &&MemberReport| required.iter().all(|entry| has_applied(&report.log, *entry));
    let complete: Vec<&MemberReport> = reports.iter().copied().filter(is_complete).collect();
    let Some(source) = complete.iter().copied().max_by_key(|report| (report.log.committed, report.member)) else {
        let last_index = required.iter().map(|entry| entry.index).max().unwrap_or(0);
        return Err(PlanRefusal::NoCompleteDatabase { last_index });
    };
    for other in reports {
        let must_be_equal = is_complete(other) || other.database.revision >= source.database.revision;
        if must_be_equal
            && other.database.keys_digest != source.database.keys_digest
            && !mutant(Guard::TakeoverDatabasesCompared)
        {
            return Err(PlanRefusal::DatabasesDiffer {
                chosen: source.name().into(),
                chosen_revision: source.database.revision,
                other: other.name().into(),
                other_revision: other.database.revision,
            });
        }
    }
    Ok(source)
}

/// The entries with which the committed log may end. An entry within a term has no more copies than the next end of that term
/// in any log, so these ends suffice.
fn possibly_committed(reports: &[&MemberReport]) -> Vec<LogPosition> {
    // A database can be ahead of its own log. The term is then unknown, and no entry has term 0.
    let known = reports.iter().map(|report| (report.log.committed, term_at(&report.log, report.log.committed)));
    let (index, term) = known.max().unwrap_or_default();
    let known = LogPosition { index, term: term.unwrap_or(0) };
    let ends = reports.iter().flat_map(|report| report.log.term_ends.iter().copied());
    let later = ends.filter(|end| end.index > known.index && end.term >= known.term);
    later
        .filter(|end| may_have_quorum(reports, *end) && !mutant(Guard::TakeoverStoredMayCommit))
        .chain([known])
        .collect()
}

fn may_have_quorum(reports: &[&MemberReport], entry: LogPosition) -> bool {
    let voters = reports[0].members.iter().filter(|member| !member.is_learner);
    // A new voter stores entries before it counts as started.
    let may_hold = |voter: &&EtcdMember| {
        let report = reports.iter().find(|report| report.member == voter.id);
        let is_unknown = report.is_none_or(|report| report.log.is_torn) && !mutant(Guard::TakeoverUnknownLogCounts);
        is_unknown || report.is_some_and(|report| term_at(&report.log, entry.index) == Some(entry.term))
    };
    let (holders, voters) = (voters.clone().filter(may_hold).count(), voters.count());
    2 * holders > voters || (2 * holders == voters && !mutant(Guard::TakeoverHalfIsQuorum))
}

fn has_applied(log: &LogSummary, entry: LogPosition) -> bool {
    let has_entry = entry.index <= log.committed
        || term_at(log, entry.index).is_some_and(|term| term == entry.term || mutant(Guard::TakeoverTermsCompared));
    has_entry && (log.first_unapplied.is_none_or(|first| first > entry.index) || mutant(Guard::TakeoverSourceComplete))
}

/// `index` is at least `log.committed`.
fn term_at(log: &LogSummary, index: u64) -> Option<u64> {
    log.term_ends.iter().find(|end| end.index >= index).map(|end| end.term)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `ends` are pairs of an index and a term.
    fn log(committed: u64, ends: &[(u64, u64)], first_unapplied: Option<u64>) -> LogSummary {
        let term_ends = ends.iter().map(|&(index, term)| LogPosition { index, term }).collect();
        LogSummary { committed, term_ends, first_unapplied, is_torn: false }
    }

    fn clean() -> LogSummary {
        log(10, &[(10, 2)], None)
    }

    fn with_write() -> LogSummary {
        log(10, &[(11, 2)], Some(11))
    }

    fn reports(logs: &[LogSummary]) -> Vec<MemberReport> {
        let member = |id| EtcdMember { id, name: format!("m{id}"), ..EtcdMember::default() };
        let members: Vec<_> = (1..=logs.len() as u64).map(member).collect();
        let report = |(member, log)| MemberReport { member, members: members.clone(), log, ..MemberReport::default() };
        (1..).zip(logs.iter().cloned()).map(report).collect()
    }

    fn source(reports: &[MemberReport]) -> Option<u64> {
        choose_source(&Vec::from_iter(reports)).ok().map(|report| report.member)
    }

    #[test]
    fn the_member_that_stopped_last_is_the_source_despite_its_uncommitted_writes() {
        assert_eq!(
            source(&reports(&[log(7, &[(8, 2)], Some(8)), with_write(), log(9, &[(10, 2)], Some(10))])),
            Some(2)
        );
    }

    #[test]
    fn an_unapplied_write_that_is_committed_or_on_a_quorum_is_refused() {
        assert_eq!(source(&reports(&[clean(), with_write(), with_write()])), None);
        assert_eq!(source(&reports(&[clean(), log(10, &[(15, 2)], Some(11)), with_write()])), None);
        assert_eq!(source(&reports(&[clean(), clean(), log(11, &[(11, 2)], Some(11))])), None);
        assert_eq!(source(&reports(&[clean(), clean(), with_write(), with_write()])), None);
        assert_eq!(source(&reports(&[with_write()])), None);
    }

    #[test]
    fn entries_without_an_effect_need_not_be_applied() {
        let elected = log(10, &[(10, 2), (11, 3)], None);
        assert_eq!(source(&reports(&[elected.clone(), elected, with_write()])), Some(2));
    }

    #[test]
    fn entries_of_different_terms_form_no_quorum() {
        assert!(source(&reports(&[clean(), with_write(), log(10, &[(10, 2), (12, 3)], Some(12))])).is_some());
    }

    #[test]
    fn a_replaced_entry_does_not_pass_for_the_committed_entry() {
        let committed = log(11, &[(11, 3)], Some(11));
        assert_eq!(source(&reports(&[log(10, &[(11, 2)], None), committed.clone(), committed])), None);
    }

    #[test]
    fn a_torn_log_and_a_voter_without_a_report_may_hold_any_entry() {
        assert_eq!(source(&reports(&[clean(), with_write(), LogSummary { is_torn: true, ..clean() }])), None);
        assert_eq!(source(&reports(&[clean(), with_write(), clean()])[..2]), None);
    }

    #[test]
    fn a_learner_counts_in_no_quorum() {
        let mut all = reports(&[clean(), clean(), with_write(), with_write()]);
        all.iter_mut().for_each(|report| report.members[3].is_learner = true);
        assert!(source(&all).is_some());
    }

    #[test]
    fn databases_that_differ_at_one_entry_are_refused() {
        let mut all = reports(&[clean(), clean(), clean()]);
        all[0].database.keys_digest = 1;
        assert_eq!(source(&all), None);
    }

    #[test]
    fn a_peer_must_have_the_expected_directory_and_the_same_members() {
        let all = reports(&[clean(), clean(), clean()]);
        let check = |answer: &MemberReport| check_agreement(&all[0], &all[0].members[1], answer);
        assert_eq!(check(&all[1]), Ok(()));
        assert!(check(&all[2]).is_err());
        assert!(check(&MemberReport { etcd_cluster: 9, ..all[1].clone() }).is_err());
        assert!(check(&reports(&[clean(), clean()])[1]).unwrap_err().to_string().contains("disagree"));
    }

    #[test]
    fn the_member_with_the_older_log_is_named_as_outdated() {
        let old = reports(&[clean(), clean(), clean()]);
        let newer = reports(&[log(12, &[(12, 2)], None), clean()]);
        let said = |own: &MemberReport, answer: &MemberReport| {
            let peer = own.members.iter().find(|member| member.id == answer.member).unwrap();
            check_agreement(own, peer, answer).unwrap_err().to_string()
        };
        assert!(said(&old[2], &newer[0]).starts_with("this member's data are outdated"));
        assert!(said(&old[1], &newer[0]).contains("the list of this member is outdated"));
        assert!(said(&newer[0], &old[1]).contains("the list of m2 is outdated"));
    }
}
