//! Suggests corrections for misspelt names.

/// The known name with the smallest edit distance to `input`, if it is close enough for a typo.
pub fn did_you_mean<'k>(input: &str, known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    // Input longer than any key cannot match, so truncate it to bound the work on hostile keys.
    let input: String = input.to_lowercase().chars().take(96).collect();
    // Cap the distance: distinct long names may differ only in their last few letters, which must not count as a typo.
    let max_distance = |name: &str| 1 + (name.len() / 5).min(2);
    let length = input.chars().count();
    known
        .filter(|name| name.len().abs_diff(length) <= max_distance(name))
        .map(|name| (strsim::levenshtein(&input, name), name))
        .filter(|(distance, name)| *distance <= max_distance(name))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::schema::ENDPOINT;

    #[test]
    fn a_typo_gets_a_suggestion_and_an_unrelated_name_does_not() {
        let keys = || ENDPOINT.names();
        assert_eq!(did_you_mean("time_out", keys()), Some("timeout"));
        assert_eq!(did_you_mean("Backend", keys()), Some("backend"));
        assert_eq!(did_you_mean("backends", keys()), Some("backend"));
        assert_eq!(did_you_mean("colour", keys()), None);
    }
}
