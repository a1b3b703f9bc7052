//! Waits for the user's rate on a connection that only one call uses.
//!
//! The greeting of a new connection counts against the rate. A call that connected again after `rate_limited` would spend each
//! request on a greeting, and never send its own.

use std::io;
use std::time::Instant;

use raftkv_api::{ErrorCode, IfNotLeading, Reply, Request};
use raftkv_base::Random;

use super::retry::{BACKOFF_MAX, BACKOFF_MIN};
use super::{Channel, Client, Deadline};

impl Client {
    /// Sends `request`, and returns its answer. See [`Client::outwait_rate`].
    pub(super) fn ask_within_rate(
        &self,
        channel: &mut dyn Channel,
        request: &Request,
        if_not_leading: IfNotLeading,
        deadline: Deadline<'_>,
    ) -> io::Result<Reply> {
        let reply = ask(channel, request, if_not_leading, deadline)?;
        self.outwait_rate(reply, deadline, || ask(channel, request, if_not_leading, deadline))
    }

    /// Calls `ask_again` after a pause while the answer is `rate_limited`. Returns that refusal shortly before the deadline, so
    /// that no timeout hides the cause.
    pub(super) fn outwait_rate(
        &self,
        mut reply: Reply,
        deadline: Deadline<'_>,
        mut ask_again: impl FnMut() -> io::Result<Reply>,
    ) -> io::Result<Reply> {
        let mut random = Random::new(self.settings.seed);
        let mut backoff = BACKOFF_MIN;
        while reply.result.as_ref().is_err_and(|error| error.code == ErrorCode::RateLimited) {
            let pause = random.between(backoff / 2, backoff);
            if Instant::now() + 2 * pause >= deadline.until {
                break;
            }
            deadline.pause(pause);
            reply = ask_again()?;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
        Ok(reply)
    }
}

/// `channel` must have no other open request.
pub(super) fn ask(
    channel: &mut dyn Channel,
    request: &Request,
    if_not_leading: IfNotLeading,
    deadline: Deadline<'_>,
) -> io::Result<Reply> {
    channel.queue(request, if_not_leading);
    channel.flush(deadline)?;
    Ok(channel.receive(deadline)?.1)
}
