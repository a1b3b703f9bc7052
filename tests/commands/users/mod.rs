//! Users, roles and logins on the command line.

mod confinement;
mod leases;
mod operating;
mod own_rights;
mod past;
mod replaced_settings;
mod secrets;
mod walk;

use std::process::{Command, Output};

use crate::common::Processes;
use crate::common::commands::{command, finish, text};

/// No output, log or file may hold this.
const MARK: &str = "Xylophone";

fn password_of(user: &str) -> String {
    format!("{MARK} of {user}")
}

/// Runs commands as one user. Their words are separated by spaces.
struct Shell {
    servers: Vec<String>,
    variables: Vec<(&'static str, String)>,
}

impl Shell {
    fn anonymous(cluster: &Processes) -> Shell {
        Shell { servers: cluster.addresses(), variables: Vec::new() }
    }

    fn for_user(cluster: &Processes, user: &str) -> Shell {
        Shell::anonymous(cluster).with("RAFTKV_USER", user).with("RAFTKV_PASSWORD", &password_of(user))
    }

    fn with(mut self, name: &'static str, value: &str) -> Shell {
        self.variables.push((name, value.to_string()));
        self
    }

    fn command(&self, line: &str) -> Command {
        let mut command = command(&self.servers, &line.split(' ').collect::<Vec<_>>());
        command.args(["--timeout-ms", "60000"]).envs(self.variables.iter().cloned());
        command
    }

    fn run(&self, line: &str, input: &str) -> Output {
        finish(self.command(line).spawn().unwrap(), input.as_bytes())
    }

    #[track_caller]
    fn succeed(&self, line: &str) -> String {
        let output = self.run(line, "");
        assert!(output.status.success(), "{line}: {}", said(&output));
        text(&output.stdout).to_string()
    }

    #[track_caller]
    fn fail(&self, line: &str, status: i32, cause: &str) {
        let output = self.run(line, "");
        assert_eq!(output.status.code(), Some(status), "{line}: {}", said(&output));
        assert!(said(&output).contains(cause) && !said(&output).contains(MARK), "{line}: {}", said(&output));
    }

    /// `line` begins with the name.
    #[track_caller]
    fn add_user(&self, line: &str) {
        let password = password_of(line.split(' ').next().unwrap());
        let output = self.command(&format!("user add {line}")).env("RAFTKV_NEW_PASSWORD", password).output().unwrap();
        assert!(output.status.success(), "{line}: {}", said(&output));
    }
}

fn said(output: &Output) -> String {
    format!("{}{}", text(&output.stdout), text(&output.stderr))
}

/// Adds root, and shop with the home `shop/`. Turns authentication on, and returns root's shell.
fn protect(cluster: &Processes) -> Shell {
    let root = Shell::for_user(cluster, "root");
    root.add_user("root --role root");
    root.add_user("shop --home shop/");
    root.succeed("auth enable");
    await_on(cluster);
    root
}

fn await_on(cluster: &Processes) {
    (1..=cluster.len()).for_each(|node| cluster.await_log(node, "authentication is on", 1));
}

/// Writes a file beside the cluster's data, and returns its path.
fn file(cluster: &Processes, name: &str, content: impl AsRef<[u8]>) -> String {
    std::fs::write(path(cluster, name), content).unwrap();
    path(cluster, name)
}

fn path(cluster: &Processes, name: &str) -> String {
    cluster.directory.path().join(name).display().to_string()
}
