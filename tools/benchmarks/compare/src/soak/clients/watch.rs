//! `raftkv watch` must print each write of a key once, and in order.

use raftkv_client::Client;

use super::{Checked, ClientProcess, LastingClient, Launcher};
use crate::soak::admin::HOME;
use crate::table::number;

const KEY: &str = "tick";

pub struct Watch {
    process: ClientProcess,
    root: Client,
    ticks: u32,
}

impl Watch {
    pub fn start(launcher: &Launcher<'_>) -> Checked<Watch> {
        let mut root = launcher.admin.client("root")?;
        let revision = root.put(format!("{HOME}{KEY}"), "0")?.0;
        let command = launcher.admin.command(&format!("watch --key {KEY} --from {revision}"));
        let process = launcher.start_with_token("watch", command)?;
        process.expect_line(&format!("{revision} PUT {KEY} 0"))?;
        Ok(Watch { process, root, ticks: 0 })
    }
}

impl LastingClient for Watch {
    fn process(&self) -> &ClientProcess {
        &self.process
    }

    /// A repeated tick fails the next check, because it arrives in place of the next tick.
    fn check(&mut self) -> Checked<()> {
        self.ticks += 1;
        let revision = self.root.put(format!("{HOME}{KEY}"), self.ticks.to_string())?.0;
        self.process.expect_line(&format!("{revision} PUT {KEY} {}", self.ticks))
    }

    fn finish(&mut self) -> Checked<String> {
        self.check()?;
        Ok(format!("the watch printed each of {} ticks once", number(self.ticks.into())))
    }
}
