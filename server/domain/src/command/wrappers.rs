//! Looks through the wrappers that describe a command's request.

use super::{Command, VersionPublication};
use crate::{ChangeCommand, ChangeContent, ChangeRequest, JudgeOptions};

impl Command {
    /// Whether an operator sets the state's time with this command. Its timestamp is then accepted however far ahead it is.
    pub(crate) fn sets_clock(&self) -> bool {
        match self {
            Self::ConfirmClock { .. } | Self::ResetClock { .. } | Self::BeginEpoch(_) => true,
            Self::Idempotent { command, .. } | Self::Audited { command, .. } => {
                command.sets_clock()
            }
            _ => false,
        }
    }

    /// Returns the publication, if this is any of the publishing commands.
    pub fn publication(&self) -> Option<&VersionPublication> {
        match self.without_judge_options() {
            Self::Publish(publication)
            | Self::PublishUpload { publication, .. }
            | Self::PublishWith { publication, .. } => Some(publication),
            Self::Change { command, .. } => match command.as_ref() {
                ChangeCommand::Submit {
                    content: ChangeContent::Document(version),
                    ..
                }
                | ChangeCommand::Start { version, .. } => Some(&version.publication),
                _ => None,
            },
            _ => None,
        }
    }

    /// Returns the request, if this command submits a change.
    pub fn change_request(&self) -> Option<&ChangeRequest> {
        let Self::Change { command, .. } = self.unwrapped() else {
            return None;
        };
        match command.as_ref() {
            ChangeCommand::Submit { request, .. } => Some(request),
            _ => None,
        }
    }

    /// Like [`Self::unwrapped`], but also strips the `WithJudgeOptions` wrapper.
    pub fn without_judge_options(&self) -> &Self {
        match self.unwrapped() {
            Self::WithJudgeOptions { command, .. } => command.unwrapped(),
            command => command,
        }
    }

    /// Wraps the command in `WithJudgeOptions`, unless the options are the defaults. The wrapper is avoided where possible,
    /// because it needs a higher feature level.
    pub fn with_judge_options(self, options: JudgeOptions) -> Self {
        if options == JudgeOptions::default() {
            return self;
        }
        Self::WithJudgeOptions {
            options: Box::new(options),
            command: Box::new(self),
        }
    }

    /// Returns the inner command, without the wrappers that describe its request.
    pub fn unwrapped(&self) -> &Self {
        match self {
            Self::Idempotent { command, .. }
            | Self::Audited { command, .. }
            | Self::Conditional { command, .. }
            | Self::Overriding { command, .. } => command.unwrapped(),
            command => command,
        }
    }
}
