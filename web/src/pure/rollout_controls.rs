//! The button labels and confirmation texts for the actions that control a rollout.

use krakend_api::{RolloutAction, RolloutChange, RolloutPhase, RolloutSummary};

use super::{config_status, format, rollout_view};

/// The texts of the button for one rollout action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutControl {
    /// The last segment of the action's API path.
    pub verb: &'static str,
    pub label: &'static str,
    /// The toast message after the action has succeeded.
    pub success_message: String,
    /// The title, bold consequence and remaining text of the confirmation dialog. Harmless actions have none.
    pub confirmation: Option<[String; 3]>,
}

/// Returns the texts for one of the rollout's available actions.
#[must_use]
pub fn for_action(rollout: &RolloutSummary, action: RolloutAction) -> RolloutControl {
    let subject = config_status::subject(rollout);
    let remaining = format::nodes(rollout.nodes.saturating_sub(rollout.nodes_switched));
    let continues_text = format!("It goes on, with {remaining} left.");
    let finding = rollout.reason.as_ref().filter(|it| it.kind != "paused");
    let finding = finding.map(|it| rollout_view::as_sentence(&it.message));
    let (verb, label, past_tense, prompt) = match action {
        // A rollout that paused because of a backend would resume automatically, so the user can pause it explicitly.
        RolloutAction::Pause if rollout.phase == RolloutPhase::Paused => {
            ("pause", "Keep paused", "Paused", None)
        }
        RolloutAction::Pause => ("pause", "Pause", "Paused", None),
        RolloutAction::Resume => {
            let prompt =
                finding.map(|it| (continues_text, format!("You accept this finding: {it}")));
            ("resume", "Resume", "Resumed", prompt)
        }
        // The button leads to the change's review.
        RolloutAction::Approve if rollout.awaits_review && !rollout.changes.is_empty() => {
            ("approve", "Review", "Approved", None)
        }
        RolloutAction::Approve if rollout.awaits_review => {
            let bold = "You approve its content.".to_owned();
            let rest = "No node has it yet. It then follows the fleet\u{2019}s policy.";
            (
                "approve",
                "Approve",
                "Approved",
                Some((bold, rest.to_owned())),
            )
        }
        RolloutAction::Approve => {
            let rest = match rollout.phase {
                RolloutPhase::AwaitingApproval => "You can still pause or abort it.",
                _ => "This step could not be judged.",
            };
            let prompt = (continues_text, rest.to_owned());
            ("approve", "Approve", "Approved", Some(prompt))
        }
        RolloutAction::Abort => {
            let (label, prompt) = abort_texts(rollout);
            ("abort", label, "Aborted", Some(prompt))
        }
        RolloutAction::Retry => {
            let bold = "It is allowed again, and rolled out anew unless something newer is there.";
            let rest = finding.map_or_else(String::new, |it| format!("Last time: {it}"));
            ("retry", "Retry", "Retried", Some((bold.to_owned(), rest)))
        }
    };
    let title = format!("{} {subject}?", format::capitalize(verb));
    RolloutControl {
        verb,
        label,
        success_message: format!("{past_tense} {subject}."),
        confirmation: prompt.map(|(bold, rest)| [title, bold, rest]),
    }
}

fn abort_texts(rollout: &RolloutSummary) -> (&'static str, (String, String)) {
    let switched = format::nodes(rollout.nodes_switched);
    let (to, rest) = match rollout.change {
        RolloutChange::Restart => {
            let bold = "No more gateways are restarted.".to_owned();
            return ("Abort", (bold, String::new()));
        }
        RolloutChange::Gateway => ("the engine from before".to_owned(), ""),
        RolloutChange::Version => (
            format!("v{}", rollout.from_version),
            "This content is then refused until somebody retries it.",
        ),
    };
    let bold = format::capitalize(&format!("{switched} will return to {to}."));
    ("Abort and roll back", (bold, rest.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pure::config_status::tests::summary;
    use krakend_api::RolloutReason;

    #[test]
    fn resuming_asks_only_where_it_accepts_a_finding() {
        let confirmation = |kind: &str| {
            let mut rollout = summary(RolloutPhase::Paused);
            rollout.reason = Some(RolloutReason {
                expect: None,
                kind: kind.to_owned(),
                message: "4.1 % fail".to_owned(),
                node: None,
            });
            for_action(&rollout, RolloutAction::Resume).confirmation
        };
        assert_eq!(confirmation("paused"), None);
        let prompt = confirmation("errors").expect("it asks");
        assert_eq!(prompt[2], "You accept this finding: 4.1 % fail.");
    }

    #[test]
    fn aborting_says_where_the_nodes_go() {
        let control = for_action(&summary(RolloutPhase::Verifying), RolloutAction::Abort);
        let prompt = control.confirmation.expect("it asks");
        assert_eq!(prompt[..2], ["Abort v2?", "1 node will return to v1."]);
    }
}
