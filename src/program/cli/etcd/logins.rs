//! The flags for the tokens of Authenticate, and for the hashes of passwords.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::time::Duration;

use raftkv_api::access::Secret;
use raftkv_auth::secrets::{COST, TokenRules, keyed_hash};
use raftkv_auth::token_expiry::{ETCD_LIFETIME, TokenLifetime};

use super::flags::{Flags, values};

const BCRYPT_COST_MAX: i64 = 31;
const KEY_FILE_BYTES_MAX: u64 = 64 * 1024;
const JWT_OPTIONS: [&str; 4] = ["priv-key", "pub-key", "sign-method", "ttl"];

/// A lower cost is met, because the hashes are then stronger than the flag demands.
pub fn check_hash_cost(flags: &Flags) -> Result<(), String> {
    let wanted = flags.number("bcrypt-cost");
    if wanted > BCRYPT_COST_MAX {
        log::warn!("--bcrypt-cost {wanted} is above bcrypt's {BCRYPT_COST_MAX}, so it counts as {COST}, as in etcd");
        return Ok(());
    }
    if wanted > i64::from(COST) {
        return Err(format!(
            "--bcrypt-cost {wanted} can't take effect: raftkv hashes new passwords with the cost {COST}"
        ));
    }
    if wanted < i64::from(COST) {
        log::warn!("--bcrypt-cost {wanted} is raised to {COST}");
    }
    Ok(())
}

pub fn token_rules(flags: &Flags) -> Result<TokenRules, String> {
    // An empty kind turns etcd's logins by password off. Any kind of token would admit users that etcd refuses.
    if flags.text("auth-token").split(',').next().is_some_and(|kind| kind.trim().is_empty()) {
        return Err(
            "--auth-token is empty, which turns logins by password off in etcd, and raftkv can't do that; set it \
                    to simple, and give users who must show a certificate no password"
                .to_string(),
        );
    }
    match flags.list("auth-token")[..] {
        // etcd passes over the options of this kind.
        ["simple", ref options @ ..] if options.iter().all(|option| option.contains('=')) => Ok(simple(flags)),
        ["jwt", ref options @ ..] => jwt(options).map_err(|why| format!("--auth-token: {why}")),
        _ => Err("--auth-token must be simple, or jwt with its options".to_string()),
    }
}

fn simple(flags: &Flags) -> TokenRules {
    let lifetime = match flags.number("auth-token-ttl").unsigned_abs() {
        _ if !flags.is_given("auth-token-ttl") => TokenLifetime::EtcdDefault,
        0 => TokenLifetime::Idle(ETCD_LIFETIME),
        seconds => TokenLifetime::Idle(Duration::from_secs(seconds)),
    };
    TokenRules { lifetime, key: None }
}

/// The tokens keep raftkv's form, and get the properties of etcd's: they expire, and a new private key ends them.
fn jwt(options: &[&str]) -> Result<TokenRules, String> {
    let mut given = BTreeMap::new();
    for option in options {
        let new = option.split_once('=').filter(|(name, _)| !given.contains_key(name));
        let (name, value) = new.ok_or("jwt takes each option once, as NAME=VALUE")?;
        if !JWT_OPTIONS.contains(&name) {
            log::warn!("--auth-token: the option {name} has no effect; jwt knows {}", JWT_OPTIONS.join(", "));
        }
        given.insert(name, value);
    }
    given.retain(|_, value| !value.is_empty());
    let path = given.get("priv-key").ok_or("jwt needs priv-key, because raftkv accepts no tokens of other issuers")?;
    let lifetime = given.get("ttl").map_or(Ok(ETCD_LIFETIME), |ttl| values::duration(ttl))?;
    let key = read_key(path).map_err(|why| format!("the file in priv-key can't be used: {why}"))?;
    log::warn!(
        "--auth-token: tokens end after {lifetime:?}, or when priv-key changes. They are no JWTs: raftkv signs them with \
         BLAKE2b in place of sign-method and pub-key, and accepts no tokens of other issuers"
    );
    Ok(TokenRules { lifetime: TokenLifetime::Fixed(lifetime), key: Some(key) })
}

/// The copies of a PEM file on several members may differ in their line ends.
fn read_key(path: &str) -> Result<Secret, String> {
    let mut content = Vec::new();
    let read = File::open(path).and_then(|file| file.take(KEY_FILE_BYTES_MAX + 1).read_to_end(&mut content));
    let bytes = read.map_err(|error| error.to_string())?;
    content.retain(|byte| !byte.is_ascii_whitespace());
    if content.is_empty() || bytes as u64 > KEY_FILE_BYTES_MAX {
        return Err(format!("it needs 1 to {KEY_FILE_BYTES_MAX} bytes"));
    }
    Ok(Secret::new(keyed_hash(&Secret::new(content), &[])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_simple_token_ends_when_idle_and_a_jwt_after_its_login() {
        use TokenLifetime::*;
        let seconds = Duration::from_secs;
        for (line, lifetime) in [
            ("--auth-token simple", EtcdDefault),
            ("--auth-token simple,ttl=1s", EtcdDefault),
            ("--auth-token jwt,priv-key=Cargo.toml,pub-key=,ttl=,tll=1s", Fixed(seconds(300))),
            ("--auth-token-ttl 60", Idle(seconds(60))),
            ("--auth-token-ttl 0", Idle(seconds(300))),
            ("--auth-token jwt,priv-key=Cargo.toml,sign-method=HS256", Fixed(seconds(300))),
            ("--auth-token jwt,priv-key=Cargo.toml,sign-method=HS256,ttl=10m", Fixed(seconds(600))),
        ] {
            let rules = token_rules(&Flags::from_line(line)).unwrap();
            assert_eq!(rules.lifetime, lifetime, "{line}");
            assert_eq!(rules.key.is_some(), line.contains("jwt"));
        }
    }

    #[test]
    fn a_demand_that_the_node_cannot_meet_stops_the_start() {
        for (value, said) in [
            ("", "logins by password"),
            (",simple", "logins by password"),
            ("opaque", "must be simple"),
            ("jwt,pub-key=Cargo.toml,sign-method=RS256", "other issuers"),
            ("jwt,priv-key=absent", "can't be used"),
            ("jwt,priv-key=/dev/null", "needs 1 to"),
            ("jwt,priv-key=Cargo.toml,ttl=1s,ttl=2s", "once"),
            ("jwt,priv-key=Cargo.toml,ttl=1", "with a unit"),
        ] {
            assert!(
                token_rules(&Flags::from_line(&format!("--auth-token={value}"))).unwrap_err().contains(said),
                "{value}"
            );
        }
        assert!(check_hash_cost(&Flags::from_line("--bcrypt-cost 11")).is_err());
        assert!(check_hash_cost(&Flags::from_line("--bcrypt-cost 4")).is_ok());
        assert!(check_hash_cost(&Flags::from_line("--bcrypt-cost 32")).is_ok());
    }
}
