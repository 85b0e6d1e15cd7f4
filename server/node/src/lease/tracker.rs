//! Tracks the node's lease: accepts renewals, charges elapsed time, and detects expiry.

use std::sync::Arc;
use std::time::Duration;

use krakend_domain::{LicenseLimits, Millis};
use krakend_proto::{LeaseClaims, node};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::{
    ClockReading, ClockVerdict, LeaseExpiryCause, LeaseMeter, LeaseRejectedError, StoredLease,
    persist_interval_ms,
};
use crate::disk::DiskMutex;
use crate::store::{IssuingGroupId, NodeEnrollment, NodeStore};

/// Clock adjustments and offsets below this threshold are not logged.
const CLOCK_WARNING_THRESHOLD_MS: u64 = 60_000;
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Whether the node's lease is missing, valid or expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseStatus {
    /// No manager has granted a lease yet, or the stored one cannot be verified.
    Missing,
    Valid {
        remaining_ms: Millis,
    },
    Expired {
        cause: LeaseExpiryCause,
        since_wall_ms: Millis,
    },
}

/// A snapshot of the lease for status output.
#[derive(Clone, Debug)]
pub struct LeaseView {
    pub status: LeaseStatus,
    /// The limits in force: those of the lease, or those of the free version.
    pub limits: LicenseLimits,
    pub claims: Option<LeaseClaims>,
    pub charged_ms: Millis,
    /// The total adjustment of the wall clock that was observed since the boot.
    pub clock_moved_ms: i64,
    /// The reason why the node has no lease although it is enrolled.
    pub error: Option<String>,
}

struct CurrentLease {
    stored: StoredLease,
    claims: LeaseClaims,
    written_boot_ms: Millis,
    /// Whether the charged time or the expiry is due to be persisted.
    needs_write: bool,
}

impl CurrentLease {
    /// Wraps a lease that was persisted at the boot clock time `written_boot_ms`.
    fn new(stored: StoredLease, claims: LeaseClaims, written_boot_ms: Millis) -> Self {
        Self {
            stored,
            claims,
            written_boot_ms,
            needs_write: false,
        }
    }
}

#[derive(Default)]
struct LeaseTrackerState {
    lease: Option<CurrentLease>,
    error: Option<String>,
    logged_clock_shift_ms: i64,
}

/// Persists the lease, charges elapsed time against it, and signals its expiry.
pub struct LeaseTracker {
    store: Arc<NodeStore>,
    clock: fn() -> ClockReading,
    /// Never held during disk I/O, because health checks wait for this lock.
    state: Mutex<LeaseTrackerState>,
    /// Held while the lease file is read or written, so that the newest state is written last.
    file_lock: DiskMutex<()>,
    write_needed: Notify,
    valid: watch::Sender<bool>,
}

impl LeaseTracker {
    /// Creates a tracker without a lease. It does not access the disk.
    pub fn new(store: Arc<NodeStore>, clock: fn() -> ClockReading) -> Self {
        Self {
            store,
            clock,
            state: Mutex::default(),
            file_lock: DiskMutex::default(),
            write_needed: Notify::new(),
            valid: watch::Sender::new(false),
        }
    }

    /// Loads and verifies the lease of an earlier run, if there is one, and charges it for the downtime and this start. The lease
    /// takes effect only after that charge is written.
    pub fn load(&self, enrollment: &NodeEnrollment) {
        let _guard = self.file_lock.lock();
        let now = (self.clock)();
        let loaded = StoredLease::load(&self.store, &now).map_err(LeaseRejectedError::from);
        let loaded = loaded.and_then(|stored| {
            let Some(stored) = stored else {
                return Ok(None);
            };
            let claims = stored.verify(enrollment)?;
            Ok(Some((stored, claims)))
        });
        let (mut stored, claims) = match loaded {
            Ok(Some(verified)) => verified,
            Ok(None) => return,
            Err(error) => {
                tracing::error!(
                    "the lease on disk is not accepted: {error}; the free limits apply until a manager sends a new one"
                );
                self.state.lock().error = Some(error.to_string());
                return;
            }
        };
        let interval_ms = persist_interval_ms(claims.duration_ms);
        let charged_before_ms = stored.meter.charged_ms;
        let rebooted = stored.meter.charge_startup(now.clone(), interval_ms);
        tracing::info!(
            "downtime and this start used {} of the lease{}; {} left",
            format_duration(stored.meter.charged_ms - charged_before_ms),
            if rebooted {
                " (the machine has rebooted)"
            } else {
                ""
            },
            format_duration(stored.meter.remaining_ms(claims.duration_ms)),
        );
        self.save(&stored);
        let mut state = self.state.lock();
        state.lease = Some(CurrentLease::new(stored, claims, now.boot_ms));
        self.charge(&mut state);
    }

    /// Accepts a lease from a manager, and returns true if there was no valid lease before.
    ///
    /// `earliest_issue_boot_ms` is the boot clock time at which this node sent the last message that the manager received before
    /// issuing the lease. The lease's lifetime is counted from that time, so it includes time spent in a socket buffer while the
    /// machine was paused.
    pub fn accept(
        &self,
        enrollment: &NodeEnrollment,
        received: &node::Lease,
        earliest_issue_boot_ms: Millis,
    ) -> Result<bool, LeaseRejectedError> {
        let now = (self.clock)();
        let age_ms = now.boot_ms.saturating_sub(earliest_issue_boot_ms);
        let meter = LeaseMeter::new(age_ms, now.clone());
        let mut stored = StoredLease::new(&received.claims, &received.signature, meter);
        let claims = stored.verify(enrollment)?;
        self.save_group(enrollment, &claims)?;
        let _guard = self.file_lock.lock();
        if let Some(lease) = &mut self.state.lock().lease {
            // Wall clock adjustments are tracked since the boot, so carry them over to the new lease.
            lease.stored.meter.charge((self.clock)());
            stored.meter.moved_ms = lease.stored.meter.moved_ms;
        }
        stored.save(&self.store)?;
        let mut state = self.state.lock();
        let was_valid = *self.valid.borrow();
        state.error = None;
        state.lease = Some(CurrentLease::new(stored, claims, now.boot_ms));
        self.charge(&mut state);
        let is_new = !was_valid && *self.valid.borrow();
        if is_new && let Some(lease) = &state.lease {
            tracing::info!(
                "a lease of {}: level {}, at most {} nodes",
                format_duration(lease.claims.duration_ms),
                lease.claims.level,
                lease.claims.max_nodes
            );
        }
        Ok(is_new)
    }

    /// Drops the lease unless it verifies under this enrolment, which may be with another group.
    pub fn new_enrollment(&self, new_enrollment: &NodeEnrollment) {
        let mut state = self.state.lock();
        let still_verifies = state
            .lease
            .as_ref()
            .is_none_or(|lease| lease.stored.verify(new_enrollment).is_ok());
        if !still_verifies {
            state.lease = None;
            self.set_valid(false);
        }
    }

    fn save_group(
        &self,
        enrollment: &NodeEnrollment,
        claims: &LeaseClaims,
    ) -> Result<(), LeaseRejectedError> {
        let group = IssuingGroupId {
            id: claims.group_id.clone(),
            epoch: claims.epoch,
        };
        if enrollment.group.as_ref() != Some(&group) {
            self.store
                .update_enrollment(|enrollment| enrollment.group = Some(group))?;
        }
        Ok(())
    }

    /// Charges the elapsed time, and returns whether the lease is valid. Never blocks on the disk.
    pub fn check(&self) -> bool {
        self.charge(&mut self.state.lock());
        *self.valid.borrow()
    }

    /// Charges the elapsed time, logs an expiry, and wakes the writer if a write is due.
    fn charge(&self, state: &mut LeaseTrackerState) {
        let Some(lease) = &mut state.lease else {
            self.set_valid(false);
            return;
        };
        let now = (self.clock)();
        lease.stored.meter.charge(now.clone());
        let (duration_ms, meter) = (lease.claims.duration_ms, &lease.stored.meter);
        let expired = meter.remaining_ms(duration_ms) == 0;
        let just_expired = expired && lease.stored.ended_wall_ms.is_none();
        let moved_ms = meter.moved_ms;
        if just_expired {
            lease.stored.ended_wall_ms = Some(now.wall_ms);
            log_expiry(
                LeaseExpiryCause::of(&lease.stored.meter, duration_ms),
                &lease.claims,
            );
        }
        let since_write_ms = now.boot_ms.abs_diff(lease.written_boot_ms);
        if just_expired || (!expired && since_write_ms >= persist_interval_ms(duration_ms)) {
            lease.needs_write = true;
            self.write_needed.notify_one();
        }
        if moved_ms.abs_diff(state.logged_clock_shift_ms) >= CLOCK_WARNING_THRESHOLD_MS {
            state.logged_clock_shift_ms = moved_ms;
            log_clock_shift(moved_ms);
        }
        self.set_valid(!expired);
    }

    /// Persists the charged time if a write is due.
    pub fn write_if_due(&self) {
        let _guard = self.file_lock.lock();
        let stored = {
            let mut state = self.state.lock();
            let Some(lease) = state.lease.as_mut().filter(|lease| lease.needs_write) else {
                return;
            };
            lease.needs_write = false;
            // Updated even if the write fails, so that the retry waits for a full interval.
            lease.written_boot_ms = lease.stored.meter.last.boot_ms;
            lease.stored.clone()
        };
        self.save(&stored);
    }

    fn save(&self, stored: &StoredLease) {
        if let Err(error) = stored.save(&self.store) {
            tracing::error!("cannot save the lease's used time: {error}");
        }
    }

    /// Sets the validity, and wakes subscribers only if it changed.
    fn set_valid(&self, is_valid: bool) {
        self.valid
            .send_if_modified(|valid| std::mem::replace(valid, is_valid) != is_valid);
    }

    /// Discards the lease after the leader reported that another machine has this node's id. Two machines cannot share a seat or
    /// a lease.
    pub fn discard(&self, reason: &str) {
        {
            let mut state = self.state.lock();
            state.lease = None;
            state.error = Some(reason.to_owned());
            self.set_valid(false);
        }
        let _guard = self.file_lock.lock();
        if let Err(error) = StoredLease::remove(&self.store) {
            tracing::error!("cannot remove the lease: {error}");
        }
    }

    /// Compares the wall clock with the group's time from a manager. Logs a large offset, and whether an expired lease really ran
    /// out or expired because of a wrong clock.
    pub fn check_clock(&self, group_ms: Millis) {
        let state = self.state.lock();
        let now = (self.clock)();
        let offset_ms = now.wall_ms as i64 - group_ms as i64;
        if offset_ms.unsigned_abs() >= CLOCK_WARNING_THRESHOLD_MS {
            tracing::warn!(
                "this machine's clock is {} {} the group's time",
                format_duration(offset_ms.unsigned_abs()),
                if offset_ms > 0 { "ahead of" } else { "behind" },
            );
        }
        let Some(lease) = &state.lease else { return };
        let (meter, duration_ms) = (&lease.stored.meter, lease.claims.duration_ms);
        if lease.stored.ended_wall_ms.is_none()
            || LeaseExpiryCause::of(meter, duration_ms) != LeaseExpiryCause::WallClock
        {
            return;
        }
        match ClockVerdict::of(meter, duration_ms, &now, group_ms) {
            ClockVerdict::SetForward { ahead_ms } => tracing::warn!(
                "the lease had not run out: this machine's clock was {} ahead when it came up; keep clocks by NTP",
                format_duration(ahead_ms)
            ),
            ClockVerdict::Correct => tracing::info!(
                "the lease had run out while this machine was off: its clock was right"
            ),
        }
    }

    /// Whether less than a fifth of a valid lease is left although a session has lasted longer than that.
    pub fn is_renewal_overdue(&self, session_ms: Millis) -> bool {
        let state = self.state.lock();
        let Some(lease) = state.lease.as_ref().filter(|_| self.is_valid()) else {
            return false;
        };
        let duration_ms = lease.claims.duration_ms;
        let fifth_ms = duration_ms / 5;
        session_ms > fifth_ms && lease.stored.meter.remaining_ms(duration_ms) < fifth_ms
    }

    /// Whether the lease was valid at the last check.
    pub fn is_valid(&self) -> bool {
        *self.valid.borrow()
    }

    /// Subscribes to the lease's validity.
    pub fn watch_valid(&self) -> watch::Receiver<bool> {
        self.valid.subscribe()
    }

    /// Whether this node had a lease and has lost it. In that case its samples are not spooled for the managers.
    pub fn has_expired(&self) -> bool {
        let state = self.state.lock();
        let expired = |lease: &CurrentLease| lease.stored.ended_wall_ms.is_some();
        state.lease.as_ref().map_or(state.error.is_some(), expired)
    }

    /// Charges the elapsed time and returns a snapshot of the lease.
    pub fn view(&self) -> LeaseView {
        self.check();
        let state = self.state.lock();
        let error = state.error.clone();
        let Some(lease) = &state.lease else {
            return LeaseView {
                status: LeaseStatus::Missing,
                limits: LicenseLimits::free(),
                claims: None,
                charged_ms: 0,
                clock_moved_ms: 0,
                error,
            };
        };
        let (meter, claims) = (&lease.stored.meter, &lease.claims);
        let status = match lease.stored.ended_wall_ms {
            Some(since_wall_ms) => LeaseStatus::Expired {
                cause: LeaseExpiryCause::of(meter, claims.duration_ms),
                since_wall_ms,
            },
            None => LeaseStatus::Valid {
                remaining_ms: meter.remaining_ms(claims.duration_ms),
            },
        };
        let limits = match status {
            LeaseStatus::Valid { .. } => LicenseLimits {
                level: claims.level.clone(),
                max_nodes: claims.max_nodes,
                features: claims.features.clone(),
            },
            _ => LicenseLimits::free(),
        };
        LeaseView {
            status,
            limits,
            claims: Some(claims.clone()),
            charged_ms: meter.charged_ms,
            clock_moved_ms: meter.moved_ms,
            error,
        }
    }

    /// Returns the boot clock's current time.
    pub fn boot_ms(&self) -> Millis {
        (self.clock)().boot_ms
    }

    /// Periodically charges the elapsed time, until the future is dropped.
    pub async fn run(&self) {
        loop {
            self.check();
            let duration_ms = {
                let state = self.state.lock();
                state.lease.as_ref().map(|lease| lease.claims.duration_ms)
            };
            let interval =
                Duration::from_millis(persist_interval_ms(duration_ms.unwrap_or(u64::MAX)));
            tokio::time::sleep(interval.min(MAX_CHECK_INTERVAL)).await;
        }
    }

    /// Performs due writes until the future is dropped. It is separate from `run`, so that the lease expires on time even if the
    /// disk hangs.
    pub async fn run_writer(&self) {
        loop {
            self.write_needed.notified().await;
            self.write_if_due();
        }
    }
}

fn log_expiry(cause: LeaseExpiryCause, claims: &LeaseClaims) {
    let reason = match cause {
        LeaseExpiryCause::Time => "no manager has renewed it".to_owned(),
        LeaseExpiryCause::WallClock => {
            "going by this machine's clock, it was off for that long".to_owned()
        }
    };
    tracing::warn!(
        "The lease of {} has ended, {reason}: degrading to the free version. This node leaves the cluster; its gateway keeps serving",
        format_duration(claims.duration_ms)
    );
}

fn log_clock_shift(moved_ms: i64) {
    tracing::warn!(
        "this machine's clock was set {} by {}; the lease counts uptime, so it is not affected",
        if moved_ms > 0 { "forward" } else { "back" },
        format_duration(moved_ms.unsigned_abs())
    );
}

/// Formats a duration with at most two units, such as `1 min 30 s`.
pub fn format_duration(ms: Millis) -> String {
    let s = ms / 1000;
    match s {
        0..60 => format!("{s} s"),
        60..3_600 => format!("{} min {} s", s / 60, s % 60),
        3_600..86_400 => format!("{} h {} min", s / 3_600, s % 3_600 / 60),
        _ => format!("{} d {} h", s / 86_400, s % 86_400 / 3_600),
    }
}
