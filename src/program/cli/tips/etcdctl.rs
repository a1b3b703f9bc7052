//! The commands of etcdctl and etcdutl, of versions 3.4 to 3.7, and the commands of etcd 2.

use raftkv_base::words::shell_word;

use super::Instead::{Noted, Nothing, Translate, Use};
use super::ids::{lease_id, member_id};
use super::options::{NO_SECRET_ARGUMENTS, authority};
use super::typed::{Origin, Typed};
use super::{ForeignCommand, Suggestion, as_own_command, redis_cli};

const ABOUT_IDS: &str = "raftkv takes a member's id in decimal, as raftkv member list shows it";

pub const COMMANDS: &[ForeignCommand] = &[
    ("get KEY END", Translate(get)),
    ("put REST", Translate(put)),
    ("del REST|unlink REST", Translate(delete)),
    ("watch KEY END", Translate(watch)),
    ("lock REST", Translate(lock)),
    ("txn REST", Translate(transaction)),
    (
        "elect",
        Nothing(
            "raftkv elect NAME --value VALUE -- COMMAND runs the command as the leader, and raftkv elect NAME --holder shows the \
             leader. These elections are separate from those of etcd's clients; see raftkv manual etcd#the-locks-of-etcds-clients",
        ),
    ),
    ("lease grant TIME", Translate(grant_lease)),
    ("lease revoke LEASE", Use("lease end {LEASE}")),
    ("lease timetolive LEASE|lease ttl LEASE", Use("lease show {LEASE}")),
    ("lease keep-alive LEASE|lease keepalive LEASE", Translate(keep_lease)),
    ("member add REST", Translate(add_member)),
    ("member update ID", Translate(move_member)),
    ("member remove ID", Noted("member remove {ID}", ABOUT_IDS)),
    ("member promote ID", Noted("member promote {ID}", ABOUT_IDS)),
    ("move-leader ID", Noted("transfer {ID}", ABOUT_IDS)),
    (
        "endpoint health|ep health|cluster-health",
        Noted("status --check", "this checks all nodes, not only the named ones"),
    ),
    (
        "endpoint hashkv",
        Nothing(
            "raftkv has no such command; the nodes compare their data by themselves, and raftkv status reports a difference",
        ),
    ),
    ("endpoint status|ep status|endpoint|ep", Use("status")),
    (
        "alarm disarm",
        Nothing("raftkv's alarms end by themselves once their cause is gone; raftkv status shows the cause"),
    ),
    ("alarm list|alarm", Noted("status", "the column NOTE shows each node's problems")),
    ("diagnosis", Nothing("raftkv has no such command; raftkv support FILE collects the facts for a diagnosis")),
    (
        "snapshot save FILE",
        Noted(
            "backup {FILE} --format etcd",
            "without --format etcd, the file has raftkv's own format; see raftkv manual swap#snapshots-for-etcd",
        ),
    ),
    ("snapshot restore FILE", Translate(restore)),
    ("snapshot status FILE", Use("verify {FILE}")),
    (
        "list-bucket|iterate-bucket|hash|hashkv",
        Nothing("raftkv has no bbolt file; raftkv inspect DIR shows a stopped node's data"),
    ),
    (
        "compaction|compact",
        Nothing(
            "raftkv has no command for this, because the leader compacts the history by itself; a node that runs as etcd \
             takes etcdctl compaction. See raftkv manual keys#retention-and-compaction",
        ),
    ),
    (
        "defrag|defragment",
        Nothing(
            "raftkv has no command for this, because nodes free memory and disk space by themselves; see raftkv manual \
             on-call#get-disk-space-back-after-deletes",
        ),
    ),
    (
        "make-mirror",
        Nothing(
            "raftkv does not replicate between clusters; for one copy, run raftkv export | raftkv import --server OTHER",
        ),
    ),
    (
        "migrate",
        Nothing(
            "raftkv has no such command; raftkv manual swap moves a cluster from etcd, and raftkv manual \
             keys#export-and-import copies keys",
        ),
    ),
    ("downgrade", Nothing("raftkv has no such command; raftkv manual upgrades has the steps of a rollback")),
    (
        "check perf|check datascale",
        Nothing("raftkv has no built-in load test; raftkv status --latency shows the latency of the present load"),
    ),
    (
        "check",
        Nothing("raftkv status checks the cluster, raftkv scrub its disks, and raftkv config check a node's options"),
    ),
    ("user add REST", Translate(add_user)),
    ("user delete USER", Use("user remove {USER}")),
    ("user get USER", Use("user show {USER}")),
    ("user passwd REST|user password REST", Translate(change_password)),
    ("user grant-role USER ROLE", Use("user grant {USER} {ROLE}")),
    ("user revoke-role USER ROLE", Use("user revoke {USER} {ROLE}")),
    ("role delete ROLE", Use("role remove {ROLE}")),
    ("role get", Nothing("raftkv has no command for one role; raftkv role list shows all roles with their rules")),
    ("role grant-permission ROLE RIGHT KEY END", Translate(grant_permission)),
    ("role revoke-permission ROLE KEY END", Translate(revoke_permission)),
    ("version", Use("--version")),
    ("options", Noted("help get", "the help of each command has the options for the address, TLS and the login")),
    ("completion SHELL", Use("completions {SHELL}")),
    ("ls PREFIX", Noted("list {PREFIX}", "this lists all keys that begin with the prefix, at any depth")),
    ("mk KEY VALUE", Use("put --if-absent {KEY} {VALUE}")),
    ("update KEY VALUE", Use("put --if-exists {KEY} {VALUE}")),
    ("rm KEY", Use("delete {KEY}")),
    ("exec-watch KEY", Use("watch --key {KEY}")),
    (
        "mkdir|rmdir|setdir|updatedir",
        Nothing("raftkv has no directories; list, watch and delete --prefix take a prefix"),
    ),
];

/// etcdctl takes a TTL in seconds, without the unit.
fn with_unit(ttl: &str) -> String {
    if ttl.parse::<u64>().is_ok() { format!("{ttl}s") } else { ttl.to_string() }
}

/// The command `name` with the typed words.
fn with_same_words(name: &[&str], typed: &mut Typed) -> Suggestion {
    let mut words = Suggestion::from_words(name).words;
    words.extend_from_slice(&typed.words);
    as_own_command(words, typed)
}

/// In etcdctl, a range with an empty end is one key, and an empty first key is an error.
fn has_empty_bound(first: &str, end: &str) -> bool {
    first.is_empty() || end.is_empty()
}

fn get(typed: &mut Typed) -> Vec<Suggestion> {
    if let Some(revision) = typed.take_positive("--rev") {
        typed.add_own("--revision", Some(&revision));
    }
    // etcd counts all keys, whatever the limit.
    if let Some(limit) = typed.take_positive("--limit").filter(|_| !typed.has_option("--count-only")) {
        typed.add_own("--limit", Some(&limit));
    }
    let key = typed.word_or(0, "KEY");
    let mut list = Suggestion::from_words(&["list"]);
    if typed.take_flag("--prefix") {
        typed.loses_input |= typed.words.len() > 1;
        list.push(&[&key]);
        // In a reversed list, the bounds of a range change their meaning. So only a prefix gets this translation.
        match typed.take_value("--order").map(|order| order.to_lowercase()).as_deref() {
            Some("descend") => list.push(&["--reverse"]),
            Some("ascend") | None => {}
            Some(_) => typed.loses_input = true,
        }
    } else if typed.take_flag("--from-key") {
        typed.loses_input |= typed.words.len() > 1;
        list.push(&["--from", &key]);
    } else if let [_, end] = &typed.words[..] {
        typed.loses_input |= has_empty_bound(&key, end);
        list.push(&["--from", &key, "--before", end]);
        list = list.with_purpose("for a range of keys");
    } else {
        // etcdctl ignores this option if it prints JSON.
        if typed.take_flag("--print-value-only") && !typed.has_option("--json") {
            typed.add_own("--raw", None);
        }
        return vec![with_same_words(&["get"], typed)];
    }
    let is_keys_only = typed.take_flag("--keys-only");
    if typed.take_flag("--count-only") {
        list.push(&["--count"]);
    } else if !is_keys_only {
        list.push(&["--values"]);
    }
    if list.purpose.is_some() && !typed.has_foreign_syntax {
        return vec![
            Suggestion::from_words(&["get", &typed.words.join(" ")]).with_purpose("for one key with a space"),
            list,
        ];
    }
    vec![list]
}

fn put(typed: &mut Typed) -> Vec<Suggestion> {
    if let Some(id) = typed.take_value("--lease") {
        let id = lease_id(&id, typed);
        // In etcdctl, the lease 0 is no lease.
        if id != "0" {
            typed.add_own("--lease", Some(&id));
        }
    }
    let value = typed.words.iter().chain(&typed.after_dashes).nth(1);
    if typed.origin != Origin::Unknown && value.is_some_and(|value| value == "-") {
        typed.loses_input = true;
        typed.note("raftkv put takes the value - for standard input");
    }
    if typed.take_flag("--ignore-value") || typed.take_flag("--ignore-lease") {
        typed.note(
            "raftkv put always replaces both the value and the lease; etcdctl itself works at a node's --http port",
        );
        return Vec::new();
    }
    match &typed.words[..] {
        [key] if typed.after_dashes.is_empty() => {
            vec![Suggestion::from_words(&["put", key, "-"]).with_purpose("to read the value from standard input")]
        }
        [_, _, option, ..] if ["ex", "px", "nx", "xx"].contains(&option.to_lowercase().as_str()) => {
            redis_cli::set(typed)
        }
        _ => vec![with_same_words(&["put"], typed)],
    }
}

/// `del a b` deletes a range in etcdctl, but two keys in redis-cli.
fn delete(typed: &mut Typed) -> Vec<Suggestion> {
    let key = typed.word_or(0, "KEY");
    if typed.take_flag("--prefix") {
        if key.is_empty() {
            typed.note("raftkv delete refuses the empty prefix, because it would delete all keys");
            return Vec::new();
        }
        typed.loses_input |= typed.words.len() > 1;
        return vec![Suggestion::from_words(&["delete", "--prefix", &key])];
    }
    if typed.take_flag("--from-key") {
        typed.note("raftkv delete needs the end of a range: --before names the first key that stays");
        return Vec::new();
    }
    let range = Suggestion::from_words(&["delete", &key, "--before", &typed.word_or(1, "END")])
        .with_purpose("for the whole range between the keys, as in etcdctl");
    typed.loses_input |= typed.words.iter().any(String::is_empty);
    if typed.take_flag("--range") || (typed.origin == Origin::Etcdctl && typed.words.len() > 1) {
        typed.loses_input |= typed.words.len() != 2;
        return vec![range];
    }
    let first = Suggestion::from_words(&["delete", &key]);
    if typed.words.len() < 2 {
        return vec![first];
    }
    let mut suggestions = vec![first.with_purpose("for the first key")];
    for next in &typed.words[1..] {
        suggestions.push(Suggestion::from_words(&["delete", next]).with_purpose("for the next key"));
    }
    if typed.words.len() == 2 && typed.command[0] == "del" && typed.origin != Origin::RedisCli {
        suggestions.push(range);
    }
    suggestions
}

/// etcdctl watches one key by default, and raftkv a prefix.
fn watch(typed: &mut Typed) -> Vec<Suggestion> {
    if typed.origin == Origin::RedisCli || (typed.origin == Origin::Unknown && typed.command[0] != "watch") {
        typed.note(
            "Redis's WATCH guards a transaction, as a condition of raftkv txn does; raftkv watch PREFIX prints the changes \
             of all keys with a prefix",
        );
        return Vec::new();
    }
    if let Some(revision) = typed.take_positive("--rev") {
        typed.add_own("--from", Some(&revision));
    }
    if typed.take_flag("--prev-kv") {
        typed.add_own("--previous", None);
    }
    let is_prefix = typed.take_flag("--prefix");
    // Without a key, raftkv would watch all keys.
    typed.loses_input |= typed.words.is_empty() && typed.origin == Origin::Etcdctl;
    match typed.words.clone().as_slice() {
        [key, end] if !is_prefix => {
            typed.loses_input |= has_empty_bound(key, end);
            if !typed.has_foreign_syntax && typed.after_dashes.is_empty() {
                typed.note(&format!("to run a command for each change, write -- before it: -- {end}"));
            }
            vec![Suggestion::from_words(&["watch", key, "--before", end]).with_purpose("for a range of keys")]
        }
        [key] if !is_prefix && typed.may_be_etcdctl() && !typed.has_option("--before") => {
            typed.take_flag("--key");
            vec![Suggestion::from_words(&["watch", "--key", key])]
        }
        _ => vec![with_same_words(&["watch"], typed)],
    }
}

fn lock(typed: &mut Typed) -> Vec<Suggestion> {
    typed.convert("--ttl", with_unit);
    // These options exclude a command.
    if ["--holder", "--watch", "--json", "-e", "--exit-status"].iter().any(|option| typed.has_option(option)) {
        typed.note("raftkv lock NAME -- COMMAND takes a lock; raftkv lock NAME --holder shows its holder, and takes --watch or --json");
        typed.note(super::ABOUT_LOCKS);
        return Vec::new();
    }
    if typed.words.is_empty() || !typed.after_dashes.is_empty() {
        return vec![with_same_words(&["lock"], typed)];
    }
    typed.after_dashes = typed.words.split_off(1);
    let lock = with_same_words(&["lock"], typed);
    if typed.after_dashes.is_empty() {
        typed.after_dashes = vec!["sleep".to_string(), "infinity".to_string()];
        return vec![lock.with_purpose("to hold the lock until Ctrl-C")];
    }
    vec![lock]
}

fn transaction(typed: &mut Typed) -> Vec<Suggestion> {
    typed.take_flag("-i");
    typed.take_flag("--interactive");
    if typed.may_be_etcdctl() {
        typed.loses_input = true;
        typed.note("the lines of a transaction differ from etcdctl's; raftkv help txn has an example");
    }
    vec![with_same_words(&["txn"], typed)]
}

fn grant_lease(typed: &mut Typed) -> Vec<Suggestion> {
    vec![Suggestion::from_words(&["lease", "grant", &with_unit(&typed.word_or(0, "TIME"))])]
}

fn keep_lease(typed: &mut Typed) -> Vec<Suggestion> {
    let id = lease_id(&typed.word_or(0, "LEASE"), typed);
    if !typed.take_flag("--once") {
        typed.note(&format!(
            "raftkv lease keep {} renews a lease only once; raftkv lease register keeps a key alive while a command runs",
            shell_word(&id)
        ));
        return Vec::new();
    }
    vec![Suggestion::from_words(&["lease", "keep", &id])]
}

fn peer_address(typed: &mut Typed) -> Option<String> {
    single_address(typed, "--peer-urls")
}

/// Removes an option with URLs. A node of raftkv has only one address.
fn single_address(typed: &mut Typed, option: &str) -> Option<String> {
    let urls = typed.take_value(option)?;
    typed.loses_input |= urls.contains(',');
    Some(authority(&urls).to_string())
}

fn add_member(typed: &mut Typed) -> Vec<Suggestion> {
    if typed.take_flag("--learner") {
        typed.loses_input = true;
        typed.note("a new node is a learner until it has caught up, and then becomes a voter by itself");
    }
    let Some(address) = peer_address(typed) else { return vec![with_same_words(&["member", "add"], typed)] };
    typed.loses_input |= typed.words.len() > 1;
    typed.note("ID is a number that you choose; for a node that runs as etcd, keep using etcdctl member add");
    vec![Suggestion::from_words(&["member", "add", &format!("ID={address}")])]
}

fn move_member(typed: &mut Typed) -> Vec<Suggestion> {
    let address = peer_address(typed).unwrap_or_else(|| "HOST:PORT".to_string());
    vec![Suggestion::from_words(&["member", "move", &member_id(&typed.word_or(0, "ID"), typed), &address])]
}

fn restore(typed: &mut Typed) -> Vec<Suggestion> {
    typed.add_own("--data-dir", Some("DIR"));
    if let Some(address) = single_address(typed, "--initial-advertise-peer-urls") {
        typed.add_own("--address", Some(&address));
    }
    // The same command on each member would make as many separate clusters.
    typed.loses_input |= typed.take_value("--initial-cluster").is_some_and(|members| members.contains(','));
    for about_members in ["--name", "--initial-cluster-token"] {
        typed.take_flag(about_members);
    }
    typed.note("raftkv restore makes a cluster of one node, which the others then join; see raftkv manual backups");
    typed.note("for nodes that run as etcd, keep using etcdutl snapshot restore; see raftkv manual etcd-operations#etcds-runbooks");
    vec![Suggestion::from_words(&["restore", &typed.word_or(0, "FILE")])]
}

/// The name in `NAME` or `NAME:PASSWORD`. A further word may be a password too, so no tip repeats it.
fn user_name(typed: &mut Typed) -> String {
    typed.take_flag("--interactive");
    let name = typed.word_or(0, "USER");
    if typed.words.len() > 1 || name.contains(':') {
        typed.note(NO_SECRET_ARGUMENTS);
    }
    name.split(':').next().unwrap_or_default().to_string()
}

fn add_user(typed: &mut Typed) -> Vec<Suggestion> {
    // Without a password, the colon is a part of the name.
    typed.loses_input |= typed.has_option("--no-password") && typed.word_or(0, "USER").contains(':');
    vec![Suggestion::from_words(&["user", "add", &user_name(typed)])]
}

fn change_password(typed: &mut Typed) -> Vec<Suggestion> {
    // The colon may be a part of the name. The shortened name would then change another user's password.
    typed.loses_input |= typed.word_or(0, "USER").contains(':');
    vec![Suggestion::from_words(&["user", "password", &user_name(typed)])]
}

fn grant_permission(typed: &mut Typed) -> Vec<Suggestion> {
    let right = typed.words.get(1).map_or("RIGHT".to_string(), |right| right.to_lowercase());
    let grant = Suggestion::from_words(&["role", "grant", &typed.word_or(0, "ROLE"), &right]);
    vec![with_rule_keys(grant, typed, 2)]
}

fn revoke_permission(typed: &mut Typed) -> Vec<Suggestion> {
    let revoke = Suggestion::from_words(&["role", "revoke", &typed.word_or(0, "ROLE")]);
    vec![with_rule_keys(revoke, typed, 1)]
}

/// Adds the keys of a rule, whose first key is the word at `position`.
fn with_rule_keys(mut suggestion: Suggestion, typed: &mut Typed, position: usize) -> Suggestion {
    let key = typed.word_or(position, "KEY");
    let is_prefix = typed.take_flag("--prefix");
    let is_open_range = typed.take_flag("--from-key");
    let end = typed.words.get(position + 1);
    typed.loses_input |= (is_prefix && is_open_range) || (end.is_some() && (is_prefix || is_open_range));
    typed.loses_input |= end.is_some_and(|end| has_empty_bound(&key, end));
    match end {
        _ if key.is_empty() && (is_prefix || is_open_range) => suggestion.push(&["--all"]),
        _ if is_prefix => suggestion.push(&["--prefix", &key]),
        _ if is_open_range => suggestion.push(&["--from", &key]),
        Some(end) => suggestion.push(&["--from", &key, "--before", end]),
        None => suggestion.push(&[&key]),
    }
    suggestion
}
