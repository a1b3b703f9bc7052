//! The options of a node for the audit log, for Redis's scripts and flushes, and for root's password.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{ArgAction, Args, ValueEnum};
use raftkv_api::access::Secret;
use raftkv_api::access::limits::PASSWORD_BYTES_MAX;
use raftkv_base::{NodeOption, OptionNames};
use raftkv_disk::{OwnerRights, as_root, explain_denial};
use raftkv_interthread::audit::{AuditScope, AuditSink};
use raftkv_server::node::settings::{MoreSettings, Settings};
use raftkv_workers::scripts::NewInterpreter;

use super::args::on_or_off;
use super::audit_log::AuditLog;
use super::log_file::check_writable;
use super::options_error::OptionsError;
use raftkv_args::secrets;

const RESCUE_PASSWORD_BYTES_MIN: usize = 12;

#[cfg(feature = "scripts")]
const INTERPRETER: Option<NewInterpreter> = Some(raftkv_lua::interpreter);
#[cfg(not(feature = "scripts"))]
const INTERPRETER: Option<NewInterpreter> = None;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum RedisFlush {
    Own,
    All,
}

#[derive(Args, Clone, Debug)]
pub struct AccessArgs {
    /// Append logins, refusals, backups and changes of users and members to this file, as lines of JSON [default: no audit log]
    #[arg(long, value_name = "FILE")]
    audit_log: Option<PathBuf>,

    /// Add the user and the key of each write to the audit log. Without a value, the option means on
    #[arg(long, value_name = "on|off", value_parser = on_or_off, default_value = "off", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, default_missing_value = "on")]
    audit_writes: bool,

    /// Run Redis's Lua scripts. Give all nodes the same value
    #[arg(long, value_name = "on|off", value_parser = on_or_off, default_value = "on", action = ArgAction::Set)]
    scripts: bool,

    /// With own, Redis's FLUSHDB and FLUSHALL fail if they could delete keys of other protocols. With all, they delete those keys
    /// too. Give all nodes the same value
    #[arg(long, value_name = "own|all", default_value = "own", hide_possible_values = true)]
    redis_flush: RedisFlush,

    /// Require authentication. The leader turns it on, and adds root with the password in this file if that user is missing.
    /// Until then, the node admits only root's certificate. Give all nodes the same password [default: none]
    #[arg(long, value_name = "FILE")]
    root_password_file: Option<PathBuf>,

    /// For a lost root password: at this node, root can log in with the password in this file [default: none]
    #[arg(long, value_name = "FILE")]
    rescue_password_file: Option<PathBuf>,
}

impl AccessArgs {
    /// Sets all that needs no change on the disk.
    pub fn fill(&self, more: &mut MoreSettings) -> Result<(), OptionsError> {
        let names = more.option_names;
        more.audit_scope = match (&self.audit_log, self.audit_writes) {
            (None, true) => {
                let why =
                    format!("{} needs {} FILE", names.name(NodeOption::AuditWrites), names.name(NodeOption::AuditLog));
                return Err(OptionsError::from_sentence(NodeOption::AuditWrites, why));
            }
            (None, false) => AuditScope::Nothing,
            (Some(_), false) => AuditScope::Access,
            (Some(_), true) => AuditScope::AccessAndWrites,
        };
        more.interpreter = INTERPRETER.filter(|_| self.scripts);
        more.redis_flushes_all = self.redis_flush == RedisFlush::All;
        more.rescue_password = self
            .rescue_password(names)
            .map_err(|why| OptionsError::from_sentence(NodeOption::RescuePasswordFile, why))?;
        more.root_password = self.root_password().map_err(|why| OptionsError::new(&["root-password-file"], why))?;
        Ok(())
    }

    fn root_password(&self) -> Result<Option<Secret>, String> {
        let Some(path) = &self.root_password_file else { return Ok(None) };
        let password = secrets::from_file(path, "--root-password-file")?;
        if password.expose().len() > PASSWORD_BYTES_MAX {
            return Err(format!("the password in --root-password-file has more than {PASSWORD_BYTES_MAX} bytes"));
        }
        Ok(Some(password))
    }

    fn rescue_password(&self, names: OptionNames) -> Result<Option<Secret>, String> {
        let Some(path) = &self.rescue_password_file else { return Ok(None) };
        let option = names.name(NodeOption::RescuePasswordFile);
        let password = secrets::from_file(path, &option)?;
        if !(RESCUE_PASSWORD_BYTES_MIN..=PASSWORD_BYTES_MAX).contains(&password.expose().len()) {
            return Err(format!(
                "the password in {option} needs {RESCUE_PASSWORD_BYTES_MIN} to {PASSWORD_BYTES_MAX} bytes"
            ));
        }
        Ok(Some(password))
    }

    /// Finds a faulty path before the node's id is known.
    pub fn check_audit_log(&self, names: OptionNames) -> Result<(), String> {
        let Some(path) = &self.audit_log else { return Ok(()) };
        check_writable(path).map_err(|error| audit_log_error(path, &error, names))
    }

    pub fn open_audit_log(
        &self,
        settings: &Settings,
        more: &mut MoreSettings,
    ) -> Result<Option<Arc<AuditLog>>, OptionsError> {
        let Some(path) = &self.audit_log else { return Ok(None) };
        // The log's thread keeps these rights, and so gives a rotated file the same owner.
        let opened = as_root(|| {
            let _rights = OwnerRights::assume_for_log(path, &settings.data_dir)?;
            AuditLog::open(path, settings.id)
        });
        let log = opened.map_err(|error| {
            OptionsError::from_sentence(NodeOption::AuditLog, audit_log_error(path, &error, more.option_names))
        })?;
        let log = Arc::new(log);
        more.audit_sink = Some(Arc::clone(&log) as Arc<dyn AuditSink>);
        Ok(Some(log))
    }
}

fn audit_log_error(path: &Path, error: &std::io::Error, names: OptionNames) -> String {
    let option = names.name(NodeOption::AuditLog);
    let is_denied = error.kind() == std::io::ErrorKind::PermissionDenied && path.is_file();
    let repair = is_denied.then(|| explain_denial(path, path)).flatten();
    let advice = repair.as_deref().unwrap_or("name a file in a folder that this user may write");
    format!("{option} {} can't be opened: {error}; {advice}", path.display())
}
