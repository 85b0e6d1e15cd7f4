//! Applies a batch of edits, all or nothing.

use super::{ApplyTransaction, summary};
use crate::{
    AuditActor, AuditedEdit, CommandError, CommandOutput, Edit, EditBatch, EventKind,
    audit::sanitize_text, plural,
};

/// The events of one entry are pruned together, so they must be far fewer than the history holds.
const MAX_EVENTS_PER_BATCH: usize = 1_000;

impl ApplyTransaction<'_> {
    /// With an actor, each edit is held to its fleet's policy, and the batch is audited.
    pub(super) fn apply_edits(
        &mut self,
        batch: &EditBatch,
        actor: Option<&AuditActor>,
    ) -> Result<CommandOutput, CommandError> {
        for precondition in &batch.preconditions {
            self.state
                .ensure_revision(&precondition.resource, precondition.revision)?;
        }
        let saved_state = self.state.clone();
        let saved_event_count = self.events.len();
        let mut made = Vec::new();
        for edit in &batch.edits {
            match self.apply_edit(edit, &batch.by, actor) {
                Ok(edit) => made.extend(edit),
                Err(error) => {
                    *self.state = saved_state;
                    self.events.truncate(saved_event_count);
                    return Err(error);
                }
            }
        }
        if made.is_empty() {
            return Ok(CommandOutput::Unchanged);
        }
        if self.events.len() > MAX_EVENTS_PER_BATCH {
            self.events.truncate(MAX_EVENTS_PER_BATCH);
            let text = format!(
                "{} changed {} at once; the audit trail lists them all",
                batch.by,
                plural(made.len(), "resource")
            );
            self.emit(EventKind::ResourceChanged, text);
        }
        if let Some(actor) = actor {
            self.audit_edits(actor, &batch.message, made);
        }
        Ok(CommandOutput::Done)
    }

    /// Returns the edit's description, unless it has changed nothing.
    fn apply_edit(
        &mut self,
        edit: &Edit,
        by: &str,
        actor: Option<&AuditActor>,
    ) -> Result<Option<AuditedEdit>, CommandError> {
        let command = edit.command(by)?;
        if let Some(actor) = actor {
            self.bind_to_policy(actor, &command)?;
        }
        let summary = summary::summarize(self.state, &command);
        let team = self.state.team_of_command(&command);
        let event_count = self.events.len();
        if self.run(&command)? == CommandOutput::Unchanged {
            return Ok(None);
        }
        if self.events.len() == event_count {
            self.report_edit(edit, by);
        }
        Ok(Some(AuditedEdit {
            action: summary.action,
            subject: sanitize_text(&summary.subject),
            fleet: summary.fleet,
            team,
            before: summary.before.as_deref().map(sanitize_text),
            after: summary.after.as_deref().map(sanitize_text),
        }))
    }

    fn report_edit(&mut self, edit: &Edit, by: &str) {
        let resource = edit.resource();
        let verb = match edit {
            Edit::Remove(_) => "removed",
            _ => "set",
        };
        let event = self.emit(
            EventKind::ResourceChanged,
            format!("{by} {verb} the {resource}"),
        );
        event.fleet = resource.fleet().cloned();
        event.subject_name = resource.name().map(Into::into);
    }
}
