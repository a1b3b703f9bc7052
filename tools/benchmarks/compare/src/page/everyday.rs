//! The page's section on everyday loads. It may use another etcd than the other sections, so its table names the version.

use std::io;

use super::markdown::{below, select_with_gaps, table};
use super::{Setup, Sizes, origin, sections};
use crate::everyday::cases::{CASES, Case, RARE_PUTS, USUAL_PUTS, Work};
use crate::everyday::results::{
    CORE_SHARE, COUNTS_PER_SECOND, DISTURBANCES, Figure, P50, P99, PUT_COUNTS, PUT_TIME, WRITTEN,
};
use crate::systems::System;

/// The first two cells of the table's header.
pub const HEADER: &str = "load | figure";

pub fn measure(setup: &Setup<'_>) -> io::Result<String> {
    let etcd_name = origin::name_of_etcd(setup.arguments.everyday_etcd.as_deref())?;
    let Sizes { rounds, everyday_seconds, rare_puts_rounds, rare_puts_seconds, .. } = setup.sizes;
    let (rare, others): (Vec<Case>, Vec<Case>) = CASES.into_iter().partition(|case| *case == RARE_PUTS);
    let reports =
        [run(setup, &others, rounds, everyday_seconds)?, run(setup, &rare, rare_puts_rounds, rare_puts_seconds)?];
    from_reports(&reports, &etcd_name)
}

/// Returns the report of `compare everyday`.
fn run(setup: &Setup<'_>, cases: &[Case], rounds: u32, seconds: u64) -> io::Result<String> {
    let mut command = format!("everyday --rounds {rounds} --seconds {seconds}");
    for case in cases {
        for system in case.systems().filter(|system| *system != System::ThreadedRelay) {
            command += &format!(" --only {}", case.name_on(system));
        }
    }
    let etcd = setup.arguments.everyday_etcd.as_deref();
    let options: Vec<_> = etcd.into_iter().flat_map(|etcd| ["--etcd".as_ref(), etcd.as_os_str()]).collect();
    let out = sections::run_with(setup, &command, &options)?;
    std::fs::read_to_string(out.path().join("everyday.md"))
}

/// Selects the page's rows from the reports of `compare everyday`.
pub fn from_reports(reports: &[String], etcd_name: &str) -> io::Result<String> {
    let all = reports.concat();
    let mut rows = Vec::new();
    for case in CASES {
        for figure in shown_figures(case) {
            rows.extend(select_with_gaps(&all, &row_name(case, figure), &[0, 1, 2, 3, 4, 6])?);
        }
    }
    let header = format!("{HEADER} | raftkv | {etcd_name} | ratio to etcd | bare relay");
    let disturbances: String = reports.iter().filter_map(|report| below(report, DISTURBANCES).ok()).collect();
    Ok(table(&header, &rows) + &disturbances)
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
