//! Ctrl-C during a long command. The command stops at the next safe point, removes what is half done, says how far it
//! came, and only then ends by the signal.
//!
//! | signal | effect |
//! |---|---|
//! | SIGINT (Ctrl-C), SIGTERM | sets the flag; a second one ends the process at once |
//! | SIGHUP; SIGQUIT if the command asks for that | sets the flag |
//! | one that was ignored when the process started | stays ignored |
//!
//! The kernel drops each signal to process 1 of a container unless that process has a handler, also a signal that the process
//! sends to itself. So process 1 exits with the status that a shell shows for the signal.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};

use rustix::process::getpid;
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::flag;
use signal_hook::low_level::emulate_default_handler;

use crate::Exit;
use crate::node::signals::is_ignored;
use crate::output::print_error;

/// The value that catches the signals of this process.
static CAUGHT: OnceLock<Interrupt> = OnceLock::new();

const SIGNALS: [i32; 3] = [SIGINT, SIGTERM, SIGHUP];
/// For each of [`SIGNALS`]: whether it ends process 1 at once, because the command has no handler for it.
static IS_FATAL: LazyLock<[Arc<AtomicBool>; 3]> = LazyLock::new(|| SIGNALS.map(|_| Arc::new(AtomicBool::new(true))));

/// Makes the signals end process 1 like any other process.
pub fn end_process_1_on_signals() {
    if !getpid().is_init() {
        return;
    }
    for (signal, is_fatal) in SIGNALS.into_iter().zip(&*IS_FATAL).filter(|(signal, _)| !is_ignored(*signal)) {
        // Without the handler, the command still works, and SIGKILL ends it.
        let _ = end_if(signal, is_fatal.clone());
    }
}

/// Call this after registering another handler for `signal`. The signal then no longer ends process 1.
pub fn mark_as_handled(signal: i32) {
    if let Some(at) = SIGNALS.iter().position(|known| *known == signal) {
        IS_FATAL[at].store(false, Ordering::SeqCst);
    }
}

fn end_if(signal: i32, condition: Arc<AtomicBool>) -> io::Result<()> {
    if getpid().is_init() {
        flag::register_conditional_shutdown(signal, 128 + signal, condition).map(drop)
    } else {
        flag::register_conditional_default(signal, condition).map(drop)
    }
}

/// Ends the process as `signal` does without a handler.
pub fn end_by(signal: i32) {
    if getpid().is_init() {
        std::process::exit(128 + signal);
    }
    let _ = emulate_default_handler(signal);
}

/// Whether a signal has come, for functions that get no [`Interrupt`].
pub fn has_come() -> bool {
    CAUGHT.get().is_some_and(Interrupt::is_set)
}

/// Ends the work of a command between two of its steps.
pub fn stop_if_interrupted() -> Result<(), raftkv_client::Error> {
    if has_come() { Err(raftkv_client::Error::Interrupted) } else { Ok(()) }
}

/// Whether a signal has asked this process to end.
#[derive(Clone, Debug, Default)]
pub struct Interrupt {
    is_set: Arc<AtomicBool>,
    /// The number of the last signal; 0 for none.
    signal: Arc<AtomicUsize>,
    /// The caught signals, and whether each has come since the last [`Interrupt::take_signals`].
    untaken: Vec<(i32, Arc<AtomicBool>)>,
    /// The next SIGINT or SIGTERM ends the process.
    was_asked: Arc<AtomicBool>,
    /// The handlers that set `was_asked`.
    counting: Vec<signal_hook::SigId>,
}

impl Interrupt {
    /// Catches the signals from now on. If the system refuses that, the user gets a message, and the caller the exit status.
    pub fn watch() -> Result<Interrupt, Exit> {
        Interrupt::watch_signals(&SIGNALS)
    }

    /// Like [`Interrupt::watch`], for a command that runs a server. Its supervisor may stop it with SIGQUIT, even while it waits.
    pub fn watch_with_sigquit() -> Result<Interrupt, Exit> {
        Interrupt::watch_signals(&[&SIGNALS[..], &[SIGQUIT]].concat())
    }

    fn watch_signals(signals: &[i32]) -> Result<Interrupt, Exit> {
        Interrupt::register(signals).map_err(|error| {
            print_error(&format!("signals can't be caught: {error}"));
            Exit::Refused
        })
    }

    fn register(signals: &[i32]) -> io::Result<Interrupt> {
        let mut interrupt = Interrupt::default();
        for signal in signals.iter().copied().filter(|signal| !is_ignored(*signal)) {
            // SIGHUP does not count as a first request, because a service manager may send it along with SIGTERM.
            if matches!(signal, SIGINT | SIGTERM) {
                end_if(signal, interrupt.was_asked.clone())?;
                interrupt.counting.push(flag::register(signal, interrupt.was_asked.clone())?);
            }
            flag::register_usize(signal, interrupt.signal.clone(), signal.unsigned_abs() as usize)?;
            let untaken = Arc::<AtomicBool>::default();
            flag::register(signal, untaken.clone())?;
            interrupt.untaken.push((signal, untaken));
            flag::register(signal, interrupt.is_set.clone())?;
            mark_as_handled(signal);
        }
        Ok(CAUGHT.get_or_init(|| interrupt).clone())
    }

    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Relaxed)
    }

    /// For [`ClientSettings::interrupt`](raftkv_client::ClientSettings::interrupt): ends the calls of a client, too.
    pub fn flag(&self) -> Arc<AtomicBool> {
        self.is_set.clone()
    }

    /// From now on, a second signal does not end the process either.
    pub fn survive_all(&self) {
        for handler in &self.counting {
            signal_hook::low_level::unregister(*handler);
        }
        self.was_asked.store(false, Ordering::SeqCst);
    }

    /// Takes the signals that have come, for a caller that passes them to another process.
    pub fn take_signals(&self) -> impl Iterator<Item = i32> {
        self.untaken.iter().filter(|(_, has_come)| has_come.swap(false, Ordering::SeqCst)).map(|(signal, _)| *signal)
    }

    /// If a signal came, ends the process by this signal. A shell then also ends the script or loop that runs the
    /// command. Call this last, because it removes no temporary files.
    pub fn reraise(&self) {
        if let Ok(signal @ 1..) = i32::try_from(self.signal.load(Ordering::SeqCst)) {
            end_by(signal);
        }
    }
}
