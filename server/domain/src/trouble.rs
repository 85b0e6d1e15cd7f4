//! Alarms and silent managers as events: when one begins and when it ends.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ClusterState, Command, FleetName, ManagerId, Millis};

/// The feature level that brought these events.
pub const TROUBLE_LEVEL: u32 = 11;
/// More at a time get no events; they are alarms all the same.
pub(crate) const MAX_TROUBLES: usize = 1_000;

/// Something that is wrong for a while. Append at the end: the position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Trouble {
    /// All alarms of one kind in one fleet. Their texts change with every figure, so those cannot tell them apart.
    Alarm {
        kind: String,
        fleet: Option<FleetName>,
    },
    /// The leader does not reach this manager.
    SilentManager(ManagerId),
}

impl Trouble {
    /// How long it must be present, or absent, before that is an event.
    fn settles_ms(&self, is_present: bool) -> Millis {
        match (self, is_present) {
            (Self::Alarm { .. }, true) => 0,
            // A new leader hears the other managers' alarms within ten seconds.
            (Self::Alarm { .. }, false) => 15_000,
            // A restart is quicker.
            (Self::SilentManager(_), true) => 5_000,
            (Self::SilentManager(_), false) => 1_000,
        }
    }
}

/// One leader's memory: since when a trouble has been present (`true`) or absent, unlike in the state.
#[derive(Debug, Default)]
pub struct TroubleWatch(BTreeMap<(Trouble, bool), Millis>);

impl TroubleWatch {
    /// What to propose. `present` has each trouble's description; `now` is of any steady clock.
    pub fn plan(
        &mut self,
        state: &ClusterState,
        present: &BTreeMap<Trouble, String>,
        now: Millis,
    ) -> Vec<Command> {
        let known = &state.troubles;
        let begun = present.keys().filter(|it| !known.contains(*it));
        let begun = begun.take(MAX_TROUBLES.saturating_sub(known.len()));
        let ended = known.iter().filter(|it| !present.contains_key(it));
        let since = |it: &Trouble| {
            let change = (it.clone(), present.contains_key(it));
            let since = self.0.get(&change).copied().unwrap_or(now);
            (change, since)
        };
        self.0 = begun.chain(ended).map(since).collect();
        let settled = self.0.iter().filter_map(|((trouble, is_present), since)| {
            let message = present.get(trouble).cloned();
            let is_due = now.saturating_sub(*since) >= trouble.settles_ms(*is_present);
            is_due.then(|| Command::ReportTrouble {
                trouble: trouble.clone(),
                message,
            })
        });
        settled.collect()
    }
}
