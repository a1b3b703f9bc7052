//! The end of signed logins, under a clock that the test drives.

use std::time::Duration;

use raftkv_api::access::Caller;
use raftkv_base::limits::EXPIRING_TOKENS_LEVEL;

use crate::token_expiry::TokenLifetime::{self, EtcdDefault, Fixed, Idle, Unlimited};
use crate::token_expiry::{RENEWED_MAX, TokenClaim, TokenRenewals, TokenState};

const MINUTE: Duration = Duration::from_secs(60);

fn signed_at(now_s: u64, lifetime: TokenLifetime) -> TokenClaim {
    TokenClaim { caller: Caller(7), until_s: lifetime.until_s(now_s * 1000, EXPIRING_TOKENS_LEVEL) }
}

fn use_at(now_s: u64, claim: TokenClaim, node: &mut TokenRenewals) -> TokenState {
    node.on_use(claim, EtcdDefault, now_s, EXPIRING_TOKENS_LEVEL)
}

#[test]
fn a_token_ends_at_each_node_after_five_minutes_without_a_use_there() {
    for login_s in [1000, 1001] {
        let claim = signed_at(login_s, EtcdDefault);
        let (mut used, mut unused) = (TokenRenewals::default(), TokenRenewals::default());
        for after_s in [299, 599, 899] {
            assert_eq!(use_at(login_s + after_s, claim, &mut used), TokenState::Live, "{after_s}");
        }
        assert_eq!(use_at(login_s + 301, claim, &mut unused), TokenState::Idle);
        // A refused use renews nothing.
        assert_eq!([1200, 1201].map(|after_s| use_at(login_s + after_s, claim, &mut used)), [TokenState::Idle; 2]);
    }
}

#[test]
fn no_use_renews_a_token_with_a_fixed_lifetime() {
    for login_s in [1000, 1001] {
        let (claim, mut node) = (signed_at(login_s, Fixed(MINUTE)), TokenRenewals::default());
        assert_eq!(use_at(login_s + 59, claim, &mut node), TokenState::Live);
        assert_eq!(use_at(login_s + 61, claim, &mut node), TokenState::Expired);
    }
}

#[test]
fn a_token_without_an_expiry_ends_with_the_upgrade_or_with_a_chosen_lifetime() {
    let claim = signed_at(0, Unlimited);
    assert_eq!(EtcdDefault.until_s(0, EXPIRING_TOKENS_LEVEL - 1), claim.until_s);
    let admits = |level| [Unlimited, EtcdDefault, Idle(MINUTE), Fixed(MINUTE)].map(|rule| rule.admits(claim, 9, level));
    assert_eq!(admits(EXPIRING_TOKENS_LEVEL - 1), [true, true, false, false]);
    assert_eq!(admits(EXPIRING_TOKENS_LEVEL), [true, false, false, false]);
    let mut node = TokenRenewals::default();
    assert_eq!(node.on_use(claim, EtcdDefault, 8, EXPIRING_TOKENS_LEVEL - 1), TokenState::Live);
    assert_eq!(use_at(9, claim, &mut node), TokenState::Idle);
}

#[test]
fn a_full_table_renews_no_further_token_until_others_have_ended() {
    let mut node = TokenRenewals::default();
    let of_user = |number, login_s| TokenClaim { caller: Caller(number), ..signed_at(login_s, EtcdDefault) };
    for number in 0..=RENEWED_MAX as u64 {
        assert_eq!(use_at(200, of_user(number, 0), &mut node), TokenState::Live);
    }
    assert_eq!(use_at(400, of_user(0, 0), &mut node), TokenState::Live);
    assert_eq!(use_at(400, of_user(RENEWED_MAX as u64, 0), &mut node), TokenState::Idle);
    assert_eq!([600, 850].map(|now_s| use_at(now_s, of_user(1, 400), &mut node)), [TokenState::Live; 2]);
}
