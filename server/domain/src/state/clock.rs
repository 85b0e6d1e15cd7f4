//! Advances the state's time from entry timestamps, and applies the operator's clock commands.

use std::sync::Arc;

use super::ApplyTransaction;
use crate::{
    ClockHold, Command, CommandError, CommandOutput, EventKind, ManagerId, Millis, SeatStatus,
    advance_time, format_duration,
};

/// The longest time for which a stopped node's seat is reserved.
const MAX_SEAT_HOLD_MS: Millis = 5 * 60_000;

/// Maximum number of managers tracked as having a skewed clock. Real groups are far smaller.
const MAX_SKEWED_CLOCKS: usize = 64;

impl ApplyTransaction<'_> {
    /// Advances the state's time to the entry's timestamp. If that is too far ahead, records a [`ClockHold`] instead, which
    /// suspends time-based decisions until an operator confirms or resets the clock.
    pub(super) fn advance_clock(&mut self, command: &Command) {
        let before = self.state.meta.time_ms;
        let hold = self.state.clock.hold.as_ref();
        let advance = advance_time(before, hold, self.entry_time_ms);
        self.now = advance.now;
        self.state.meta.time_ms = advance.now;
        let Some(ahead_ms) = advance.jumped_ms else {
            return;
        };
        if command.sets_clock() {
            return;
        }
        let by = match command {
            Command::LeaderElected { manager_id, .. } => Some(*manager_id),
            _ => self.state.meta.leader.map(|(id, _)| id),
        };
        let from_ms = hold.map_or(before, |hold| hold.from_ms);
        self.state.clock.hold = Some(ClockHold {
            from_ms,
            to_ms: self.entry_time_ms,
            index: self.index,
            by,
            ahead_ms,
        });
        let name = self.manager_name(by);
        let text = format!(
            "the clock of {name} jumped ahead by {}: lease, licence and reap decisions are held until `clock confirm` or `clock reset`",
            format_duration(ahead_ms)
        );
        let event = self.emit(EventKind::ClockHeld, text);
        if let Some(id) = by {
            event.subject(id, &name);
        }
    }

    fn manager_name(&self, id: Option<ManagerId>) -> String {
        let record = id.and_then(|id| self.state.managers.get(&id));
        match (record, id) {
            (Some(record), _) => record.name.clone(),
            (None, Some(id)) => id.to_string(),
            (None, None) => "the leader".into(),
        }
    }

    pub(super) fn apply_confirm_clock(&mut self, by: &str) -> Result<CommandOutput, CommandError> {
        let Some(hold) = self.state.clock.hold.clone() else {
            return Ok(CommandOutput::Unchanged);
        };
        self.state.clock.hold = None;
        let from_ms = self.now;
        self.set_time(self.entry_time_ms.max(from_ms));
        // Node timestamps recorded while the clock jump was unconfirmed move forward with the state's time, so that their age
        // stays the same.
        let shift_ms = self.now - from_ms;
        self.adjust_node_timestamps(|at| {
            if at >= hold.from_ms {
                at.saturating_add(shift_ms)
            } else {
                at
            }
        });
        let text = format!(
            "{by} confirmed the clock: the time moved by {}",
            format_duration(shift_ms)
        );
        self.emit(EventKind::ClockConfirmed, text);
        self.report_license_state();
        Ok(CommandOutput::ClockSet {
            from_ms,
            to_ms: self.now,
        })
    }

    pub(super) fn apply_reset_clock(&mut self, by: &str) -> Result<CommandOutput, CommandError> {
        let from_ms = self.now;
        self.state.clock.hold = None;
        self.set_time(self.entry_time_ms);
        let now = self.now;
        // Clamp timestamps that now lie in the future, or their timeouts would stall until that time.
        self.adjust_node_timestamps(|at| at.min(now));
        self.clamp_idempotency_timestamps();
        let (direction, shift_ms) = if now >= from_ms {
            ("ahead", now - from_ms)
        } else {
            ("back", from_ms - now)
        };
        let text = format!(
            "{by} reset the clock: the time went {direction} by {}",
            format_duration(shift_ms)
        );
        self.emit(EventKind::ClockReset, text);
        self.report_license_state();
        Ok(CommandOutput::ClockSet {
            from_ms,
            to_ms: now,
        })
    }

    pub(super) fn apply_report_clock(
        &mut self,
        manager_id: ManagerId,
        ahead_ms: Option<i64>,
    ) -> Result<CommandOutput, CommandError> {
        let skewed = &self.state.clock.skewed;
        let before = skewed.get(&manager_id).copied();
        if before == ahead_ms || (before.is_none() && skewed.len() >= MAX_SKEWED_CLOCKS) {
            return Ok(CommandOutput::Unchanged);
        }
        match ahead_ms {
            Some(ahead_ms) => self.state.clock.skewed.insert(manager_id, ahead_ms),
            None => self.state.clock.skewed.remove(&manager_id),
        };
        let is_removed = !self.state.managers.contains_key(&manager_id);
        if ahead_ms.is_none() && is_removed {
            return Ok(CommandOutput::Done);
        }
        let name = self.manager_name(Some(manager_id));
        let (kind, text) = match ahead_ms {
            Some(ahead_ms) => {
                let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
                let skew = format_duration(ahead_ms.unsigned_abs());
                let text = format!("the clock of {name} is {skew} {direction} the others'");
                (EventKind::ClockOff, text)
            }
            None => (
                EventKind::ClockRight,
                self.state.text_for_level(
                    format!("the clock of {name} is back in sync"),
                    format!("the clock of {name} is right again"),
                ),
            ),
        };
        self.emit(kind, text).subject(manager_id, &name);
        Ok(CommandOutput::Done)
    }

    pub(super) fn set_time(&mut self, now: Millis) {
        self.now = now;
        self.state.meta.time_ms = now;
    }

    /// Applies `adjust` to the timestamps that drive each node's life cycle and seat reservation.
    fn adjust_node_timestamps(&mut self, adjust: impl Fn(Millis) -> Millis) {
        let max_held_until = self.now.saturating_add(MAX_SEAT_HOLD_MS);
        let mut changed = Vec::new();
        for node in self.state.nodes.values() {
            let mut after = node.clone();
            after.state_since_ms = adjust(node.state_since_ms);
            if let SeatStatus::HeldUntil(until) = node.seat {
                let held_since = adjust(until.saturating_sub(MAX_SEAT_HOLD_MS));
                after.seat =
                    SeatStatus::HeldUntil((held_since + MAX_SEAT_HOLD_MS).min(max_held_until));
            }
            if after != *node {
                changed.push(after);
            }
        }
        for node in changed {
            self.state.nodes.insert(node);
        }
    }

    /// Moves idempotency keys with a future timestamp to the present, or they would outlive their 24-hour retention.
    fn clamp_idempotency_timestamps(&mut self) {
        let from = (self.now.saturating_add(1), 0);
        let future_keys: Vec<_> = self.state.idempotency_age.range(from..).collect();
        let future_keys: Vec<_> = future_keys
            .into_iter()
            .map(|(k, v)| (*k, v.clone()))
            .collect();
        for (age, key) in future_keys {
            self.state.idempotency_age.remove(&age);
            let new_age = (self.now, age.1);
            self.state.idempotency_age.insert(new_age, key.clone());
            if let Some(record) = self.state.idempotency.get_mut(&key) {
                Arc::make_mut(record).at_ms = self.now;
            }
        }
    }
}
