//! The page's section on everyday loads. It may use another etcd than the other sections, so its table names the version.

use std::io;

use super::markdown::{below, select_with_gaps, table};
use super::{Setup, Sizes, origin, sections};
use crate::everyday::cases::{CASES, Case, USUAL_PUTS, Work};
use crate::everyday::results::{
    CORE_SHARE, COUNTS_PER_SECOND, DISTURBANCES, Figure, P50, P99, PUT_COUNTS, PUT_TIME, WRITTEN,
};

/// The first two cells of the table's header.
pub const HEADER: &str = "load | figure";

pub fn measure(setup: &Setup<'_>) -> io::Result<String> {
    let etcd = setup.arguments.everyday_etcd.as_deref();
    let etcd_name = origin::name_of_etcd(etcd)?;
    let Sizes { rounds, everyday_seconds, .. } = setup.sizes;
    let command = format!(
        "everyday --only /raftkv --only /etcd --only /bare-relay --rounds {rounds} --seconds {everyday_seconds}"
    );
    let options: Vec<_> = etcd.into_iter().flat_map(|etcd| ["--etcd".as_ref(), etcd.as_os_str()]).collect();
    let out = sections::run_with(setup, &command, &options)?;
    from_report(&std::fs::read_to_string(out.path().join("everyday.md"))?, &etcd_name)
}

/// Selects the page's rows from the report of `compare everyday`.
pub fn from_report(report: &str, etcd_name: &str) -> io::Result<String> {
    let mut rows = Vec::new();
    for case in CASES {
        for figure in shown_figures(case) {
            rows.extend(select_with_gaps(report, &row_name(case, figure), &[0, 1, 2, 3, 4, 6])?);
        }
    }
    let header = format!("{HEADER} | raftkv | {etcd_name} | ratio to etcd | bare relay");
    Ok(table(&header, &rows) + below(report, DISTURBANCES).unwrap_or_default())
}

/// The first two cells of a row, in the report and on the page.
pub fn row_name(case: Case, figure: Figure) -> String {
    format!("{} | {}", case.label, figure.label)
}

fn shown_figures(case: Case) -> Vec<Figure> {
    match case.work {
        Work::Idle => [&[CORE_SHARE][..], &COUNTS_PER_SECOND].concat(),
        Work::Puts { .. } if case == USUAL_PUTS => [[P50, P99, PUT_TIME], PUT_COUNTS].concat(),
        Work::Puts { .. } => vec![P50, P99, PUT_TIME],
        Work::KeepAlives => vec![WRITTEN],
    }
}
