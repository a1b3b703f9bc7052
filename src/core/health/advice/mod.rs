//! The problems as the live page shows them: each with a title, a short list of steps, and its section of the manual.
//!
//! The page gets the answers of the nodes one by one, so that a node that hangs delays no other. It merges the items of one kind.
//! [`Advice::is_firsthand`] and [`Advice::explains`] tell it which items only repeat another one.
//!
//! | file | content |
//! |---|---|
//! | this one | builds the items from a node's answers |
//! | `procedures` | the title, the steps and the section of each kind, and of each next step without a leader |

mod procedures;

use raftkv_api::health::ProblemReport;
use raftkv_api::sentences::PEER_REFUSES;
use raftkv_api::{MemberList, Status};
use raftkv_base::NodeId;

use crate::ProblemKind;
use crate::next_step::{NextStep, has_data};

/// The messages of version 0.3.5 name these former pages of the manual. The page shows the section that has their content now.
const FORMER_PAGES: [(&str, &str); 2] =
    [("recovery", "on-call#disaster-recovery"), ("tls", "security#tls-and-certificates")];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    /// The code of the problem's kind. The reports of a member and of its leader about one fault have the same code.
    pub code: String,
    /// `None`: the problem concerns the whole cluster.
    pub node: Option<NodeId>,
    /// Whether this is the best source. Other items about the same kind and node only stand in for it.
    pub is_firsthand: bool,
    /// The kinds that this problem causes, at its node or in the whole cluster.
    pub explains: Vec<ProblemKind>,
    pub title: String,
    /// With a summary, the page folds the message away.
    pub summary: Option<&'static str>,
    pub message: String,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub text: String,
    pub command: Option<ShellCommand>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShellCommand {
    Runnable(&'static str),
    /// The operator must replace a placeholder, so the page does not offer to copy the command.
    Template(&'static str),
}

impl Advice {
    /// One item for each problem that the node `reporter` names. Notices get no advice.
    pub fn from_reports(reporter: NodeId, reports: &[ProblemReport]) -> Vec<Advice> {
        let problems = reports.iter().filter(|report| !report.is_notice());
        problems.map(|report| Advice::from_report(reporter, report)).collect()
    }

    fn from_report(reporter: NodeId, report: &ProblemReport) -> Advice {
        use ProblemKind::{AllLogsIncomplete, DataNearLimit, EntryLost, NoSpace, TermAwaitsSpace};
        let kind = ProblemKind::from_code(&report.code);
        let is_of_cluster =
            matches!(kind, Some(EntryLost | AllLogsIncomplete | NoSpace | DataNearLimit | TermAwaitsSpace));
        let node = (!is_of_cluster).then(|| report.member.unwrap_or(reporter));
        let mut advice = Advice::new(kind.unwrap_or(ProblemKind::Unclassified), node, &report.message);
        advice.is_firsthand = node == Some(reporter);
        if kind.is_none() {
            advice.code = report.code.clone();
            advice.steps[0].text = report.next_step.clone();
        }
        advice
    }

    /// The problems of the members according to the leader's list, and the missing links of the node with this `status`.
    pub fn about_members(status: &Status, members: Option<&MemberList>) -> Vec<Advice> {
        let listed = members.iter().flat_map(|list| &list.members).filter(|member| !member.problem.is_empty());
        let listed = listed.map(|member| {
            let kind = ProblemKind::from_code(&member.problem_code).unwrap_or(ProblemKind::Unclassified);
            Advice::new(kind, Some(member.id), &member.problem)
        });
        let down = status.peers.iter().filter(|peer| !peer.down_because.is_empty());
        let unlinked = down.map(|peer| {
            let message = format!("no connection from node {} to {}: {}", status.id, peer.address, peer.down_because);
            Advice { is_firsthand: true, ..Advice::new(ProblemKind::MemberDown, Some(peer.id), &message) }
        });
        listed.chain(unlinked).collect()
    }

    /// For a node that reaches no leader, until the next step is known.
    pub fn without_leader(why: &str) -> Advice {
        Advice::new(ProblemKind::NoLeader, None, why)
    }

    pub fn from_next_step(step: &NextStep) -> Advice {
        let (message, steps) = procedures::of_next_step(step);
        let mut advice = Advice { is_firsthand: true, steps, ..Advice::without_leader(&message) };
        if matches!(step, NextStep::Recover { .. } | NextStep::ChangeDirectories { .. }) {
            advice.explains.push(ProblemKind::Uncounted);
        }
        advice
    }

    /// For an empty node whose peers run, but refuse it. Its own next step would be to start them, or to recover the cluster.
    pub fn about_refusals(status: &Status) -> Option<Advice> {
        let refusing = status.peers.iter().find(|peer| peer.down_because.starts_with(PEER_REFUSES))?;
        let message = format!("node {} runs, but {}", refusing.id, refusing.down_because);
        let steps = procedures::of_refused_node();
        let title = "this node is refused".to_string();
        (!has_data(status)).then(|| Advice { is_firsthand: true, title, steps, ..Advice::without_leader(&message) })
    }

    fn new(kind: ProblemKind, node: Option<NodeId>, message: &str) -> Advice {
        let kind = match kind {
            ProblemKind::MemberStateDiffers => ProblemKind::StateDiffers,
            other => other,
        };
        let mut message = message.to_string();
        for (former, section) in FORMER_PAGES {
            message = message.replace(&format!("manual {former}"), &format!("manual {section}"));
        }
        let (title, steps) = procedures::of_kind(kind);
        let code = kind.row().code.to_string();
        Advice {
            code,
            node,
            is_firsthand: false,
            explains: effects_of(kind).to_vec(),
            title: title.into(),
            summary: procedures::summary(kind),
            message,
            steps,
        }
    }
}

fn effects_of(kind: ProblemKind) -> &'static [ProblemKind] {
    use ProblemKind::*;
    match kind {
        EntryLost | AllLogsIncomplete => &[NoLeader, LogDamaged, LogStalled],
        TwoHistories | WrongCluster => &[NoLeader, MemberSilent, MemberDown, Uncounted],
        NoLeader => &[Unlisted, Joining],
        DiskStalled => &[MemberStalled, LogStalled],
        AwaitsData => &[LogStalled],
        DiskFull => &[DiskNearlyFull, NoSpace, TermAwaitsSpace, SnapshotFailed, HistoryUnsaved, MemberStalled],
        DiskNearlyFull => &[NoSpace, HistoryUnsaved],
        MemoryNearlyFull | DataNearLimit => &[NoSpace],
        Uncounted | AwaitsCluster => &[Unlisted, Joining],
        JoinBlocked => &[AwaitsCluster, Unlisted, Joining],
        MemberDown => &[MemberSilent, Unclassified],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::Problem;
    use crate::next_step::Survivor;
    use crate::testing::id;

    #[test]
    fn each_procedure_ends_with_its_section_and_has_no_command_in_its_prose() {
        let (nodes, last) = (|| vec![id(2)], raftkv_base::LogIndex(4));
        let survivor =
            Survivor { id: id(1), address: "h:1".into(), last, runs_as_etcd: false, other_candidates: nodes() };
        let next_steps = [
            NextStep::Start { missing: nodes(), lost: nodes(), newest: None },
            NextStep::Start { missing: nodes(), lost: nodes(), newest: Some(id(1)) },
            NextStep::ChangeDirectories { successors: [(id(2), raftkv_base::InstanceId(7))].into(), missing: nodes() },
            NextStep::CheckNodes { nodes: nodes(), lost: nodes() },
            NextStep::CheckNetwork { pairs: vec![(id(1), id(2))] },
            NextStep::Recover { lost: nodes(), survivor },
            NextStep::SeparateClusters,
            NextStep::ChooseHistory { nodes: nodes() },
            NextStep::AwaitFormation,
            NextStep::AwaitElection,
        ];
        let of_kinds = ProblemKind::ALL.iter().map(|kind| Advice::new(*kind, None, ""));
        for Advice { steps, .. } in of_kinds.chain(next_steps.iter().map(Advice::from_next_step)) {
            let last = steps.last().unwrap().command;
            assert!(matches!(last, Some(ShellCommand::Runnable(it)) if it.contains(" manual ") && it.contains('#')));
            assert!(steps.iter().all(|step| !step.text.contains("raftkv ")), "{steps:?}");
        }
    }

    #[test]
    fn no_two_kinds_hide_each_other() {
        for kind in ProblemKind::ALL {
            let mut effects = BTreeSet::from([*kind]);
            for _ in ProblemKind::ALL {
                effects = effects.into_iter().flat_map(effects_of).copied().collect();
                assert!(!effects.contains(kind), "{kind:?}");
            }
        }
    }

    #[test]
    fn the_leader_s_report_about_a_member_stands_in_for_the_member_s_own() {
        let after = raftkv_base::LogIndex(4);
        let own = Advice::from_report(id(2), &Problem::StateDiffers { after }.report());
        let of_leader = Advice::from_report(id(1), &Problem::MemberStateDiffers { member: id(2), after }.report());
        assert_eq!((&own.code, own.node), (&of_leader.code, of_leader.node));
        assert!(own.is_firsthand && !of_leader.is_firsthand);
    }

    #[test]
    fn a_newer_node_s_problem_keeps_its_code_and_its_next_step() {
        let report = ProblemKind::Lagging.report("see raftkv manual recovery".into());
        let advice = Advice::from_report(id(1), &ProblemReport { code: "new".into(), ..report.clone() });
        assert_eq!((&*advice.code, &advice.steps[0].text), ("new", &report.next_step));
        assert_eq!(advice.message, "see raftkv manual on-call#disaster-recovery");
    }
}
