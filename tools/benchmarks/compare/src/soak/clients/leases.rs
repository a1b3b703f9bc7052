//! `raftkv lock` and `raftkv lease register` must keep their commands running and their keys present.

use raftkv_client::Client;

use super::{Checked, ClientProcess, LastingClient, Launcher};
use crate::soak::admin::HOME;

/// Longer than the default, so that a stall of a shared machine costs no lease.
const TTL: &str = "30s";
const LOCK_NAME: &str = "scheduler";
const SERVICE_KEY: &str = "services/web/1";

pub struct Lock {
    process: ClientProcess,
    root: Client,
    /// The holder's key. Its name has the id of the lease.
    key: String,
}

impl Lock {
    pub fn start(launcher: &Launcher<'_>) -> Checked<Lock> {
        let mut command = launcher.admin.command(&format!("lock {LOCK_NAME} --ttl {TTL} -- sh -c"));
        command.arg("echo $RAFTKV_LEASE; exec cat");
        let process = launcher.start_with_token("lock", command)?;
        let key = format!("{HOME}lock/{LOCK_NAME}/{}", process.next_line()?);
        Ok(Lock { process, root: launcher.admin.client("root")?, key })
    }
}

impl LastingClient for Lock {
    fn process(&self) -> &ClientProcess {
        &self.process
    }

    fn check(&mut self) -> Checked<()> {
        self.process.check_echo()?;
        check_present(&mut self.root, &self.key)
    }

    fn finish(&mut self) -> Checked<String> {
        self.check()?;
        Ok("the lock's command ran and held the lock throughout".to_string())
    }
}

pub struct Registration {
    process: ClientProcess,
    root: Client,
}

impl Registration {
    pub fn start(launcher: &Launcher<'_>) -> Checked<Registration> {
        let command = launcher.admin.command(&format!("lease register {SERVICE_KEY} up --ttl {TTL} -- cat"));
        let process = launcher.start_with_token("registration", command)?;
        let mut registration = Registration { process, root: launcher.admin.client("root")? };
        registration.check()?;
        Ok(registration)
    }
}

impl LastingClient for Registration {
    fn process(&self) -> &ClientProcess {
        &self.process
    }

    fn check(&mut self) -> Checked<()> {
        self.process.check_echo()?;
        check_present(&mut self.root, &format!("{HOME}{SERVICE_KEY}"))
    }

    fn finish(&mut self) -> Checked<String> {
        self.check()?;
        Ok("the registration's command ran, and its key was present at each check".to_string())
    }
}

fn check_present(root: &mut Client, key: &str) -> Checked<()> {
    match root.get(key.to_string())? {
        Some(_) => Ok(()),
        None => Err(format!("its key {key} is missing").into()),
    }
}
