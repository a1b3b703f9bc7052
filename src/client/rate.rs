//! Repeats a request on the same connection while the node answers `rate_limited`.
//!
//! Some calls, such as the calls for images and snapshots, open a new connection for each attempt. Each new connection
//! begins with a status request, which counts against the user's rate limit. So such a call must not connect again
//! after `rate_limited`. Otherwise the status requests would use up the limit, and the call's own request would never
//! get through.

use std::io;

use raftkv_api::{ErrorCode, IfNotLeading, Reply, Request};
use raftkv_base::Random;

use super::channel::ask;
use super::retry::{BACKOFF_MAX, BACKOFF_MIN};
use super::{Channel, Client, Deadline};

impl Client {
    /// Sends `request`, and returns its answer. Repeats the request while the answer is `rate_limited`.
    pub(super) fn ask_within_rate(
        &self,
        channel: &mut dyn Channel,
        request: &Request,
        if_not_leading: IfNotLeading,
        deadline: Deadline<'_>,
    ) -> io::Result<Reply> {
        let reply = ask(channel, request, if_not_leading, deadline)?;
        self.retry_while_rate_limited(reply, deadline, || ask(channel, request, if_not_leading, deadline))
    }

    /// Pauses and calls `ask_again`, as long as `reply` is `rate_limited`. Gives up shortly before the deadline, and
    /// returns the refusal. Otherwise the caller would see a timeout, and would not learn of the rate limit.
    pub(super) fn retry_while_rate_limited(
        &self,
        mut reply: Reply,
        deadline: Deadline<'_>,
        mut ask_again: impl FnMut() -> io::Result<Reply>,
    ) -> io::Result<Reply> {
        let mut random = Random::new(self.settings.seed);
        let mut backoff = BACKOFF_MIN;
        while reply.result.as_ref().is_err_and(|error| error.code == ErrorCode::RateLimited) {
            let pause = random.between(backoff / 2, backoff);
            if raftkv_clock::instant() + 2 * pause >= deadline.until {
                break;
            }
            deadline.pause(pause);
            reply = ask_again()?;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
        Ok(reply)
    }
}
