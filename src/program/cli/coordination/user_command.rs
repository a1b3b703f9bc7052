//! The user's command that `raftkv lock`, `watch` or `lease register` runs. Its exit statuses follow those of a shell.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitCode, ExitStatus};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::Exit;
use crate::keys::single::failed;
use crate::output::{Format, print_error};

static ALLOWS_HUGE_PAGES: AtomicBool = AtomicBool::new(false);

/// The program calls this if it has turned huge pages off for itself. A child inherits that setting, and would run more slowly than
/// it does from a shell.
pub fn allow_huge_pages_in_commands() {
    ALLOWS_HUGE_PAGES.store(true, Ordering::Relaxed);
}

fn spawn(command: &mut Command) -> std::io::Result<Child> {
    #[cfg(target_os = "linux")]
    if ALLOWS_HUGE_PAGES.load(Ordering::Relaxed) {
        // The same call has succeeded at the start, and a failure would only cost speed.
        let _ = rustix::thread::disable_transparent_huge_pages(false);
        let child = command.spawn();
        let _ = rustix::thread::disable_transparent_huge_pages(true);
        return child;
    }
    command.spawn()
}

/// `words` are the program and its arguments. No shell reads them.
pub fn from_words(words: &[OsString]) -> Command {
    let (program, arguments) = words.split_first().expect("the caller has a command");
    let mut command = Command::new(program);
    command.args(arguments);
    command
}

/// Starts the command, or reports why it can't start.
pub fn start(command: &mut Command) -> Result<Child, Exit> {
    spawn(command).map_err(|error| {
        let program = command.get_program().to_string_lossy();
        let is_file = program.contains('/') && std::path::Path::new(&*program).is_file();
        let hint = if is_file && error.kind() != ErrorKind::PermissionDenied {
            "; a script must begin with #! and an installed program, without a byte-order mark or CRLF"
        } else if program.contains(' ') {
            "; to run a line of the shell, write -- sh -c 'LINE'"
        } else {
            ""
        };
        print_error(&format!("the command '{program}' can't start: {error}{hint}"));
        if error.kind() == ErrorKind::NotFound { Exit::CommandMissing } else { Exit::CommandUnusable }
    })
}

/// Reports that the cluster has not given the lease or the key that the command needs.
pub fn not_run(error: &raftkv_client::Error) -> Exit {
    let exit = failed(error, Format::Text);
    print_error("the command has not run");
    // A lease or key with an unknown outcome expires by itself.
    exit.min(Exit::Unreachable)
}

pub fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}
