//! The intended differences between kinds of changes. Every other rule holds for all of them.

use super::{ChangeKind, Owner};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// Whether it makes a version.
    pub has_content: bool,
    /// Whether it shares a rollout with other owners' changes. A shared rollout follows only the
    /// fleet's policy, has a deadline and waits for no person, so any approval comes before it.
    pub is_batched: bool,
    pub(crate) when_busy: WhenBusy,
    pub(crate) restarts_if_interrupted: bool,
    pub(crate) is_reviewed: bool,
}

/// The behaviour of a change while another rollout is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WhenBusy {
    Interrupt,
    /// Unless it is urgent.
    Wait,
    Refuse,
}

impl Rules {
    #[rustfmt::skip]
    pub fn of(kind: &ChangeKind) -> Self {
        use {ChangeKind::{Gateway, Publish, Restart, Restore, Undo}, WhenBusy::{Interrupt, Refuse, Wait}};
        let (has_content, is_batched, when_busy, restarts_if_interrupted, is_reviewed) = match kind {
            //                          content batched busy       restarts reviewed
            Publish(Owner::Platform) => (true,  false,  Interrupt, true,    true),
            Publish(Owner::Team(_))  => (true,  true,   Wait,      true,    true),
            Undo(..)                 => (true,  false,  Interrupt, false,   false),
            Restore(_)               => (true,  false,  Interrupt, false,   true),
            Gateway(_)               => (false, false,  Refuse,    false,   true),
            Restart                  => (false, false,  Refuse,    false,   false),
        };
        Self { has_content, is_batched, when_busy, restarts_if_interrupted, is_reviewed }
    }
}

impl ChangeKind {
    /// Whether a change of this kind takes the place of an earlier one of the other kind.
    pub(crate) fn replaces(&self, other: &Self) -> bool {
        if Rules::of(self).has_content {
            return Rules::of(other).has_content && self.owner() == other.owner();
        }
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }

    /// Whether it sets its owner's part, and so is named in the versions that have that part.
    pub(crate) fn sets_part(&self) -> bool {
        matches!(self, Self::Publish(_) | Self::Undo(..))
    }

    pub fn is_rollback(&self) -> bool {
        matches!(self, Self::Undo(..) | Self::Restore(_))
    }
}
