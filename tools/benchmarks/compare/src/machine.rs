//! Describes the machine and the date, for the lines above the tables, and reads the resource usage of processes.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use crate::programs::first_line;

/// The unit of /proc/stat on every Linux.
const TICK_US: f64 = 10_000.0;

/// Lines of a list. Unknown facts are left out.
pub fn describe(directory: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    let output = |program: &str, arguments: &[&str]| first_line(Command::new(program).args(arguments));
    let mut add = |what: &str, found: Option<String>| lines.extend(found.map(|found| format!("- {what}: {found}")));
    add("date", output("date", &["-u", "+%Y-%m-%d"]));
    let cores = std::thread::available_parallelism().ok().map(|cores| format!("{cores} cores"));
    let model = field(Path::new("/proc/cpuinfo"), "model name");
    add("machine", cores.map(|cores| [Some(cores), model].into_iter().flatten().collect::<Vec<_>>().join(", ")));
    add("memory", field(Path::new("/proc/meminfo"), "MemTotal"));
    add("kernel", output("uname", &["-sr"]));
    let path = directory.to_string_lossy();
    let file_system = output("findmnt", &["--noheadings", "--output", "FSTYPE,SOURCE,OPTIONS", "--target", &path]);
    add("file system", file_system.map(|found| found.split_whitespace().collect::<Vec<_>>().join(" ")));
    lines
}

/// The first value of a name in a file of `name: value` lines.
pub fn field(file: &Path, name: &str) -> Option<String> {
    let text = fs::read_to_string(file).ok()?;
    let line = text.lines().find(|line| line.starts_with(name))?;
    Some(line.split_once(':')?.1.trim().to_string())
}

/// Resident memory of a process; `None`: the system does not report it.
pub fn resident_bytes(process: u32) -> Option<f64> {
    status_bytes(process, "VmRSS")
}

/// The resident memory of a process without the pages of files.
pub fn anonymous_bytes(process: u32) -> Option<f64> {
    status_bytes(process, "RssAnon")
}

/// The most resident memory of a process since its start.
pub fn resident_peak_bytes(process: u32) -> Option<f64> {
    status_bytes(process, "VmHWM")
}

fn status_bytes(process: u32, name: &str) -> Option<f64> {
    let kibibytes = field(Path::new(&format!("/proc/{process}/status")), name)?;
    Some(kibibytes.trim_end_matches(" kB").parse::<f64>().ok()? * 1024.0)
}

/// The bytes that a process has sent to the disk, or has changed in the page cache.
pub fn written_bytes(process: u32) -> Option<f64> {
    field(Path::new(&format!("/proc/{process}/io")), "write_bytes")?.parse().ok()
}

/// The bytes that all files in a folder take on the disk.
pub fn disk_bytes(folder: &Path) -> f64 {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    // A file may be removed at any time.
    let sizes = files.filter_map(|file| {
        let about = file.metadata().ok()?;
        Some(if about.is_dir() { disk_bytes(&file.path()) } else { about.blocks() as f64 * 512.0 })
    });
    sizes.sum()
}

/// The processor time of a process in user mode and in the kernel, including its ended threads.
pub fn processor_us(process: u32) -> Option<f64> {
    let text = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // utime and stime are the 12th and 13th field after the program's name.
    let ticks = text.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    ticks.map(|ticks| Some(ticks.parse::<f64>().ok()? * TICK_US)).sum()
}

/// The resource usage of all processes since the machine started.
#[derive(Clone, Copy, Default)]
pub struct Usage {
    /// The time of all cores, whether busy, idle or stolen.
    pub total_us: f64,
    /// The time in which the host ran something else, although this machine had work.
    pub steal_us: f64,
    pub busy_us: f64,
    /// The part of `busy_us` outside the kernel.
    pub user_us: f64,
    pub switches: f64,
}

/// `None`: the system does not report it.
pub fn usage() -> Option<Usage> {
    let text = fs::read_to_string("/proc/stat").ok()?;
    let values = |name: &str| -> Option<Vec<f64>> {
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().map(|value| value.parse().ok()).collect()
    };
    let cpu = values("cpu ")?;
    let [user, nice, system, idle, waiting, interrupts, soft_interrupts, steal, ..] = cpu[..] else { return None };
    let busy = user + nice + system + interrupts + soft_interrupts;
    Some(Usage {
        total_us: (busy + idle + waiting + steal) * TICK_US,
        steal_us: steal * TICK_US,
        busy_us: busy * TICK_US,
        user_us: (user + nice) * TICK_US,
        switches: *values("ctxt ")?.first()?,
    })
}

/// The packets that all processes have sent over loopback, including TCP's bare acknowledgements.
pub fn loopback_packets() -> Option<f64> {
    let text = fs::read_to_string("/proc/net/dev").ok()?;
    let counters = text.lines().find_map(|line| line.trim_start().strip_prefix("lo:"))?;
    // The line begins with the received bytes and packets. Loopback receives each packet that it sends.
    counters.split_whitespace().nth(1)?.parse().ok()
}
