//! The form of tables: aligned columns, and short cells.

/// A line for each row. All columns except the last one have the width of their longest cell.
pub fn aligned<const COLUMNS: usize>(rows: &[[String; COLUMNS]]) -> String {
    let widths: [usize; COLUMNS] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    let mut out = String::new();
    for row in rows {
        let cells: Vec<String> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        out.push_str(&raftkv_wire::sentence(cells.join("  ").trim_end()));
        out.push('\n');
    }
    out
}

/// The value, or `-` if it is unknown.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".to_string(), |value| value.to_string())
}
