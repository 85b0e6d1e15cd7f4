//! Suggests the name that a user probably meant, for "did you mean" hints.

/// Returns the known name that is closest to `typed`, if the difference is small enough to be a typo.
pub fn nearest<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let normalize = |name: &str| name.to_lowercase().replace('-', "_");
    let typed = normalize(typed);
    let distance = |name: &str| strsim::damerau_levenshtein(&typed, &normalize(name));
    let best = known.into_iter().min_by_key(|name| distance(name))?;
    let max_distance = typed.chars().count().max(3) / 3;
    (distance(best) <= max_distance).then_some(best)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_gets_a_suggestion_and_an_unrelated_name_does_not() {
        let known = ["seed", "data_dir", "listen", "api_listen", "gossip_listen"];
        let table = [
            ("sed", Some("seed")),
            ("seeds", Some("seed")),
            ("esed", Some("seed")),
            ("data-dir", Some("data_dir")),
            ("DataDir", Some("data_dir")),
            ("listne", Some("listen")),
            ("api_lisen", Some("api_listen")),
            ("replicas", None),
            ("", None),
        ];
        for (typed, expected) in table {
            assert_eq!(nearest(typed, known), expected, "{typed}");
        }
    }
}
