//! A read that only serves a warning about the following write. The read must neither prevent that write, nor extend the
//! command's time limit.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use raftkv_api::ErrorCode;
use raftkv_client::{Client, ClientSettings, Error};

/// Gives `read` at most half of the client's timeout, and leaves the remaining time to the client.
///
/// A failed read returns `None`, because the write's own answer says more. Only a failed login is an error, so that a wrong
/// password is not tried twice.
pub fn before_write<T>(
    client: &mut Client,
    read: impl FnOnce(&mut Client) -> Result<T, Error>,
) -> Result<Option<T>, Error> {
    let settings = client.settings().clone();
    let read_time_max = settings.timeout / 2;
    let interrupt = Arc::new(AtomicBool::new(false));
    let mut reader = client.sibling(ClientSettings { interrupt: Some(Arc::clone(&interrupt)), ..settings.clone() });
    let began = Instant::now();
    let answer = interrupt_after(read_time_max, &interrupt, || read(&mut reader));
    // A client's timeout is fixed, so the write gets a new client. That client knows the leader and the login.
    let timeout = settings.timeout - began.elapsed().min(read_time_max);
    *client = reader.sibling(ClientSettings { timeout, ..settings });
    match answer {
        Err(error) if error.is(ErrorCode::LoginFailed) => Err(error),
        answer => Ok(answer.ok()),
    }
}

/// A timeout would limit each single call, but `calls` may make several.
fn interrupt_after<T>(time: Duration, interrupt: &AtomicBool, calls: impl FnOnce() -> T) -> T {
    let (running, has_ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let _ = has_ended.recv_timeout(time);
            interrupt.store(true, Ordering::Relaxed);
        });
        let result = calls();
        drop(running);
        result
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn client(listener: &TcpListener, timeout: Duration) -> Client {
        let address = listener.local_addr().unwrap().to_string();
        Client::new(vec![address], ClientSettings { timeout, ..ClientSettings::default() })
    }

    #[test]
    fn only_a_failed_login_prevents_the_write() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = client(&listener, Duration::from_secs(3600));
        let mut fail =
            |code| before_write::<()>(&mut client, |_| Err(Error::Refused(raftkv_api::Error::new(code, "no"))));
        for code in [ErrorCode::Busy, ErrorCode::RateLimited, ErrorCode::PermissionDenied] {
            assert!(matches!(fail(code), Ok(None)), "{code}");
        }
        assert!(fail(ErrorCode::LoginFailed).is_err());
    }

    #[test]
    fn a_read_without_an_answer_leaves_half_of_the_time_to_the_write() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = client(&silent, Duration::from_millis(100));
        let read = |reader: &mut Client| {
            let was_interrupted = (0..100).any(|_| matches!(reader.key_time_left("k"), Err(Error::Interrupted)));
            Ok(was_interrupted)
        };
        assert_eq!(before_write(&mut client, read).unwrap(), Some(true));
        assert_eq!(client.settings().timeout, Duration::from_millis(50));
        assert!(client.settings().interrupt.is_none());
    }
}
