//! Enforces feature levels, so that a new command is used only once every voter can apply it.

use std::time::Duration;

use krakend_domain::{Command, OLDEST_LEVEL};

use super::GroupInner;
use crate::error::ProposeError;
use crate::rt::{self, Instant};

/// A new group waits this long for the levels of all its voters.
const VOTER_LEVELS_TIMEOUT: Duration = Duration::from_secs(2);
const VOTER_LEVELS_INTERVAL: Duration = Duration::from_millis(10);
/// The level of a group that has been bootstrapped, and never been raised.
const FORMING_LEVEL: u32 = 1;

impl GroupInner {
    /// The raise that must precede `command`, if the group is below [`OLDEST_LEVEL`]. A new group has no
    /// release to go back to, so it begins at the highest level that all its voters support.
    pub(super) async fn required_raise(&self, command: &Command) -> Option<Command> {
        let current = self.local.feature_level();
        if !(FORMING_LEVEL..OLDEST_LEVEL).contains(&current) || target_level(command).is_some() {
            return None;
        }
        let mut level = None;
        let deadline = Instant::now() + VOTER_LEVELS_TIMEOUT;
        while current == FORMING_LEVEL && Instant::now() < deadline {
            level = self.common_level();
            if level.is_some() {
                break;
            }
            rt::sleep(VOTER_LEVELS_INTERVAL).await;
        }
        Some(Command::RaiseFeatureLevel {
            level: level.unwrap_or(OLDEST_LEVEL),
            by: self.local.node().name.clone(),
        })
    }

    /// The highest level that all voters support, once each has reported its own.
    fn common_level(&self) -> Option<u32> {
        let supported = self.local.supported();
        let voters = self.voters();
        voters.iter().map(|id| supported.get(id).copied()).min()?
    }

    /// Checks that the group's feature level allows this command. Runs only on the leader.
    pub(super) fn check_level(&self, command: &Command) -> Result<(), ProposeError> {
        let is = self.local.feature_level();
        let needs = command.needs_level();
        match target_level(command) {
            Some(level) if is < level && level < needs => {
                Err(ProposeError::FeatureLevel { needs, is })
            }
            Some(level) => self.check_voters_support(level),
            // Before its bootstrap a group has level 0, and `apply` rejects all but its first commands.
            None if is < needs && is >= FORMING_LEVEL => {
                Err(ProposeError::FeatureLevel { needs, is })
            }
            None => Ok(()),
        }
    }

    fn check_voters_support(&self, level: u32) -> Result<(), ProposeError> {
        let supported = self.local.supported();
        let voters = self.voters();
        // A voter that has not reported its level supports at least that of the previous release.
        let lacks_support = |id| *supported.get(id).unwrap_or(&OLDEST_LEVEL) < level;
        let Some(id) = voters.iter().find(|id| lacks_support(id)) else {
            return Ok(());
        };
        let members = self.status().members;
        let member = members.iter().find(|member| member.id == id.0);
        let name = member.map_or_else(|| id.to_string(), |member| member.node.name.clone());
        let manager = match supported.get(id) {
            Some(known) => format!("{name}, which supports {known}"),
            None => format!("{name}, as far as is known: it has not answered this leader"),
        };
        Err(ProposeError::NotSupported { level, manager })
    }
}

fn target_level(command: &Command) -> Option<u32> {
    match command.unwrapped() {
        Command::RaiseFeatureLevel { level, .. } => Some(*level),
        _ => None,
    }
}
