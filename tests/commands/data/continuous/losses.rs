//! Both kinds of services lose their files, their directory or their login.

use super::*;
use crate::common::eventually;

#[test]
fn a_lost_file_is_logged_and_causes_a_new_base() {
    let site = site(1);
    let mut client = site.cluster.client();
    let service = Service::start(&site, "");
    service.await_bases(1);
    let losses = [
        ("base", "rm $f", "is gone"),
        ("base", "printf x | dd of=$f conv=notrunc", "was changed"),
        (".changes", ": > $f", "was truncated"),
        (".changes", "cp $f copy; mv copy $f", "was replaced"),
    ];
    for (bases, (ending, loss, said)) in (2..).zip(losses) {
        await_stored(&site, "", client.put("k", "before").unwrap());
        let file = files(&site, ending).pop().unwrap();
        site.succeed(&format!("f='{}'; {loss}", file.display()));
        service.await_log(&format!("{} {said}", file.file_name().unwrap().display()), 1);
        service.await_bases(bases);
    }
    await_stored(&site, "", client.put("k", "after").unwrap());
    site.expect("raftkv export --from backup", 0, "PUT k after\n");
    assert_eq!(service.log().matches("a new base begins").count(), losses.len());
}

#[test]
fn a_start_notices_the_files_that_were_lost_before_it() {
    for loss in ["truncate -s 100 backup/*.base", "rm $(ls backup/*.changes | head -1)"] {
        let site = site(1);
        for run in 1..=2 {
            let service = Service::start(&site, "");
            service.await_bases(usize::from(run == 1));
            await_stored(&site, "", count(&mut site.cluster.client(), run..=run));
            assert!(!service.log().contains("WARN"));
        }
        site.succeed(loss);
        let service = Service::start(&site, "");
        service.await_log("a new base begins", 1);
        service.await_bases(1);
        site.expect("raftkv export --from backup", 0, "PUT n 2\n");
    }
}

#[test]
fn a_service_waits_for_its_lost_directory_and_locks_the_new_one() {
    for options in ["--follow backup", "--every 1d --directory backup"] {
        let site = site(1);
        let service = Service::spawn(&site, "", options);
        service.await_bases(1);
        site.succeed("mv backup moved");
        service.await_log("there is no such directory", 1);
        site.succeed("mkdir backup");
        service.await_bases(2);
        assert!(!files(&site, "").is_empty());
        site.expect(&format!("raftkv backup {options}"), 1, "another backup service");
    }
}

#[test]
fn a_lost_regular_backup_is_replaced() {
    let site = site(1);
    let service = Service::spawn(&site, "", "--every 1d --directory backup");
    service.await_bases(1);
    site.succeed("rm backup/*");
    service.await_log("is gone", 1);
    service.await_bases(2);
    site.succeed("raftkv verify backup/*");
}

#[test]
fn the_status_shows_a_running_service() {
    let site = site(1);
    let shown = || object(&site.succeed("raftkv status --wait --timeout-ms 60000 --json"))["continuous_backup"].take();
    assert_eq!(shown(), Value::Null);
    let _service = Service::start(&site, "");
    eventually("the service runs", || shown()["running"] == true);
    assert!(shown()["lag_ms"].is_u64());
}

#[test]
fn a_service_reads_its_secret_again_and_ends_if_that_fails_too() {
    let password = "echo password $n > next; raftkv user password saver --new-password-file next; mv next secret";
    let token =
        "raftkv user token add saver t$n > next; mv next secret; [ $n = 1 ] || raftkv user token remove saver t1";
    for (options, renew, wrong) in [
        ("--follow backup --every 1s --token-file secret", token, "raftkv user token add saver other"),
        ("--directory backup --every 1s --user saver --password-file secret", password, "echo wrong"),
    ] {
        let site = site(1);
        let as_root = |script: &str| site.succeed(&format!("{}; {script}", advice::ROOT_WITH_LONG_TIMEOUT));
        as_root("raftkv user add root --role root; raftkv user add saver --role backup; raftkv auth enable");
        as_root(&format!("n=1; {renew}"));
        let mut service = Service::spawn(&site, "", options);
        service.await_bases(1);
        as_root(&format!("n=2; {renew}"));
        eventually("a backup follows the new login", || {
            service
                .log()
                .split_once("reads its secret again")
                .is_some_and(|(_, later)| later.matches("backup after").count() > 1)
        });
        as_root(&format!("{wrong} > secret; raftkv user remove saver"));
        service.await_log("so the service ends", 1);
        assert_eq!(service.child.wait().unwrap().code(), Some(1));
    }
}

#[test]
fn a_regular_service_trusts_its_last_backup_only_if_that_is_intact() {
    let site = site(1);
    site.succeed("echo a long passphrase > secret");
    let run_until = |line: &str| {
        let service = Service::spawn(&site, "", "--every 1d --directory backup --passphrase-file secret");
        service.await_log(line, 1);
        service.stop();
    };
    run_until("backup after");
    run_until("the next one follows");
    site.succeed("truncate --size 0 backup/*; raftkv put k v");
    run_until("backup after");
    site.expect("raftkv verify $(find backup -type f -size +0)", 1, "passphrase");
}
