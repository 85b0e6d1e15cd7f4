//! Implements openraft's `AsyncRuntime` on top of [`super`], for tests.

use std::{future::Future, io, time::Duration};

use openraft::impls::TokioRuntime;
use openraft::{AsyncRuntime, OptionalSend};

use super::test_runtime::{self, JoinError, JoinHandle, Sleep, Timeout, TimeoutError};
use crate::simulation::{SeededRng, is_running, world};

/// Defines an instant type with the arithmetic that both this crate and openraft need.
macro_rules! instant {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub struct $name(pub std::time::Instant);

        impl std::ops::Add<std::time::Duration> for $name {
            type Output = Self;
            fn add(self, time: std::time::Duration) -> Self {
                Self(self.0 + time)
            }
        }

        impl std::ops::AddAssign<std::time::Duration> for $name {
            fn add_assign(&mut self, time: std::time::Duration) {
                self.0 += time;
            }
        }

        impl std::ops::Sub<std::time::Duration> for $name {
            type Output = Self;
            fn sub(self, time: std::time::Duration) -> Self {
                Self(self.0 - time)
            }
        }

        impl std::ops::SubAssign<std::time::Duration> for $name {
            fn sub_assign(&mut self, time: std::time::Duration) {
                self.0 -= time;
            }
        }

        impl std::ops::Sub for $name {
            type Output = std::time::Duration;
            fn sub(self, earlier: Self) -> std::time::Duration {
                self.0.saturating_duration_since(earlier.0)
            }
        }
    };
}
pub(super) use instant;

instant! {
    /// The instant type that openraft uses.
    RaftInstant
}

impl openraft::Instant for RaftInstant {
    fn now() -> Self {
        Self(test_runtime::Instant::now().0)
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }
}

/// The async runtime for openraft's tasks.
#[derive(Debug)]
pub(crate) struct Runtime;

impl AsyncRuntime for Runtime {
    type JoinError = JoinError;
    type JoinHandle<T: OptionalSend + 'static> = JoinHandle<T>;
    type Sleep = Sleep;
    type Instant = RaftInstant;
    type TimeoutError = TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = SeededRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        test_runtime::spawn(future)
    }

    fn sleep(duration: Duration) -> Sleep {
        test_runtime::sleep(duration)
    }

    fn sleep_until(deadline: RaftInstant) -> Sleep {
        test_runtime::sleep_until(test_runtime::Instant(deadline.0))
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Timeout<F> {
        test_runtime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: RaftInstant,
        future: F,
    ) -> Timeout<F> {
        test_runtime::timeout_at(test_runtime::Instant(deadline.0), future)
    }

    fn is_panic(error: &JoinError) -> bool {
        error.panicked
    }

    fn thread_rng() -> SeededRng {
        if is_running() {
            SeededRng::new(world().random(SeededRng::next))
        } else {
            SeededRng::new(uuid::Uuid::new_v4().as_u64_pair().0)
        }
    }

    fn new(_: usize) -> Self {
        Self
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        // Only openraft's own test suite calls this.
        TokioRuntime::new(2).block_on(future)
    }

    async fn spawn_blocking<F, T>(work: F) -> Result<T, io::Error>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        test_runtime::spawn_blocking(work)
            .await
            .map_err(io::Error::other)
    }
}
