//! The table, the three sources of flags, and the checks.

use super::command_line::NoStart;
use super::table::Effect;
use super::*;

fn no_start(line: &str) -> NoStart {
    command_line::parse(&line.split(' ').map(OsString::from).collect::<Vec<_>>()).unwrap_err()
}

fn with_variables(line: &str, variables: &[(&str, &str)]) -> Result<Flags, String> {
    Flags::from_line(line).complete(variables.iter().map(|(name, value)| (name.into(), value.into())))
}

#[test]
fn no_flag_about_security_is_ignored() {
    for flag in table::all().chain(table::GATES) {
        if file::may_be_about_security(flag.name) || flag.name == "strict-reconfig-check" {
            assert!(matches!(flag.effect, Effect::Applied(_) | Effect::RefusedWithoutData(_)), "{}", flag.name);
        }
    }
}

#[test]
fn each_flag_has_one_row_and_its_default_never_stops_the_start() {
    for flag in table::all() {
        assert_eq!(table::all().filter(|other| other.name == flag.name).count(), 1, "{}", flag.name);
        let lines = checks::check(&Flags::from_line(&format!("--{}={}", flag.name, flag.default))).unwrap();
        let warns = matches!(flag.effect, Effect::Ignored(_)) || flag.kind == Kind::Names;
        assert_eq!(lines.len(), usize::from(warns), "{}", flag.name);
    }
}

#[test]
fn the_command_line_has_the_syntax_of_go() {
    let flags = Flags::from_line(
        "-name a --name=b=c --auto-tls -pre-vote=F --quota-backend-bytes -1 --max-txn-ops 0x10 --max-wals 010 -v \
         --experimental-watch-progress-notify-interval 1m.5s --listen-peer-urls http://b:1,http://a:1,http://b:1 --",
    );
    assert_eq!(flags.data_dir(), Path::new("b=c.etcd"));
    assert_eq!(flags.text("initial-cluster"), "b=c=http://localhost:2380");
    assert!(flags.is_on("auto-tls") && !flags.is_on("pre-vote") && !flags.is_given("initial-cluster"));
    assert_eq!(["quota-backend-bytes", "max-txn-ops", "max-wals"].map(|name| flags.number(name)), [-1, 16, 8]);
    assert_eq!(flags.duration("watch-progress-notify-interval"), Duration::from_millis(60_500));
    assert_eq!(flags.urls("listen-peer-urls").iter().map(Url::host).collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!([no_start("-h"), no_start("--name a -version")], [NoStart::Help, NoStart::Version]);
}

#[test]
fn a_wrong_command_line_names_its_fault() {
    for (line, said) in [
        ("--cert-fiel=x", "a similar flag is --cert-file"),
        ("--experimental-name=x", "not defined"),
        ("--name", "needs an argument"),
        ("--auto-tls=yes", "true or false"),
        ("--max-txn-ops=-1", "from 0 on"),
        ("--quota-backend-bytes=8G", "without a unit"),
        ("--corrupt-check-time=5", "with a unit"),
        ("--corrupt-check-time=9999999999h", "with a unit"),
        ("--initial-cluster-state=old", "new or existing"),
        ("--feature-gates=Other=true", "unrecognized feature gate"),
    ] {
        assert!(matches!(no_start(line), NoStart::WrongFlag(why) if why.contains(said)), "{line}");
    }
    for line in ["--client-cert-auth false", "grpc-proxy start", "-- --name", "-"] {
        assert!(matches!(no_start(line), NoStart::StrayWord(_)), "{line}");
    }
}

#[test]
fn flags_that_cannot_work_stop_the_start() {
    for (line, said) in [
        ("--proxy on", "no proxy mode"),
        ("--discovery-cert x", "no discovery"),
        ("--listen-client-urls http://127.0.0.1:1", "--advertise-client-urls is required"),
        ("--listen-peer-urls http://db.test:1", "expected IP"),
        ("--listen-peer-urls=,", "needs a URL"),
        ("--heartbeat-interval 0", "at least 1 ms"),
        ("--heartbeat-interval 201", "5 times"),
        ("--election-timeout 18446744073709551615", "too long"),
    ] {
        let why = with_variables(line, &[]).and_then(|flags| checks::check(&flags)).unwrap_err();
        assert!(why.contains(said), "{line}: {why}");
    }
}

#[test]
fn discovery_stops_only_a_member_without_data() {
    let folder = tempfile::tempdir().unwrap();
    let flags =
        with_variables("--discovery-srv db.test", &[("ETCD_DATA_DIR", folder.path().to_str().unwrap())]).unwrap();
    assert!(checks::check(&flags).is_err());
    std::fs::create_dir_all(folder.path().join("member/snap")).unwrap();
    std::fs::write(folder.path().join("member/snap/db"), "").unwrap();
    assert_eq!(checks::check(&flags).unwrap().len(), 1);
}

#[test]
fn each_feature_gate_gets_its_line() {
    let flags = Flags::from_line("--feature-gates InitialCorruptCheck=true --feature-gates LeaseCheckpoint=false");
    assert_eq!(checks::check(&flags).unwrap().len(), 2);
}

#[test]
fn a_variable_sets_its_flag_and_an_unknown_variable_only_warns() {
    let variables = [("ETCD_NAME", "a"), ("ETCD_DEBUG", ""), ("ETCD_ROOT_PASSWORD", "secret"), ("ETCD_VERSION", "3")];
    let flags = with_variables("", &variables).unwrap();
    assert_eq!(flags.text("initial-cluster"), "a=http://localhost:2380");
    assert_eq!(flags.warnings.len(), 2);
    assert!(!flags.warnings.concat().contains("secret"));
    assert!(with_variables("--name a", &variables).unwrap_err().contains("ETCD_NAME and --name"));
    assert!(with_variables("", &[("ETCD_AUTO_TLS", "yes")]).unwrap_err().contains("ETCD_AUTO_TLS"));
}

#[test]
fn a_file_replaces_flags_and_variables_but_drops_none_about_security() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "name: a\nclient-transport-security: {cert-file: c}").unwrap();
    let named = ("ETCD_CONFIG_FILE", file.path().to_str().unwrap());
    let flags = with_variables("--name b --cert-file c --auto-tls=0", &[named, ("ETCD_DATA_DIR", "d")]).unwrap();
    assert_eq!(flags.data_dir(), Path::new("a.etcd"));
    assert_eq!(flags.warnings.len(), 2);
    assert!(with_variables("--enable-grpc-gateway=false", &[named]).unwrap_err().contains("about security"));
    assert!(with_variables("", &[named, ("ETCD_TRUSTED_CA_FILE", "x")]).unwrap_err().contains("about security"));
}

const FILE: &str = "---
Name: 007 # a comment
data-dir:
wal-dir: null
proxy: off
quota-backend-bytes: 1
quota-backend-bytes: 8.589934592e+09
experimental-watch-progress-notify-interval: 5000000000
log-outputs: [stderr, a.log]
socket-options: {reuse-port: true}
client-transport-security: &both
  cert-file: 'a.crt'
  client-cert-auth: yes
peer-transport-security:
  <<: *both
  allowed-cn:
    - one
colour: blue
---
";

#[test]
fn a_file_has_the_sections_and_types_of_etcd_in_each_encoding() {
    let of_windows = format!("\u{feff}{}", FILE.replace('\n', "\r\n"));
    let wide: Vec<u8> = of_windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [FILE.as_bytes(), of_windows.as_bytes(), &wide] {
        let flags = file::parse(content).unwrap();
        let given: Vec<String> = flags.given.iter().map(|(name, given)| format!("{name}={}", given.value)).collect();
        assert_eq!(
            given.join(" "),
            "cert-file=a.crt client-cert-auth=true log-outputs=stderr,a.log name=007 peer-cert-allowed-cn=one \
             peer-cert-file=a.crt peer-client-cert-auth=true proxy=off quota-backend-bytes=8589934592 \
             socket-reuse-port=true watch-progress-notify-interval=5000000000ns"
        );
        assert_eq!(flags.warnings.len(), 1);
    }
}

#[test]
fn a_misspelt_or_misplaced_key_about_security_stops_the_start() {
    for content in [
        "client-cert-auth: true",
        "host-whitelst: a",
        "cipher_suites: [a]",
        "client-transport: {cert-file: a}",
        "client-transport-security: {allowed-name: [a]}",
        "peer-transport-security: {ca: a}",
    ] {
        assert!(file::parse(content.as_bytes()).unwrap_err().contains("about security"), "{content}");
    }
}

#[test]
fn a_faulty_file_gets_an_error_and_no_panic() {
    for (content, said) in [
        ("ETCD_NAME=a", "needs YAML"),
        ("a: 1\nb: c: d", "line 2"),
        ("name: [a]", "single value"),
        ("name: a\n---\nauto-tls: true", "second document"),
        ("a: &a [*a]", "contains itself"),
        (&"- ".repeat(10_000), "levels"),
    ] {
        assert!(file::parse(content.as_bytes()).unwrap_err().contains(said), "{content:.40}");
    }
    for end in 0..FILE.len() {
        let _ = file::parse(&FILE.as_bytes()[..end]);
    }
}

#[test]
fn a_list_of_urls_outlasts_an_empty_value_and_one_of_its_own_urls() {
    for (first, second, expected) in [
        ("", "", "http://localhost:2380"),
        ("http://a:1", "", "http://a:1"),
        ("http://a:1,http://b:1", "http://b:1", "http://a:1,http://b:1"),
        ("http://a:1,http://b:1", "http://c:1", "http://c:1"),
        ("", "HTTP://user:secret@a:1?query#fragment", "http://a:1"),
    ] {
        let flags =
            Flags::from_line(&format!("--initial-advertise-peer-urls={first} --initial-advertise-peer-urls={second}"));
        assert_eq!(url_texts(&flags.urls("initial-advertise-peer-urls")).join(","), expected);
    }
    let flags = with_variables("--listen-client-urls=http://127.0.0.1:1 --advertise-client-urls=", &[]).unwrap();
    assert_eq!(flags.text("advertise-client-urls"), "http://localhost:2379");
    assert!(values::url("http://a:1/path@b:1").is_err());
}

#[test]
fn the_default_cluster_follows_the_name_even_if_it_is_written_out() {
    let flags = with_variables("--name a", &[("ETCD_INITIAL_CLUSTER", DEFAULT_CLUSTER)]).unwrap();
    assert_eq!(flags.text("initial-cluster"), "a=http://localhost:2380");
}

#[test]
fn a_default_url_that_etcd_would_replace_gets_a_warning() {
    for (host, count) in [("0.0.0.0", 1), ("127.0.0.1", 0)] {
        let lines = checks::check(&Flags::from_line(&format!("--listen-peer-urls=http://{host}:1"))).unwrap();
        assert_eq!(lines.len(), count, "{lines:?}");
    }
}

#[test]
fn both_names_of_a_flag_may_be_set_unless_they_disagree_about_an_effect() {
    let start = |line, name, value| with_variables(line, &[(name, value)]).map(drop);
    assert_eq!(start("--experimental-max-learners=2", "ETCD_MAX_LEARNERS", "0x2"), Ok(()));
    assert_eq!(start("--corrupt-check-time=1m", "ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME", "2m"), Ok(()));
    assert!(start("--experimental-max-learners=2", "ETCD_MAX_LEARNERS", "3").is_err());
    assert!(start("--max-learners=2", "ETCD_MAX_LEARNERS", "2").is_err());
}

#[test]
fn allowed_names_count_as_they_are_written() {
    for (value, expected, warnings) in [
        ("['Acme, Inc', b]", &["Acme, Inc", "b"][..], 0),
        ("['']", &[""], 1),
        ("[~]", &[""], 1),
        ("','", &["", ""], 1),
        ("'a, b'", &["a", " b"], 1),
        ("[]", &[], 0),
        ("", &[], 0),
    ] {
        let flags = file::parse(format!("peer-transport-security:\n  allowed-cn: {value}").as_bytes()).unwrap();
        assert_eq!(flags.list("peer-cert-allowed-cn"), expected, "{value}");
        assert_eq!(checks::check(&flags).unwrap().len(), warnings, "{value}");
    }
    let flags = Flags::from_line("--peer-cert-allowed-cn= --host-whitelist=");
    assert_eq!((flags.list("peer-cert-allowed-cn"), flags.list("host-whitelist")), (vec![], vec![""]));
    assert!(!file::parse(b"host-whitelist: ''").unwrap().is_given("host-whitelist"));
}

#[test]
fn an_empty_text_in_a_file_is_a_value_and_null_is_none() {
    for (values, expected) in [(["''", "\"\"", "!!str", "|"], ""), (["", "~", "null", "!!null ''"], "simple")] {
        for value in values {
            let flags = file::parse(format!("auth-token: {value}\nname: a").as_bytes()).unwrap();
            assert_eq!(flags.text("auth-token"), expected, "{value}");
        }
    }
    let flags = file::parse(b"initial-cluster: ''\ninitial-cluster-token: ''\nlisten-peer-urls: ''").unwrap();
    assert_eq!(Vec::from_iter(flags.given.into_keys()), ["initial-cluster", "initial-cluster-token"]);
}

#[test]
fn a_file_has_the_numbers_of_yaml_also_for_durations() {
    for (text, number) in [("0x1e", 30), ("010", 8), ("09", 9), ("1_000", 1000), ("1_0.0", 10), ("5e9", 5_000_000_000)]
    {
        let flags = file::parse(format!("max-wals: {text}\ncorrupt-check-time: {text}").as_bytes()).unwrap();
        assert_eq!(flags.number("max-wals"), number, "{text}");
        assert_eq!(flags.duration("corrupt-check-time").as_nanos(), number as u128, "{text}");
    }
    assert!(file::parse(b"max-wals: 1.5").is_err());
}

#[test]
fn a_file_merges_lists_of_mappings_and_passes_over_the_parts_that_etcd_ignores() {
    let content = "<<: [{name: a}, {name: b, data-dir: d}]
peer-skip-client-san-verification: true
client-transport-security: {skip-client-san-verification: true}
---
name: c";
    let flags = file::parse(content.as_bytes()).unwrap();
    assert_eq!([flags.text("name"), flags.text("data-dir")], ["a", "d"]);
    assert_eq!((flags.given.len(), flags.warnings.len()), (2, 3));
}

#[test]
fn a_file_may_have_a_tab_after_a_key_and_a_closing_bracket_below_a_key() {
    let content = "name:\ta\nlog-outputs: [\n  b,\n]\npeer-transport-security:\n  allowed-cn:\t[\n    c\n  ]\n";
    let flags = file::parse(content.as_bytes()).unwrap();
    assert_eq!(["name", "log-outputs", "peer-cert-allowed-cn"].map(|name| flags.text(name)), ["a", "b", "c"]);
}
