//! What somebody may have meant.

/// The known name nearest to what was written, when it is near enough to be meant.
pub fn did_you_mean<'k>(written: &str, known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    // Longer words than any key cannot be near: bounds the work on hostile keys.
    let written: String = written.to_lowercase().chars().take(96).collect();
    // Long names differ in their last few letters: these must not count as slips.
    let near = |name: &str| 1 + (name.len() / 5).min(2);
    let length = written.chars().count();
    known
        .filter(|name| name.len().abs_diff(length) <= near(name))
        .map(|name| (strsim::levenshtein(&written, name), name))
        .filter(|(distance, name)| *distance <= near(name))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::levels::ENDPOINT;

    #[test]
    fn a_slip_of_the_finger_is_recognised_and_a_stranger_is_not() {
        let keys = || ENDPOINT.names();
        assert_eq!(did_you_mean("time_out", keys()), Some("timeout"));
        assert_eq!(did_you_mean("Backend", keys()), Some("backend"));
        assert_eq!(did_you_mean("backends", keys()), Some("backend"));
        assert_eq!(did_you_mean("colour", keys()), None);
    }
}
