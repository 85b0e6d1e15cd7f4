//! Bounds the memory that all requests of the process buffer together: heads, bodies, and the trees that are parsed from them.
//!
//! A request that does not fit is rejected at once. Waiting for memory would let slow clients block all others.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;

use super::holder::Holder;
use crate::base::cache_budget::CACHE_BUDGET;

/// Buffers up to this size do not count against the budget, so that ordinary requests do not contend on a shared counter. The
/// connection limit bounds their total.
pub const UNCOUNTED_BYTES: usize = 16 * 1024;

static BUDGET: MemoryBudget = MemoryBudget::new(BufferLimits::DEFAULT);

/// The limits on buffered data. Streamed bodies have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BufferLimits {
    /// The maximum size of one buffered request or response body.
    pub max_body_bytes: usize,
    /// The maximum size of the buffers of all requests together.
    pub max_buffer_bytes: usize,
    /// The maximum size of all caches together. Each also has a limit of its own.
    pub max_cache_bytes: usize,
}

impl BufferLimits {
    /// The limits that apply unless the process installs others.
    pub const DEFAULT: Self = Self {
        max_body_bytes: 64 << 20,
        max_buffer_bytes: 512 << 20,
        max_cache_bytes: usize::MAX,
    };

    /// Applies these limits to every gateway of this process.
    pub fn install(self) {
        BUDGET.max_body_bytes.store(self.max_body_bytes, Relaxed);
        BUDGET.max_bytes.store(self.max_buffer_bytes, Relaxed);
        CACHE_BUDGET.set_max_bytes(self.max_cache_bytes);
    }
}

/// The bytes that are counted against `max_buffer_bytes` at the moment.
pub fn buffered_bytes() -> usize {
    BUDGET.used_bytes.load(Relaxed)
}

pub(crate) fn max_buffer_bytes() -> usize {
    BUDGET.max_bytes.load(Relaxed)
}

/// The name and value of a size limit that a single message exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExceededLimit {
    pub(crate) setting: &'static str,
    pub(crate) bytes: usize,
}

impl fmt::Display for ExceededLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the gateway's {} is {}", self.setting, self.bytes)
    }
}

/// The reason why data cannot be buffered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemoryBudgetError {
    /// The data exceeds a limit on its own, so a retry would fail as well.
    #[error("it is too large to process: {0}")]
    TooLarge(ExceededLimit),
    #[error("other requests use all of the gateway's max_buffer_bytes; retry later")]
    Exhausted,
}

#[derive(Debug)]
pub(crate) struct MemoryBudget {
    max_body_bytes: AtomicUsize,
    max_bytes: AtomicUsize,
    used_bytes: AtomicUsize,
}

impl MemoryBudget {
    pub const fn new(limits: BufferLimits) -> Self {
        Self {
            max_body_bytes: AtomicUsize::new(limits.max_body_bytes),
            max_bytes: AtomicUsize::new(limits.max_buffer_bytes),
            used_bytes: AtomicUsize::new(0),
        }
    }

    pub fn reservation(&'static self) -> MemoryReservation {
        MemoryReservation {
            budget: self,
            bytes: 0,
            holder: None,
        }
    }
}

/// A part of the budget, which is returned on drop.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    budget: &'static MemoryBudget,
    bytes: usize,
    /// Set by the first counted growth within an admitted request.
    holder: Option<Arc<Holder>>,
}

impl Default for MemoryReservation {
    fn default() -> Self {
        BUDGET.reservation()
    }
}

impl MemoryReservation {
    pub fn try_new(bytes: usize) -> Result<Self, MemoryBudgetError> {
        let mut reservation = Self::default();
        reservation.grow_to(bytes)?;
        Ok(reservation)
    }

    /// Reserves memory that is allocated already, even beyond the limit. Later requests are rejected until it is freed.
    pub fn for_existing(bytes: usize) -> Self {
        let mut reservation = Self::default();
        if bytes > UNCOUNTED_BYTES {
            reservation.charge_holder(bytes);
            BUDGET.used_bytes.fetch_add(bytes, Relaxed);
        }
        reservation
    }

    /// Returns the maximum size of a body, or an error if `bytes` exceeds it.
    pub fn check_body_size(&self, bytes: usize) -> Result<usize, MemoryBudgetError> {
        let body = check_limit(bytes, "max_body_bytes", &self.budget.max_body_bytes)?;
        let total = check_limit(bytes, "max_buffer_bytes", &self.budget.max_bytes)?;
        Ok(body.min(total))
    }

    /// Whether optional work, such as gzip or a copy for a cache or a shadow backend, may use `bytes` more. Such work must leave
    /// half of the budget to requests that have to buffer.
    pub fn has_spare_room(&self, bytes: usize) -> bool {
        let used = self.budget.used_bytes.load(Relaxed).saturating_add(bytes);
        used < self.budget.max_bytes.load(Relaxed) / 2
    }

    pub fn grow_to(&mut self, bytes: usize) -> Result<(), MemoryBudgetError> {
        if bytes <= self.bytes.max(UNCOUNTED_BYTES) {
            return Ok(());
        }
        let max_bytes = check_limit(bytes, "max_buffer_bytes", &self.budget.max_bytes)?;
        self.grow_within(bytes, max_bytes)
    }

    /// Like [`MemoryReservation::grow_to`], for a computation whose need is not known in advance. It may take three quarters of
    /// the budget, because its input counts too. A large one leaves a sixteenth free, so that small requests are still served.
    ///
    /// A failure releases the reservation at once, so that of two computations that compete for the budget, one completes.
    pub fn grow_gradually_to(&mut self, bytes: usize) -> Result<(), MemoryBudgetError> {
        if bytes <= self.bytes.max(UNCOUNTED_BYTES) {
            return Ok(());
        }
        let max_bytes = self.budget.max_bytes.load(Relaxed);
        let headroom = max_bytes / 16;
        let result = if bytes > max_bytes / 4 * 3 {
            Err(MemoryBudgetError::TooLarge(ExceededLimit {
                setting: "max_buffer_bytes",
                bytes: max_bytes,
            }))
        } else if bytes > headroom {
            self.grow_within(bytes, max_bytes - headroom)
        } else {
            self.grow_within(bytes, max_bytes)
        };
        result.inspect_err(|_| *self = self.budget.reservation())
    }

    fn grow_within(&mut self, bytes: usize, max_bytes: usize) -> Result<(), MemoryBudgetError> {
        let added = bytes - self.bytes;
        let add = |used: usize| used.checked_add(added).filter(|sum| *sum <= max_bytes);
        let updated = self.budget.used_bytes.try_update(Relaxed, Relaxed, add);
        updated.map_err(|_| MemoryBudgetError::Exhausted)?;
        self.charge_holder(added);
        Ok(())
    }

    fn charge_holder(&mut self, added: usize) {
        if self.bytes == 0 {
            self.holder = Holder::current();
        }
        self.bytes += added;
        for holdings in self.holder.iter().flat_map(|holder| holder.levels()) {
            holdings.buffered_bytes.fetch_add(added, Relaxed);
        }
    }

    /// Like [`MemoryReservation::attach`], for data that several responses share.
    pub fn attach_shared(self: Arc<Self>, data: Bytes) -> Bytes {
        Bytes::from_owner(CountedBytes {
            data,
            _reservation: self,
        })
    }

    /// Keeps the reservation until the last slice of `data` is dropped.
    pub fn attach(self, data: Bytes) -> Bytes {
        if self.bytes == 0 {
            return data;
        }
        Bytes::from_owner(CountedBytes {
            data,
            _reservation: self,
        })
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.budget.used_bytes.fetch_sub(self.bytes, Relaxed);
            for holdings in self.holder.iter().flat_map(|holder| holder.levels()) {
                holdings.buffered_bytes.fetch_sub(self.bytes, Relaxed);
            }
        }
    }
}

/// Counts data that exists already, until it is dropped. See [`MemoryReservation::for_existing`].
pub(crate) fn count(data: Bytes) -> Bytes {
    MemoryReservation::for_existing(data.len()).attach(data)
}

fn check_limit(
    bytes: usize,
    setting: &'static str,
    limit: &AtomicUsize,
) -> Result<usize, MemoryBudgetError> {
    let limit = limit.load(Relaxed);
    if bytes <= limit {
        return Ok(limit);
    }
    Err(MemoryBudgetError::TooLarge(ExceededLimit {
        setting,
        bytes: limit,
    }))
}

struct CountedBytes<R> {
    data: Bytes,
    _reservation: R,
}

impl<R> AsRef<[u8]> for CountedBytes<R> {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_available_again_once_the_last_slice_of_its_data_is_dropped() {
        static BUDGET: MemoryBudget = MemoryBudget::new(BufferLimits {
            max_body_bytes: 100_000,
            max_buffer_bytes: 100_000,
            ..BufferLimits::DEFAULT
        });
        let (mut first, mut second) = (BUDGET.reservation(), BUDGET.reservation());
        assert!(second.has_spare_room(0));
        assert_eq!(first.grow_to(50_000), Ok(()));
        assert!(!second.has_spare_room(0));
        assert_eq!(first.grow_to(100_000), Ok(()));
        assert_eq!(second.grow_to(UNCOUNTED_BYTES), Ok(()));
        let slice = first.attach("data".into()).slice(1..);
        assert_eq!(second.grow_to(20_000), Err(MemoryBudgetError::Exhausted));
        drop(slice);
        assert_eq!(second.grow_to(100_000), Ok(()));
        let error = second.grow_to(100_001).expect_err("it never fits");
        assert!(error.to_string().ends_with("max_buffer_bytes is 100000"));
    }

    #[test]
    fn gradual_growth_leaves_room_for_small_requests_and_for_one_competitor() {
        static BUDGET: MemoryBudget = MemoryBudget::new(BufferLimits {
            max_body_bytes: 0,
            max_buffer_bytes: 1_600_000,
            ..BufferLimits::DEFAULT
        });
        let [mut first, mut second, mut small] = [(); 3].map(|()| BUDGET.reservation());
        assert_eq!(first.grow_gradually_to(750_000), Ok(()));
        assert_eq!(second.grow_gradually_to(750_000), Ok(()));
        assert_eq!(
            first.grow_gradually_to(750_001),
            Err(MemoryBudgetError::Exhausted)
        );
        assert_eq!(second.grow_gradually_to(1_200_000), Ok(()));
        assert_eq!(first.grow_gradually_to(300_000), Ok(()));
        assert_eq!(small.grow_gradually_to(100_000), Ok(()));
        let result = second.grow_gradually_to(1_200_001);
        assert!(matches!(result, Err(MemoryBudgetError::TooLarge(_))));
    }
}
