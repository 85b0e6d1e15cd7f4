//! The feature level that each command needs.

use super::Command;
use crate::{NodeConditionKind, OLDEST_LEVEL, SAFE_DEFAULTS_LEVEL};

impl Command {
    /// The lowest feature level at which every voter can apply this command. A leader does not
    /// propose the command below that level.
    pub fn needs_level(&self) -> u32 {
        match self.unwrapped() {
            Self::RecordCaSuccession(_) | Self::Apply(_) | Self::Staged { .. } => {
                SAFE_DEFAULTS_LEVEL
            }
            Self::SetNodeConditions(changes)
                if changes.iter().any(|(_, conditions)| {
                    conditions.raised.contains_key(&NodeConditionKind::ClockOff)
                }) =>
            {
                SAFE_DEFAULTS_LEVEL
            }
            _ => OLDEST_LEVEL,
        }
    }
}
