//! The health of a cluster: its problems, their consequences, and the operator's next step. Pure.
//!
//! A node keeps one list of [`Problem`]s. Its status, its probes, its log and its metrics all derive from that list, and so do
//! `raftkv status` and `raftkv scrub`. The live page shows its messages. The table in `kinds` says what each problem means for them.
//!
//! To add a problem, give it a variant in `problem`, a sentence in `wording`, and a row in `kinds` unless a row fits. A new
//! row needs a title in `advice`.
//!
//! | file | content |
//! |---|---|
//! | `kinds` | the table: the code, the severity, the consequences and the next step of each kind |
//! | `problem` | the facts of each problem |
//! | `wording` | the sentences |
//! | `reports` | the problems as clients get them |
//! | `check`, `stop_safety` | the verdicts of `raftkv status --check` and `--safe-to-stop` |
//! | `headline` | the line that says whether clients are served |
//! | `advice` | the problems as the live page shows them, with their steps |
//! | `next_step` | the advice for a cluster without a leader, from the answers of all nodes |

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

pub mod advice;
pub mod check;
pub mod headline;
mod kinds;
pub mod next_step;
mod problem;
mod reports;
pub mod stop_safety;
#[cfg(test)]
mod testing;
pub mod wording;

pub use kinds::{Consequence, KindRow, Logging, ProblemKind};
pub use problem::{DataLimit, DataSource, DirectoryAdvice, HistoryLoss, LogDamage, Problem, QuotaUse, StalledStage};
pub use reports::{reports_of, status_sentences};
