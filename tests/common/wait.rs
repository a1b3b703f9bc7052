//! How tests wait for a state that no event reports.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// A test fails if an expected event takes longer than this.
pub const WAIT_MAX: Duration = Duration::from_secs(60);

const PAUSE_MIN: Duration = Duration::from_millis(3);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The result of one attempt. `true`, `Some` and `Ok` end the wait. A failed wait shows the last `Err`.
pub trait Outcome {
    type Value;

    fn into_result(self) -> Result<Self::Value, String>;
}

impl Outcome for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Debug> Outcome for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|seen| format!("; last seen: {seen:?}"))
    }
}

/// Polls until `attempt` succeeds, and returns its value. `what` states the expected fact, such as "node 2 leads".
///
/// A poll without pauses would take a core from the nodes that it waits for. So a costly attempt gets a longer pause.
#[track_caller]
pub fn eventually<O: Outcome>(what: &str, mut attempt: impl FnMut() -> O) -> O::Value {
    repeat_until(what, WAIT_MAX, || {
        let began = Instant::now();
        let result = attempt().into_result();
        if result.is_err() {
            std::thread::sleep((3 * began.elapsed()).clamp(PAUSE_MIN, PAUSE_MAX));
        }
        Described(result)
    })
}

/// [`eventually`] without pauses, for a `step` that brings the state about and blocks meanwhile, such as a write.
#[track_caller]
pub fn repeat_until<O: Outcome>(what: &str, limit: Duration, mut step: impl FnMut() -> O) -> O::Value {
    let deadline = Instant::now() + limit;
    loop {
        match step().into_result() {
            Ok(value) => return value,
            Err(seen) => assert!(Instant::now() < deadline, "not true after {limit:?}: {what}{seen}"),
        }
    }
}

/// An outcome whose error is already the text for the failure.
struct Described<T>(Result<T, String>);

impl<T> Outcome for Described<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.0
    }
}
