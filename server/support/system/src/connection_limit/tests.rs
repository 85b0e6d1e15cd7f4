//! Tests of the connection limiter's idle timeout and eviction order.

use std::io::ErrorKind;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::*;

const IDLE_TIMEOUT: Duration = Duration::from_millis(50);

fn connection(limiter: &ConnectionLimiter) -> (LimitedStream<DuplexStream>, DuplexStream) {
    let (server, client) = duplex(64);
    (LimitedStream::new(server, limiter.admit()), client)
}

#[tokio::test]
async fn a_silent_connection_ends_and_one_that_is_being_answered_does_not() {
    let limiter = ConnectionLimiter::new(9, IDLE_TIMEOUT);
    let (mut server, _client) = connection(&limiter);
    let request = server.slot().begin_request();
    let mut byte = [0];
    let silent = tokio::time::timeout(10 * IDLE_TIMEOUT, server.read(&mut byte)).await;
    assert!(silent.is_err(), "an event stream stays");
    drop(request);
    let idle_since = Instant::now();
    let error = server
        .read(&mut byte)
        .await
        .expect_err("it rests for too long");
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    assert!(idle_since.elapsed() >= IDLE_TIMEOUT);
}

/// Bytes that trickle in without completing a request do not reset the idle timeout.
#[tokio::test]
async fn a_client_that_sends_its_headers_too_slowly_is_disconnected() {
    let limiter = ConnectionLimiter::new(9, IDLE_TIMEOUT);
    let (mut server, mut client) = connection(&limiter);
    let sending = async {
        while client.write_all(b"x").await.is_ok() {
            tokio::time::sleep(IDLE_TIMEOUT / 10).await;
        }
    };
    let reading = async {
        let mut byte = [0];
        while server.read(&mut byte).await.is_ok() {}
        drop(server);
    };
    tokio::join!(sending, reading);
}

#[tokio::test]
async fn the_longest_idle_connection_is_evicted_and_an_authenticated_one_never_is() {
    let limiter = ConnectionLimiter::new(3, IDLE_TIMEOUT);
    let [authenticated, active, silent, newer] = [(); 4].map(|()| {
        let slot = limiter.admit();
        if limiter.0.queue.lock().last_sequence == 1 {
            slot.exempt_from_limit();
        }
        slot
    });
    drop(active.begin_request());
    let _newest = limiter.admit();
    let is_evicted = |slot: &Arc<ConnectionSlot>| slot.eviction.is_cancelled();
    assert!(is_evicted(&silent));
    assert!(!is_evicted(&active) && !is_evicted(&newer) && !is_evicted(&authenticated));
    for _ in 0..9 {
        let _ = limiter.admit();
    }
    assert!(!is_evicted(&active), "who has left needs no place");
    assert!(limiter.0.queue.lock().connections.len() <= 3);
}
