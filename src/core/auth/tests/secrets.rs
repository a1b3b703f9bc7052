//! Hashes, tokens and signed logins.

use super::*;
use crate::secrets::*;
use crate::token_expiry::TokenLifetime;

const USUAL: &TokenRules = &TokenRules { lifetime: TokenLifetime::Unlimited, key: None };

#[test]
fn a_hash_fits_only_its_password() {
    let hash = hash_password(&Secret::new("right"), 4, [7; 16]);
    assert!(is_usable_hash(&hash));
    let fits = ["right", "Right", "right ", ""].map(|password| verify_password(&Secret::new(password), &hash));
    assert_eq!(fits, [true, false, false, false]);
}

#[test]
fn each_byte_of_a_new_password_counts() {
    let longest = "p".repeat(72);
    let cases =
        [(&longest[..], format!("{longest}x")), (&longest[1..], format!("{}\0", &longest[1..])), ("a", "a\0a".into())];
    for (password, other) in cases {
        let hash = hash_password(&Secret::new(password), 4, [7; 16]);
        assert!(verify_password(&Secret::new(password), &hash), "{password:?}");
        assert!(!verify_password(&Secret::new(other), &hash), "{password:?}");
        // etcd and older nodes check the hash in this way.
        assert!(bcrypt::verify(password, str::from_utf8(hash.expose()).unwrap()).unwrap());
    }
}

#[test]
fn a_long_password_fits_its_hash_from_etcd() {
    let password = Secret::new("p".repeat(100));
    assert!(verify_password(&password, &plain_hash(password.expose())));
}

#[test]
fn a_new_password_with_a_zero_byte_fits_its_hash() {
    let password = Secret::new("a\0b");
    assert!(verify_password(&password, &hash_password(&password, 4, [7; 16])));
}

/// The library would refuse a malformed hash at once, and the quick answer would show that the user is unknown.
#[test]
fn the_decoy_costs_a_whole_hash_of_the_usual_cost() {
    assert_eq!(DECOY_HASH.parse::<bcrypt::HashParts>().unwrap().get_cost(), COST);
    assert!(matches!(bcrypt::verify("guess", &DECOY_HASH.replacen("$10$", "$04$", 1)), Ok(false)));
}

#[test]
fn a_hash_of_another_kind_or_of_an_extreme_cost_is_not_usable() {
    let is_usable = |head: &str, digits| is_usable_hash(&Secret::new(head.to_string() + &".".repeat(digits)));
    assert!(is_usable("$2a$04$", 53) && is_usable("$2y$14$", 53));
    for (head, digits) in [("$2a$03$", 53), ("$2a$15$", 53), ("$2x$10$", 53), ("$2a$10$", 52), ("$2a$10$=", 52)] {
        assert!(!is_usable(head, digits), "{head}");
    }
}

#[test]
fn a_signed_login_needs_its_key_each_of_its_digits_and_its_credential() {
    let with_key = |key| protected([add_user("ann", b"", &[]), SetSigningKey(Secret::new(key))]);
    let mut access = with_key("one");
    let token = access.sign_login(caller_of(&access, "ann"), USUAL, 0, 0).unwrap().into_bytes();
    apply(&mut access, [SetSigningKey(Secret::new("a second key has no effect"))]);
    let (identity, claim) = access.identify_signed(&token, USUAL).unwrap();
    assert_eq!((identity, claim.until_s), (access.identify_certificate("ann").unwrap(), u64::MAX));
    assert_eq!(with_key("other").identify_signed(&token, USUAL), None);
    for at in 0..token.len() {
        let mut forged = token.clone();
        forged[at] = if token[at] == b'3' { b'2' } else { b'3' };
        assert_eq!(
            [access.identify_signed(&forged, USUAL), access.identify_signed(&token[..at], USUAL)],
            [None, None],
            "{at}"
        );
    }
    apply(&mut access, [RemoveUser { user: "ann".into() }]);
    assert_eq!(access.identify_signed(&token, USUAL), None);
}

#[test]
fn a_token_of_an_older_node_keeps_its_expiry() {
    let key = Secret::new("key");
    let access = protected([add_user("ann", b"", &[]), SetSigningKey(key.clone())]);
    let token = crate::secrets::sign_login(&key, caller_of(&access, "ann"), 77);
    assert_eq!(access.identify_signed(token.as_bytes(), USUAL).unwrap().1.until_s, 77);
}

#[test]
fn the_rules_of_a_node_limit_the_lifetime_of_a_token_and_bind_it_to_a_key() {
    let access = protected([add_user("ann", b"", &[]), SetSigningKey(Secret::new("key"))]);
    let expiry = |signer: &TokenRules, reader: &TokenRules| {
        let token = access.sign_login(caller_of(&access, "ann"), signer, 7_001, 0).unwrap();
        access.identify_signed(token.as_bytes(), reader).map(|(_, claim)| claim.until_s)
    };
    let expiring = TokenRules { lifetime: TokenLifetime::Fixed(std::time::Duration::from_secs(60)), key: None };
    assert_eq!(expiry(&expiring, &expiring), Some(68));
    let [one, other] = ["one", "other"].map(|key| TokenRules { key: Some(Secret::new(key)), ..expiring });
    assert_eq!([expiry(&one, &one), expiry(&other, &one), expiry(&expiring, &one)], [Some(68), None, None]);
}
