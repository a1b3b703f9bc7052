//! A restore gives the exact state of its moment.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, SystemTime};

use raftkv::api::{Action, Lifetime, Transaction};
use raftkv::base::limits::RESTORE_REVISION_GAP;
use raftkv::base::{Operation, Random};
use raftkv::disk::ReplacedDirectory;
use raftkv::workers::recovered_state::{LostEntries, RecoveredState};

use super::*;
use crate::common::golden::expand;
use crate::common::talk::netcat;
use crate::common::{WAIT_MAX, eventually};

const ACCOUNTS: u64 = 10;
const ROUNDS_MAX: usize = 5_000;

/// The only writer of a cluster. It records the state of each revision.
struct Bank {
    client: Client,
    random: Random,
    now: Pairs,
    states: Vec<Pairs>,
}

impl Bank {
    fn balance(&self, account: &str) -> i64 {
        self.now.get(account).map_or(0, |balance| balance.parse().unwrap())
    }

    fn transfer(&mut self) {
        let from = self.random.below(ACCOUNTS);
        let to = (from + 1 + self.random.below(ACCOUNTS - 1)) % ACCOUNTS;
        let amount = self.random.below(100) as i64;
        let mut transaction = Transaction::new();
        for (account, amount) in [(from, -amount), (to, amount)] {
            let key = format!("account/{account}");
            self.now.insert(key.clone(), (self.balance(&key) + amount).to_string());
            transaction = transaction.then(Action::add(key, amount));
        }
        self.states.push(self.now.clone());
        assert_eq!(self.client.transact(transaction).unwrap().revision.0 + 1, self.states.len() as u64);
    }

    /// Several revisions in one entry.
    fn write_receipts(&mut self) {
        let mut operations = Vec::new();
        for _ in 0..3 {
            let (key, value) = (format!("receipt/{}", self.random.below(5)), self.states.len().to_string());
            if self.random.below(4) == 0 {
                self.now.remove(&key);
                operations.push(Operation::Delete { key: key.into() });
            } else {
                self.now.insert(key.clone(), value.clone());
                operations.push(Operation::Put { key: key.into(), value: value.into() });
            }
            self.states.push(self.now.clone());
        }
        self.client.write_all(&operations).unwrap();
    }

    /// Stays a few rounds ahead of the reader of `rounds`, so that writes are on their way during each kill.
    fn work(&mut self, rounds: SyncSender<()>, is_ended: &AtomicBool) {
        for _ in 0..ROUNDS_MAX {
            self.transfer();
            self.write_receipts();
            if rounds.send(()).is_err() || is_ended.load(Ordering::Relaxed) {
                return;
            }
        }
    }
}

/// Kills each node and the service several times. Returns the last service.
fn kill_in_turn(site: &mut Site, options: &str, mut service: Service, rounds: Receiver<()>) -> Service {
    let await_writes = || (0..30).for_each(|_| rounds.recv_timeout(WAIT_MAX).unwrap());
    for turn in 0..4 {
        await_writes();
        let node = if turn % 2 == 0 { site.cluster.leader() } else { site.cluster.leader() % 3 + 1 };
        site.cluster.kill(node);
        await_writes();
        drop(service);
        service = Service::start(site, options);
        await_writes();
        site.cluster.spawn(node);
    }
    service
}

/// The data with which a node would start.
fn pairs_on_disk(data_dir: &Path) -> Pairs {
    let directory = ReplacedDirectory::open(data_dir).unwrap();
    let cluster = directory.identity().unwrap().unwrap().cluster.unwrap();
    let state = RecoveredState::load(&directory.disk().unwrap(), cluster, LostEntries::Refuse, &mut |_| ()).unwrap();
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    state.records.records_after(None).map(|record| (text(record.key()), text(record.value()))).collect()
}

#[test]
fn transfers_under_kills_are_restored_at_50_random_revisions() {
    let by_clock = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64;
    let seed = std::env::var("RAFTKV_BANK_SEED").map_or(by_clock, |seed| seed.parse().expect("a seed is a number"));
    eprintln!("RAFTKV_BANK_SEED={seed} repeats the transfers");
    let (mut site, options) = (site(3), "--changes-bytes-min 1");
    let service = Service::start(&site, options);
    service.await_bases(1);
    let (client, random) = (site.cluster.client(), Random::new(seed));
    let mut bank = Bank { client, random, now: Pairs::new(), states: vec![Pairs::new()] };
    let ((sender, rounds), is_ended) = (sync_channel(20), AtomicBool::new(false));
    let service = std::thread::scope(|scope| {
        scope.spawn(|| bank.work(sender, &is_ended));
        let service = kill_in_turn(&mut site, options, service, rounds);
        is_ended.store(true, Ordering::Relaxed);
        service
    });
    let last = bank.states.len() as u64 - 1;
    await_stored(&site, "", Revision(last));
    eventually("the changes cause a base", || !files(&site, ".extra-base").is_empty());
    drop(service);
    (1..=3).for_each(|node| site.cluster.kill(node));

    let report = report(&site, "");
    assert_eq!((spans(&report), &report["ok"]), (vec![(0, last)], &true.into()), "{report}");
    for _ in 0..50 {
        let revision = bank.random.below(last + 1);
        let result =
            object(&site.succeed(&format!("rm -rf new; raftkv restore backup --json --data-dir new --to {revision}")));
        assert_eq!(result["restored"]["revision"], revision);
        assert!(result["revision"].as_u64().unwrap() >= revision + RESTORE_REVISION_GAP);
        assert_ne!(result["cluster_id"], result["restored"]["cluster_id"]);
        assert_eq!(pairs_on_disk(&site.path("new")), bank.states[revision as usize], "revision {revision}");
    }
    assert_eq!(pairs(&restored(&site, "").0.cluster), bank.now);
}

#[test]
fn a_revision_in_the_middle_of_a_run_is_exact() {
    let site = site(1);
    let service = Service::start(&site, "");
    service.await_bases(1);
    // The refused writes make no revision.
    let lines: String = (1..=20).map(|value| format!("PUT n {value}\nIF ABSENT PUT n 0\n")).collect();
    let mut talk = netcat(&site.cluster, 1);
    talk.say(lines.trim_end());
    await_stored(&site, "", Revision(20));
    assert_counted(&site, "", &[1, 2, 11, 19, 20]);
}

#[test]
fn a_date_gives_the_state_before_the_first_later_write() {
    let site = site(1);
    let service = Service::start(&site, "");
    service.await_bases(1);
    let now_ms = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let mut client = site.cluster.client();
    count(&mut client, 1..=2);
    let between_ms = now_ms();
    eventually("the clock moves", || now_ms() > between_ms);
    await_stored(&site, "", count(&mut client, 3..=4));
    service.stop();

    let date = |ms: u64| format!("--to @{}.{:03}", ms / 1000, ms % 1000);
    let (new, result) = restored(&site, &date(between_ms));
    assert_eq!((&result["restored"]["revision"], &result["restored"]["date_ms"]), (&2.into(), &between_ms.into()));
    assert_eq!(pairs(&new.cluster)["n"], "2");
    let restore = |to: &str| format!("raftkv restore backup --data-dir new {to}");
    let last_ms = report(&site, "")["spans"][0]["to"]["date_ms"].as_u64().unwrap();
    site.expect(&restore(&date(last_ms + 1)), 1, "the latest moment is revision 4 (");
    site.expect(&restore("--to 5"), 1, "can't restore revision 5; the latest moment is revision 4 (");
    site.expect(&restore("--to 2020-01-01"), 1, "the earliest moment is revision 0 (");
    site.expect("raftkv backup ./one; raftkv restore one --data-dir new --to 1", 1, "has only one moment");
    site.expect("raftkv verify backup/*.base", 1, "name its directory");
    site.expect(&restore(&date(last_ms)), 0, "1 key restored as of revision 4 (");
}

/// Makes each kind of state that is no key. The lease has the key `leased`.
fn add_lifetimes_and_users(site: &Site, login: &str) {
    site.succeed(&format!(
        "{login}
         RAFTKV_NEW_PASSWORD='password of shop' raftkv user add shop --home shop/
         raftkv quota set shop/ --keys 5
         RAFTKV_USER=shop RAFTKV_PASSWORD='password of shop' raftkv put a 1"
    ));
    let mut client = site.cluster.client();
    let lease = client.grant_lease(Duration::from_secs(7200)).unwrap();
    client.keep_lease(lease).unwrap();
    client.put_expiring("leased", "v", Lifetime::Lease(lease)).unwrap();
    client.put_expiring("timed", "v", Lifetime::Ttl(Duration::from_secs(3600))).unwrap();
}

/// `timed_hours` is the TTL that the key `timed` has left. `None`: it has expired.
fn assert_has_lifetimes_and_users(new: &mut Site, timed_hours: Option<u64>) {
    new.cluster.credentials = Some(raftkv::client::Credentials::password("root", "password of root"));
    let mut client = new.cluster.client();
    eventually("only an expired key is gone", || client.get("timed").unwrap().is_some() == timed_hours.is_some());
    let [timed, leased] = ["timed", "leased"].map(|key| client.key_time_left(key).unwrap());
    assert_eq!([timed, leased].map(|left| Some(left?.time.as_secs().div_ceil(3600))), [timed_hours, Some(2)]);
    assert_eq!(client.end_lease(leased.unwrap().lease.unwrap()), Ok(1));
    new.expect("RAFTKV_USER=shop RAFTKV_PASSWORD='password of shop' raftkv get a --timeout-ms 60000", 0, "1\n");
    new.expect(&format!("{AS_ROOT}; raftkv quota list --timeout-ms 60000"), 0, "shop/");
    new.expect("raftkv get a --timeout-ms 60000", 1, "login_required");
}

const AS_ROOT: &str = "export RAFTKV_USER=root RAFTKV_PASSWORD='password of root'";

#[test]
fn the_role_backup_suffices_and_leases_lifetimes_and_users_come_back() {
    let mut site = site(1);
    let long_timeouts = "raftkv() { \"$RAFTKV\" \"$@\" --timeout-ms 60000; }";
    let as_root = format!("{long_timeouts}; {AS_ROOT}");
    site.succeed(&format!(
        "{as_root}
         RAFTKV_NEW_PASSWORD='password of root' raftkv user add root --role root
         RAFTKV_NEW_PASSWORD='password of nightly' raftkv user add nightly --role backup
         raftkv auth enable"
    ));
    site.cluster.credentials = Some(raftkv::client::Credentials::password("root", "password of root"));
    let service = Service::start_after(&site, "export RAFTKV_USER=nightly RAFTKV_PASSWORD='password of nightly'", "");
    service.await_bases(1);
    add_lifetimes_and_users(&site, &as_root);
    let mut client = site.cluster.client();
    let before = client.put("mark", "before").unwrap();
    site.succeed(&format!("{as_root}; raftkv quota remove shop/; raftkv user remove shop"));
    client.delete("timed").unwrap();
    await_stored(&site, "", client.put("leased", "permanent").unwrap());
    service.stop();

    site.succeed(&format!(
        "{as_root}; mkdir other; RAFTKV_NEW_PASSWORD='password of plain' raftkv user add plain --home p/"
    ));
    site.expect(
        "RAFTKV_USER=plain RAFTKV_PASSWORD='password of plain' raftkv backup --follow other",
        1,
        "permission_denied",
    );
    site.expect("raftkv backup --follow other", 1, "login_required");
    assert_eq!(site.path("other").read_dir().unwrap().count(), 0);
    assert_has_lifetimes_and_users(&mut restored(&site, &format!("--to {before} --old-users")).0, Some(1));
}

/// The directories hold the same writes. One of them is encrypted with the passphrase `golden`.
#[test]
fn a_continuous_backup_of_version_1_is_restored() {
    let plain = include_str!("../../../golden/continuous-1/plain.txt");
    let encrypted = include_str!("../../../golden/continuous-1/encrypted.txt");
    for (golden, key) in [(plain, ""), (encrypted, "--passphrase-file passphrase")] {
        let site = Site::prepare(1);
        expand(golden, &site.path("backup"));
        fs::write(site.path("passphrase"), "golden").unwrap();
        let report = report(&site, key);
        assert_eq!((spans(&report), &report["spans"][0]["bases"]), (vec![(1, 9)], &2.into()), "{report}");
        assert_counted(&site, key, &[3]);
        site.expect(&format!("raftkv history timed --from-backup backup {key}"), 0, "PUT v");
        assert_has_lifetimes_and_users(&mut restored(&site, key).0, None);
    }
}
