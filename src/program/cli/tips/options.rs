//! The options of etcdctl, etcdutl and redis-cli, and the translation of those that all commands share.

use super::typed::{Origin, Typed, TypedOption};

pub const NO_SECRET_ARGUMENTS: &str =
    "no argument takes a password or a token, because every process can read it; --help names the files and variables";
pub const ABOUT_PREVIEW: &str = "raftkv delete has no option --dry-run; raftkv list shows the keys of a prefix or range, and counts them with --count";
const ABOUT_PORTS: &str =
    "--server needs the port of a node's --listen, 5001 by default; for a node that runs as etcd, name its peer port";
const ABOUT_CERTIFICATES: &str =
    "DIR is a folder with ca.pem, cert.pem and key.pem; see raftkv manual security#tls-and-certificates";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arity {
    Flag,
    Value,
}

/// These options of redis-cli stand in place of a command.
pub const MODES_OF_REDIS: [&str; 17] = [
    "--scan",
    "--stat",
    "--latency",
    "--latency-history",
    "--latency-dist",
    "--intrinsic-latency",
    "--lru-test",
    "--replica",
    "--rdb",
    "--functions-rdb",
    "--pipe",
    "--bigkeys",
    "--memkeys",
    "--hotkeys",
    "--keystats",
    "--eval",
    "--cluster",
];

/// An option with one of these names has the same meaning in each command of raftkv that takes it.
pub const SAME_IN_RAFTKV: [&str; 13] = [
    "--server",
    "--certs",
    "--user",
    "--password-file",
    "--token-file",
    "--timeout-ms",
    "--json",
    "--raw",
    "--limit",
    "--lease",
    "--ttl",
    "--data-dir",
    "--no-password",
];

const ETCD_FLAGS: &str = "--auto-compact --auto-defrag --cluster --count-only --debug --dest-insecure-transport --detail \
    --force --from-key --hex --ignore-lease --ignore-value --insecure-discovery --insecure-skip-tls-verify \
    --insecure-transport --interactive -i --keys --keys-only --learner --listen -l --mark-compacted --no-dest-prefix \
    --no-password --once --physical --prefix --prev-kv --print-value-only --progress-notify --range --skip-hash-check \
    --stream";
const ETCD_VALUES: &str = "--auth-jwt-token --backup-dir --bump-revision --cacert --cert --command-timeout --consistency \
    --data-dir --dest-cacert --dest-cert --dest-key --dest-password --dest-prefix --dest-user --dial-timeout \
    --discovery-srv -d --discovery-srv-name --endpoint --endpoints --initial-advertise-peer-urls --initial-cluster \
    --initial-cluster-token --initial-memory-map-size --keepalive-time --keepalive-timeout --key --lease --limit --load \
    --max-create-rev --max-mod-rev --max-recv-bytes --max-request-bytes --max-txn-ops --min-create-rev --min-mod-rev \
    --name --new-user-password --order --password --peer-urls --rev --sort-by --target-version --ttl --user --wal-dir \
    --write-out -w";
const REDIS_FLAGS: &str = "-2 -3 -4 -6 -c -e -v -x --askpass --csv --insecure --json --ldb --ldb-sync-mode \
    --no-auth-warning --no-raw --quoted-input --quoted-json --raw --tls --verbose";
const REDIS_VALUES: &str = "-a -D -h -i -n -p -r -s -t -u -X --cacertdir --count --memkeys-samples --pass --pattern \
    --pipe-timeout --quoted-pattern --show-pushes --sni --tls-ciphers --tls-ciphersuites";
/// People who know etcdctl also put raftkv's own options before the command.
const RAFTKV_VALUES: &str = "--server --certs --password-file --token-file --timeout-ms";
/// These options take their value at each position, so that no secret is mistaken for a key.
const SECRET_VALUES: &str = "-a --pass --password --new-password --new-user-password --token --auth-jwt-token";

pub fn of_etcd(name: &str) -> Option<Arity> {
    arity(name, ETCD_FLAGS, ETCD_VALUES).or_else(|| arity(name, "--json --raw", RAFTKV_VALUES))
}

/// For an option that is not raftkv's own at its position.
pub fn origin_of(name: &str) -> Origin {
    match name {
        "--json" | "--raw" => Origin::Unknown,
        "--user" | "--cacert" | "--cert" | "--key" | "-i" => Origin::Either,
        _ if arity(name, ETCD_FLAGS, ETCD_VALUES).is_some() => Origin::Etcdctl,
        _ if of_redis(name).is_some() => Origin::RedisCli,
        _ => Origin::Unknown,
    }
}

/// Whether a later value of the option replaces an earlier one.
pub fn keeps_last_value(name: &str) -> bool {
    let is_single = |values| arity(name, "", values).is_some() && !name.starts_with("--endpoint");
    is_single(ETCD_VALUES) || is_single("-h -p")
}

pub fn of_secret(name: &str) -> Option<Arity> {
    arity(name, "", SECRET_VALUES)
}

pub fn of_redis(name: &str) -> Option<Arity> {
    arity(name, REDIS_FLAGS, REDIS_VALUES)
}

fn arity(name: &str, flags: &str, values: &str) -> Option<Arity> {
    let is_in = |names: &str| names.split(' ').any(|known| known == name);
    [(flags, Arity::Flag), (values, Arity::Value)].into_iter().find_map(|(names, arity)| is_in(names).then_some(arity))
}

/// The only tip for a line that selects a database other than 0. Each command of raftkv would use the keys of database 0.
pub fn about_other_database(typed: &Typed) -> Option<String> {
    let mut databases = typed.options.iter().filter(|option| !option.is_own).filter_map(database_of);
    let database = databases.find(|database| !matches!(*database, "" | "0"))?;
    let number = database.parse::<u32>().map_or("NUMBER".to_string(), |number| number.to_string());
    Some(format!(
        "only Redis's clients have numbered databases; run your command with redis-cli -n {number} at the same host and port, and see \
         raftkv manual redis"
    ))
}

fn database_of(option: &TypedOption) -> Option<&str> {
    let value = option.value.as_deref()?;
    match option.name.as_str() {
        "-n" => Some(value),
        "-u" => {
            let (_, after_address) = without_scheme(value.rsplit('@').next()?).split_once(['/', '?'])?;
            Some(after_address)
        }
        _ => None,
    }
}

/// Translates the options for the address, the login, TLS and the output.
pub fn translate_shared(typed: &mut Typed) {
    let (host, port) = (typed.take_value("-h"), typed.take_value("-p"));
    if host.is_some() || port.is_some() {
        let host = host.unwrap_or_else(|| "127.0.0.1".to_string());
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        add_servers(typed, &port.map_or(host.clone(), |port| format!("{host}:{port}")));
    }
    for option in std::mem::take(&mut typed.options) {
        if option.is_own && option.name != "--user" {
            typed.options.push(option);
        } else {
            translate(typed, option);
        }
    }
}

fn translate(typed: &mut Typed, option: TypedOption) {
    let value = option.value.as_deref().unwrap_or_default();
    match option.name.as_str() {
        "--endpoints" | "--endpoint" => {
            // etcdctl uses a node's HTTP port.
            typed.note(ABOUT_PORTS);
            add_servers(typed, value);
        }
        "-u" => add_servers(typed, value),
        "--user" if value.contains(':') => {
            typed.add_origin(Origin::Either);
            typed.add_own("--user", value.split(':').next());
            typed.note(NO_SECRET_ARGUMENTS);
        }
        "--new-user-password" => {
            // With this option, a colon is a part of the user's name.
            typed.loses_input |= typed.words.iter().any(|word| word.contains(':'));
            typed.note(NO_SECRET_ARGUMENTS);
        }
        name if of_secret(name).is_some() => typed.note(NO_SECRET_ARGUMENTS),
        "--askpass" => typed.note("with --user NAME, raftkv asks for the password"),
        "--key" if !typed.has_certificate => {
            typed.note("to name a key, write it as an argument, without --key");
            typed.options.push(option);
        }
        "--cacert" | "--cacertdir" | "--cert" | "--key" | "--tls" => add_certificates(typed),
        "--insecure" | "--insecure-skip-tls-verify" => typed.note("raftkv always verifies a node's certificate"),
        "--command-timeout" => typed.add_own("--timeout-ms", Some(value)),
        "--dial-timeout" | "-t" => typed.note("--timeout-ms limits the whole command, including the connection"),
        "-w" | "--write-out" if value == "json" => {
            typed.add_own("--json", None);
            typed.note("the JSON of raftkv has other fields than etcdctl's");
        }
        "-w" | "--write-out" if matches!(value, "simple" | "table") => {}
        "-w" | "--write-out" if !matches!(value, "fields" | "protobuf") => typed.options.push(option),
        "-w" | "--write-out" | "--csv" | "--hex" | "--quoted-json" => {
            typed.note("raftkv prints text, or JSON with --json")
        }
        "--consistency" => typed.note("all reads of raftkv are linearizable; with --read any, a follower answers"),
        // raftkv does what these options ask for anyway.
        "-n" | "-c" | "-2" | "-3" | "--cluster" | "--no-raw" | "--no-auth-warning" | "--detail" => {}
        _ => typed.options.push(option),
    }
}

fn add_certificates(typed: &mut Typed) {
    typed.add_own("--certs", Some("DIR"));
    typed.note(ABOUT_CERTIFICATES);
}

/// Adds `--server` for addresses or URLs. The usual ports of etcd and Redis are left out, so that raftkv's port applies.
fn add_servers(typed: &mut Typed, urls: &str) {
    if urls.split(',').any(|url| url.starts_with("unix:") || url.starts_with("unixs:")) {
        typed.loses_input = true;
        typed.note("the commands of raftkv connect over TCP, and use no Unix socket");
    }
    if urls.contains("https://") || urls.contains("rediss://") {
        add_certificates(typed);
    }
    if let Some((login, _)) = without_scheme(urls).split_once('@') {
        // Without a colon, the whole login is a password.
        if let Some((user, _)) = login.split_once(':').filter(|(user, _)| !user.is_empty() && !user.contains(',')) {
            typed.add_own("--user", Some(user));
        }
        typed.note(NO_SECRET_ARGUMENTS);
    }
    // A password may contain commas, so it goes first.
    let addresses: Vec<&str> = urls.rsplit('@').next().unwrap_or_default().split(',').map(authority).collect();
    let without_port = |address: &str| address.trim_end_matches(":2379").trim_end_matches(":6379").to_string();
    let servers: Vec<String> = addresses.iter().map(|address| without_port(address)).collect();
    if servers != addresses {
        typed.note(ABOUT_PORTS);
    }
    typed.options.push(TypedOption { name: "--server".to_string(), value: Some(servers.join(",")), is_own: true });
}

/// `HOST:PORT` of a URL.
pub fn authority(url: &str) -> &str {
    without_scheme(url).split('/').next().unwrap_or_default()
}

fn without_scheme(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, rest)| rest)
}
