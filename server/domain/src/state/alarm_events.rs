//! Tracks raised alarms in the replicated state, so that each emits exactly one start event and one end event, even across
//! leader changes.

use super::{ApplyTransaction, ClusterState};
use crate::{
    AlarmEventKey, CommandError, CommandOutput, EventKind, ManagerId,
    alarm_event::MAX_RAISED_ALARMS,
};

impl ClusterState {
    /// Whether the last event with this key reported a start.
    pub fn is_alarm_raised(&self, key: &AlarmEventKey) -> bool {
        self.raised_alarms.contains(key)
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_report_alarm_event(
        &mut self,
        key: &AlarmEventKey,
        message: Option<&str>,
    ) -> Result<CommandOutput, CommandError> {
        let open = &mut self.state.raised_alarms;
        let is_change = match message {
            Some(_) => open.len() < MAX_RAISED_ALARMS && open.insert(key.clone()).is_none(),
            None => open.remove(key).is_some(),
        };
        if !is_change {
            return Ok(CommandOutput::Unchanged);
        }
        match key {
            AlarmEventKey::UnreachableManager(id) => self.report_manager_reachability(*id, message),
            AlarmEventKey::Alarm { kind, fleet } => {
                let event = match message {
                    Some(text) => self.emit(
                        EventKind::AlarmRaised,
                        format!("alarm {kind} raised: {text}"),
                    ),
                    None => self.emit(EventKind::AlarmCleared, format!("alarm {kind} cleared")),
                };
                event.fleet.clone_from(fleet);
                event.subject_name = Some(kind.clone());
            }
        }
        Ok(CommandOutput::Done)
    }

    fn report_manager_reachability(&mut self, id: ManagerId, reason: Option<&str>) {
        // Removing a manager also ends its alarm, but must not report it as reachable again.
        let member = self
            .state
            .manager(id)
            .filter(|_| !self.state.is_removed_manager(id));
        let Some(name) = member.map(|it| it.name.clone()) else {
            return;
        };
        let (kind, text) = match reason {
            Some(reason) => (
                EventKind::ManagerUnreachable,
                format!("{name} is unreachable: {reason}"),
            ),
            None => (
                EventKind::ManagerReachable,
                format!("{name} is reachable again"),
            ),
        };
        self.emit(kind, text).subject(id, &name);
    }
}
