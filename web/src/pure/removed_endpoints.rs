//! Reports the recent traffic of the endpoints that a new configuration removes.

use krakend_api::{ChangeKind, ConfigurationChange};

use super::format;
use super::sort::SortExt;

/// The maximum number of endpoints that the warning names. The others are only counted.
const MAX_LISTED_ENDPOINTS: usize = 5;

/// Builds the warning for the publish confirmation: the number of removed endpoints, and the busiest ones with their requests in
/// the last day, if known. Returns `None` if no endpoint is removed.
#[must_use]
pub fn warning(changes: &[ConfigurationChange]) -> Option<(String, String)> {
    let is_removal = |change: &&ConfigurationChange| {
        change.kind == ChangeKind::Removed && change.endpoint.is_some()
    };
    let mut removed = Vec::from_iter(changes.iter().filter(is_removal));
    removed.order_by(|left, right| right.requests.cmp(&left.requests));
    let since = match removed.first()?.requests {
        Some(_) => " in the last 24 h",
        None => "",
    };
    let listed = removed.iter().take(MAX_LISTED_ENDPOINTS).map(|change| {
        let name = change.subject.trim_start_matches("endpoint ");
        match change.requests {
            Some(requests) => format!("{name} ({})", format::count(requests, "request")),
            None => name.to_owned(),
        }
    });
    let mut text = Vec::from_iter(listed).join(", ");
    if removed.len() > MAX_LISTED_ENDPOINTS {
        text += &format!(" and {} more", removed.len() - MAX_LISTED_ENDPOINTS);
    }
    let count = format::count(removed.len() as u64, "endpoint");
    Some((format!("Removes {count}:"), format!("{text}{since}.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn removed(path: &str, requests: Option<u64>) -> ConfigurationChange {
        ConfigurationChange {
            kind: ChangeKind::Removed,
            subject: format!("endpoint GET {path}"),
            method: Some("GET".to_owned()),
            endpoint: Some(path.to_owned()),
            details: Vec::new(),
            protection: None,
            requests,
            callers: None,
        }
    }

    #[test]
    fn the_warning_names_the_busiest_removed_endpoints() {
        let changes = [removed("/old", Some(0)), removed("/orders", Some(1_234))];
        let (bold, rest) = warning(&changes).expect("a warning");
        assert_eq!(bold, "Removes 2 endpoints:");
        assert_eq!(
            rest,
            "GET /orders (1,234 requests), GET /old (no requests) in the last 24 h."
        );
        let (_, unknown) = warning(&[removed("/old", None)]).expect("a warning");
        assert_eq!(unknown, "GET /old.");
        assert_eq!(warning(&[]), None);
    }
}
