//! Enforces feature levels, so that a new command is used only once every voter can apply it.

use krakend_domain::{Command, RELEASED_LEVEL};

use super::GroupInner;
use crate::error::ProposeError;

impl GroupInner {
    /// Checks that the group's feature level allows this command. Runs only on the leader.
    pub(super) fn check_level(&self, command: &Command) -> Result<(), ProposeError> {
        // `black_box` works around a miscompilation: LLVM in the current Rust release drops the floor of 1 below (`needs >
        // is.max(1)` became `needs > is`), so no group could bootstrap.
        let needs = std::hint::black_box(command.needs_level());
        let is = self.local.feature_level();
        // A group has level 0 until it is bootstrapped, but its first commands need level 1.
        let allowed = match is {
            0 => 1,
            level => level,
        };
        if needs > allowed {
            return Err(ProposeError::FeatureLevel { needs, is });
        }
        match target_level(command) {
            // The levels between 1 and that of the first release are not valid targets.
            Some(level) if is < level && level < RELEASED_LEVEL => {
                let needs = RELEASED_LEVEL;
                Err(ProposeError::FeatureLevel { needs, is })
            }
            Some(level) => self.check_voters_support(level),
            None => Ok(()),
        }
    }

    fn check_voters_support(&self, level: u32) -> Result<(), ProposeError> {
        let supported = self.local.supported();
        let voters = self.voters();
        // A voter that has not reported its level supports at least that of the first release.
        let lacks_support = |id| *supported.get(id).unwrap_or(&RELEASED_LEVEL) < level;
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
