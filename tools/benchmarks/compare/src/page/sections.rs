//! The sections of the page. Each section shows the tables of one command of `compare`, in the region of its name. Pure.

pub struct Section {
    pub name: &'static str,
    /// The words after `compare`.
    command: &'static str,
    /// These options replace those of the command in a run with --quick.
    quick_options: &'static str,
}

const fn section(name: &'static str, command: &'static str, quick_options: &'static str) -> Section {
    Section { name, command, quick_options }
}

const SHORT_LOADS: &str = "--rounds 1 --seconds 1 --requests 10";

/// Many fsyncs on saturated cores cause steal time by themselves. The sections with light loads can have a stricter limit.
pub const SECTIONS: [Section; 14] = [
    section("embedded", "embedded", "--rounds 1 --seconds 1"),
    section("saturated", "--only saturated/ --without bare-relay --without echo", SHORT_LOADS),
    section("everyday", "--only everyday/ --without bare-relay --steal-percent 2", SHORT_LOADS),
    section("rented", "--only rented/ --steal-percent 2", SHORT_LOADS),
    section("no-lease", "--only no-lease/ --steal-percent 2", SHORT_LOADS),
    section("watch", "watch --steal-percent 2", SHORT_LOADS),
    section("redis", "redis", "--rounds 1 --seconds 1"),
    section("overload", "overload --only 1KiB/leader/grpc --only 1KiB/leader/etcd", SHORT_LOADS),
    section("large", "large --rounds 1 --steal-percent 2", "--keys 20000"),
    section("failover", "failover --rounds 5 --steal-percent 2", "--rounds 1"),
    section("leader", "leader --rounds 5", "--rounds 1"),
    section("restart", "restart", "--rounds 1 --keys 20000"),
    section("disk", "storage --only steady-random --only small-keys", "--steady-mib 1 --seconds 1"),
    section("operations", "size --only operations --data-mib 256", "--rounds 1 --data-mib 16"),
];

impl Section {
    pub fn command(&self, arguments: &super::Arguments) -> String {
        let mut line = self.command.to_string();
        if arguments.quick {
            line += &format!(" {}", self.quick_options);
        }
        // `storage` publishes no times, so it has no limit on the steal time.
        if let Some(percent) = arguments.steal_percent.or(arguments.quick.then_some(100))
            && !line.starts_with("storage")
        {
            line += &format!(" --steal-percent {percent}");
        }
        line
    }
}
