//! The process of a lasting client, with pipes to its standard input and output. A thread reads the output.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, PipeWriter, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};

use limit::leftovers::Process;

use super::Checked;
use crate::soak::admin::{Admin, HOST_CERTIFICATES, TIMEOUT};

pub struct Launcher<'a> {
    pub admin: &'a Admin,
    pub servers: String,
    pub log_directory: &'a Path,
}

impl Launcher<'_> {
    /// Starts a client that logs in with the token file of `user`. Its certificate has no rights.
    pub fn start_with_token(&self, user: &'static str, mut command: Command) -> io::Result<ClientProcess> {
        command.env("RAFTKV_CERTS", HOST_CERTIFICATES).env("RAFTKV_TOKEN_FILE", format!("{user}.token"));
        self.start(user, command)
    }

    pub fn start(&self, name: &'static str, mut command: Command) -> io::Result<ClientProcess> {
        let log = self.log_directory.join(format!("{name}.log"));
        let (stdin, input) = io::pipe()?;
        command.env("RAFTKV_SERVERS", &self.servers).stdin(stdin).stdout(Stdio::piped()).stderr(File::create(&log)?);
        let process = Process::start(&mut command)?;
        let stdout = BufReader::new(process.take_stdout().expect("the output is piped"));
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Ok(ClientProcess { name, process, input, lines, log })
    }
}

pub struct ClientProcess {
    pub name: &'static str,
    process: Process,
    /// A command that reads this pipe ends with the soak, even if the soak is killed.
    input: PipeWriter,
    lines: Receiver<String>,
    log: PathBuf,
}

impl ClientProcess {
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    pub fn check_alive(&self) -> Checked<()> {
        if self.process.ended().is_some() { Err("it has stopped".into()) } else { Ok(()) }
    }

    pub fn next_line(&self) -> Checked<String> {
        self.lines.recv_timeout(TIMEOUT).map_err(|error| match error {
            RecvTimeoutError::Timeout => format!("it has printed nothing for {} s", TIMEOUT.as_secs()).into(),
            RecvTimeoutError::Disconnected => "its output has ended".into(),
        })
    }

    pub fn expect_line(&self, expected: &str) -> Checked<()> {
        let line = self.next_line()?;
        if line == expected { Ok(()) } else { Err(format!("it has printed {line:?} instead of {expected:?}").into()) }
    }

    /// Checks that the client's command, which is `cat`, still runs.
    pub fn check_echo(&mut self) -> Checked<()> {
        self.input.write_all(b"echo\n").map_err(|error| format!("its command takes no input: {error}"))?;
        self.expect_line("echo")
    }

    /// The state of the process and its last message, for the report of a failure.
    pub fn describe(&self) -> String {
        let state = self.process.ended().map_or("runs".to_string(), |status| format!("has ended ({status})"));
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        format!("its process {state}, and its last message is {:?}", log.lines().last().unwrap_or_default())
    }
}
