//! Tracks open incidents in the replicated state, so that each emits exactly one start event and one end event, even across
//! leader changes.

use super::ApplyTransaction;
use crate::{
    ClusterIncident, CommandError, CommandOutput, EventKind, ManagerId, RecordKey,
    incident::MAX_INCIDENTS,
};

impl ApplyTransaction<'_> {
    pub(super) fn apply_report_incident(
        &mut self,
        incident: &ClusterIncident,
        message: Option<&str>,
    ) -> Result<CommandOutput, CommandError> {
        let open = &mut self.state.incidents;
        let is_change = match message {
            Some(_) => open.len() < MAX_INCIDENTS && open.insert(incident.clone()).is_none(),
            None => open.remove(incident).is_some(),
        };
        if !is_change {
            return Ok(CommandOutput::Unchanged);
        }
        self.mark_changed(RecordKey::Troubles);
        match incident {
            ClusterIncident::UnreachableManager(id) => {
                self.report_manager_reachability(*id, message)
            }
            ClusterIncident::Alarm { kind, fleet } => {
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
        // Removing a manager also ends its incident, but must not report it as reachable again.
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
