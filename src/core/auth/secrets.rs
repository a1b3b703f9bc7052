//! Hashes of passwords, and tokens.
//!
//! ```text
//! a program's token   rkv_  | 32 random bytes |                                    in hexadecimal
//! a signed login      rkvs_ | caller u64 | expiry, Unix seconds u64 | keyed BLAKE2b-256 of both |
//! ```
//!
//! The state keeps only the BLAKE2b-256 of a program's token. Nobody can guess such a token, so it needs no slow hash.

use data_encoding::HEXLOWER;
use orion::hazardous::hash::blake2::blake2b::Hasher;
use orion::hazardous::mac::blake2b::{Blake2b, SecretKey};
use raftkv_api::access::limits::PASSWORD_BYTES_MAX;
use raftkv_api::access::{Caller, Secret, TOKEN_PREFIX};

use crate::token_expiry::{TokenClaim, TokenLifetime};

/// The cost of new hashes, as in etcd. One hash takes about 50 ms.
pub const COST: u32 = 10;
/// One check of a higher cost would keep all other logins waiting for seconds. A format constant.
const COST_MAX: u32 = 14;
pub const SIGNED_PREFIX: &str = "rkvs_";

/// Stands in for the hash of an unknown user, so that the answer takes as long.
pub(crate) const DECOY_HASH: &str = "$2b$10$......................4kvtVdQnS8yGmJ1cB0pZxWq7uLrT2He";

/// A salt that begins with these bytes promises that bcrypt has seen the whole password. A format constant.
///
/// A longer password must still fit a hash without the mark, because older versions of etcd have cut new passwords silently. The mark
/// is in the salt, so that the hash stays an ordinary one for etcd and for older nodes. 96 random bits remain.
const WHOLE_PASSWORD_MARK: [u8; 4] = *b"rkv1";

/// bcrypt cuts a long password. It also repeats a short one, with a zero byte in between, so `a` and `a\0a` have the same hash.
fn is_hashed_whole(password: &Secret) -> bool {
    password.expose().len() <= PASSWORD_BYTES_MAX && !password.expose().contains(&0)
}

fn is_of_whole_password(hash: &Secret) -> bool {
    let parts = str::from_utf8(hash.expose()).ok().and_then(|hash| hash.parse::<bcrypt::HashParts>().ok());
    parts.is_some_and(|parts| parts.get_salt_raw().starts_with(&WHOLE_PASSWORD_MARK))
}

/// The start of a long password, if `hash` ignores the rest. `None`: all bytes count.
pub(crate) fn cut_for<'a>(password: &'a Secret, hash: &Secret) -> Option<&'a [u8]> {
    let is_cut = password.expose().len() > PASSWORD_BYTES_MAX && !is_of_whole_password(hash);
    is_cut.then(|| &password.expose()[..PASSWORD_BYTES_MAX])
}

/// Slow. `salt` must be random.
pub fn hash_password(password: &Secret, cost: u32, mut salt: [u8; 16]) -> Secret {
    if is_hashed_whole(password) {
        salt[..WHOLE_PASSWORD_MARK.len()].copy_from_slice(&WHOLE_PASSWORD_MARK);
    }
    let parts = bcrypt::hash_with_salt(password.expose(), cost, salt).expect("the cost is in bcrypt's range");
    // etcd writes this version.
    Secret::new(parts.format_for_version(bcrypt::Version::TwoA))
}

/// Slow, also for a password that is too long. A quick refusal would show that the user exists.
pub fn verify_password(password: &Secret, hash: &Secret) -> bool {
    let fits = str::from_utf8(hash.expose()).is_ok_and(|hash| bcrypt::verify(password.expose(), hash).unwrap_or(false));
    fits && (is_hashed_whole(password) || !is_of_whole_password(hash))
}

/// Every node repeats this check, so it does not depend on a library.
pub fn is_usable_hash(hash: &Secret) -> bool {
    let [b'$', b'2', b'a' | b'b' | b'y', b'$', tens @ b'0'..=b'9', ones @ b'0'..=b'9', b'$', rest @ ..] = hash.expose()
    else {
        return false;
    };
    let cost = u32::from(tens - b'0') * 10 + u32::from(ones - b'0');
    let is_digit = |byte: &u8| byte.is_ascii_alphanumeric() || b"./".contains(byte);
    (4..=COST_MAX).contains(&cost) && rest.len() == 53 && rest.iter().all(is_digit)
}

pub fn new_token(random: [u8; 32]) -> String {
    format!("{TOKEN_PREFIX}{}", HEXLOWER.encode(&random))
}

/// `None`: `token` does not have the form of a program's token.
pub fn token_digest(token: &[u8]) -> Option<Secret> {
    token.strip_prefix(TOKEN_PREFIX.as_bytes()).filter(|digits| digits.len() == 64)?;
    Some(Secret::new(Hasher::Blake2b256.digest(token).expect("the input is short")))
}

/// A keyed hash of `parts`. Their lengths count, too.
pub fn keyed_hash(key: &Secret, parts: &[&[u8]]) -> [u8; 32] {
    // A key of any length becomes one that the library takes.
    let key = Hasher::Blake2b256.digest(key.expose()).expect("the key is short");
    let key = SecretKey::try_from(key.as_ref()).expect("the length is valid");
    let mut state = Blake2b::new(&key, 32).expect("the length is valid");
    for part in parts {
        state.update(&(part.len() as u64).to_be_bytes()).and_then(|()| state.update(part)).expect("it is not finished");
    }
    state.finalize().expect("it is not finished").unprotected_as_ref().try_into().expect("it has 32 bytes")
}

/// The demands of one node on signed logins. They are no part of the replicated state.
#[derive(Debug, Default)]
pub struct TokenRules {
    pub lifetime: TokenLifetime,
    /// A signature needs this key beside the cluster's.
    pub key: Option<Secret>,
}

impl TokenRules {
    pub(crate) fn signing_key(&self, of_cluster: &Secret) -> Secret {
        match &self.key {
            Some(key) => Secret::new(keyed_hash(of_cluster, &[b"token key", key.expose()])),
            None => of_cluster.clone(),
        }
    }
}

pub(crate) fn sign_login(key: &Secret, caller: Caller, until_s: u64) -> String {
    let claim = [caller.0.to_be_bytes(), until_s.to_be_bytes()].concat();
    let signature = keyed_hash(key, &[&claim]);
    format!("{SIGNED_PREFIX}{}{}", HEXLOWER.encode(&claim), HEXLOWER.encode(&signature))
}

/// Reads a signed token, but does not check its signature.
pub fn unverified_claim(token: &[u8]) -> Option<TokenClaim> {
    let digits = str::from_utf8(token).ok()?.strip_prefix(SIGNED_PREFIX)?;
    let number = |at: usize| u64::from_str_radix(digits.get(at..at + 16)?, 16).ok();
    Some(TokenClaim { caller: Caller(number(0)?), until_s: number(16)? })
}

pub(crate) fn read_signed(key: &Secret, token: &[u8]) -> Option<TokenClaim> {
    let claim = unverified_claim(token)?;
    orion::util::secure_cmp(sign_login(key, claim.caller, claim.until_s).as_bytes(), token).ok()?;
    Some(claim)
}
