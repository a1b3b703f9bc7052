//! Writes the text format of Prometheus.

use std::fmt::{Display, Write};

use raftkv_metrics::Buckets;

/// The text of metrics whose names have one prefix.
pub struct Exposition {
    prefix: &'static str,
    text: String,
}

pub fn label(name: &str, value: impl Display) -> String {
    format!("{name}=\"{}\"", value.to_string().replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

impl Exposition {
    pub fn new(prefix: &'static str) -> Exposition {
        Exposition { prefix, text: String::new() }
    }

    pub fn into_text(self) -> String {
        self.text
    }

    pub fn head(&mut self, name: &str, kind: &str, help: &str) {
        let prefix = self.prefix;
        writeln!(self.text, "# HELP {prefix}{name} {help}\n# TYPE {prefix}{name} {kind}").expect("a string grows");
    }

    pub fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        let (open, close) = if labels.is_empty() { ("", "") } else { ("{", "}") };
        writeln!(self.text, "{}{name}{open}{labels}{close} {value}", self.prefix).expect("a string grows");
    }

    /// A name that ends in `_total` makes a counter, any other a gauge.
    pub fn family(&mut self, name: &str, help: &str, samples: impl IntoIterator<Item = (String, u64)>) {
        self.head(name, if name.ends_with("_total") { "counter" } else { "gauge" }, help);
        samples.into_iter().for_each(|(labels, value)| self.sample(name, &labels, value));
    }

    pub fn one(&mut self, name: &str, help: &str, value: impl Into<Option<u64>>) {
        self.family(name, help, value.into().map(|value| (String::new(), value)));
    }

    /// For a gauge whose name ends in `_total`, and for a counter whose name does not. `promtool` refuses their true types.
    pub fn untyped(&mut self, name: &str, help: &str, value: u64) {
        self.head(name, "untyped", help);
        self.sample(name, "", value);
    }

    pub fn histograms(&mut self, name: &str, help: &str, series: impl IntoIterator<Item = (String, Buckets)>) {
        self.head(name, "histogram", help);
        let [bucket_name, sum_name, count_name] = ["bucket", "sum", "count"].map(|suffix| format!("{name}_{suffix}"));
        for (labels, Buckets { bounds_us, cumulative, sum }) in series {
            let comma = if labels.is_empty() { "" } else { "," };
            let bounds = bounds_us.iter().map(|bound_us| label("le", *bound_us as f64 / 1e6));
            for (bound, count) in bounds.chain([label("le", "+Inf")]).zip(&cumulative) {
                self.sample(&bucket_name, &format!("{labels}{comma}{bound}"), count);
            }
            self.sample(&sum_name, &labels, sum.as_secs_f64());
            self.sample(&count_name, &labels, cumulative[bounds_us.len()]);
        }
    }
}
