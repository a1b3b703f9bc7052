//! Stops the started servers and removes the directories of their data when this process ends. Guards do so when they
//! are dropped. A signal ends a process without dropping its guards, so a thread waits for signals and cleans up
//! instead. A panic in a release build drops no guards either, so a hook cleans up.

use std::ffi::c_int;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Output, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use tempfile::TempDir;

/// The processes and directories to clean up. A signal waits for this lock, and then keeps it until the process ends.
static LEFT: Mutex<Left> = Mutex::new(Left { is_watched: false, processes: Vec::new(), directories: Vec::new() });

struct Left {
    is_watched: bool,
    processes: Vec<Weak<Mutex<Child>>>,
    directories: Vec<PathBuf>,
}

impl Left {
    /// The first call starts the thread that cleans up after SIGINT and SIGTERM.
    fn watched() -> io::Result<MutexGuard<'static, Left>> {
        let mut left = lock(&LEFT);
        if !left.is_watched {
            let mut signals = Signals::new([SIGINT, SIGTERM])?;
            std::thread::Builder::new()
                .name("signals".to_string())
                .spawn(move || signals.forever().next().map(end_by))?;
            if cfg!(panic = "abort") {
                clean_up_on_panic();
            }
            left.is_watched = true;
        }
        Ok(left)
    }
}

fn clean_up_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        report(info);
        clean_up_and_exit("a panic", 101);
    }));
}

fn end_by(signal: c_int) {
    clean_up_and_exit(&format!("signal {signal}"), 128 + signal);
}

/// Must not panic, even if standard error is closed: the hook would wait for the lock that this function holds.
fn clean_up_and_exit(cause: &str, status: i32) {
    // Keeping the lock stops other threads: they start no server, and report no error that this cleanup causes.
    let left = lock(&LEFT);
    let processes: Vec<_> = left.processes.iter().filter_map(Weak::upgrade).collect();
    // Kill all before waiting for any, so that no server reports that another one is gone.
    processes.iter().for_each(|process| drop(lock(process).kill()));
    processes.iter().for_each(|process| end(process));
    let _ = writeln!(io::stderr(), "ended by {cause}: all servers that were started are stopped");
    for directory in &left.directories {
        // The files of a cgroup can't be removed, but vanish with their directory.
        match std::fs::remove_dir(directory).or_else(|_| std::fs::remove_dir_all(directory)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                let _ = writeln!(io::stderr(), "{} could not be removed: {error}", directory.display());
            }
            _ => {}
        }
    }
    std::process::exit(status);
}

/// Creates a new directory in `directory`.
pub fn directory_in(directory: &Path) -> io::Result<TempDir> {
    let mut left = Left::watched()?;
    let made = tempfile::Builder::new().prefix("raftkv-").tempdir_in(directory)?;
    left.directories.push(made.path().to_path_buf());
    Ok(made)
}

/// The process of a server. It ends when this guard is dropped.
pub struct Process(Arc<Mutex<Child>>);

impl Process {
    pub fn start(command: &mut Command) -> io::Result<Process> {
        let mut left = Left::watched()?;
        let child = Arc::new(Mutex::new(command.spawn()?));
        left.processes.retain(|process| process.strong_count() > 0);
        left.processes.push(Arc::downgrade(&child));
        Ok(Process(child))
    }

    /// Its standard output, if it was piped. Only the first call gets it.
    pub fn take_stdout(&self) -> Option<ChildStdout> {
        lock(&self.0).stdout.take()
    }

    pub fn id(&self) -> u32 {
        lock(&self.0).id()
    }

    /// Ends it as a crash would: kill -9.
    pub fn kill(&self) {
        end(&self.0);
    }

    /// Runs `command` to its end, and returns its output.
    pub fn output(command: &mut Command) -> io::Result<Output> {
        let process = Process::start(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()))?;
        let (stdout, stderr) = {
            let mut child = lock(&process.0);
            (child.stdout.take(), child.stderr.take())
        };
        let (stdout, stderr) = std::thread::scope(|scope| {
            let stderr = scope.spawn(|| read(stderr));
            (read(stdout), stderr.join().unwrap_or_else(|_| Ok(Vec::new())))
        });
        let status = lock(&process.0).wait()?;
        Ok(Output { status, stdout: stdout?, stderr: stderr? })
    }

    /// The exit status, if the process has ended.
    pub fn ended(&self) -> Option<ExitStatus> {
        lock(&self.0).try_wait().ok().flatten()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _left = lock(&LEFT);
        self.kill();
    }
}

fn read(pipe: Option<impl Read>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    pipe.map_or(Ok(0), |mut pipe| pipe.read_to_end(&mut bytes))?;
    Ok(bytes)
}

fn end(process: &Mutex<Child>) {
    let mut child = lock(process);
    // `kill` fails if the process has already ended.
    let _ = child.kill();
    let _ = child.wait();
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
