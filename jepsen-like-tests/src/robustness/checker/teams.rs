//! Checks that a team's acknowledged publication is never silently lost, and never revived.

use std::collections::BTreeMap;

use super::CheckResult;

const CHECK: &str = "teams";

/// What one team has learnt. A team acts sequentially, so its steps are in order.
#[derive(Clone, Debug, serde::Serialize)]
pub struct TeamStep {
    pub team: usize,
    pub event: TeamEvent,
}

/// Each publication has a content of its own, which is a number. 0 stands for no endpoints.
#[derive(Clone, Copy, Debug, serde::Serialize)]
pub enum TeamEvent {
    /// The queue has reported that this content serves.
    Served(u64),
    /// The queue has reported that this content failed, was cancelled or was superseded.
    Dropped(u64),
    RolledBack,
    /// The fleet had this content, while the team had no pending publication.
    Observed(u64),
}

#[derive(Default)]
struct ExpectedContent {
    current: u64,
    previous: u64,
}

pub fn check_teams(steps: &[TeamStep]) -> CheckResult {
    let mut teams: BTreeMap<usize, ExpectedContent> = BTreeMap::new();
    let mut served = 0;
    let mut dropped = 0;
    let mut rollbacks = 0;
    for step in steps {
        let expected = teams.entry(step.team).or_default();
        match step.event {
            TeamEvent::Served(content) => {
                expected.previous = std::mem::replace(&mut expected.current, content);
                served += 1;
            }
            TeamEvent::Dropped(_) => dropped += 1,
            TeamEvent::RolledBack => {
                expected.current = expected.previous;
                rollbacks += 1;
            }
            TeamEvent::Observed(content) if content != expected.current => {
                let text = format!(
                    "team-{} was told that its content {} serves, but the fleet has {content}",
                    step.team, expected.current
                );
                return CheckResult::fail(CHECK, text, Vec::new());
            }
            TeamEvent::Observed(_) => {}
        }
    }
    if served == 0 {
        return CheckResult::fail(
            CHECK,
            "no publication served, so nothing is shown".to_owned(),
            Vec::new(),
        );
    }
    CheckResult::pass(
        CHECK,
        format!(
            "{served} publications served, {dropped} dropped with a reason, {rollbacks} rolled back"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::TeamEvent::{Dropped, Observed, RolledBack, Served};
    use super::*;

    #[test]
    fn a_lost_or_revived_publication_is_found() {
        for (events, is_ok) in [
            (
                &[
                    Served(1),
                    Dropped(2),
                    Observed(1),
                    Served(3),
                    RolledBack,
                    Observed(1),
                ][..],
                true,
            ),
            (&[Served(1), Observed(0)], false),
            (&[Served(1), Dropped(2), Observed(2)], false),
            (
                &[Served(1), Served(2), RolledBack, Observed(1), Observed(2)],
                false,
            ),
            (&[Dropped(1), Observed(0)], false),
        ] {
            let steps = Vec::from_iter(events.iter().map(|event| TeamStep {
                team: 0,
                event: *event,
            }));
            assert_eq!(check_teams(&steps).ok, is_ok, "{events:?}");
        }
    }
}
