//! The uses of each command, in the order in which they run.
//!
//! The key `c/$KEY` has had the values `$VALUE-1`, `$VALUE-2` and `$VALUE-3`. The script `SETUP` makes the files and the variables.

use self::Asks::{Keys, Nothing, Token, Values};

/// What the output of a command may show. Any command may repeat a key from its own arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asks {
    Nothing,
    Keys,
    /// The output must have a value. This proves that the search finds one.
    Values,
    /// The output is a new token.
    Token,
}

/// The command, its arguments for a shell, its exit status, and what it asks for.
pub type Case = (&'static str, &'static str, i32, Asks);

/// Runs before authentication is on.
pub const SETUP: &str = r#"
umask 077
for version in 1 2 3; do raftkv put c/$KEY $VALUE-$version; done
raftkv put c/gone-$KEY $VALUE; raftkv delete c/gone-$KEY; raftkv put number/$KEY 9223372036854775807
raftkv lease grant 1h > lease; raftkv put --lease $(cat lease) leased/$KEY $VALUE
mkdir files; echo $VALUE-new > files/$KEY; echo $VALUE > files/new-$KEY
echo $PASSWORD > password; echo $PASSWORD-of-backups > passphrase
printf '%s\n' "IF VALUE $VALUE c/$KEY" "PUT c/$KEY $VALUE" > unmet.txt
printf '%s\n' "IF VALUE $VALUE PUT c/$KEY $VALUE" "ADD c/$KEY 1" "TTL $VALUE PUT a b" "PASSWORD=$PASSWORD" > script.txt
echo "@$VALUE" > at.txt; echo "$VALUE,a" > comma.txt; echo "{\"$VALUE\":\"x\"}" > object.txt; echo "TTL $VALUE PUT a b" > ttl.txt
printf '%s\n' "PUT imported/$KEY $VALUE" "PUT c/$KEY \"$VALUE" > cut.txt
printf '{"key":"c/%s","value":{"password":"%s"}}\n' $KEY $VALUE > nested.json
printf '{"key":"c/%s","value":"%s\n' $KEY $VALUE > cut.json
printf '%s\n' "PASSWORD=$PASSWORD" "$VALUE" > settings.env
raftkv user add root --role root --new-password-file password; raftkv user token add root test > root
raftkv user add guest --no-password; raftkv user token add guest test > guest
"#;

pub const WITH_NODE: &[Case] = &[
    ("put", "new/$KEY $VALUE", 0, Nothing),
    ("put", "--trace new/$KEY $VALUE", 0, Nothing),
    ("put", "--if-absent c/$KEY $VALUE", 6, Nothing),
    ("put", "--if-value $VALUE c/$KEY $VALUE", 6, Nothing),
    ("put", "--lease 7 c/$KEY $VALUE", 1, Nothing),
    ("get", "c/$KEY", 0, Values),
    ("get", "--revision 9999 c/$KEY", 1, Nothing),
    ("delete", "--if-version 9 c/$KEY", 6, Nothing),
    ("delete", "--prefix new/", 0, Nothing),
    ("add", "c/$KEY 1", 1, Nothing),
    ("add", "number/$KEY 1", 1, Nothing),
    ("add", "--if-absent c/$KEY 1", 6, Nothing),
    ("txn", "< unmet.txt", 6, Keys),
    ("txn", "< cut.txt", 1, Keys),
    ("txn", "< settings.env", 1, Nothing),
    ("txn", "< password", 1, Nothing),
    ("txn", "< at.txt", 1, Nothing),
    ("txn", "< comma.txt", 1, Nothing),
    ("txn", "< object.txt", 1, Nothing),
    ("client", "< password", 1, Nothing),
    ("client", "< at.txt", 1, Nothing),
    ("client", "< comma.txt", 1, Nothing),
    ("client", "< object.txt", 1, Nothing),
    ("client", "< script.txt", 1, Keys),
    ("list", "", 0, Keys),
    ("list", "--values", 0, Values),
    ("session", "", 0, Nothing),
    ("watch", "c/ --from 1 --limit 1", 0, Values),
    ("watch", "c/ --from 1 --limit 1 -- false", 1, Keys),
    ("lock", "$KEY --value $VALUE -- sh -c '$RAFTKV lock $KEY --wait 0s -- true'", 6, Nothing),
    ("elect", "$KEY --value $VALUE -- sh -c '$RAFTKV elect $KEY --wait 0s -- true'", 6, Nothing),
    ("elect", "$KEY --value $VALUE -- sh -c '$RAFTKV elect $KEY --holder'", 0, Values),
    ("lease register", "service/$KEY $VALUE -- false", 1, Nothing),
    ("lease register", "service/$KEY $VALUE -- ./absent", 127, Nothing),
    ("lease grant", "1h", 0, Nothing),
    ("lease keep", "$(cat lease)", 0, Nothing),
    ("lease show", "$(cat lease)", 0, Nothing),
    ("lease list", "", 0, Nothing),
    ("expiry", "leased/$KEY", 0, Nothing),
    ("history", "c/$KEY", 0, Values),
    ("diff", "c/ --from 1", 0, Values),
    ("backup", "plain.backup", 0, Nothing),
    ("backup", "--passphrase-file passphrase sealed.backup", 0, Nothing),
    ("lease end", "$(cat lease)", 0, Nothing),
    ("export", "c/", 0, Values),
    ("export", "--output export.txt", 0, Nothing),
    ("export", "c/ --dir out/live", 0, Nothing),
    ("export", "c/ --dir files", 1, Keys),
    ("import", "export.txt", 0, Keys),
    ("import", "cut.txt", 1, Keys),
    ("import", "cut.json", 1, Keys),
    ("import", "nested.json", 0, Keys),
    ("import", "ttl.txt", 1, Nothing),
    ("import", "password", 1, Nothing),
    ("import", "settings.env", 1, Nothing),
    ("import", "files --prefix c/ --dry-run", 6, Keys),
    ("import", "files --prefix c/ --dry-run --show-values", 6, Values),
    ("import", "files --prefix c/ --yes", 0, Keys),
    ("revert", "'' --to 4 --dry-run", 0, Keys),
    ("revert", "c/ --to 4 --dry-run --show-values", 0, Values),
    ("revert", "c/ --to 4 --yes", 0, Keys),
    ("revert", "'' --from-backup plain.backup --yes", 6, Keys),
    ("status", "", 0, Nothing),
    ("slow", "", 0, Keys),
    ("ready", "$HTTP", 0, Nothing),
    ("scrub", "", 0, Nothing),
    ("member list", "", 0, Nothing),
    ("member add", "1=$NOWHERE", 1, Nothing),
    ("member remove", "1", 1, Nothing),
    ("member replace", "7 8", 1, Nothing),
    ("member promote", "7", 1, Nothing),
    ("member demote", "1", 1, Nothing),
    ("member move", "7 $NOWHERE", 1, Nothing),
    ("transfer", "7", 1, Nothing),
    ("role add", "reader", 0, Nothing),
    ("role grant", "reader read c/$KEY", 0, Nothing),
    ("role list", "", 0, Keys),
    ("user add", "ada --home $KEY/ --new-password-file password", 0, Nothing),
    ("user password", "ada", 0, Nothing),
    ("user grant", "ada reader", 0, Nothing),
    ("user set", "ada --rate 100", 0, Nothing),
    ("user token add", "ada job", 0, Token),
    ("user show", "ada", 0, Keys),
    ("user list", "", 0, Keys),
    ("auth check", "ada read c/$KEY", 0, Nothing),
    ("auth status", "", 0, Nothing),
    ("quota set", "c/$KEY --keys 1", 0, Nothing),
    ("quota change", "c/$KEY --bytes 1MiB", 0, Nothing),
    ("put", "c/$KEY-2 $VALUE", 1, Nothing),
    ("quota list", "", 0, Keys),
    ("redis prefix", "$KEY/", 0, Nothing),
    ("support", "--force support.tar.gz", 0, Nothing),
    ("quota remove", "c/$KEY", 0, Nothing),
    ("user token remove", "ada job", 0, Nothing),
    ("user revoke", "ada reader", 0, Nothing),
    ("user remove", "ada", 0, Nothing),
    ("role revoke", "reader c/$KEY", 0, Nothing),
    ("role remove", "reader", 0, Nothing),
    ("snapshot", "", 0, Nothing),
    ("auth disable", "", 0, Nothing),
    ("auth enable", "", 0, Nothing),
];

pub const WITHOUT_NODE: &[Case] = &[
    ("verify", "plain.backup", 0, Nothing),
    ("verify", "export.txt", 1, Nothing),
    ("verify", "--passphrase-file password sealed.backup", 1, Nothing),
    ("restore", "--data-dir restored plain.backup", 0, Nothing),
    ("restore", "--data-dir refused settings.env", 1, Nothing),
    ("inspect", "node1 --entries 1..30", 0, Nothing),
    ("recover", "--new-cluster --data-dir node1 --yes", 1, Nothing),
    ("config check", "--id 1 --root-password-file password", 0, Nothing),
    ("config show", "--id 1 --root-password-file password", 0, Nothing),
    ("config check", "--config settings.env", 10, Nothing),
    ("node", "--id 1 --listen $NOWHERE --data-dir refused --root-password-file settings.env", 10, Nothing),
    ("etcd", "--config-file settings.env", 1, Nothing),
    ("certs new-cluster", "certs --nodes 1=one.test", 0, Nothing),
    ("certs add", "certs 2=two.test", 0, Nothing),
    ("certs add-user", "certs ada", 0, Nothing),
    ("certs renew", "certs", 0, Nothing),
    ("certs revoke", "certs node2", 0, Nothing),
    ("demo", "--nodes 1 --data-dir demo < script.txt", 1, Keys),
    ("manual", "security", 0, Nothing),
    ("completions", "bash", 0, Nothing),
    ("man-pages", "man", 0, Nothing),
];
