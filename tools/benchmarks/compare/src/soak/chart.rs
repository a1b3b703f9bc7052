//! Draws the figures of each minute (SVG): one panel for each quantity, with the same time axis. Each node has a colour. A
//! band of this colour shows when the node was away.

use std::error::Error;
use std::path::Path;

use plotters::coord::Shift;
use plotters::prelude::*;

use super::NODES;
use super::minutes::{Kill, Minute};

const WIDTH: u32 = 900;
const PANEL_HEIGHT: u32 = 170;
const TITLE_HEIGHT: u32 = 40;
const MIB: f64 = 1024.0 * 1024.0;
const COLORS: [RGBColor; NODES] = [RGBColor(40, 110, 180), RGBColor(225, 120, 20), RGBColor(60, 140, 70)];

struct Panel {
    title: &'static str,
    /// One value for each minute: a line for the cluster, or one for each node.
    lines: Vec<Vec<f64>>,
}

fn panels(minutes: &[Minute]) -> [Panel; 5] {
    let one = |value: &dyn Fn(&Minute) -> f64| vec![minutes.iter().map(value).collect()];
    let each = |value: &dyn Fn(&Minute, usize) -> f64| {
        (0..NODES).map(|node| minutes.iter().map(|minute| value(minute, node)).collect()).collect()
    };
    [
        Panel { title: "Acknowledged writes a second", lines: one(&|minute| minute.writes("per_second")) },
        Panel { title: "Latency, 99th percentile, ms", lines: one(&|minute| minute.writes("p99_us") / 1000.0) },
        Panel { title: "Latency, maximum, ms", lines: one(&|minute| minute.writes("max_us") / 1000.0) },
        Panel { title: "Resident memory, MiB", lines: each(&|minute, node| minute.resident_bytes[node] / MIB) },
        Panel { title: "Disk use, MiB", lines: each(&|minute, node| minute.disk_bytes[node] / MIB) },
    ]
}

pub fn draw(minutes: &[Minute], kills: &[Kill], file: &Path) -> Result<(), Box<dyn Error>> {
    let panels = panels(minutes);
    let height = TITLE_HEIGHT + PANEL_HEIGHT * panels.len() as u32;
    let root = SVGBackend::new(file, (WIDTH, height)).into_drawing_area();
    root.fill(&WHITE)?;
    let (head, body) = root.split_vertically(TITLE_HEIGHT);
    let title = format!("{NODES} nodes under load. Bands: a node was killed, and is away");
    head.draw(&Text::new(title, (20, 14), ("sans-serif", 18)))?;
    for (node, color) in (1..).zip(COLORS) {
        let position = (WIDTH as i32 - 80 * (NODES as i32 + 1 - node), 14);
        head.draw(&Text::new(format!("node {node}"), position, ("sans-serif", 18).into_font().color(&color)))?;
    }
    for (area, panel) in body.split_evenly((panels.len(), 1)).iter().zip(&panels) {
        draw_panel(area, panel, minutes.len(), kills)?;
    }
    root.present()?;
    Ok(())
}

fn draw_panel(
    area: &DrawingArea<SVGBackend<'_>, Shift>,
    panel: &Panel,
    minutes: usize,
    kills: &[Kill],
) -> Result<(), Box<dyn Error>> {
    let top = panel.lines.iter().flatten().fold(0.0, |top: f64, value| top.max(*value)).max(1.0) * 1.15;
    let end = minutes as f64;
    let mut chart = ChartBuilder::on(area)
        .caption(panel.title, ("sans-serif", 15))
        .margin_left(10)
        .margin_right(20)
        .x_label_area_size(28)
        .y_label_area_size(70)
        .build_cartesian_2d(0.0..end, 0.0..top)?;
    let figure = |value: &f64| if top < 10.0 { format!("{value:.1}") } else { crate::table::number(*value) };
    let mut mesh = chart.configure_mesh();
    mesh.disable_x_mesh().max_light_lines(0).x_labels(minutes.min(12) + 1).y_labels(5).y_label_formatter(&figure);
    mesh.x_label_formatter(&|minute| format!("{minute:.0} min")).draw()?;
    for kill in kills.iter().filter(|kill| kill.at.as_secs_f64() / 60.0 < end) {
        let [from, to] = [kill.at, kill.back_at].map(|at| (at.as_secs_f64() / 60.0).min(end));
        let color = COLORS[kill.position];
        chart.draw_series([Rectangle::new([(from, 0.0), (to, top)], color.mix(0.25).filled())])?;
        chart.draw_series([PathElement::new([(from, 0.0), (from, top)], color)])?;
    }
    for (at, values) in panel.lines.iter().enumerate() {
        // A value holds for its whole minute.
        let steps = values.iter().enumerate().flat_map(|(at, value)| [(at as f64, *value), (at as f64 + 1.0, *value)]);
        let color = if panel.lines.len() == 1 { BLACK } else { COLORS[at] };
        chart.draw_series(LineSeries::new(steps, color.stroke_width(2)))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    #[test]
    fn each_quantity_has_a_panel_and_each_panel_shows_the_kills() {
        let minute = |at: u32| {
            let wave = f64::from(at).sin();
            let writes = json!({"per_second": 50_000.0 + 9000.0 * wave, "p99_us": 2000.0, "max_us": 300_000.0});
            let bytes = [100.0, 120.0, 140.0 + 10.0 * wave].map(|mebibytes| mebibytes * MIB);
            Minute { figures: json!({"writes": writes}), resident_bytes: bytes, disk_bytes: bytes }
        };
        let minutes: Vec<Minute> = (0..60).map(minute).collect();
        let kill = |position: usize| {
            let at = Duration::from_secs(600) * position as u32;
            Kill { position, at, back_at: at + Duration::from_secs(30) }
        };
        let kills = [kill(1), kill(2)];
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        draw(&minutes, &kills, file.path()).expect("the chart is drawn");
        let text = std::fs::read_to_string(file.path()).expect("it is a file");
        for panel in panels(&minutes) {
            assert!(text.contains(panel.title), "{}", panel.title);
        }
        let bands = text.matches("opacity=\"0.25\"").count();
        assert_eq!(bands, kills.len() * panels(&minutes).len());
    }
}
