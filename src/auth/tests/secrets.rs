//! Hashes, tokens and signed logins.

use super::*;
use crate::secrets::*;

#[test]
fn a_hash_fits_only_its_password() {
    let hash = hash_password(&Secret::new("right"), 4, [7; 16]);
    assert!(is_usable_hash(&hash));
    let fits = ["right", "Right", "right ", ""].map(|password| verify_password(&Secret::new(password), &hash));
    assert_eq!(fits, [true, false, false, false]);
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
    let token = access.sign_login(caller_of(&access, "ann")).unwrap().into_bytes();
    apply(&mut access, [SetSigningKey(Secret::new("a second key has no effect"))]);
    assert_eq!(access.identify_signed(&token), Some((access.identify_certificate("ann").unwrap(), u64::MAX)));
    assert_eq!(with_key("other").identify_signed(&token), None);
    for at in 0..token.len() {
        let mut forged = token.clone();
        forged[at] = if token[at] == b'3' { b'2' } else { b'3' };
        assert_eq!([access.identify_signed(&forged), access.identify_signed(&token[..at])], [None, None], "{at}");
    }
    apply(&mut access, [RemoveUser { user: "ann".into() }]);
    assert_eq!(access.identify_signed(&token), None);
}

#[test]
fn a_token_of_an_older_node_keeps_its_expiry() {
    let key = Secret::new("key");
    let access = protected([add_user("ann", b"", &[]), SetSigningKey(key.clone())]);
    let token = crate::secrets::sign_login(&key, caller_of(&access, "ann"), 77);
    assert_eq!(access.identify_signed(token.as_bytes()), Some((access.identify_certificate("ann").unwrap(), 77)));
}
