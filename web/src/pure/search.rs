//! The overview's search over versions, nodes, endpoints, backends and events.

use krakend_api::{Event, Node, VersionSummary};

use super::endpoints::ConfiguredEndpoint;
use super::nodes::NodeFilter;
use super::route::build_url;

/// Further matches of one kind are left to that kind's own page.
const MAX_RESULTS_PER_KIND: usize = 6;

/// The selected fleet's data.
pub struct SearchSources<'a> {
    pub fleet: &'a str,
    pub versions: &'a [VersionSummary],
    pub nodes: &'a [Node],
    pub endpoints: &'a [ConfiguredEndpoint],
    /// The recent events of all fleets, newest first.
    pub events: &'a [Event],
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchResult {
    pub kind: &'static str,
    pub title: String,
    pub url: String,
}

/// Returns the matches by kind, followed by links that search the whole event history and the request samples.
#[must_use]
pub fn search(sources: &SearchSources<'_>, text: &str) -> Vec<SearchResult> {
    let text = text.trim();
    let needle = text.to_lowercase();
    let result = |kind, title: &str, url| SearchResult {
        kind,
        title: title.to_owned(),
        url,
    };
    let is_match = |title: &str| title.to_lowercase().contains(&needle);
    let version = needle
        .strip_prefix('v')
        .and_then(|it| it.parse::<u64>().ok());
    let newest = sources.versions.iter().map(|version| version.number).max();
    let version = version.filter(|number| (1..=newest.unwrap_or(0)).contains(number));
    let mut results = Vec::from_iter(
        version.map(|it| result("Version", &needle, format!("/configuration/{it}"))),
    );
    let mut add = |kind, more_url: String, matches: Vec<(String, String)>| {
        let shown = matches.iter().take(MAX_RESULTS_PER_KIND);
        results.extend(shown.map(|(title, url)| result(kind, title, url.clone())));
        if matches.len() > MAX_RESULTS_PER_KIND && !more_url.is_empty() {
            results.push(result(
                kind,
                &format!("All {} matches", matches.len()),
                more_url,
            ));
        }
    };
    let list_url = |path| build_url(path, &[("q", text)]);
    let filter = NodeFilter {
        text: needle.clone(),
        ..NodeFilter::default()
    };
    let nodes = sources.nodes.iter().filter(|it| filter.matches(it));
    let nodes = nodes.map(|it| (it.name.clone(), format!("/nodes/{}", it.id)));
    add("Node", list_url("/nodes"), nodes.collect());
    let (mut endpoints, mut backends) = (Vec::new(), Vec::new());
    for endpoint in sources.endpoints {
        let route = format!("{} {}", endpoint.method, endpoint.path);
        let url = super::catalog::endpoint_url(&endpoint.method, &endpoint.path);
        let host = needle.split("://").last().unwrap_or_default();
        let mut addresses = endpoint.backend_addresses();
        if is_match(&route) {
            endpoints.push((route, url));
        } else if let Some(address) = addresses.find(|it| it.to_lowercase().contains(host)) {
            backends.push((format!("{address}, for {route}"), url));
        }
    }
    add("Endpoint", list_url("/endpoints") + "&team=", endpoints);
    add("Backend", list_url("/endpoints") + "&team=", backends);
    let versions = sources.versions.iter().filter(|it| is_match(&it.message));
    let versions = versions.map(|it| {
        (
            format!("v{}: {}", it.number, it.message),
            format!("/configuration/{}", it.number),
        )
    });
    add("Version", String::new(), versions.collect());
    let is_relevant = |it: &&Event| it.fleet.as_ref().is_none_or(|it| it == sources.fleet);
    let events = sources
        .events
        .iter()
        .filter(is_relevant)
        .filter(|it| is_match(&it.message));
    let events = events.map(|it| {
        (
            it.message.clone(),
            build_url("/events", &[("q", &it.message)]),
        )
    });
    add("Event", String::new(), events.collect());
    results.push(result(
        "Events",
        "Search the whole history",
        list_url("/events"),
    ));
    results.push(result(
        "Requests",
        "Search failed and slow requests",
        list_url("/requests"),
    ));
    results
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::pure::endpoints::from_document;

    fn titles(text: &str) -> Vec<String> {
        let endpoint = |path, host| json!({"endpoint": path, "backend": [{"host": [host], "url_pattern": "/x"}]});
        let document = json!({"endpoints": [endpoint("/orders", "http://a:1"), endpoint("/cart", "http://orders:2")]});
        let event = |fleet| {
            let event = json!({"index": 1, "position": 0, "time": "", "kind": "version_published", "fleet": fleet, "message": format!("Orders in {fleet}")});
            serde_json::from_value(event).expect("an event")
        };
        let sources = SearchSources {
            fleet: "edge",
            versions: &[],
            nodes: &[],
            endpoints: &from_document(&document),
            events: &[event("edge"), event("other")],
        };
        let mut results = search(&sources, text);
        results.truncate(results.len() - 2);
        results
            .iter()
            .map(|it| format!("{}: {}", it.kind, it.title))
            .collect()
    }

    #[test]
    fn a_word_finds_endpoints_backends_and_the_fleets_own_events() {
        let expected = [
            "Endpoint: GET /orders",
            "Backend: orders:2/x, for GET /cart",
            "Event: Orders in edge",
        ];
        assert_eq!(titles(" ORDERS "), expected);
        assert_eq!(titles("http://a:1"), ["Backend: a:1/x, for GET /orders"]);
        assert_eq!(titles("V12"), [""; 0], "the fleet has no version");
        assert_eq!(titles("users"), [""; 0]);
    }
}
