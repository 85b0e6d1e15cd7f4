//! The filters of the requests page, and the texts of its rows.

use krakend_api::{BackendCall, GatewayRejection, Incident, RequestSample, SkippedNode};

use super::format;
use super::route::{self, PageLocation};

/// The URL parameters that select the part of the traffic, which the page and both API searches share.
pub const SCOPE_KEYS: [&str; 5] = ["endpoint", "host", "node", "from", "to"];

/// The values for [`SCOPE_KEYS`]. An empty one is no filter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestScope([String; 5]);

impl RequestScope {
    #[must_use]
    pub fn from_location(location: &PageLocation) -> Self {
        Self(SCOPE_KEYS.map(|key| location.get(key).unwrap_or_default().to_owned()))
    }

    /// The scope of the traffic page at this location. `from` is the start of its range, unless the URL has a custom one.
    #[must_use]
    pub fn from_traffic_page(location: &PageLocation, from: &str) -> Self {
        let param = |key| location.get(key).unwrap_or_default();
        Self(SCOPE_KEYS.map(|key| match key {
            "host" => backend_host(param("backend")).to_owned(),
            "from" if param("from").is_empty() => from.to_owned(),
            _ => param(key).to_owned(),
        }))
    }

    /// The traffic that an incident is about. `None` for an incident about something else.
    #[must_use]
    pub fn from_incident(incident: &Incident) -> Option<Self> {
        let parameters = incident.request_filter.as_ref()?.parameters();
        Some(Self(SCOPE_KEYS.map(|key| {
            let value = parameters.iter().find(|it| it.0 == key).and_then(|it| it.1);
            value.unwrap_or_default().to_owned()
        })))
    }

    /// The filters that are set.
    pub fn filters(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = SCOPE_KEYS
            .into_iter()
            .zip(self.0.iter().map(String::as_str));
        all.filter(|it| !it.1.is_empty())
    }

    /// Builds the URL of the page or of a search, with further parameters.
    #[must_use]
    pub fn url(&self, path: &str, others: &[(&str, &str)]) -> String {
        let mut query = others.to_vec();
        for filter in self.filters() {
            query.push(filter);
        }
        route::build_url(path, &query)
    }
}

/// The traffic page names a backend by its host and URL pattern, concatenated.
fn backend_host(backend: &str) -> &str {
    let authority = backend.find("://").map_or(0, |index| index + "://".len());
    let path = backend[authority..].find('/');
    &backend[..path.map_or(backend.len(), |index| authority + index)]
}

#[must_use]
pub fn status_text(request: &RequestSample) -> String {
    match request.status {
        status if request.incomplete => format!("{status} partial"),
        status => status.to_string(),
    }
}

/// Why the request is listed, in a few words.
#[must_use]
pub fn cause_text(request: &RequestSample) -> String {
    if let Some(rejection) = &request.rejection {
        return rejection_text(rejection);
    }
    match (request.backends.first(), request.status) {
        (Some(call), _) => call_text(call),
        (None, 401) => "unauthorised".to_owned(),
        (None, 403) => "forbidden".to_owned(),
        (None, 404) => "not found".to_owned(),
        (None, 429) => "too many requests".to_owned(),
        (None, 499) => "the client left".to_owned(),
        (None, _) if request.slow => "slow".to_owned(),
        (None, _) => String::new(),
    }
}

#[must_use]
pub fn rejection_text(rejection: &GatewayRejection) -> String {
    format!("Gateway: {}", rejection.title)
}

#[must_use]
pub fn call_text(call: &BackendCall) -> String {
    match call.backend_name() {
        name if name.is_empty() => format!("A backend: {}", call.title),
        name => format!("{name}: {}", call.title),
    }
}

/// Says which nodes a result lacks. `None` if it is complete.
#[must_use]
pub fn skipped_text(nodes: &[SkippedNode]) -> Option<String> {
    let first = nodes.first()?;
    Some(format!(
        "{} not searched. {}: {}.",
        format::count(nodes.len() as u64, "node"),
        first.node_name,
        first.reason
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scope_in_a_page_url_becomes_the_filters_of_a_search() {
        let scope = RequestScope::from_location(&PageLocation::parse(
            "/requests?q=x&host=h&endpoint=%2Fa%26b&to=",
        ));
        let url = PageLocation::parse(&scope.url("/v1/failures", &[("fleet", "f")]));
        let pairs: Vec<_> = url
            .query
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
            .collect();
        assert_eq!(pairs, [("fleet", "f"), ("endpoint", "/a&b"), ("host", "h")]);
    }

    #[test]
    fn the_backend_and_the_range_of_the_traffic_page_carry_over() {
        let location = PageLocation::parse("/traffic?backend=http%3A%2F%2Fa%3A1%2Fb%2Fc&order=p99");
        let scope = RequestScope::from_traffic_page(&location, "noon");
        let filters = Vec::from_iter(scope.filters());
        assert_eq!(filters, [("host", "http://a:1"), ("from", "noon")]);
    }
}
