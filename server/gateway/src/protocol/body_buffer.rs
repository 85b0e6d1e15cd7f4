//! Collects a body into one buffer that counts against the memory budget.
//!
//! Each chunk is copied, because a slice would keep its connection's whole read buffer alive.

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body;

use crate::base::memory_budget::{MemoryBudgetError, MemoryReservation, UNCOUNTED_BYTES};

/// The reason why a body could not be read into memory.
#[derive(Debug, thiserror::Error)]
pub enum ReadBodyError {
    #[error("the body cannot be buffered: {0}")]
    Budget(#[from] MemoryBudgetError),
    #[error("{0}")]
    Read(Box<dyn std::error::Error + Send + Sync>),
}

/// The part of a body that has arrived so far, with the memory reserved for it.
#[derive(Debug, Default)]
pub struct BodyBuffer {
    data: Vec<u8>,
    reservation: MemoryReservation,
    declared_bytes: Option<usize>,
}

impl BodyBuffer {
    /// Reserves no memory yet, because a client can declare a large length without sending any data.
    fn new(
        reservation: MemoryReservation,
        declared_bytes: Option<u64>,
    ) -> Result<Self, MemoryBudgetError> {
        let declared_bytes = declared_bytes.map(|it| usize::try_from(it).unwrap_or(usize::MAX));
        reservation.check_body_size(declared_bytes.unwrap_or(0))?;
        Ok(Self {
            data: Vec::new(),
            reservation,
            declared_bytes,
        })
    }

    pub fn as_slice(&self) -> &[u8] {
        &self.data
    }

    /// Whether the budget lets an optional copy of a body, such as for a cache, grow by `bytes`. See
    /// [`MemoryReservation::has_spare_room`].
    pub fn has_spare_room(&self, bytes: usize) -> bool {
        let needed = self.data.len() + bytes;
        needed <= self.data.capacity().max(UNCOUNTED_BYTES)
            || self.reservation.has_spare_room(needed)
    }

    pub fn push(&mut self, chunk: &[u8]) -> Result<(), MemoryBudgetError> {
        let needed = self.data.len() + chunk.len();
        if needed > self.data.capacity() {
            let max_bytes = self.reservation.check_body_size(needed)?;
            let max_bytes = self.declared_bytes.unwrap_or(max_bytes);
            let capacity = (2 * self.data.capacity()).min(max_bytes).max(needed);
            self.reservation.grow_to(capacity)?;
            self.data.reserve_exact(capacity - self.data.len());
        }
        self.data.extend_from_slice(chunk);
        Ok(())
    }

    async fn fill_from<B>(mut self, mut body: B) -> Result<Bytes, ReadBodyError>
    where
        B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Unpin,
    {
        loop {
            let data = match body.frame().await {
                None => return Ok(self.reservation.attach(self.data.into())),
                Some(Err(error)) => return Err(ReadBodyError::Read(error.into())),
                Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
            };
            if self.data.is_empty() && data.len() <= UNCOUNTED_BYTES && body.is_end_stream() {
                return Ok(data);
            }
            self.push(&data)?;
            // Yield to other tasks now and then: one read can contain ten thousand chunks, and one compressed chunk can expand to
            // megabytes.
            tokio::task::consume_budget().await;
        }
    }
}

pub async fn read_body<B>(body: B) -> Result<Bytes, ReadBodyError>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Unpin,
{
    let buffer = BodyBuffer::new(MemoryReservation::default(), body.size_hint().exact())?;
    buffer.fill_from(body).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::memory_budget::{BufferLimits, MemoryBudget};

    static BUDGET: MemoryBudget = MemoryBudget::new(BufferLimits {
        max_body_bytes: 100_000,
        max_buffer_bytes: 150_000,
        ..BufferLimits::DEFAULT
    });

    #[test]
    fn tiny_pieces_cost_no_more_than_their_body_and_share_one_budget() {
        let buffer = |declared| BodyBuffer::new(BUDGET.reservation(), declared);
        let too_large = buffer(Some(100_001)).map(drop);
        assert!(matches!(too_large, Err(MemoryBudgetError::TooLarge(_))));

        let mut first = buffer(None).expect("empty");
        (0..100_000).for_each(|_| first.push(b"x").expect("it fits"));
        assert_eq!(first.data.capacity(), 100_000);
        assert!(matches!(
            first.push(b"x"),
            Err(MemoryBudgetError::TooLarge(_))
        ));

        let mut second = buffer(Some(100_000)).expect("nothing is reserved yet");
        assert_eq!(second.push(&[0; 50_000]), Ok(()));
        assert_eq!(second.push(b"x"), Err(MemoryBudgetError::Exhausted));
        drop(first);
        assert_eq!(second.push(b"x"), Ok(()));
    }
}
