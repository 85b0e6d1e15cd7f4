//! Decides whether a new licence may be installed. Managers can have different keys, and only a comparison shows which are
//! misconfigured. So every voter verifies the licence and the majority decides, whichever manager received the request.

use std::{cmp::Ordering, time::Duration};

use futures::future::join_all;
use krakend_domain::ManagerId;
use serde::{Deserialize, Serialize};

use super::{LicenseService, keys, own_id};
use crate::{
    clock,
    license::{self, GroupLineage, LicenseError, SignedLicense},
    relay,
};

const VOTE_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a licence is not installed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LicenseVoteError {
    /// The problem type that the API reports.
    pub kind: String,
    pub text: String,
}

/// A licence that may be installed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApprovedLicense {
    pub license: SignedLicense,
    /// Set if the leader cannot verify the licence. This voter can, and must become leader before the licence is installed.
    pub successor: Option<ManagerId>,
}

/// One manager's result of verifying a licence with its own keys, as sent between managers.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct LicenseVote {
    manager: ManagerId,
    name: String,
    /// Whether that manager fails to verify the currently installed licence.
    is_odd: bool,
    found: Result<SignedLicense, LicenseVoteError>,
}

impl From<LicenseError> for LicenseVoteError {
    fn from(error: LicenseError) -> Self {
        Self {
            kind: error.kind().into(),
            text: error.to_string(),
        }
    }
}

/// Collects each reachable voter's verification of the licence, and decides by majority.
pub async fn collect_votes(
    licensing: &LicenseService,
    token: &str,
) -> Result<ApprovedLicense, LicenseVoteError> {
    let status = licensing.group.status();
    let voters = status.members.iter().filter(|it| it.voter);
    let (own, others): (Vec<_>, Vec<_>) = voters
        .map(|it| it.id)
        .partition(|id| *id == own_id(licensing));
    let requests = others
        .into_iter()
        .map(|id| relay::request_license_vote(&licensing.group, id, token.into(), VOTE_TIMEOUT));
    let responses = join_all(requests).await.into_iter().flatten();
    let votes = responses.filter_map(|response| serde_json::from_slice(&response).ok());
    let mut votes: Vec<LicenseVote> = votes.collect();
    // A learner's own vote counts only if no voter responded.
    if !own.is_empty() || votes.is_empty() {
        votes.push(vote(licensing, token));
    }
    decide(&votes, status.leader)
}

/// Returns this manager's encoded vote to the requesting manager. An empty response means no vote.
pub fn handle_vote_request(licensing: &LicenseService, token: &[u8]) -> Vec<u8> {
    let vote = vote(licensing, &String::from_utf8_lossy(token));
    serde_json::to_vec(&vote).unwrap_or_default()
}

/// Verifies the licence against this manager's keys, the group's id and the group's time.
fn vote(licensing: &LicenseService, token: &str) -> LicenseVote {
    let state = licensing.group.stale().state;
    let now_ms = state.decision_time(clock::group_time_ms(&state));
    let result = license::verify(&keys(licensing), token, now_ms, &GroupLineage::of(&state));
    LicenseVote {
        manager: own_id(licensing),
        name: licensing.name.clone(),
        is_odd: !super::verifies(licensing),
        found: result.map_err(LicenseVoteError::from),
    }
}

/// Decides by majority. A tie is broken by the managers that can verify the installed licence.
fn decide(
    votes: &[LicenseVote],
    leader: Option<ManagerId>,
) -> Result<ApprovedLicense, LicenseVoteError> {
    let all = tally(votes.iter());
    let majority = all.then(tally(votes.iter().filter(|it| !it.is_odd)));
    let accepted = votes
        .iter()
        .find_map(|it| Some((it, it.found.as_ref().ok()?)));
    let rejected = votes.iter().find_map(|it| it.found.as_ref().err());
    match (majority, accepted, rejected) {
        (Ordering::Greater, Some((voter, license)), _) => Ok(ApprovedLicense {
            license: license.clone(),
            successor: cannot_verify(votes, leader).then_some(voter.manager),
        }),
        (_, None, Some(rejected)) => Err(rejected.clone()),
        (Ordering::Less, _, Some(rejected)) => Err(LicenseVoteError {
            kind: rejected.kind.clone(),
            text: format!(
                "{} ({} would accept it, using a different licence key from the other managers)",
                rejected.text,
                names(votes, true)
            ),
        }),
        _ => Err(LicenseVoteError {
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

/// Returns `Greater` if more managers accept the licence than reject it.
fn tally<'a>(votes: impl Iterator<Item = &'a LicenseVote>) -> Ordering {
    let (accepts, rejects): (Vec<_>, Vec<_>) = votes.partition(|it| it.found.is_ok());
    accepts.len().cmp(&rejects.len())
}

fn cannot_verify(votes: &[LicenseVote], manager: Option<ManagerId>) -> bool {
    let mut of_manager = votes.iter().filter(|it| Some(it.manager) == manager);
    of_manager.any(|it| it.found.is_err())
}

fn names(votes: &[LicenseVote], accepts: bool) -> String {
    let of_kind = votes.iter().filter(|it| it.found.is_ok() == accepts);
    let names: Vec<&str> = of_kind.map(|it| it.name.as_str()).collect();
    names.join(" and ")
}

#[cfg(test)]
mod tests {
    use krakend_domain::LicenseClaims;
    use uuid::Uuid;

    use super::*;

    fn license() -> SignedLicense {
        let claims = LicenseClaims {
            subscriber: "Acme".into(),
            level: "business".into(),
            max_nodes: 12,
            features: vec![],
            not_before_ms: 0,
            expires_ms: 1,
            grace_days: None,
        };
        SignedLicense {
            claims,
            groups: Vec::new(),
        }
    }

    /// Builds one vote per letter for managers 1, 2 and so on: `y` accepts the new licence and `n` rejects it. A capital means
    /// that the manager cannot verify the installed licence.
    fn votes(text: &str) -> Vec<LicenseVote> {
        let vote = |(index, letter): (usize, char)| LicenseVote {
            manager: Uuid::from_u128(index as u128 + 1),
            name: format!("m{}", index + 1),
            is_odd: letter.is_ascii_uppercase(),
            found: match letter.to_ascii_lowercase() {
                'y' => Ok(license()),
                _ => Err(LicenseError::Signature.into()),
            },
        };
        text.chars().enumerate().map(vote).collect()
    }

    fn outcome(text: &str, leader: u128) -> String {
        match decide(&votes(text), Some(Uuid::from_u128(leader))) {
            Ok(ApprovedLicense { successor, .. }) => match successor {
                Some(to) => format!("taken once {} leads", to.as_u128()),
                None => "taken".into(),
            },
            Err(error) => error.kind,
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
            // With two managers, the tie goes to the one that verifies the installed licence, if only one does.
            ("yn", 1, "license-disputed"),
            ("Yn", 1, "license-signature"),
            ("yN", 1, "taken"),
            ("Ny", 1, "taken once 2 leads"),
            ("YN", 1, "license-disputed"),
        ] {
            assert_eq!(outcome(votes, leader), expected, "{votes}, {leader} leads");
        }
    }

    #[test]
    fn a_manager_that_disagrees_with_the_others_is_named() {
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
