//! Draws the p99 of the polite client's writes (SVG): a group of bars for each disturbance, and a bar for each target.

use std::error::Error;
use std::path::Path;

use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::cases::Target;
use super::results::{Figures, rounded, spread};
use crate::plot::{LABEL_FONT, SIZE, color};

/// The name of a case without its target, and its label.
const GROUPS: [(&str, &str); 4] = [
    ("greedy/nothing/leader", "alone"),
    ("greedy/1KiB/leader", "beside a flood of 1 KiB"),
    ("greedy/1MB/leader", "beside a flood of 1 MB"),
    ("slow-leader", "with a starved leader"),
];
const BAR_WIDTH: f64 = 0.27;
const BOTTOM_MS: f64 = 0.1;

struct Bar {
    group: usize,
    p99_ms: f64,
    /// The p99 covers only the writes that have succeeded, so the plot must show failures.
    has_errors: bool,
}

fn bars(figures: &Figures, target: Target) -> Vec<Bar> {
    let bar = |(group, (name, _))| {
        let rounds = figures.get(&format!("{name}/{}", target.name()))?;
        let has_errors = spread(rounds, "/polite/write/failed")?.high > 0.0;
        let p99_ms = spread(rounds, "/polite/write/p99_ms").map_or(BOTTOM_MS, |p99| p99.median);
        Some(Bar { group, p99_ms, has_errors })
    };
    GROUPS.into_iter().enumerate().filter_map(bar).collect()
}

/// Writes no file if none of the plot's cases was measured.
pub fn draw(figures: &Figures, file: &Path) -> Result<(), Box<dyn Error>> {
    let all = Target::ALL.into_iter().flat_map(|target| bars(figures, target));
    let Some(highest_ms) = all.map(|bar| bar.p99_ms).reduce(f64::max) else { return Ok(()) };
    let root = SVGBackend::new(file, SIZE).into_drawing_area();
    root.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&root)
        .caption("a polite client's writes: p99 in ms, on a logarithmic scale", ("sans-serif", 18))
        .margin(12)
        .x_label_area_size(30)
        .y_label_area_size(60)
        .build_cartesian_2d(-0.5..GROUPS.len() as f64 - 0.5, (BOTTOM_MS..highest_ms * 4.0).log_scale())?;
    chart
        .configure_mesh()
        .disable_mesh()
        .label_style(LABEL_FONT)
        .x_labels(GROUPS.len())
        .x_label_formatter(&|x| GROUPS.get(x.round() as usize).map_or("", |(_, label)| label).to_string())
        .y_label_formatter(&|ms| rounded(*ms))
        .draw()?;
    let font = TextStyle::from(("sans-serif", 14)).pos(Pos::new(HPos::Center, VPos::Bottom));
    for (target, label, offset, opacity) in [
        (Target::Native, "raftkv", -BAR_WIDTH, 1.0),
        (Target::Grpc, "raftkv in gRPC", 0.0, 0.55),
        (Target::Etcd, "etcd", BAR_WIDTH, 1.0),
    ] {
        let bars = bars(figures, target);
        let style = color(target.system()).mix(opacity).filled();
        let middle = |bar: &Bar| bar.group as f64 + offset;
        let corners =
            |bar: &Bar| [(middle(bar) - BAR_WIDTH / 2.0, BOTTOM_MS), (middle(bar) + BAR_WIDTH / 2.0, bar.p99_ms)];
        let series = chart.draw_series(bars.iter().map(|bar| Rectangle::new(corners(bar), style)))?;
        series.label(label).legend(move |(x, y)| Rectangle::new([(x, y - 5), (x + 18, y + 5)], style));
        for bar in &bars {
            let lines =
                [(bar.p99_ms > BOTTOM_MS).then(|| rounded(bar.p99_ms)), bar.has_errors.then(|| "errors".to_string())];
            let text = |(at, line): (i32, String)| {
                EmptyElement::at((middle(bar), bar.p99_ms)) + Text::new(line, (0, -13 * at), font.clone())
            };
            chart.draw_series((0..).zip(lines.into_iter().flatten()).map(text))?;
        }
    }
    chart.configure_series_labels().label_font(LABEL_FONT).position(SeriesLabelPosition::UpperLeft).draw()?;
    root.present()?;
    Ok(())
}
