//! What people can do to a rollout, in words.

use krakend_api::{RolloutAction, RolloutChange, RolloutPhase, RolloutSummary};

use super::{format, standing, track};

/// One button.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The end of its address.
    pub verb: &'static str,
    pub label: &'static str,
    /// What is said afterwards.
    pub done: String,
    /// Title, consequence and the rest of the question before it. What is harmless has none.
    pub question: Option<[String; 3]>,
}

/// The words of an action that a rollout offers.
#[must_use]
pub fn offer(rollout: &RolloutSummary, action: RolloutAction) -> Offer {
    let subject = standing::subject(rollout);
    let others = format::nodes(rollout.nodes.saturating_sub(rollout.nodes_switched));
    let goes_on = format!("It goes on, with {others} left.");
    let finding = rollout.reason.as_ref().filter(|it| it.kind != "paused");
    let finding = finding.map(|it| track::sentence(&it.message));
    let (verb, label, past, asked) = match action {
        // What a backend paused would go on by itself.
        RolloutAction::Pause if rollout.phase == RolloutPhase::Paused => {
            ("pause", "Keep paused", "Paused", None)
        }
        RolloutAction::Pause => ("pause", "Pause", "Paused", None),
        RolloutAction::Resume => {
            let asked = finding.map(|it| (goes_on, format!("You accept this finding: {it}")));
            ("resume", "Resume", "Resumed", asked)
        }
        RolloutAction::Approve => {
            let rest = match rollout.phase {
                RolloutPhase::AwaitingApproval => "You can still pause or abort it.",
                _ => "This step could not be judged.",
            };
            let asked = (goes_on, rest.to_owned());
            ("approve", "Approve", "Approved", Some(asked))
        }
        RolloutAction::Abort => {
            let (label, asked) = abort(rollout);
            ("abort", label, "Aborted", Some(asked))
        }
        RolloutAction::Retry => {
            let bold = "It is allowed again, and rolled out anew unless something newer is there.";
            let rest = finding.map_or_else(String::new, |it| format!("Last time: {it}"));
            ("retry", "Retry", "Retried", Some((bold.to_owned(), rest)))
        }
    };
    let title = format!("{} {subject}?", format::sentence(verb));
    Offer {
        verb,
        label,
        done: format!("{past} {subject}."),
        question: asked.map(|(bold, rest)| [title, bold, rest]),
    }
}

fn abort(rollout: &RolloutSummary) -> (&'static str, (String, String)) {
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
    let bold = format::sentence(&format!("{switched} will return to {to}."));
    ("Abort and roll back", (bold, rest.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pure::standing::tests::summary;
    use krakend_api::RolloutReason;

    #[test]
    fn resuming_asks_only_where_it_accepts_a_finding() {
        let question = |kind: &str| {
            let mut rollout = summary(RolloutPhase::Paused);
            rollout.reason = Some(RolloutReason {
                expect: None,
                kind: kind.to_owned(),
                message: "4.1 % fail".to_owned(),
                node: None,
            });
            offer(&rollout, RolloutAction::Resume).question
        };
        assert_eq!(question("paused"), None);
        let asked = question("errors").expect("it asks");
        assert_eq!(asked[2], "You accept this finding: 4.1 % fail.");
    }

    #[test]
    fn aborting_says_where_the_nodes_go() {
        let offer = offer(&summary(RolloutPhase::Verifying), RolloutAction::Abort);
        let asked = offer.question.expect("it asks");
        assert_eq!(asked[..2], ["Abort v2?", "1 node will return to v1."]);
    }
}
