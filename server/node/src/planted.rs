//! Deliberate bugs that the fault tester must find. They are compiled only with the feature `planted-bugs`, and enabled by
//! `KRAKEND_PLANTED_BUG`.

use krakend_domain::Millis;

/// Returns the lease's duration, doubled if the planted bug is enabled.
pub fn believed_ms(duration_ms: Millis) -> Millis {
    match std::env::var("KRAKEND_PLANTED_BUG").as_deref() {
        Ok("licensed-too-long") => 2 * duration_ms,
        _ => duration_ms,
    }
}

/// Whether changes of the access list are confirmed without being saved.
pub fn skips_saving_access() -> bool {
    std::env::var("KRAKEND_PLANTED_BUG").as_deref() == Ok("revocation-not-saved")
}
