//! A deliberate bug that the fault tester must find. It is compiled only with the feature `planted-bugs`, and enabled by
//! `KRAKEND_PLANTED_BUG`.

use krakend_domain::Millis;

/// Returns the lease's duration, doubled if the planted bug is enabled.
pub fn believed_ms(duration_ms: Millis) -> Millis {
    match std::env::var("KRAKEND_PLANTED_BUG").as_deref() {
        Ok("licensed-too-long") => 2 * duration_ms,
        _ => duration_ms,
    }
}
