//! Draws the latencies of a load by percentile, as SVG.

use std::error::Error;
use std::path::Path;

use plotters::prelude::*;
use serde_json::Value;

use super::cases::{Case, READERS, WRITERS};
use super::results::{Column, MeasuredCase};
use crate::systems::System;
use crate::table::{rounded, spread};

/// These loads have enough requests for a p99.9.
pub const PLOTS: [(Case, &str); 2] = [(WRITERS, "write-64.svg"), (READERS, "read-64.svg")];
const SIZE: (u32, u32) = (760, 420);
const LABEL_FONT: (&str, u32) = ("sans-serif", 15);
/// With ten labels or more, plotters may draw a hundred grid lines for each power of ten.
const Y_LABELS_MAX: usize = 6;
const PERCENTILES: [&str; 4] = ["p50", "p90", "p99", "p99.9"];

fn color(column: Column) -> RGBColor {
    let Column::System(system) = column else { return RGBColor(240, 160, 140) };
    match system {
        System::Echo | System::Relay => RGBColor(130, 130, 130),
        System::ThreadedRelay => RGBColor(40, 40, 40),
        System::Raftkv => RGBColor(200, 60, 30),
        System::Etcd => RGBColor(40, 110, 180),
        System::Redis => RGBColor(60, 140, 70),
        System::Nats => RGBColor(130, 70, 160),
        System::ZooKeeper => RGBColor(190, 140, 20),
    }
}

/// The median of each percentile, by its position in [`PERCENTILES`].
fn points(rounds: &[Value]) -> Vec<(usize, f64)> {
    let median = |name: &str| Some(spread(rounds, &format!("/load/{}_ms", name.replace('.', "_")))?.median);
    PERCENTILES.iter().enumerate().filter_map(|(at, name)| Some((at, median(name)?))).collect()
}

pub fn draw(measured: &MeasuredCase, file: &Path) -> Result<(), Box<dyn Error>> {
    let lines = Vec::from_iter(measured.rounds.iter().map(|(column, rounds)| (*column, points(rounds))));
    let values = || lines.iter().flat_map(|(_, points)| points.iter().map(|(_, y)| *y)).filter(|y| *y > 0.0);
    if values().next().is_none() {
        return Ok(());
    }
    let (low, high) = (values().fold(f64::MAX, f64::min) / 1.5, values().fold(0.0, f64::max) * 1.5);
    let root = SVGBackend::new(file, SIZE).into_drawing_area();
    root.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&root)
        .caption(format!("{}: latency, ms", measured.case.label), ("sans-serif", 18))
        .margin(24)
        .x_label_area_size(30)
        .y_label_area_size(70)
        .build_cartesian_2d(0..PERCENTILES.len() - 1, (low..high).log_scale())?;
    chart
        .configure_mesh()
        .disable_x_mesh()
        .label_style(LABEL_FONT)
        .x_labels(PERCENTILES.len())
        .x_label_formatter(&|at| PERCENTILES[*at].to_string())
        .y_labels(Y_LABELS_MAX)
        .y_label_formatter(&|y| rounded(*y))
        .draw()?;
    for (column, points) in lines {
        let style = color(column).stroke_width(2);
        let series = chart.draw_series(LineSeries::new(points, style))?;
        series.label(column.name()).legend(move |(x, y)| PathElement::new(vec![(x, y), (x + 18, y)], style));
    }
    chart
        .configure_series_labels()
        .label_font(LABEL_FONT)
        .background_style(WHITE.mix(0.8))
        .position(SeriesLabelPosition::UpperLeft)
        .draw()?;
    root.present()?;
    Ok(())
}
