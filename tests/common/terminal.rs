//! A prompt in a pseudo-terminal, for tests that type.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use super::{Processes, RAFTKV, WAIT_MAX};

/// A command in a pseudo-terminal, which `script` from util-linux provides.
pub struct Terminal {
    child: Child,
    seen: Arc<(Mutex<String>, Condvar)>,
    /// The end of the text in `seen` that the test has waited for last.
    read: usize,
}

impl Terminal {
    /// Opens the prompt of `raftkv client`.
    pub fn open(cluster: &Processes, state: &std::path::Path) -> Terminal {
        let mut terminal = Terminal::run(&format!("{RAFTKV} client {}", cluster.addresses().join(" ")), state);
        terminal.expect("> ");
        terminal
    }

    /// Runs a command line of the shell.
    pub fn run(command: &str, state: &std::path::Path) -> Terminal {
        // A test run in the background of a script ignores SIGINT.
        let mut child = Command::new("env")
            .args(["--default-signal=INT", "script", "-qefc", command, "/dev/null"])
            .env("XDG_STATE_HOME", state)
            .env("TERM", "xterm")
            .env_remove("RAFTKV_SERVERS")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("script starts");
        let seen = Arc::new((Mutex::new(String::new()), Condvar::new()));
        let mut output = child.stdout.take().expect("it is piped");
        let shared = seen.clone();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = output.read(&mut buffer) {
                shared.0.lock().unwrap().push_str(&String::from_utf8_lossy(&buffer[..count]));
                shared.1.notify_all();
            }
        });
        Terminal { child, seen, read: 0 }
    }

    pub fn type_in(&mut self, keys: &str) {
        self.send(keys.as_bytes());
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.child.stdin.as_mut().expect("it is piped").write_all(bytes).unwrap();
    }

    /// Waits until `text` appears after the text of the previous call.
    #[track_caller]
    pub fn expect(&mut self, text: &str) {
        let shown = self.await_text(text, WAIT_MAX);
        assert!(shown, "{text:?} does not appear; the terminal shows {:?}", &self.seen.0.lock().unwrap()[self.read..]);
    }

    /// Types `keys`, and returns whether `text` appears within a second.
    pub fn shows_after(&mut self, keys: &str, text: &str) -> bool {
        self.type_in(keys);
        self.await_text(text, Duration::from_secs(1))
    }

    fn await_text(&mut self, text: &str, wait_max: Duration) -> bool {
        let (lock, changed) = &*self.seen;
        let deadline = Instant::now() + wait_max;
        let mut seen = lock.lock().unwrap();
        loop {
            if let Some(at) = seen[self.read..].find(text) {
                self.read += at + text.len();
                return true;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            seen = changed.wait_timeout(seen, left).unwrap().0;
        }
    }

    /// Waits until the client has ended, and returns its exit status.
    pub fn end(&mut self) -> Option<i32> {
        self.child.wait().unwrap().code()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Ignores an error, because the client may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
