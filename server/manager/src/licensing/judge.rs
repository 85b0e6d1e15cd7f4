//! Whether a new licence may be installed. Keys differ from manager to manager, and whose are the odd ones shows only beside the
//! others': so every voter verifies the licence, and most of them decide, wherever it was asked.

use std::{cmp::Ordering, time::Duration};

use futures::future::join_all;
use krakend_domain::ManagerId;
use serde::{Deserialize, Serialize};

use super::{Licensing, keys, me};
use crate::{
    clock,
    license::{self, Groups, License, LicenseError},
    relay,
};

const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Why a licence is not installed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The problem's type in the API.
    pub kind: String,
    pub text: String,
}

/// A licence that may be installed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judged {
    pub license: License,
    /// The leader cannot verify it and does not decide: this voter can, and has to lead first.
    pub successor: Option<ManagerId>,
}

/// What one manager finds with its own keys, as managers tell it each other.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Vote {
    manager: ManagerId,
    name: String,
    /// The licence that is installed does not verify there.
    is_odd: bool,
    found: Result<License, Refusal>,
}

impl From<LicenseError> for Refusal {
    fn from(error: LicenseError) -> Self {
        Self {
            kind: error.kind().into(),
            text: error.to_string(),
        }
    }
}

/// Has every voter that answers verify the licence.
pub async fn judge(licensing: &Licensing, token: &str) -> Result<Judged, Refusal> {
    let status = licensing.group.status();
    let voters = status.members.iter().filter(|it| it.voter);
    let (own, others): (Vec<_>, Vec<_>) =
        voters.map(|it| it.id).partition(|id| *id == me(licensing));
    let asked = others
        .into_iter()
        .map(|id| relay::ask_for_vote(&licensing.group, id, token.into(), ANSWER_WITHIN));
    let answers = join_all(asked).await.into_iter().flatten();
    let votes = answers.filter_map(|answer| serde_json::from_slice(&answer).ok());
    let mut votes: Vec<Vote> = votes.collect();
    // A learner's own counts only where nobody else says anything.
    if !own.is_empty() || votes.is_empty() {
        votes.push(vote(licensing, token));
    }
    decide(&votes, status.leader)
}

/// This manager's vote, for another one that asks. Empty: there is none.
pub fn answer(licensing: &Licensing, token: &[u8]) -> Vec<u8> {
    let vote = vote(licensing, &String::from_utf8_lossy(token));
    serde_json::to_vec(&vote).unwrap_or_default()
}

/// By this manager's keys, the group's id and the group's time.
fn vote(licensing: &Licensing, token: &str) -> Vote {
    let state = licensing.group.stale().state;
    let now_ms = state.decision_time(clock::decide_ms(&state));
    let found = license::verify(&keys(licensing), token, now_ms, &Groups::of(&state));
    Vote {
        manager: me(licensing),
        name: licensing.name.clone(),
        is_odd: !super::verifies(licensing),
        found: found.map_err(Refusal::from),
    }
}

/// In a tie those count who verify the licence that is installed.
fn decide(votes: &[Vote], leader: Option<ManagerId>) -> Result<Judged, Refusal> {
    let all = balance(votes.iter());
    let most = all.then(balance(votes.iter().filter(|it| !it.is_odd)));
    let taken = votes
        .iter()
        .find_map(|it| Some((it, it.found.as_ref().ok()?)));
    let refused = votes.iter().find_map(|it| it.found.as_ref().err());
    match (most, taken, refused) {
        (Ordering::Greater, Some((by, license)), _) => Ok(Judged {
            license: license.clone(),
            successor: cannot_verify(votes, leader).then_some(by.manager),
        }),
        (_, None, Some(refused)) => Err(refused.clone()),
        (Ordering::Less, _, Some(refused)) => Err(Refusal {
            kind: refused.kind.clone(),
            text: format!(
                "{} ({} would accept it, using a different licence key from the other managers)",
                refused.text,
                names(votes, true)
            ),
        }),
        _ => Err(Refusal {
            kind: "license-disputed".into(),
            text: format!(
                "{} can verify this licence and {} cannot, so nothing was installed: give all managers the same licence key \
                 (`license_key_file`, or without it the same group secrets)",
                names(votes, true),
                names(votes, false)
            ),
        }),
    }
}

/// Greater: more managers take it than refuse it.
fn balance<'a>(votes: impl Iterator<Item = &'a Vote>) -> Ordering {
    let (takes, refuses): (Vec<_>, Vec<_>) = votes.partition(|it| it.found.is_ok());
    takes.len().cmp(&refuses.len())
}

fn cannot_verify(votes: &[Vote], manager: Option<ManagerId>) -> bool {
    let mut of_manager = votes.iter().filter(|it| Some(it.manager) == manager);
    of_manager.any(|it| it.found.is_err())
}

fn names(votes: &[Vote], takes: bool) -> String {
    let of_kind = votes.iter().filter(|it| it.found.is_ok() == takes);
    let names: Vec<&str> = of_kind.map(|it| it.name.as_str()).collect();
    names.join(" and ")
}

#[cfg(test)]
mod tests {
    use krakend_domain::LicenseClaims;
    use uuid::Uuid;

    use super::*;

    fn license() -> License {
        let claims = LicenseClaims {
            subscriber: "Acme".into(),
            level: "business".into(),
            max_nodes: 12,
            features: vec![],
            not_before_ms: 0,
            expires_ms: 1,
            grace_days: None,
        };
        License {
            claims,
            groups: Vec::new(),
        }
    }

    /// Managers 1, 2 and so on: `y` and `n` say whether each verifies the new licence; in capitals, that it cannot verify
    /// the installed one.
    fn votes(text: &str) -> Vec<Vote> {
        let vote = |(at, letter): (usize, char)| Vote {
            manager: Uuid::from_u128(at as u128 + 1),
            name: format!("m{}", at + 1),
            is_odd: letter.is_ascii_uppercase(),
            found: match letter.to_ascii_lowercase() {
                'y' => Ok(license()),
                _ => Err(LicenseError::Signature.into()),
            },
        };
        text.chars().enumerate().map(vote).collect()
    }

    fn decided(text: &str, leader: u128) -> String {
        match decide(&votes(text), Some(Uuid::from_u128(leader))) {
            Ok(Judged { successor, .. }) => match successor {
                Some(to) => format!("taken once {} leads", to.as_u128()),
                None => "taken".into(),
            },
            Err(refusal) => refusal.kind,
        }
    }

    #[test]
    fn most_managers_decide_and_a_leader_that_cannot_verify_it_hands_over_first() {
        for (votes, leader, expected) in [
            ("y", 1, "taken"),
            ("n", 1, "license-signature"),
            ("nyy", 2, "taken"),
            ("nyy", 1, "taken once 2 leads"),
            ("ynn", 1, "license-signature"),
            ("ynn", 2, "license-signature"),
            ("nnn", 2, "license-signature"),
            // Of two, the installed licence tells who is right, if any.
            ("yn", 1, "license-disputed"),
            ("Yn", 1, "license-signature"),
            ("yN", 1, "taken"),
            ("Ny", 1, "taken once 2 leads"),
            ("YN", 1, "license-disputed"),
        ] {
            assert_eq!(decided(votes, leader), expected, "{votes}, {leader} leads");
        }
    }

    #[test]
    fn who_differs_from_the_others_is_named() {
        let text = |of: &str| decide(&votes(of), None).expect_err("refused").text;
        assert!(
            text("nyn").contains("(m2 would accept it"),
            "{}",
            text("nyn")
        );
        let disputed = text("yn");
        assert!(
            disputed.starts_with("m1 can verify this licence and m2 cannot"),
            "{disputed}"
        );
    }
}
