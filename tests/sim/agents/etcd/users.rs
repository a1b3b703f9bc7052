//! The limited users among etcd's agents: their logins, the rights that their calls need, and their homes.
//!
//! All other files see whole keys. A session takes the home off each key that it sends, and puts it before each key that it gets.

use raftkv_etcd::messages::etcdserverpb::AuthenticateResponse;

use super::prelude::*;
use super::semantics::{NO_END, key_range, parts_of};
use crate::checkers::rights::Issued;

#[derive(Clone, Debug)]
pub struct EtcdUser {
    pub caller: Caller,
    pub home: Bytes,
    /// `None` for root, who has a certificate, and for an anonymous client.
    pub token: Option<String>,
}

impl EtcdUser {
    pub const ROOT: EtcdUser = EtcdUser { caller: UNLIMITED, home: Bytes::new(), token: None };

    pub fn draw(world: &mut World) -> EtcdUser {
        let limited = match world.random.below(12) {
            0 if world.is_login_required() => Some(EtcdUser { caller: Caller::ANONYMOUS, ..EtcdUser::ROOT }),
            // The password may have changed since.
            1..4 => world.checks.etcd.logins.iter().nth_back(world.random.index(3)).cloned(),
            4..9 => EtcdUser::draw_with_token(world),
            _ => None,
        };
        limited.unwrap_or(EtcdUser::ROOT)
    }

    pub fn is_root(&self) -> bool {
        self.caller == UNLIMITED
    }

    /// A limited user with a token that is valid now.
    fn draw_with_token(world: &mut World) -> Option<EtcdUser> {
        let tokens = world.checks.logins.issued.iter().filter(|issued| issued.login.user.is_empty());
        let valid = Vec::from_iter(tokens.filter_map(|issued| {
            let user = world.checks.model.latest.users.users.get(issued.user)?;
            let credential = user.credentials.values().find(|known| known.secret.as_ref() == Some(&issued.secret))?;
            let token = String::from_utf8_lossy(issued.login.secret.expose()).into_owned();
            Some(EtcdUser { caller: credential.caller, home: user.home.clone(), token: Some(token) })
        }));
        world.random.try_pick(&valid)
    }

    /// A key outside the home must be the end of the home.
    pub fn shorten<const N: usize>(&self, keys: [&mut Bytes; N]) {
        for key in keys.into_iter().filter(|key| !key.is_empty()) {
            *key = if key.starts_with(&self.home) { key.slice(self.home.len()..) } else { NO_END.into() };
        }
    }

    pub fn shorten_request(&self, request: &mut KvRequest) {
        match request {
            KvRequest::RequestRange(range) => self.shorten([&mut range.key, &mut range.range_end]),
            KvRequest::RequestPut(put) => self.shorten([&mut put.key]),
            KvRequest::RequestDeleteRange(delete) => self.shorten([&mut delete.key, &mut delete.range_end]),
            KvRequest::RequestTxn(txn) => {
                txn.compare.iter_mut().for_each(|compare| self.shorten([&mut compare.key, &mut compare.range_end]));
                let operations = txn.success.iter_mut().chain(&mut txn.failure);
                operations.flat_map(|operation| &mut operation.request).for_each(|inner| self.shorten_request(inner));
            }
        }
    }

    pub fn complete<'a>(&self, pairs: impl IntoIterator<Item = &'a mut KeyValue>) {
        for pair in pairs {
            pair.key = [&self.home[..], &pair.key].concat().into();
        }
    }

    pub fn complete_response(&self, response: &mut KvResponse) {
        match response {
            KvResponse::ResponseRange(range) => self.complete(&mut range.kvs),
            KvResponse::ResponsePut(put) => self.complete(&mut put.prev_kv),
            KvResponse::ResponseDeleteRange(delete) => self.complete(&mut delete.prev_kvs),
            KvResponse::ResponseTxn(txn) => {
                let responses = txn.responses.iter_mut().flat_map(|operation| &mut operation.response);
                responses.for_each(|inner| self.complete_response(inner));
            }
        }
    }
}

impl EtcdCall {
    /// Later sessions use the signed token on any node. Their calls must have exactly the rights of the password.
    pub fn on_authenticated(&self, checks: &mut Checks, issued: &Issued) -> Verdict {
        let token = Some(self.response::<AuthenticateResponse>().token);
        let user = checks.logins.caller_of(&issued.secret).map(|(caller, home)| EtcdUser { caller, home, token });
        ensure("etcd: only a stored password gets a token", user.is_some(), || format!("{} has got one", issued.user))?;
        checks.etcd.logins.extend(user);
        Ok(())
    }
}

pub fn lease_id(id: i64) -> LeaseId {
    LeaseId(id.cast_unsigned())
}

pub fn reading(key: &Bytes, range_end: &Bytes) -> Instruction {
    Instruction::RequireRead(key_range(key, range_end))
}

/// A request of raftkv that needs the same rights as `request`.
pub fn equal_in_rights(request: &EtcdRequest) -> Request {
    match request {
        EtcdRequest::Kv(request) | EtcdRequest::RangeStream(request) => Instruction::all(accesses_of(request)).into(),
        EtcdRequest::Compact(revision) => Instruction::Compact(unsigned(*revision)).into(),
        EtcdRequest::Grant(_) | EtcdRequest::Leases => Instruction::nothing().into(),
        // Only root sends these.
        EtcdRequest::Lock(_) | EtcdRequest::Unlock(_) | EtcdRequest::Authenticate(_) => Instruction::nothing().into(),
        EtcdRequest::Revoke(id) => Request::Lease(LeaseCommand::End(lease_id(*id))),
        // A limited user keeps only one lease alive in each call.
        EtcdRequest::KeepAlive(ids) => Request::Lease(LeaseCommand::Keep(lease_id(ids[0]))),
        EtcdRequest::TimeToLive(request) => {
            Instruction::Lease { id: lease_id(request.id), with_keys: request.keys }.into()
        }
    }
}

/// All branches count, also those that don't run.
fn accesses_of(request: &KvRequest) -> Vec<Instruction> {
    let mut accesses = Vec::new();
    for part in parts_of(request) {
        match part {
            KvRequest::RequestRange(range) => accesses.push(reading(&range.key, &range.range_end)),
            KvRequest::RequestPut(put) => {
                let expiry = if put.lease == 0 { Expiry::Never } else { Expiry::Lease(lease_id(put.lease)) };
                accesses.push(Instruction::Put { key: put.key.clone(), value: Bytes::new(), expiry });
                // The two options tell the client whether the key exists.
                let reads = put.prev_kv || put.ignore_value || put.ignore_lease;
                accesses.extend(reads.then(|| Instruction::Get(put.key.clone())));
            }
            KvRequest::RequestDeleteRange(delete) => {
                accesses.push(Instruction::Clear(key_range(&delete.key, &delete.range_end)));
                accesses.extend(delete.prev_kv.then(|| reading(&delete.key, &delete.range_end)));
            }
            KvRequest::RequestTxn(txn) => {
                accesses.extend(txn.compare.iter().map(|compare| reading(&compare.key, &compare.range_end)));
            }
        }
    }
    accesses
}
