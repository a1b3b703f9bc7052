//! The user's command that `raftkv lock` or `raftkv watch` runs. Its exit statuses follow those of a shell.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitCode, ExitStatus};

use crate::Exit;
use crate::output::complain;

/// `words` are the program and its arguments. No shell reads them.
pub fn of(words: &[OsString]) -> Command {
    let (program, arguments) = words.split_first().expect("the caller has a command");
    let mut command = Command::new(program);
    command.args(arguments);
    command
}

/// Starts the command, or reports why it can't start.
pub fn start(command: &mut Command) -> Result<Child, Exit> {
    command.spawn().map_err(|error| {
        let program = command.get_program().to_string_lossy();
        let is_file = program.contains('/') && std::path::Path::new(&*program).is_file();
        let hint = if is_file && error.kind() != ErrorKind::PermissionDenied {
            "; a script must begin with #! and an installed program, without a byte-order mark or CRLF"
        } else if program.contains(' ') {
            "; to run a line of the shell, write -- sh -c 'LINE'"
        } else {
            ""
        };
        complain(&format!("the command '{program}' can't start: {error}{hint}"));
        if error.kind() == ErrorKind::NotFound { Exit::CommandMissing } else { Exit::CommandUnusable }
    })
}

pub fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}
