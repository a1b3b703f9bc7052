//! The standard metrics `process_*`, which Prometheus' client libraries export for each program.

use raftkv_workers::host::{memory, process};

use super::exposition::Exposition;

pub fn text() -> String {
    let mut out = Exposition::new("process_");
    out.head("cpu_seconds_total", "counter", "Processor time of all threads, in user and kernel mode.");
    out.sample("cpu_seconds_total", "", raftkv_clock::process_time().as_secs_f64());
    out.head("start_time_seconds", "gauge", "Date of the start of this process.");
    if let Some(start) = process::start_time() {
        out.sample("start_time_seconds", "", start.as_secs_f64());
    }
    out.one("open_fds", "Open file descriptors.", process::open_descriptors());
    out.one("max_fds", "The limit on open file descriptors.", process::descriptors_max());
    out.one("resident_memory_bytes", "Resident memory.", memory::resident());
    out.one("virtual_memory_bytes", "Mapped address space.", process::virtual_bytes());
    out.one("virtual_memory_max_bytes", "The limit on the address space.", process::virtual_bytes_max());
    let (received, sent) = process::network_bytes().unzip();
    out.one(
        "network_receive_bytes_total",
        "The bytes that the whole network namespace has received, and not only this process.",
        received,
    );
    out.one(
        "network_transmit_bytes_total",
        "The bytes that the whole network namespace has sent, and not only this process.",
        sent,
    );
    out.into_text()
}
