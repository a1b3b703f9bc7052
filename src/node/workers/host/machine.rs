//! Facts about this machine and this process, for a support archive. A fact that the system does not tell is left out.
//!
//! Nothing here reads the environment or a command line, because they may contain secrets.

use std::fs;
use std::path::Path;

use raftkv_base::mebibytes;
use rustix::process::{Resource, Rlimit, getrlimit};
use rustix::system::uname;

use super::kernel_files::read_text;
use super::memory;

/// A name and a value.
pub type Fact = (String, String);

/// Files whose whole text is one fact.
const FILES: [(&str, &str); 6] = [
    ("load", "/proc/loadavg"),
    ("waits for a processor", "/proc/pressure/cpu"),
    ("waits for memory", "/proc/pressure/memory"),
    ("waits for disks", "/proc/pressure/io"),
    ("clock source", "/sys/devices/system/clocksource/clocksource0/current_clocksource"),
    ("huge pages", "/sys/kernel/mm/transparent_hugepage/enabled"),
];

/// Files with a line for each fact. The last text is the name in that line.
const LINES: [(&str, &str, &str); 9] = [
    ("distribution", "/etc/os-release", "PRETTY_NAME"),
    ("processor", "/proc/cpuinfo", "model name"),
    ("memory", "/proc/meminfo", "MemTotal"),
    ("available memory", "/proc/meminfo", "MemAvailable"),
    ("swap", "/proc/meminfo", "SwapTotal"),
    ("free swap", "/proc/meminfo", "SwapFree"),
    ("memory of this process", "/proc/self/status", "VmRSS"),
    ("its largest memory so far", "/proc/self/status", "VmHWM"),
    ("its threads", "/proc/self/status", "Threads"),
];

const LIMITS: [(&str, Resource); 4] = [
    ("limit on open files", Resource::Nofile),
    ("limit on the size of a file", Resource::Fsize),
    ("limit on the address space", Resource::As),
    ("limit on processor time", Resource::Cpu),
];

/// `folder`: also describes the file system in which it lies.
pub fn facts(folder: Option<&Path>) -> Vec<Fact> {
    let read = |path: &str| read_text(path).ok();
    let system = uname();
    let [name, release, version, machine, host] =
        [system.sysname(), system.release(), system.version(), system.machine(), system.nodename()]
            .map(|text| text.to_string_lossy().into_owned());
    let known = [
        ("host", Some(host)),
        ("kernel", Some(format!("{name} {release} {machine}, {version}"))),
        ("cores", std::thread::available_parallelism().ok().map(|cores| cores.to_string())),
        ("limit on the memory", memory::limit().map(mebibytes)),
        ("open files", fs::read_dir("/proc/self/fd").ok().map(|files| files.count().to_string())),
        ("file system", folder.and_then(|folder| file_system(&read("/proc/self/mountinfo")?, folder))),
    ];
    let limits = LIMITS.map(|(name, resource)| (name, Some(described(&getrlimit(resource)))));
    let files = FILES.map(|(name, path)| (name, read(path).map(|text| text.trim().replace('\n', "; "))));
    let lines = LINES.map(|(name, path, line)| (name, read(path).and_then(|text| value(&text, line))));
    let all = known.into_iter().chain(limits).chain(lines).chain(files);
    all.filter_map(|(name, value)| Some((name.to_string(), value.filter(|value| !value.is_empty())?))).collect()
}

fn described(limit: &Rlimit) -> String {
    let shown = |limit: Option<u64>| limit.map_or("none".to_string(), |limit| limit.to_string());
    match limit.current == limit.maximum {
        true => shown(limit.current),
        false => format!("{}, and the process may raise it to {}", shown(limit.current), shown(limit.maximum)),
    }
}

/// The value of the first line `name: value` or `name="value"`.
fn value(text: &str, name: &str) -> Option<String> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name)?.trim_start().strip_prefix([':', '=']))?;
    Some(rest.trim().trim_matches('"').to_string())
}

/// The type, the mount point and the options of the file system that holds `folder`.
///
/// ```text
/// 36 35 8:1 / /data rw,noatime shared:9 - ext4 /dev/sda1 rw       a line of `mounts`
/// ```
///
/// The options at the end of the line are left out. They belong to the type, and could name a user of a network file system.
fn file_system(mounts: &str, folder: &Path) -> Option<String> {
    let folder = folder.canonicalize().ok()?;
    let holding = mounts.lines().filter_map(|mount| {
        let (mount_fields, source) = mount.split_once(" - ")?;
        let mut mount_fields = mount_fields.split(' ').skip(4);
        // The kernel writes a space in a name like this.
        let (mounted_at, options) = (mount_fields.next()?.replace("\\040", " "), mount_fields.next()?);
        let kind = source.split(' ').next()?;
        let length = mounted_at.len();
        folder.starts_with(&mounted_at).then(|| (length, format!("{kind} at {mounted_at}, {options}")))
    });
    // A later mount at the same path covers an earlier one.
    holding.max_by_key(|(length, _)| *length).map(|(_, described)| described)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_has_facts_and_each_is_one_line() {
        let facts = facts(Some(Path::new("/")));
        let names: Vec<&str> = facts.iter().map(|(name, _)| name.as_str()).collect();
        assert!(
            ["host", "kernel", "cores", "limit on open files"].iter().all(|name| names.contains(name)),
            "{names:?}"
        );
        if cfg!(target_os = "linux") {
            let expected = ["file system", "memory", "memory of this process", "open files", "load"];
            assert!(expected.iter().all(|name| names.contains(name)), "{names:?}");
        }
        assert!(facts.iter().all(|(_, value)| !value.is_empty() && !value.contains('\n')), "{facts:?}");
    }

    #[test]
    fn values_are_found_in_each_form_of_a_line() {
        let text = "MemTotalHuge: 1 kB\nMemTotal:       16 kB\nmodel name\t: A Processor\nPRETTY_NAME=\"A System 1\"\n";
        assert_eq!(value(text, "MemTotal").as_deref(), Some("16 kB"));
        assert_eq!(value(text, "model name").as_deref(), Some("A Processor"));
        assert_eq!(value(text, "PRETTY_NAME").as_deref(), Some("A System 1"));
        assert_eq!(value(text, "SwapTotal"), None);
    }

    #[test]
    fn the_innermost_and_latest_mount_holds_a_folder() {
        let folder = tempfile::tempdir().unwrap();
        let inner = folder.path().canonicalize().unwrap().join("a b");
        fs::create_dir(&inner).unwrap();
        let outer = inner.parent().unwrap().display();
        let mounts = format!(
            "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n\
             2 1 0:5 / {outer}/a\\040b rw - xfs /dev/sdb1 rw\n\
             3 1 0:6 / {outer}/a\\040b ro,noatime shared:9 master:3 - nfs4 server:/share rw,user=ada\n\
             4 1 0:7 / {outer}/a rw - tmpfs tmpfs rw\ngarbage\n"
        );
        assert_eq!(file_system(&mounts, &inner), Some(format!("nfs4 at {}, ro,noatime", inner.display())));
        assert_eq!(file_system(&mounts, Path::new("/")).as_deref(), Some("ext4 at /, rw"));
        assert_eq!(file_system("", Path::new("/")), None);
    }
}
