//! The admin machine of the manual's production guide. It keeps the certificates, the token files and the backup's key, and
//! runs raftkv's commands as root. Most programs read their certificates directly from its folders.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use limit::leftovers::Process;
use raftkv_api::ReadBy;
use raftkv_client::{Client, ClientSettings};
use raftkv_tls::{Certificates, TlsFiles};

/// The limit of one command or request. It is generous, because the soak may share its machine.
pub const TIMEOUT: Duration = Duration::from_secs(120);
/// The home of the users that log in with tokens.
pub const HOME: &str = "shop/";
pub const TOKEN_USERS: [&str; 3] = ["watch", "lock", "registration"];
const CERTIFICATE_USERS: [&str; 4] = ["root", "load", "backup", "prometheus"];
/// The folder with the certificate of the clients that log in with tokens.
pub const HOST_CERTIFICATES: &str = "host";
pub const BACKUP_KEY_FILE: &str = "backup.key";

pub struct Admin {
    raftkv: PathBuf,
    directory: PathBuf,
    /// The address of the permanent node.
    server: String,
}

impl Admin {
    /// Creates the certificates of the first nodes and of all users, and the backup's key.
    pub fn create(raftkv: &Path, directory: &Path, server: &str) -> io::Result<Admin> {
        let admin = Admin { raftkv: raftkv.into(), directory: std::path::absolute(directory)?, server: server.into() };
        admin.run_locally("certs new-cluster certs --nodes 1=127.0.0.1,2=127.0.0.1,3=127.0.0.1")?;
        for user in CERTIFICATE_USERS {
            admin.run_locally(&format!("certs add-user certs {user}"))?;
        }
        fs::create_dir(admin.path(HOST_CERTIFICATES))?;
        admin.issue_host_certificate(0)?;
        let mut key = [0; 32];
        File::open("/dev/urandom")?.read_exact(&mut key)?;
        admin.write_secret(BACKUP_KEY_FILE, &key.map(|byte| format!("{byte:02x}")).concat())?;
        Ok(admin)
    }

    /// Adds the users and their first tokens to the running cluster, and turns authentication on.
    pub fn enable_authentication(&self) -> io::Result<()> {
        self.run("user add root --role root --no-password")?;
        self.run("user add backup --role backup --no-password")?;
        self.run("user add prometheus --role monitor --no-password")?;
        self.run("user add load --home bench/ --role home --no-password")?;
        for user in TOKEN_USERS {
            self.run(&format!("user add {user} --home {HOME} --no-password"))?;
            self.issue_token(user, 0)?;
        }
        self.run(&format!("quota set {HOME} --bytes 1GiB"))?;
        self.run("auth enable").map(drop)
    }

    /// Follows the manual: adds the new token, writes it to the file, and removes the old token. `generation` counts from 1.
    pub fn rotate_tokens(&self, generation: u32) -> io::Result<()> {
        for user in TOKEN_USERS {
            self.issue_token(user, generation)?;
            self.run(&format!("user token remove {user} token{}", generation - 1))?;
        }
        Ok(())
    }

    /// A renewal leaves the old certificate valid. So this step revokes it, and a client that misses the new files fails.
    pub fn replace_host_certificate(&self, generation: u32) -> io::Result<()> {
        self.issue_host_certificate(generation)?;
        self.run_locally(&format!("certs revoke certs host{}", generation - 1)).map(drop)
    }

    fn issue_host_certificate(&self, generation: u32) -> io::Result<()> {
        self.run_locally(&format!("certs add certs host{generation}"))?;
        for file in fs::read_dir(self.path(&format!("certs/host{generation}")))? {
            let file = file?;
            fs::copy(file.path(), self.path(HOST_CERTIFICATES).join(file.file_name()))?;
        }
        Ok(())
    }

    fn issue_token(&self, user: &str, generation: u32) -> io::Result<()> {
        let token = self.run(&format!("user token add {user} token{generation}"))?;
        self.write_secret(&format!("{user}.token"), &token)
    }

    /// Replaces the file in one step, so that no reader sees a part of it.
    fn write_secret(&self, name: &str, secret: &str) -> io::Result<()> {
        let draft = self.path("secret.new");
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft)?.write_all(secret.as_bytes())?;
        fs::rename(draft, self.path(name))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    pub fn certificates(&self, user: &str) -> io::Result<Certificates> {
        Certificates::load(TlsFiles::in_directory(self.path("certs").join(user))).map_err(io::Error::other)
    }

    /// A client for checks. It stays with the permanent node, so that a replacement does not disturb the check itself.
    pub fn client(&self, user: &str) -> io::Result<Client> {
        let settings = ClientSettings { timeout: TIMEOUT, read_by: ReadBy::Any, ..ClientSettings::default() };
        Ok(Client::with_tls(vec![self.server.clone()], settings, self.certificates(user)?))
    }

    /// Prepares raftkv with the words of `line` as its arguments. Their paths are relative to the admin's directory.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.raftkv);
        command.current_dir(&self.directory).args(line.split(' '));
        command
    }

    /// Runs a command at the cluster as root, and returns its output.
    pub fn run(&self, line: &str) -> io::Result<String> {
        self.run_locally(&format!(
            "{line} --server {} --certs certs/root --timeout-ms {}",
            self.server,
            TIMEOUT.as_millis()
        ))
    }

    /// Runs a command that needs no cluster, and returns its output.
    pub fn run_locally(&self, line: &str) -> io::Result<String> {
        let output = Process::output(&mut self.command(line))?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            return Err(io::Error::other(format!("raftkv {line}: {}: {}", output.status, (stderr + stdout).trim())));
        }
        Ok(stdout.into_owned())
    }
}
