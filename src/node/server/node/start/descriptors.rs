//! The limit on the open files, and so on the connections, of this process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::limits::DESCRIPTORS_RESERVED;
use crate::node::start::NodeError;

/// macOS refuses a soft limit above `OPEN_MAX` (`sys/syslimits.h`), although its hard limit is higher or unlimited.
const OPEN_MAX: Option<u64> = if cfg!(target_os = "macos") { Some(10_240) } else { None };

/// The highest limit that the process may set for itself. Returns `None` if the current limit is not lower. `None`
/// inside a limit means unlimited.
fn raised(limit: &Rlimit, open_max: Option<u64>) -> Option<Rlimit> {
    let highest = limit.maximum.into_iter().chain(open_max).min();
    let is_more = limit.current.is_some_and(|current| highest.is_none_or(|highest| highest > current));
    is_more.then_some(Rlimit { current: highest, maximum: limit.maximum })
}

/// Raises the soft limit on open files as far as allowed. Returns the number of connections that the limit allows, at
/// most `wanted`.
pub fn effective_connections(
    wanted: usize,
    net_threads: usize,
    warnings: &mut Vec<String>,
) -> Result<usize, NodeError> {
    let limit = getrlimit(Resource::Nofile);
    if let Some(raised) = raised(&limit, OPEN_MAX)
        && let Err(error) = setrlimit(Resource::Nofile, raised)
    {
        warnings.push(format!("the limit on open files stays at {:?}: {error}", limit.current));
    }
    let Some(descriptors) = getrlimit(Resource::Nofile).current else { return Ok(wanted) };
    // Each further loop has a poll and a waker. Each of the two ports also has a loop for handshakes.
    let further_loops = if net_threads > 1 { 2 * (net_threads as u64 + 1) } else { 0 };
    let reserved = DESCRIPTORS_RESERVED + 2 * further_loops;
    match descriptors.checked_sub(reserved) {
        Some(available) if available > 0 => Ok(wanted.min(usize::try_from(available).unwrap_or(usize::MAX))),
        _ => Err(NodeError::Configuration(format!(
            "the limit on open files is {descriptors}, and a node needs more than {reserved}; raise it \
             (ulimit -n)"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_is_raised_as_far_as_the_system_allows_and_never_lowered() {
        let raised =
            |current, maximum, open_max| raised(&Rlimit { current, maximum }, open_max).map(|limit| limit.current);
        for open_max in [None, Some(10_240)] {
            assert_eq!(raised(Some(256), Some(4096), open_max), Some(Some(4096)));
            assert_eq!(raised(Some(4096), Some(4096), open_max), None);
            assert_eq!(raised(None, None, open_max), None);
        }
        assert_eq!(raised(Some(256), None, None), Some(None));
        assert_eq!(raised(Some(256), None, Some(10_240)), Some(Some(10_240)), "macOS takes no unlimited soft limit");
        assert_eq!(raised(Some(256), Some(100_000), Some(10_240)), Some(Some(10_240)));
        assert_eq!(raised(Some(20_000), None, Some(10_240)), None, "somebody was allowed more");
    }
}
