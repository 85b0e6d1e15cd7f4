//! Human-readable descriptions of a staged rollout, shared by all commands that print one.

use krakend_api::{self as api, RolloutAction as Action, RolloutPhase as Phase};

use crate::{
    hint::{fleet_flag, shell_quote},
    table::HighlightColour,
    tables::variant_name,
};

pub fn phase_highlight(phase: Phase) -> Option<HighlightColour> {
    match phase {
        Phase::Complete => Some(HighlightColour::Good),
        Phase::AwaitingApproval | Phase::Paused => Some(HighlightColour::Warning),
        Phase::Halted | Phase::RollingBack | Phase::RolledBack => Some(HighlightColour::Bad),
        Phase::Pending | Phase::Canary | Phase::Rolling | Phase::Verifying | Phase::Superseded => {
            None
        }
    }
}

/// Describes what a rollout changes, such as `v2`, `restart` or `gateway krakend`.
pub fn change(rollout: &api::RolloutSummary) -> String {
    match (rollout.change, rollout.gateway) {
        (api::RolloutChange::Version, _) => format!("v{}", rollout.version),
        (api::RolloutChange::Gateway, Some(gateway)) => {
            format!("gateway {}", variant_name(gateway))
        }
        (other, _) => variant_name(other),
    }
}

/// Returns a rollout's display name, such as `rollout 7 (v2)`.
pub fn name(rollout: &api::RolloutSummary) -> String {
    format!("rollout {} ({})", rollout.id, change(rollout))
}

/// Returns the manager's status message, with the rollout's reason appended unless the message already includes it.
pub fn status_message(rollout: &api::RolloutSummary) -> String {
    let message = &rollout.message;
    match &rollout.reason {
        Some(reason) if !message.contains(&reason.message) => {
            format!("{message} ({})", reason.message)
        }
        _ => message.clone(),
    }
}

/// Formats `rollout 7: MESSAGE`. The status message already names the change.
pub fn status_line(rollout: &api::RolloutSummary) -> String {
    format!("rollout {}: {}", rollout.id, status_message(rollout))
}

/// Formats a command to suggest, such as `rollout approve 7 --fleet edge`, in backticks.
pub fn suggested_command(verb: &str, rollout: &api::RolloutSummary) -> String {
    format!(
        "`rollout {verb} {}{}`",
        rollout.id,
        fleet_flag(&rollout.fleet)
    )
}

/// Suggests what the operator can do about a waiting or failed rollout. Returns `None` while it progresses on its own, or after
/// it succeeded.
pub fn advice(rollout: &api::RolloutSummary) -> Option<String> {
    // The API allows retry and approve earlier, but they are suggested only once they are the next step.
    let is_relevant = |action| match action {
        Action::Retry => {
            rollout.phase == Phase::RolledBack || rollout.change == api::RolloutChange::Restart
        }
        Action::Approve => rollout.phase != Phase::Paused,
        _ => true,
    };
    let can = |action| rollout.actions.contains(&action) && is_relevant(action);
    let unblocking_actions = [Action::Approve, Action::Resume, Action::Retry];
    let has_late_finding = rollout.phase == Phase::Complete && rollout.reason.is_some();
    if !unblocking_actions.into_iter().any(can) && !has_late_finding {
        return None;
    }
    let abort_effect = match rollout.change {
        api::RolloutChange::Version => format!("goes back to v{}", rollout.from_version),
        api::RolloutChange::Gateway => "goes back".into(),
        api::RolloutChange::Restart => "ends it".into(),
    };
    let continue_effect = match rollout.phase {
        Phase::Halted => "accepts this and goes on",
        Phase::Verifying => "goes on without waiting",
        _ => "goes on",
    };
    let suggestions = [
        (Action::Approve, continue_effect),
        (Action::Resume, continue_effect),
        (Action::Abort, abort_effect.as_str()),
        (Action::Retry, "tries the same again"),
    ];
    let suggestions = suggestions.into_iter().filter(|(action, _)| can(*action));
    let suggestions = suggestions.map(|(action, effect)| {
        format!(
            "{} {effect}",
            suggested_command(&variant_name(action), rollout)
        )
    });
    let mut suggestions: Vec<_> = suggestions.collect();
    if rollout.awaits_review {
        let fleet = fleet_flag(&rollout.fleet);
        let review = match rollout.changes.first() {
            Some(id) => format!("`queue show {id}{fleet}` shows its changes"),
            None => format!(
                "`config diff {} {}{fleet}` shows its changes",
                rollout.from_version, rollout.version
            ),
        };
        return Some(format!("{review}; {}", suggestions.join(", or ")));
    }
    if rollout.phase == Phase::RolledBack && rollout.change == api::RolloutChange::Version {
        suggestions.insert(0, first_remedy(rollout));
        // A finding about a backend or about requests without a route cannot be declared with `--expect`, but can be accepted.
        let is_finding = |kind: &str| {
            [
                "errors",
                "client-errors",
                "redirects",
                "slow",
                "check-failed",
            ]
            .contains(&kind)
        };
        let reason = rollout.reason.as_ref().filter(|_| can(Action::Retry));
        if let Some(reason) = reason.filter(|it| it.expect.is_some() || is_finding(&it.kind)) {
            let retry = suggested_command("retry --accept", rollout);
            let declaration = reason.expect.as_deref().map(shell_quote);
            let declaration = declaration.map(|it| format!(" or publish with --expect {it}"));
            let declaration = declaration.unwrap_or_else(|| match reason.kind.as_str() {
                kind @ ("errors" | "slow") => {
                    format!(" or publish with --expect {kind}:ENDPOINT for each changed endpoint that it concerns")
                }
                _ => String::new(),
            });
            suggestions.push(format!(
                "if the finding is intended, use {retry}{declaration}"
            ));
        }
    }
    (!suggestions.is_empty()).then(|| suggestions.join(", or "))
}

/// The first thing to do after a version was rolled back.
fn first_remedy(rollout: &api::RolloutSummary) -> String {
    let lost = rollout.reason.as_ref().filter(|it| it.kind == "lost");
    match lost.and_then(|it| it.node.as_ref()) {
        Some(node) => format!(
            "the fleet stays on v{}, which {node} gets when it returns: check its machine and its log",
            rollout.from_version
        ),
        None => "publish a corrected version".into(),
    }
}

/// Whether the rollout's verification window has ended with too few requests to judge.
pub fn waits_for_traffic(rollout: &api::RolloutSummary) -> bool {
    rollout.phase == Phase::Verifying && rollout.actions.contains(&Action::Approve)
}

/// Appends the judge's notes to `text`, one per line.
pub fn with_notes(text: String, rollout: &api::RolloutSummary) -> String {
    let notes = rollout
        .notes
        .iter()
        .map(|it| format!("\nnote: {}", it.message));
    text + &notes.collect::<String>()
}

/// Appends the suggested next steps, if any, to `text` on a new line.
pub fn with_advice(text: String, rollout: &api::RolloutSummary) -> String {
    match advice(rollout) {
        Some(advice) => format!("{text}\n{advice}"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::format::{batches, steps};
    use crate::test_support::summary;

    #[test]
    fn batches_of_equal_size_are_grouped() {
        for (sizes, has_canary, expected) in [
            (&[][..], true, "no node takes part"),
            (&[3], false, "3 nodes in one batch"),
            (&[1], true, "a canary of 1 node"),
            (&[1; 900], false, "900 batches of 1 node"),
            (
                &[2, 2, 2, 5],
                true,
                "a canary of 2 nodes, then 2 batches of 2 nodes, then 5 nodes",
            ),
        ] {
            assert_eq!(steps(sizes, has_canary), expected);
        }
        let throttled = batches(&[1, 2], &crate::test_support::rules());
        assert_eq!(throttled, "a canary of 1 node, then 2 nodes, 1 at a time");
    }

    #[test]
    fn commands_are_suggested_only_when_the_operator_has_to_act() {
        let advice_for = |phase, actions: &[Action]| advice(&summary(phase, actions));
        assert_eq!(
            advice_for(Phase::Rolling, &[Action::Pause, Action::Abort]),
            None
        );
        assert_eq!(advice_for(Phase::Complete, &[Action::Abort]), None);
        assert_eq!(advice_for(Phase::RollingBack, &[Action::Retry]), None);
        assert_eq!(
            advice_for(Phase::AwaitingApproval, &[Action::Abort, Action::Approve]).expect("advice"),
            "`rollout approve 7 --fleet edge` goes on, or `rollout abort 7 --fleet edge` goes back to v1"
        );
        assert_eq!(
            advice_for(Phase::RolledBack, &[Action::Retry]).expect("advice"),
            "publish a corrected version, or `rollout retry 7 --fleet edge` tries the same again"
        );
    }

    #[test]
    fn the_advice_after_a_rollback_fits_its_reason() {
        for (kind, expected) in [
            (
                "lost",
                "the fleet stays on v1, which gw-1 gets when it returns",
            ),
            ("errors", "--expect errors:ENDPOINT"),
        ] {
            let mut rollout = summary(Phase::RolledBack, &[Action::Retry]);
            rollout.reason = Some(api::RolloutReason {
                kind: kind.into(),
                message: String::new(),
                node: Some("gw-1".into()),
                expect: None,
            });
            let advice = advice(&rollout).expect("advice");
            assert!(advice.contains(expected), "{advice}");
        }
    }

    #[test]
    fn a_finding_after_completion_is_reported_once_with_the_abort_command() {
        let mut rollout = summary(Phase::Complete, &[Action::Abort]);
        rollout.reason = Some(api::RolloutReason {
            kind: "errors".into(),
            message: "4 % fail".into(),
            node: None,
            expect: None,
        });
        assert_eq!(
            with_advice(status_line(&rollout), &rollout),
            "rollout 7: its sentence (4 % fail)\n`rollout abort 7 --fleet edge` goes back to v1"
        );
        rollout.message = "complete, but 4 % fail".into();
        assert_eq!(status_message(&rollout), rollout.message);
    }
}
