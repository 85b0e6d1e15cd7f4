//! Names backends for statistics, samples and incidents, which more users may read than the configuration.
//!
//! The secrets that this process has filled in are replaced first. The heuristics may hide only a part of such a value, and its
//! rest does not match the registered secret.

/// The label of a backend's host.
pub fn host_label(host: &str) -> String {
    krakend_redact::without_secrets(&krakend_log::redact(host))
}

/// The label of a backend's `url_pattern`.
pub fn url_pattern_label(url_pattern: &str) -> String {
    krakend_redact::redact_url_pattern(&krakend_log::redact(url_pattern))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filled_in_secret_is_replaced_whole_even_if_only_a_part_looks_like_one() {
        let (key, query) = ("aB3dE5fG7hI9jK1lM2nO4pQ6/rest/=", "user=ada&sig=k9Qx7Lm2Pw");
        krakend_log::register_secret(key, "${secret:key}");
        krakend_log::register_secret(query, "${secret:query}");
        assert_eq!(
            url_pattern_label(&format!("/{key}/a?{query}")),
            "/${secret:key}/a?(hidden secret)"
        );
        assert_eq!(
            host_label(&format!("https://h/{key}")),
            "https://h/${secret:key}"
        );
    }
}
