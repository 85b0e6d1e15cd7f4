//! Tickets keep a browser signed in when the dashboard fails over to a manager with another host name.
//!
//! A cookie is bound to the host that set it. The event stream of a browser session therefore delivers a ticket every few
//! seconds, and after a failover the page signs in with the newest ticket instead of a token. Used tickets are not tracked, so
//! they are short-lived rather than single-use.

use krakend_domain::{ClusterState, Digest, TokenId};

use super::caller::ApiCaller;
use crate::{http::handlers::cookie, trust::SecretRing};

const SIGNING_PURPOSE: &str = "browser-ticket";
/// The lifetime allows the dashboard to notice that a manager is down and find another. It far exceeds the clock skew between
/// managers.
const TICKET_LIFETIME_S: u64 = 300;

/// Issues a ticket for a browser session. Returns `None` for a caller with a bearer token, which needs no ticket.
pub fn issue(ring: &SecretRing, caller: &ApiCaller, now_ms: u64) -> Option<String> {
    let session_expires_s = caller.expires_ms.filter(|_| caller.origin.web)? / 1000;
    let ticket_expires_s = session_expires_s.min(now_ms / 1000 + TICKET_LIFETIME_S);
    let payload = format!(
        "{}_{session_expires_s}_{ticket_expires_s}",
        caller.id.simple()
    );
    Some(cookie::sign(ring, SIGNING_PURPOSE, &payload))
}

/// Whether `text` is a ticket signed by a manager of this group, even an expired one.
pub fn is_ticket(ring: &SecretRing, text: &str) -> bool {
    cookie::verify(ring, SIGNING_PURPOSE, text).is_some()
}

/// Returns the token digest and the expiry time, in Unix seconds, of the session that a ticket continues. Returns `None` if the
/// ticket is invalid or expired, or if its token was revoked.
pub fn redeem(
    ring: &SecretRing,
    state: &ClusterState,
    text: &str,
    now_ms: u64,
) -> Option<(Digest, u64)> {
    let mut parts = cookie::verify(ring, SIGNING_PURPOSE, text)?.split('_');
    let id: TokenId = parts.next()?.parse().ok()?;
    let session_expires_s = parts.next()?.parse().ok()?;
    let ticket_expires_s: u64 = parts.next()?.parse().ok()?;
    let token = state
        .token(id)
        .filter(|_| now_ms / 1000 < ticket_expires_s)?;
    Some((token.sha256, session_expires_s))
}

#[cfg(test)]
mod tests {
    use krakend_domain::{ActiveSecretRecord, Command, GatewayKind, TokenRecord, TokenRole};
    use uuid::Uuid;

    use super::*;
    use crate::{
        http::auth::caller::RequestOrigin,
        test_support::{START, TestGroup},
        trust::GroupSecret,
    };

    const HOUR_MS: u64 = 3_600_000;
    const READER: TokenId = Uuid::from_u128(21);

    fn ring(digits: &[&str]) -> SecretRing {
        let secrets = digits.iter().map(|digit| digit.repeat(64));
        let secrets = secrets.map(|text| GroupSecret::parse(&text, "the test").expect("a secret"));
        SecretRing::new(secrets.collect(), &ActiveSecretRecord::default()).expect("a ring")
    }

    fn group() -> TestGroup {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.apply(Command::CreateToken(TokenRecord {
            id: READER,
            name: "reader".into(),
            role: TokenRole::Viewer,
            sha256: Digest([9; 32]),
            created_by: "admin".into(),
            expires_ms: None,
        }));
        group
    }

    /// A caller whose browser session expires `lifetime_ms` after `START`.
    fn session(group: &TestGroup, lifetime_ms: u64) -> ApiCaller {
        let sha256 = Digest([9; 32]);
        let (token, _) = group.state.authenticate(&sha256, START).expect("a token");
        let origin = RequestOrigin {
            web: true,
            ..RequestOrigin::default()
        };
        ApiCaller {
            expires_ms: Some(START + lifetime_ms),
            ..ApiCaller::new(&group.state, token, origin)
        }
    }

    #[test]
    fn a_ticket_yields_the_session_token_and_expiry_until_it_expires() {
        let (group, ring) = (group(), ring(&["a"]));
        let ticket = issue(&ring, &session(&group, HOUR_MS), START).expect("a ticket");
        let redeem_at = |now_ms| redeem(&ring, &group.state, &ticket, now_ms);
        let expected = Some((Digest([9; 32]), (START + HOUR_MS) / 1000));
        assert_eq!(redeem_at(START), expected);
        // The ticket is also valid on a manager whose clock is behind or ahead.
        assert_eq!(redeem_at(START - 10_000), expected);
        assert_eq!(redeem_at(START + 10_000), expected);
        assert_eq!(redeem_at(START + TICKET_LIFETIME_S * 1000), None);
    }

    #[test]
    fn a_ticket_does_not_outlive_its_session_and_tokens_get_none() {
        let (group, ring) = (group(), ring(&["a"]));
        let mut caller = session(&group, 60_000);
        let ticket = issue(&ring, &caller, START).expect("a ticket");
        assert!(redeem(&ring, &group.state, &ticket, START + 59_000).is_some());
        assert_eq!(redeem(&ring, &group.state, &ticket, START + 60_000), None);
        caller.origin.web = false;
        assert_eq!(issue(&ring, &caller, START), None);
    }

    #[test]
    fn a_ticket_of_a_revoked_token_is_worth_nothing() {
        let (mut group, ring) = (group(), ring(&["a"]));
        let ticket = issue(&ring, &session(&group, HOUR_MS), START).expect("a ticket");
        group.apply(Command::RevokeToken {
            id: READER,
            by: "admin".into(),
        });
        assert_eq!(redeem(&ring, &group.state, &ticket, START), None);
    }

    #[test]
    fn only_tickets_signed_by_the_group_are_valid() {
        let (group, ours) = (group(), ring(&["a"]));
        let ticket = issue(&ours, &session(&group, HOUR_MS), START).expect("a ticket");
        let is_valid =
            |ring: &SecretRing, text: &str| redeem(ring, &group.state, text, START).is_some();
        assert!(is_valid(&ours, &ticket));
        let (payload, tag) = ticket.split_once('.').expect("a tag");
        let forged = [
            // The payload is altered to expire later.
            format!("{payload}0.{tag}"),
            format!("{payload}.{}", &tag[1..]),
            format!("{payload}."),
            payload.to_owned(),
        ];
        for text in forged {
            assert!(!is_valid(&ours, &text), "{text:?}");
        }
        assert!(!is_valid(&ring(&["b"]), &ticket), "another group");
        assert!(is_valid(&ring(&["b", "a"]), &ticket), "during a rotation");
        let cookie = cookie::sign(&ours, cookie::SIGNING_PURPOSE, payload);
        assert!(!is_valid(&ours, &cookie), "sealed for another purpose");
        assert_eq!(
            cookie::verify(&ours, cookie::SIGNING_PURPOSE, &ticket),
            None
        );
    }
}
