//! Shows a text on the terminal, through the user's pager if there is one.

use std::env;
use std::io::{self, IsTerminal, Write};
use std::process::{Command, Stdio};
use std::sync::Arc;

use signal_hook::consts::SIGINT;

use crate::Exit;
use crate::output::emit;

pub fn show(text: &str) -> Exit {
    // Without a keyboard, nobody could end the pager.
    let is_interactive = io::stdin().is_terminal() && env::var_os("TERM").is_some_and(|name| name != "dumb");
    if is_interactive && page(text).is_ok() { Exit::Done } else { emit(text.as_bytes()) }
}

/// Fails if the pager fails or is missing, as in an image without `less`.
fn page(text: &str) -> io::Result<()> {
    let mut command = Command::new("less");
    if let Some(line) = env::var_os("PAGER") {
        if line.to_string_lossy().trim().is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        command = Command::new("sh");
        command.arg("-c").arg(line);
    }
    // less then shows the styles, ends at once for a short text, and leaves the text on the screen. The user's options come last.
    command.env("LESS", format!("-FRX {}", env::var("LESS").unwrap_or_default()));
    // Ctrl-C belongs to the pager. If this process ended first, the shell and the pager would both read the keyboard.
    signal_hook::flag::register(SIGINT, Arc::default())?;
    let mut pager = command.stdin(Stdio::piped()).spawn()?;
    // The reader may quit before the end of the text.
    let _ = pager.stdin.take().expect("it is piped").write_all(text.as_bytes());
    if pager.wait()?.success() { Ok(()) } else { Err(io::Error::other("the pager has failed")) }
}
