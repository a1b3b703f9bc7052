//! Authorities and revocation lists of other tools. Each block of each file takes effect, or the node reports it.

use crate::common::site::Site;
use crate::common::{eventually, require};

const CHECK: &str = "raftkv config check --id 1 --certs certs/node1";
const EXPIRED: &str = "-startdate 20200101000000Z -enddate 20210101000000Z";

/// Runs a script with the functions of `authority.sh`. `$own` is the list of the node's own authority.
#[track_caller]
fn expect(site: &Site, script: &str, status: i32, part: &str) -> String {
    site.expect(&format!("{}\nown=certs/client/crl.pem\n{script}", include_str!("authority.sh")), status, part)
}

#[track_caller]
fn run(site: &Site, script: &str) -> String {
    expect(site, script, 0, "")
}

/// A node that also trusts the clients of `root`: `kept` has the serial number 11, and `fired` has 12.
fn prepare() -> Site {
    let site = Site::prepare(1).secured();
    run(
        &site,
        "issue authority root root 01; issue leaf kept root 11; issue leaf fired root 12
         install client-ca.pem < root/cert.pem",
    );
    site
}

/// Waits until the node admits exactly these of the `clients`.
#[track_caller]
fn await_admitted(site: &Site, clients: &str, admitted: &[&str]) {
    let expected: String = admitted.iter().flat_map(|name| [name, "\n", name, "\n"]).collect();
    eventually(&format!("of {clients}, {admitted:?} pass"), || run(site, &format!("admitted {clients}")) == expected);
}

#[test]
fn a_list_counts_in_each_form_and_in_each_file() {
    require!("curl", "openssl");
    for script in [
        "{ printf %s \"$(cat $own)\"; list root 12; } | install crl.pem",
        "{ iconv -t UTF-16 $own; list root 12 | sed 's/^/  /'; } | install crl.pem",
        "{ cat root/cert.pem; list root 12; } | install client-ca.pem",
        // Like cfssl, this signs with the authority's key, and writes another form of its name.
        "cp -r root renamed; issue authority renamed renamed 01 -subj /CN=ROOT/DC=test
         { cat $own; list renamed 12; } | install crl.pem",
    ] {
        let site = prepare();
        run(&site, script);
        assert!(!run(&site, CHECK).contains(", line "), "{script}");
        await_admitted(&site.start(&[]), "kept fired", &["kept"]);
    }
}

#[test]
fn config_check_names_each_block_that_has_no_effect() {
    require!("openssl");
    let site = prepare();
    run(
        &site,
        &format!("issue authority old old 01 {EXPIRED}; issue authority other other 01; cp -r certs/node1 good"),
    );
    for (file, appended, status, part) in [
        ("crl.pem", "list other 12", 0, "no authority in the files has signed this list"),
        ("crl.pem", "list root 01", 0, "the root's own serial number"),
        ("crl.pem", "list root 12 | sed '$d'; list other", 10, "damaged or incomplete"),
        ("crl.pem", "list root 12 | sed 1d", 10, "no revocation list in the PEM format"),
        ("crl.pem", "list root 12 | openssl crl -outform DER", 10, "no revocation list in the PEM format"),
        ("crl.pem", "list root 12 | sed '/^-/d' | tr -d '\\n'", 10, "cfssl gencrl"),
        ("crl.pem", "list root 12 | sed 's/X509 CRL/CRL/'", 10, "no revocation list in the PEM format"),
        ("crl.pem", "list root 12 | openssl crl -badsig", 10, "lacks a valid signature"),
        ("crl.pem", "list root 12 | sed 's/^/# /'", 0, "text precedes BEGIN"),
        ("crl.pem", "cat other/cert.pem", 0, "this certificate has no effect"),
        ("ca.pem", "openssl x509 -trustout -in other/cert.pem", 0, "this data has no effect"),
        ("ca.pem", "cat other/key.pem", 0, "this key has no effect"),
        ("client-ca.pem", "cat old/cert.pem", 0, "has expired, so it admits nobody"),
        ("client-ca.pem", "cat kept/cert.pem", 0, "is no authority"),
        ("cert.pem", "cat kept/cert.pem", 0, "only the first certificate"),
        ("key.pem", "cat other/key.pem", 0, "only the first key"),
    ] {
        let script = format!("cp good/* certs/node1; {{ {appended}; }} >> certs/node1/{file}; {CHECK}");
        let output = expect(&site, &script, status, part);
        assert!(output.contains("line "), "{output}");
    }
    let joined = "cp good/* certs/node1; cat good/key.pem good/cert.pem good/ca.pem > all";
    assert!(!run(&site, &format!("{joined}; {CHECK} --tls-cert all --tls-key all")).contains(", line "));
}

#[test]
fn a_list_lifts_a_revocation_only_if_it_is_newer() {
    require!("curl", "openssl");
    let site = prepare();
    let replace = |list: &str| format!("{{ cat $own; {list}; }} | install crl.pem");
    run(&site, &replace("YEAR=2022 list root 12"));
    let site = site.start(&[]);
    for (round, older) in
        ["YEAR=2021 list root", "YEAR=2022 list root", "YEAR=2021 NUMBER=07 list root"].iter().enumerate()
    {
        run(&site, &replace(older));
        site.cluster.await_log(1, "older than the list in use", round + 1);
        await_admitted(&site, "kept fired", &["kept"]);
        run(&site, &replace("YEAR=2022 list root 12"));
        site.cluster.await_log(1, "changed files of the certificates are in use", round + 1);
    }
    run(&site, &replace("YEAR=2023 list root 11"));
    await_admitted(&site, "kept fired", &["fired"]);
}

#[test]
fn a_revoked_intermediate_admits_nobody_wherever_its_certificate_is() {
    require!("curl", "openssl");
    let site = prepare();
    run(
        &site,
        "issue authority middle root 20; issue authority low middle 21; issue leaf near middle 22; issue leaf far low 23
         cat middle/cert.pem >> near/cert.pem; cat low/cert.pem middle/cert.pem >> far/cert.pem
         { cat $own; list root 20; } | install crl.pem",
    );
    let site = site.start(&[]);
    await_admitted(&site, "kept near far", &["kept"]);
    for (round, (authorities, admitted)) in
        [("root/cert.pem middle/cert.pem low/cert.pem", &["kept"][..]), ("middle/cert.pem", &[])].iter().enumerate()
    {
        run(&site, &format!("cat {authorities} | install client-ca.pem"));
        site.cluster.await_log(1, "changed files of the certificates are in use", round + 1);
        await_admitted(&site, "kept near far", admitted);
        expect(&site, CHECK, 0, "is revoked, so it admits nobody");
    }
}

#[test]
fn the_list_of_an_intermediate_that_only_clients_show_counts_and_must_stay() {
    require!("curl", "openssl");
    let site = prepare();
    run(
        &site,
        "issue authority middle root 20; issue leaf one middle 11; issue leaf two middle 12
         cat middle/cert.pem | tee -a one/cert.pem >> two/cert.pem; { cat $own; list middle 12; } | install crl.pem",
    );
    let site = site.start(&[]);
    await_admitted(&site, "one two fired", &["one", "fired"]);
    run(
        &site,
        "install crl.pem < $own; issue authority new new 01; cat root/cert.pem new/cert.pem | install client-ca.pem",
    );
    site.cluster.await_log(1, "lacks the list", 1);
    await_admitted(&site, "one two", &["one"]);
    run(&site, "{ cat $own; list middle 12 | openssl crl -badsig; } | install crl.pem");
    await_admitted(&site, "one two kept", &["kept"]);
}

#[test]
fn an_expired_authority_admits_nobody_until_its_renewal() {
    require!("curl", "openssl");
    let site = prepare();
    run(
        &site,
        &format!(
            "issue authority middle root 20; issue leaf low middle 21; cp root/cert.pem renewed
             issue authority root root 02 {EXPIRED}; cat root/cert.pem middle/cert.pem | install client-ca.pem"
        ),
    );
    let as_node = "raftkv config check --id 1 --tls-cert kept/cert.pem --tls-key kept/key.pem --tls-ca root/cert.pem";
    expect(&site, as_node, 10, "an authority that has expired");
    let site = site.start(&[]);
    await_admitted(&site, "certs/client kept low", &["certs/client"]);
    run(&site, "cat root/cert.pem middle/cert.pem renewed | install client-ca.pem");
    await_admitted(&site, "kept low", &["kept", "low"]);
}

#[test]
fn each_key_under_one_name_has_its_own_list_and_leaves_with_it() {
    require!("curl", "openssl");
    let site = prepare();
    run(
        &site,
        "issue authority next next 01 -subj /CN=root; issue leaf new11 next 11; issue leaf new12 next 12
         cat root/cert.pem next/cert.pem | install client-ca.pem; { cat $own; NUMBER=09 list root 12; } | install crl.pem",
    );
    let (site, clients) = (site.start(&[]), "kept fired new11 new12");
    await_admitted(&site, clients, &["kept", "new11", "new12"]);
    run(&site, "NUMBER=01 list next 11 > second; cat certs/node1/crl.pem second | install crl.pem");
    await_admitted(&site, clients, &["kept", "new12"]);
    run(&site, "install client-ca.pem < next/cert.pem");
    await_admitted(&site, clients, &["new12"]);
    run(&site, "{ cat $own; NUMBER=02 list next 11 12; } | install crl.pem");
    await_admitted(&site, clients, &[]);
}

#[test]
fn certs_reads_files_that_an_editor_has_saved_and_drops_no_list() {
    require!("curl", "openssl");
    let site = prepare();
    run(
        &site,
        r#"list root 12 > foreign; { printf %s "$(cat foreign)"; cat $own; } | install crl.pem
         for file in certs/authority/* certs/node1/*; do sed 's/$/\r/' $file | iconv -t UTF-16 > wide; cat wide > $file; done
         raftkv certs renew certs; raftkv certs revoke certs node2"#,
    );
    assert_eq!(
        run(&site, "tr -d '\\0' < certs/node1/ca.pem | grep -c BEGIN; grep -c BEGIN certs/node1/crl.pem"),
        "1\n2\n"
    );
    let site = site.start(&[]);
    await_admitted(&site, "kept fired certs/node2 certs/node3", &["kept", "certs/node3"]);
    expect(&site, "sed 1d foreign >> certs/node3/crl.pem; raftkv certs renew certs", 1, "certs/node3/crl.pem");
}

/// A machine without a battery clock gets the right time only some time after its boot.
#[test]
fn a_start_outside_of_the_lifetime_of_its_certificates_asks_systemd_for_a_restart() {
    require!("openssl");
    let site = prepare();
    let node =
        "raftkv node --id 1 --listen $NODE --tls-cert kept/cert.pem --tls-key kept/key.pem --tls-ca root/cert.pem";
    for (lifetime, cause) in
        [(EXPIRED, "has expired"), ("-startdate 20900101000000Z -enddate 20910101000000Z", "not valid yet")]
    {
        run(&site, &format!("issue authority root root 02 {lifetime}"));
        site.expect(node, 10, cause);
        site.expect(&format!("export RAFTKV_EXIT_TEMPFAIL=on; {node}"), 75, cause);
    }
}
