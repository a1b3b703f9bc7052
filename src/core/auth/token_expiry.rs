//! Decides when a signed login ends.
//!
//! A token carries the expiry that its login has given it. As in etcd, each node extends that expiry by the uses that it sees itself,
//! and forgets these extensions at a restart.
//!
//! Only a token with an odd expiry is renewable. So the token of the live page can't be kept alive through etcd's API. A further
//! field would say that more plainly, but older nodes would refuse such a token.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::access::Caller;
use raftkv_base::limits::EXPIRING_TOKENS_LEVEL;

/// etcd's default for both kinds of its tokens.
pub const ETCD_LIFETIME: Duration = Duration::from_secs(300);
/// The expiry of a token that lasts as long as its credential.
const NEVER: u64 = u64::MAX;
/// The maximum number of renewed tokens at one node. A further token ends at its own expiry, and its client logs in again.
pub(crate) const RENEWED_MAX: usize = 65_536;
const SWEEP_INTERVAL_S: u64 = 60;

/// How long a node lets a signed login last. Each token also ends with its credential.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TokenLifetime {
    #[default]
    Unlimited,
    /// Like `Idle` with [`ETCD_LIFETIME`]. Until all members are upgraded, it is like `Unlimited`: an older member signs tokens
    /// without an expiry, and would not renew the other ones.
    EtcdDefault,
    /// A token ends this long after its last use at this node.
    Idle(Duration),
    /// A token ends this long after its login.
    Fixed(Duration),
}

/// The signed content of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenClaim {
    pub caller: Caller,
    /// The expiry in Unix seconds.
    pub until_s: u64,
}

/// The state of a token whose signature and credential are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenState {
    Live,
    /// The token has ended, and a use at this node would have prevented that.
    Idle,
    Expired,
}

/// Unix seconds, rounded up.
fn end_s(now_unix_ms: u64, lifetime: Duration) -> u64 {
    now_unix_ms.saturating_add(lifetime.as_millis().try_into().unwrap_or(u64::MAX)).div_ceil(1000)
}

impl TokenLifetime {
    /// The lifetime that the operator has chosen.
    pub fn configured(self) -> Option<Duration> {
        match self {
            TokenLifetime::Unlimited | TokenLifetime::EtcdDefault => None,
            TokenLifetime::Idle(lifetime) | TokenLifetime::Fixed(lifetime) => Some(lifetime),
        }
    }

    fn idle_max(self) -> Option<Duration> {
        match self {
            TokenLifetime::Unlimited | TokenLifetime::Fixed(_) => None,
            TokenLifetime::EtcdDefault => Some(ETCD_LIFETIME),
            TokenLifetime::Idle(lifetime) => Some(lifetime),
        }
    }

    fn is_unlimited(self, level: u32) -> bool {
        self == TokenLifetime::Unlimited || (self == TokenLifetime::EtcdDefault && level < EXPIRING_TOKENS_LEVEL)
    }

    /// The expiry of a new token. `level` is the cluster's feature level.
    pub(crate) fn until_s(self, now_unix_ms: u64, level: u32) -> u64 {
        if let TokenLifetime::Fixed(lifetime) = self {
            return end_s(now_unix_ms, lifetime).next_multiple_of(2);
        }
        let idle_max = self.idle_max().filter(|_| !self.is_unlimited(level));
        idle_max.map_or(NEVER, |idle_max| end_s(now_unix_ms, idle_max) | 1)
    }

    /// Whether a token is live without any renewal. `level` is the cluster's feature level.
    pub fn admits(self, claim: TokenClaim, now_s: u64, level: u32) -> bool {
        if claim.until_s == NEVER { self.is_unlimited(level) } else { now_s < claim.until_s }
    }
}

/// The expiries that one node has extended.
#[derive(Debug, Default)]
pub struct TokenRenewals {
    until_s: BTreeMap<TokenClaim, u64>,
    swept_s: u64,
}

impl TokenRenewals {
    /// Judges a token, and renews it if it is live. `level` is the cluster's feature level.
    pub fn on_use(&mut self, claim: TokenClaim, lifetime: TokenLifetime, now_s: u64, level: u32) -> TokenState {
        let is_admitted = lifetime.admits(claim, now_s, level);
        let Some(idle_max) = lifetime.idle_max().filter(|_| claim.until_s % 2 == 1) else {
            return if is_admitted { TokenState::Live } else { TokenState::Expired };
        };
        if !is_admitted && self.until_s.get(&claim).is_none_or(|until_s| *until_s <= now_s) {
            return TokenState::Idle;
        }
        // All logins of a user have got the same token without an expiry. One busy client would keep each copy alive.
        if claim.until_s != NEVER {
            self.renew(claim, idle_max, now_s);
        }
        TokenState::Live
    }

    fn renew(&mut self, claim: TokenClaim, idle_max: Duration, now_s: u64) {
        if now_s.abs_diff(self.swept_s) >= SWEEP_INTERVAL_S {
            self.until_s.retain(|_, until_s| now_s < *until_s);
            self.swept_s = now_s;
        }
        if self.until_s.len() < RENEWED_MAX || self.until_s.contains_key(&claim) {
            // The use may have come at the end of this second.
            self.until_s.insert(claim, end_s((now_s + 1) * 1000, idle_max));
        }
    }
}
