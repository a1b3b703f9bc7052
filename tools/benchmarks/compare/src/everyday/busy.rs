//! Processes that only compute. They stand for an API server or a database that shares the cores with the nodes.

use std::hint::black_box;
use std::io;
use std::process::{Command, Stdio};

use limit::leftovers::Process;

/// Each process is this program again, with the hidden command `compute`. It ends when its guard is dropped.
pub fn start(count: usize) -> io::Result<Vec<Process>> {
    let program = std::env::current_exe()?;
    (0..count).map(|_| Process::start(Command::new(&program).arg("compute").stdin(Stdio::piped()))).collect()
}

/// In the child: occupies one core until the parent ends.
pub fn compute() -> ! {
    limit::children::end_with_parent();
    // `spin_loop` would tell a hypervisor to take the core away.
    let mut turns = 0_u64;
    loop {
        turns = black_box(turns.wrapping_add(1));
    }
}
