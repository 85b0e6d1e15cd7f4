//! Installs and removes the licence, and emits events when its state changes.

use super::ApplyTransaction;
use crate::{
    CommandError, CommandOutput, Digest, EventKind, LicenseCheck, LicenseRecord, LicenseStatus,
    ManagerId, WatchTopic,
};

/// Maximum number of managers whose verification results are stored. Real groups are far smaller.
const MAX_CHECKS: usize = 64;

impl ApplyTransaction<'_> {
    pub(super) fn apply_install_license(
        &mut self,
        record: &LicenseRecord,
    ) -> Result<CommandOutput, CommandError> {
        let mut record = record.clone();
        record.installed_ms = self.now;
        let (by, nodes) = (record.installed_by.clone(), record.claims.max_nodes);
        let subscriber = record.claims.subscriber.clone();
        let claims = Box::new(record.claims.clone());
        *self.state.license = Some(record);
        self.emit(
            EventKind::LicenseInstalled,
            self.state.text_for_level(
                format!("{by} installed the {nodes}-node licence of {subscriber}"),
                format!("{by} installed the licence of {subscriber} for {nodes} nodes"),
            ),
        );
        self.report_license_state();
        Ok(CommandOutput::LicenseInstalled {
            claims,
            at_ms: self.state.decision_time(self.now),
            seats_used: self.state.seats_used(self.now),
        })
    }

    pub(super) fn apply_remove_license(&mut self, by: &str) -> Result<CommandOutput, CommandError> {
        if !self.state.license.set(None) {
            return Ok(CommandOutput::Unchanged);
        }
        self.emit(
            EventKind::LicenseRemoved,
            format!("{by} removed the licence"),
        );
        self.report_license_state();
        Ok(CommandOutput::Done)
    }

    pub(super) fn report_license_state(&mut self) {
        let status = self.state.license_status(self.now);
        let before = self.state.meta.license_state.replace(status.state);
        let changed = before.is_some_and(|before| before != status.state);
        let is_new_notice = self.record_expiry_notice(status.notice_days);
        if changed {
            self.wake(WatchTopic::License);
            let text = self.license_text(&status);
            self.emit(EventKind::LicenseStateChanged, text);
        } else if is_new_notice {
            let text = self.license_text(&status);
            self.emit(EventKind::LicenseNotice, text);
        }
    }

    /// Marks the reached expiry threshold as notified, and returns whether it calls for a new notice.
    fn record_expiry_notice(&mut self, reached: Option<u32>) -> bool {
        let notified = self.state.license_tracking.notified_days;
        if self.state.is_forming() || notified == reached {
            return false;
        }
        self.state.license_tracking.notified_days = reached;
        reached.is_some_and(|reached| notified.is_none_or(|notified| reached < notified))
    }

    fn license_text(&self, status: &LicenseStatus) -> String {
        status.describe(self.state.license.as_ref().map(|record| &record.claims))
    }

    pub(super) fn apply_report_license(
        &mut self,
        manager_id: ManagerId,
        license: Digest,
        problem: Option<&str>,
    ) -> Result<CommandOutput, CommandError> {
        let managers = &self.state.managers;
        let checks = &mut self.state.license_tracking.checks;
        // Discard the results of managers that have left the group.
        let current = checks.iter().filter(|(id, _)| managers.contains_key(*id));
        *checks = current.map(|(id, check)| (*id, check.clone())).collect();
        if checks.len() >= MAX_CHECKS && !checks.contains_key(&manager_id) {
            return Ok(CommandOutput::Unchanged);
        }
        let check = LicenseCheck {
            license,
            at_ms: self.now,
            problem: problem.map(Into::into),
        };
        let before = checks.insert(manager_id, check);
        let before = before.and_then(|check| check.problem);
        let name = match self.state.managers.get(&manager_id) {
            Some(manager) => manager.name.clone(),
            None => manager_id.to_string(),
        };
        match (problem, before) {
            (Some(problem), before) if before.as_deref() != Some(problem) => {
                let text = format!("{name} cannot verify the licence: {problem}");
                self.emit(EventKind::LicenseUnverified, text)
                    .subject(manager_id, &name);
            }
            (None, Some(_)) => {
                let text = format!("{name} verifies the licence again");
                self.emit(EventKind::LicenseVerified, text)
                    .subject(manager_id, &name);
            }
            _ => {}
        }
        Ok(CommandOutput::Done)
    }
}
