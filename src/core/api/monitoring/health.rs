//! The problems of a node, as it reports them to clients. The crate `health` defines their kinds, and words them.

use raftkv_base::NodeId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The operator should know it, but it is no fault of a node.
    Notice,
    Warning,
    /// Data are at risk, or the node can't go on without help.
    Critical,
}

impl Severity {
    pub const ALL: [Severity; 3] = [Severity::Notice, Severity::Warning, Severity::Critical];

    /// The word in JSON and in the metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Notice => "notice",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

/// A problem or a notice. It carries its own severity and next step, because the reader may not know the code of a newer node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProblemReport {
    pub code: String,
    pub severity: Severity,
    /// The other member that the problem concerns.
    pub member: Option<NodeId>,
    pub message: String,
    pub next_step: String,
}

impl ProblemReport {
    pub fn is_notice(&self) -> bool {
        self.severity == Severity::Notice
    }
}

/// All problems and notices of `node`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthReport {
    pub node: NodeId,
    pub problems: Vec<ProblemReport>,
}

/// The stage at which a node's pending log entries make no progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StalledStage {
    Persist,
    Commit,
    Apply,
}

impl StalledStage {
    pub const ALL: [StalledStage; 3] = [StalledStage::Persist, StalledStage::Commit, StalledStage::Apply];
}
