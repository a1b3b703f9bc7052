//! Users, roles and quotas as items of a snapshot's auxiliary state. `kv::auxiliary` has the other items, and `api::access::codec` the values.
//!
//! ```text
//! head         | 13 | mode, one byte | number of changes | last number of a user or credential |
//! role         | 14 | name | list of rules |
//! user         | 15 | name | id | option: hash | number of the password | number of the certificate | home | rate |
//!                   | list of roles | list of: label, digest of the token, its number |
//! quota        | 16 | prefix | bytes | keys |
//! signing key  | 17 | key |                                      not in a backup
//! Redis        | 18 | prefix of its clients |                    from `REDIS_LEVEL` on
//! ```
//!
//! The items come in this order. Whoever has the signing key can act as any user, so a backup leaves it out. The leader of a restored
//! cluster makes a new one.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::access::limits::{ACCESS_BYTES_MAX, ROLE_RULES_MAX, USER_ROLES_MAX, USER_TOKENS_MAX};
use raftkv_api::access::{
    AccessMode, AccessRefusal, Caller, Home, PackAccess, Quota, Rule, Secret, UnpackAccess, UserId,
};
use raftkv_api::packing::{Pack, Unpacker};
use xxhash_rust::xxh3::xxh3_64;

use crate::rights::RoleKeys;
use crate::state::{Access, AccessHeader, StoredRole, StoredToken, StoredUser};

const HEAD: u8 = 13;
const ROLE: u8 = 14;
const USER: u8 = 15;
const QUOTA: u8 = 16;
const SIGNING_KEY: u8 = 17;
const REDIS_PREFIX: u8 = 18;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ItemKey {
    Head,
    Role(String),
    User(String),
    Quota(Vec<u8>),
    SigningKey,
    /// This item must stay the last one. A restore to an earlier moment compares the others without it.
    RedisPrefix,
}

/// All items, packed at the time of their last change. So a snapshot only shares them.
#[derive(Default)]
pub(crate) struct Items {
    all: BTreeMap<ItemKey, Bytes>,
    bytes: usize,
    /// The sum of the items' hashes.
    digest: u64,
}

impl std::fmt::Debug for Items {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} items", self.all.len())
    }
}

impl Items {
    pub fn set(&mut self, key: ItemKey, item: Vec<u8>) {
        self.remove(&key);
        self.bytes += item.len();
        self.digest = self.digest.wrapping_add(xxh3_64(&item));
        self.all.insert(key, Bytes::copy_from_slice(&item));
    }

    /// An item that does not grow always fits, so that an operator can always take rights away.
    pub fn try_set(&mut self, key: ItemKey, item: Vec<u8>) -> Result<(), AccessRefusal> {
        let growth = item.len().saturating_sub(self.all.get(&key).map_or(0, Bytes::len));
        if growth > 0 && self.bytes + growth > ACCESS_BYTES_MAX {
            return Err(AccessRefusal::TooLarge);
        }
        self.set(key, item);
        Ok(())
    }

    pub fn remove(&mut self, key: &ItemKey) {
        if let Some(old) = self.all.remove(key) {
            self.bytes -= old.len();
            self.digest = self.digest.wrapping_sub(xxh3_64(&old));
        }
    }
}

fn item(tag: u8, pack: impl FnOnce(&mut Vec<u8>) -> &mut Vec<u8>) -> Vec<u8> {
    let mut item = vec![tag];
    pack(&mut item);
    item
}

pub(crate) fn of_head(head: AccessHeader) -> Vec<u8> {
    item(HEAD, |out| out.tag(head.mode as u8).number(head.changes).number(head.last_number))
}

pub(crate) fn of_role(name: &str, rules: &[Rule]) -> Vec<u8> {
    item(ROLE, |out| out.text(name).list(rules, PackAccess::rule))
}

pub(crate) fn of_user(name: &str, user: &StoredUser) -> Vec<u8> {
    let (roles, tokens) = (Vec::from_iter(&user.roles), Vec::from_iter(&user.tokens));
    item(USER, |out| {
        out.text(name).number(user.id.0).option(user.password.as_ref(), PackAccess::secret);
        out.number(user.by_password.0).number(user.by_certificate.0);
        out.sized(&user.home.0).number(user.requests_per_second).list(&roles, |out, role| out.text(role));
        out.list(&tokens, |out, (label, token)| out.text(label).secret(&token.digest).number(token.caller.0))
    })
}

pub(crate) fn of_quota(prefix: &[u8], quota: Quota) -> Vec<u8> {
    item(QUOTA, |out| out.sized(prefix).quota(quota))
}

pub(crate) fn of_signing_key(key: &Secret) -> Vec<u8> {
    item(SIGNING_KEY, |out| out.secret(key))
}

pub(crate) fn of_redis_prefix(prefix: &[u8]) -> Vec<u8> {
    item(REDIS_PREFIX, |out| out.sized(prefix))
}

fn unpack_user(from: &mut Unpacker<'_>) -> Option<StoredUser> {
    let token = |from: &mut Unpacker<'_>| {
        Some((from.text()?, StoredToken { digest: from.secret()?, caller: Caller(from.number()?) }))
    };
    Some(StoredUser {
        id: UserId(from.number()?),
        password: from.option(UnpackAccess::secret)?,
        by_password: Caller(from.number()?),
        by_certificate: Caller(from.number()?),
        home: Home(from.bytes()?),
        requests_per_second: from.number()?,
        roles: from.list(USER_ROLES_MAX, UnpackAccess::text)?.into_iter().collect(),
        tokens: from.list(USER_TOKENS_MAX, token)?.into_iter().collect(),
    })
}

impl Access {
    /// Whether `item` belongs to [`Access::restore`].
    pub fn has_tag_of(item: &[u8]) -> bool {
        matches!(item.first(), Some(HEAD..=REDIS_PREFIX))
    }

    /// Whether `item` belongs to this crate, and a backup may hold it.
    pub fn has_backup_tag_of(item: &[u8]) -> bool {
        Access::has_tag_of(item) && item[0] != SIGNING_KEY
    }

    /// Stands for the signing key in a continuous backup. A restore drops it, like the real key.
    pub fn blank_signing_key() -> Secret {
        Secret::new([0; 32])
    }

    /// The item of the signing key, and the same item with the blank key.
    pub fn signing_items(&self) -> Option<(&Bytes, Bytes)> {
        let real = self.items.all.get(&ItemKey::SigningKey)?;
        Some((real, of_signing_key(&Access::blank_signing_key()).into()))
    }

    pub fn items(&self) -> impl Iterator<Item = &Bytes> {
        self.items.all.values()
    }

    /// The sum of the XXH3 hashes of all items.
    pub fn digest(&self) -> u64 {
        self.items.digest
    }

    /// `None`: `item` is not the one that holds the mode.
    pub fn mode_in(item: &[u8]) -> Option<AccessMode> {
        let mut from = Unpacker(item);
        from.tag().filter(|tag| *tag == HEAD)?;
        from.mode()
    }

    /// Takes the next item of a snapshot or a backup. `None`: it is malformed or out of place.
    pub fn restore(&mut self, item: &[u8]) -> Option<()> {
        let mut from = Unpacker(item);
        let key = match from.tag()? {
            HEAD => {
                self.head = AccessHeader { mode: from.mode()?, changes: from.number()?, last_number: from.number()? };
                let counters = [self.head.changes, self.head.last_number];
                (self.is_in_use() && counters.iter().all(|counter| *counter <= u64::MAX / 2))
                    .then_some(ItemKey::Head)?
            }
            ROLE => self.restore_role(from.text()?, from.list(ROLE_RULES_MAX, UnpackAccess::rule)?)?,
            USER => self.restore_user(from.text()?, unpack_user(&mut from)?)?,
            QUOTA => {
                let prefix = from.sized()?;
                self.quotas.check_new(prefix).ok()?;
                self.quotas.set(prefix, from.quota()?);
                ItemKey::Quota(prefix.to_vec())
            }
            SIGNING_KEY => {
                self.signing_key = Some(from.secret()?);
                ItemKey::SigningKey
            }
            REDIS_PREFIX => {
                self.redis_prefix = from.bytes()?;
                ItemKey::RedisPrefix
            }
            _ => return None,
        };
        let is_next = self.items.all.last_key_value().map_or(key == ItemKey::Head, |(last, _)| *last < key);
        from.end(()).filter(|()| is_next)?;
        self.items.set(key, item.to_vec());
        Some(())
    }

    fn restore_role(&mut self, name: String, rules: Vec<Rule>) -> Option<ItemKey> {
        let is_sorted = rules.is_sorted_by(|one, other| one.range < other.range);
        (is_sorted && rules.iter().all(|rule| rule.range.contains(&rule.range.start))).then_some(())?;
        self.roles.insert(name.clone(), StoredRole { keys: Arc::new(RoleKeys::from_rules(&rules)), rules });
        Some(ItemKey::Role(name))
    }

    fn restore_user(&mut self, name: String, user: StoredUser) -> Option<ItemKey> {
        let is_free =
            |caller: Caller| (1..=self.head.last_number).contains(&caller.0) && self.rights_of(caller).is_none();
        let has_id = (1..=self.head.last_number).contains(&user.id.0);
        (has_id && user.callers().all(is_free) && !self.has_user(&name)).then_some(())?;
        self.link(name.clone(), user);
        Some(ItemKey::User(name))
    }
}
