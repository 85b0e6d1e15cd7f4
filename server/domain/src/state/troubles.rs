//! The state knows which troubles have begun, so that each has one event for its beginning and one for its end, whoever leads.

use super::Transaction;
use crate::{Applied, EventKind, ManagerId, RecordKey, Rejected, Trouble, trouble::MAX_TROUBLES};

impl Transaction<'_> {
    pub(super) fn apply_report_trouble(
        &mut self,
        trouble: &Trouble,
        message: Option<&str>,
    ) -> Result<Applied, Rejected> {
        let known = &mut self.state.troubles;
        let is_news = match message {
            Some(_) => known.len() < MAX_TROUBLES && known.insert(trouble.clone()).is_none(),
            None => known.remove(trouble).is_some(),
        };
        if !is_news {
            return Ok(Applied::Unchanged);
        }
        self.changed(RecordKey::Troubles);
        match trouble {
            Trouble::SilentManager(id) => self.tell_silence(*id, message),
            Trouble::Alarm { kind, fleet } => {
                let event = match message {
                    Some(text) => self.event(
                        EventKind::AlarmRaised,
                        format!("alarm {kind} raised: {text}"),
                    ),
                    None => self.event(EventKind::AlarmCleared, format!("alarm {kind} cleared")),
                };
                event.fleet.clone_from(fleet);
                event.subject_name = Some(kind.clone());
            }
        }
        Ok(Applied::Done)
    }

    fn tell_silence(&mut self, id: ManagerId, reason: Option<&str>) {
        // The silence of a manager that was removed ends without its coming back.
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
        self.event(kind, text).about(id, &name);
    }
}
