//! Counts etcd's calls, in gRPC and in the gateway, and shows them as the metrics `grpc_server_*`.

use raftkv_base::Moment;
use raftkv_etcd::{CallError, CallShape, Method};
use raftkv_metrics::{Buckets, MethodCounters, STATUS_CODES};
use raftkv_net::RequestContext;

use super::exposition::{Exposition, label};
use crate::port::Site;

const OK: usize = 0;
const CANCELED: usize = 1;
/// By the number of the code.
const CODE_NAMES: [&str; STATUS_CODES] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// A call that counts as started. It reads no clock: the duration lies between the starts of two turns of the loop.
pub struct CallMeter {
    method: Method,
    started: Moment,
}

impl CallMeter {
    #[inline]
    pub fn start(method: Method, context: &RequestContext<'_>) -> CallMeter {
        context.call_counters().methods[method.index()].count_start();
        CallMeter { method, started: context.port.now }
    }

    #[inline]
    pub fn end(self, result: &Result<(), CallError>, context: &RequestContext<'_>) {
        self.end_with(result.as_ref().err().map_or(OK, |status| status.code as usize), context);
    }

    /// The client has left. Most watches end this way, so the alerts must not see a failure.
    pub fn cancel(self, context: &RequestContext<'_>) {
        self.end_with(CANCELED, context);
    }

    #[inline]
    fn end_with(self, code: usize, context: &RequestContext<'_>) {
        let took_ns = context.port.now.0.saturating_sub(self.started.0);
        context.call_counters().methods[self.method.index()].count_end(code, took_ns);
    }
}

/// The counts of one method in all loops.
pub(super) struct MethodTotals {
    labels: String,
    started: u64,
    handled: [u64; STATUS_CODES],
    pub durations: Option<Buckets>,
}

impl MethodTotals {
    /// `name` is a service of etcd with a method, such as `KV/Range`.
    pub fn named(name: &str, site: &Site) -> MethodTotals {
        let method = Method::at(format!("/etcdserverpb.{name}").as_bytes()).expect("the table has the method");
        MethodTotals::new(method, site)
    }

    pub fn succeeded(&self) -> u64 {
        self.handled[OK]
    }

    pub fn open(&self) -> u64 {
        self.started.saturating_sub(self.handled.iter().sum())
    }

    fn new(method: Method, site: &Site) -> MethodTotals {
        let loops = site.counters.iter().flat_map(|first| first.loops());
        let loops: Vec<&MethodCounters> = loops.map(|counters| &counters.calls.methods[method.index()]).collect();
        // Dashboards subtract the ends from the starts, so the ends are read first.
        let handled = std::array::from_fn(|code| loops.iter().map(|counters| counters.handled(code)).sum());
        let started = loops.iter().map(|counters| counters.started()).sum();
        let durations = if started > 0 && should_be_fast(method) {
            loops.iter().map(|counters| counters.durations.buckets()).reduce(Buckets::merge)
        } else {
            None
        };
        MethodTotals { labels: labels_of(method), started, handled, durations }
    }

    /// A used method shows all codes, because `rate` misses the errors with which a series begins.
    fn handled_samples(&self) -> impl Iterator<Item = (String, u64)> {
        let codes = CODE_NAMES.iter().zip(self.handled).take(if self.started > 0 { STATUS_CODES } else { 1 });
        codes.map(|(code, count)| (format!("{},{}", label("grpc_code", code), self.labels), count))
    }
}

/// A lock waits for other clients, and the hash of a password is slow on purpose. Neither may raise the alert for slow
/// calls.
fn should_be_fast(method: Method) -> bool {
    let hashes_password =
        ["/Authenticate", "/UserAdd", "/UserChangePassword"].iter().any(|name| method.path().ends_with(name));
    method.shape() == CallShape::Unary && !hashes_password
}

/// In alphabetical order, as in etcd, because scripts search for whole lines.
fn labels_of(method: Method) -> String {
    let (service, name) = method.path()[1..].split_once('/').expect("a path names a service and a method");
    let kind = match method.shape() {
        CallShape::Unary | CallShape::Blocking => "unary",
        CallShape::Download | CallShape::Subscription => "server_stream",
        CallShape::Dialogue | CallShape::Watch => "bidi_stream",
    };
    [label("grpc_method", name), label("grpc_service", service), label("grpc_type", kind)].join(",")
}

pub fn text(site: &Site) -> String {
    let methods: Vec<MethodTotals> = Method::all().map(|method| MethodTotals::new(method, site)).collect();
    let mut out = Exposition::new("grpc_server_");
    let started = methods.iter().map(|method| (method.labels.clone(), method.started));
    out.family("started_total", "Calls that have begun.", started);
    out.family("handled_total", "Calls that have ended.", methods.iter().flat_map(MethodTotals::handled_samples));
    let durations = methods.into_iter().filter_map(|method| Some((method.labels, method.durations?)));
    out.histograms("handling_seconds", "Time from the start of a call to its answer.", durations);
    out.into_text()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_method_has_counters_but_one_that_waits_on_purpose_shows_no_durations() {
        let site = Site::default();
        for method in Method::all() {
            let counters = &site.counters[1].calls.methods[method.index()];
            counters.count_start();
            counters.count_end(OK, 250_000_000);
        }
        let text = text(&site);
        let has_durations = |name: &str| text.contains(&format!("handling_seconds_count{{grpc_method=\"{name}\""));
        assert!(!["Lock", "Campaign", "Authenticate", "Watch"].into_iter().any(has_durations));
        let put = labels_of(Method::PUT);
        assert!(text.contains(&format!("{{{put},le=\"0.1\"}} 0\n")));
        assert!(text.contains(&format!("{{{put},le=\"0.25\"}} 1\n")));
    }
}
