//! Runs the commands of a watch, one after the other.
//!
//! Starting a watchdog takes four times as long as a short command. So consecutive commands share one watchdog, unless a command
//! may have left a process. Such a process may be a server, and must not get the signals for a later command.

use std::process::Command;

use bytes::Bytes;

use super::process_groups::KnownProcesses;
use super::watchdog::{Helpers, Supervision};
use super::{CommandEnd, Job, Supervisor, reap_orphans};
use crate::Exit;
use crate::input::interrupt::Interrupt;

pub struct CommandSeries<'a> {
    interrupt: &'a Interrupt,
    /// The watchdog of the last command, and the processes that are none of its helpers.
    idle: Option<(Supervisor<'a>, KnownProcesses)>,
}

impl<'a> CommandSeries<'a> {
    pub fn new(interrupt: &'a Interrupt) -> CommandSeries<'a> {
        CommandSeries { interrupt, idle: None }
    }

    pub fn is_interrupted(&self) -> bool {
        self.interrupt.is_set()
    }

    pub fn has_watchdog(&self) -> bool {
        self.idle.is_some()
    }

    /// Runs `command` with this `input`. An error: no watchdog can be started.
    pub fn run(&mut self, command: &mut Command, input: Bytes) -> Result<CommandEnd, Exit> {
        if self.idle.as_ref().is_some_and(|(supervisor, _)| !supervisor.watchdog.may_serve_again()) {
            self.end_watchdog();
        }
        let (mut supervisor, mut known) = match self.idle.take() {
            Some(idle) => idle,
            None => (Supervisor::start(self.interrupt)?, KnownProcesses::now()),
        };
        let job = Job::Change(input);
        let status = supervisor.run_command(command, &job);
        let has_succeeded = status.is_ok_and(|status| status.success()) && !self.interrupt.is_set();
        if !has_succeeded || !supervisor.watchdog.may_serve_again() || !known.has_no_newcomer_in_session() {
            return Ok(supervisor.finish(status, &job));
        }
        supervisor.watchdog.forget_command();
        reap_orphans();
        self.idle = Some((supervisor, known));
        Ok(CommandEnd { status, supervision: Supervision::InTime, was_ctrl_c: false })
    }

    /// The next command gets a new watchdog. An idle watch then has no second process.
    pub fn end_watchdog(&mut self) {
        if let Some((supervisor, _)) = self.idle.take() {
            supervisor.watchdog.finish(Helpers::Leave);
        }
    }
}

impl Drop for CommandSeries<'_> {
    fn drop(&mut self) {
        self.end_watchdog();
    }
}
