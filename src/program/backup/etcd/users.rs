//! Converts etcd's users and roles. No user gets a right that it lacked in etcd, and each loss is an error or a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Seek};

use bytes::Bytes;
use raftkv_api::KeyRange;
use raftkv_api::access::{AccessChange, AccessMode, Caller, NewUser, Permission, Rule, Secret};
use raftkv_auth::secrets::is_usable_hash;
use raftkv_auth::{Access, ROOT};
use raftkv_base::counted;
use raftkv_base::guard::{Guard, mutant};
use raftkv_bbolt::schema::{Role, User, authpb, bucket};
use raftkv_bbolt::{EtcdDatabase, content};
use raftkv_disk::ImageError;

use super::shown;

const IS_ON: &str = "authentication stays on: a cluster of several nodes needs certificates unless all are on loopback, and a user \
                     that compacts, such as that of kube-apiserver, needs the role compact (raftkv manual \
                     security#users-permissions-and-quotas)";

#[derive(Default)]
pub(super) struct ConvertedUsers {
    pub access: Access,
    pub warnings: Vec<String>,
    roles: BTreeSet<String>,
}

impl ConvertedUsers {
    pub fn read(database: &mut EtcdDatabase<impl Read + Seek>) -> Result<ConvertedUsers, ImageError> {
        let mut converted = ConvertedUsers::default();
        // A role of etcd may have the name of a built-in role. It replaces that role only if it comes before its holders.
        content::try_each(database, bucket::ROLES, |role| converted.add_role(role))?;
        content::try_each(database, bucket::USERS, |user| converted.add_user(user))?;
        if content::is_authentication_on(database)? {
            converted.apply("its authentication", AccessChange::SetMode(AccessMode::On))?;
            converted.warnings.push(IS_ON.to_string());
        } else if converted.access.user_count() > 0 {
            let users = counted(converted.access.user_count() as u64, "user", "users");
            converted.warnings.push(format!("etcd had {users}, but its authentication was off, and stays off"));
        }
        Ok(converted)
    }

    fn apply(&mut self, subject: &str, change: AccessChange) -> Result<(), ImageError> {
        change.check().map_err(|why| unsuitable(subject, &why))?;
        self.access.apply(Caller::NODE, &change).map_err(|refusal| unsuitable(subject, &refusal.to_string()))
    }

    fn add_role(&mut self, Role { name, permissions }: Role) -> Result<(), ImageError> {
        let subject = format!("the role {}", shown(&name));
        let role = text_of(name, &subject)?;
        self.apply(&subject, AccessChange::AddRole { role: role.clone() })?;
        // etcd can name the same keys in several rules, and raftkv only in one.
        let mut rules = BTreeMap::new();
        for stored in permissions {
            let Some(Rule { permission, range }) = rule_of(&stored) else {
                let (key, end) = (shown(&stored.key), shown(&stored.range_end));
                self.warnings
                    .push(format!("{subject} loses its rule at {key} with the range end {end}, which grants nothing"));
                continue;
            };
            let known = rules.entry(range).or_insert(permission);
            if *known != permission {
                *known = Permission::ReadWrite;
            }
        }
        for (range, permission) in rules {
            self.apply(&subject, AccessChange::AddRule { role: role.clone(), rule: Rule { permission, range } })?;
        }
        self.roles.insert(role);
        Ok(())
    }

    fn add_user(&mut self, User { name, password, roles: held, options }: User) -> Result<(), ImageError> {
        let subject = format!("the user {}", shown(&name));
        let mut new = NewUser { name: text_of(name, &subject)?, ..NewUser::default() };
        if !password.is_empty() && options.is_none_or(|options| !options.no_password) {
            new.password = Some(Secret::new(password)).filter(is_usable_hash);
            if new.password.is_none() {
                self.warnings.push(format!(
                    "{subject} loses its password, because raftkv takes only hashes of bcrypt with a cost from 4 to 14; set a new one"
                ));
            }
        }
        for role in held {
            // A missing role grants nothing in etcd. Here its name could be that of a built-in role.
            match str::from_utf8(&role).ok().filter(|role| *role == ROOT || self.roles.contains(*role)) {
                Some(role) => new.roles.push(role.to_string()),
                None => self.warnings.push(format!("{subject} loses the role {}, which etcd lacked", shown(&role))),
            }
        }
        self.apply(&subject, AccessChange::AddUser(new))
    }
}

fn unsuitable(subject: &str, why: &str) -> ImageError {
    ImageError::Unsuitable(format!(
        "{subject} does not fit into raftkv: {why}; change it in etcd, and save a new snapshot"
    ))
}

fn text_of(name: Vec<u8>, subject: &str) -> Result<String, ImageError> {
    String::from_utf8(name).map_err(|_| unsuitable(subject, "its name is not UTF-8"))
}

/// `None`: it has an unknown type, or holds no key. No key is empty, so a range from the least key begins at the empty one.
///
/// Older versions of etcd store a rule with an empty key. etcd's check of permissions orders that key after all others, so such a
/// rule grants nothing, whatever its range end is.
fn rule_of(authpb::Permission { perm_type, key, range_end }: &authpb::Permission) -> Option<Rule> {
    let permission = Permission::ALL.into_iter().find(|known| *known as i32 == *perm_type)?;
    if key.is_empty() && !mutant(Guard::EtcdVoidRuleDropped) {
        return None;
    }
    let start = if key[..] == [0] { Bytes::new() } else { key.clone() };
    let range = match range_end[..] {
        [] => KeyRange::key(key),
        [0] => KeyRange { start, end: None },
        _ => KeyRange::between(start, range_end),
    };
    range.contains(key).then_some(Rule { permission, range })
}
