//! Counts in texts.

/// Formats a count with its noun, such as `1 node` or `2 nodes`.
pub fn plural(count: impl std::fmt::Display, noun: &str) -> String {
    match count.to_string().as_str() {
        "1" => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}
