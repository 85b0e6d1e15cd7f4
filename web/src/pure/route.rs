//! Parses URLs into routes, and builds URLs.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// A page of the dashboard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PageRoute {
    Overview,
    Nodes,
    /// The page of the node with this id.
    Node(String),
    Traffic,
    /// The versions page, with the selected version number. `None` selects the newest.
    Versions(Option<u64>),
    /// The list of the endpoints that serve.
    Catalog,
    /// The page of the endpoint in the query's `method` and `endpoint`.
    Endpoint,
    /// The draft as a list of endpoints and a form.
    EndpointForm,
    /// The draft as text.
    Editor,
    Drift,
    Changes,
    /// The review of the change with this id.
    Review(String),
    Teams,
    /// The incidents page, with the id of the selected incident.
    Incidents(Option<u64>),
    Timeline,
    Requests,
    Objectives,
    Silences,
    ApiKeys,
    /// The page of the API key with this name.
    ApiKey(String),
    Revocations,
    RateLimits,
    Notifications,
    Fleets,
    /// Owners against fleets.
    Promotion,
    Managers,
    Licence,
    Events,
    Tokens,
    /// Confirms the command line's login that has this key.
    ConfirmLogin(String),
    /// The URL matches no page.
    Unknown,
}

/// The sidebar entry that a page belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NavSection {
    Overview,
    Nodes,
    Endpoints,
    Traffic,
    Configuration,
    Incidents,
    Access,
    Fleets,
    Managers,
    Licence,
    Events,
    Notifications,
    Tokens,
}

impl NavSection {
    /// All sections, in sidebar order.
    pub const ALL: [Self; 13] = [
        Self::Overview,
        Self::Nodes,
        Self::Endpoints,
        Self::Traffic,
        Self::Configuration,
        Self::Incidents,
        Self::Access,
        Self::Fleets,
        Self::Managers,
        Self::Licence,
        Self::Events,
        Self::Notifications,
        Self::Tokens,
    ];

    /// Whether its pages show the selected fleet, as opposed to the control plane.
    #[must_use]
    pub fn is_for_fleet(self) -> bool {
        matches!(
            self,
            Self::Overview
                | Self::Nodes
                | Self::Endpoints
                | Self::Traffic
                | Self::Configuration
                | Self::Incidents
                | Self::Access
        )
    }

    /// Returns the path of the section's main page.
    #[must_use]
    pub fn path(self) -> &'static str {
        match self {
            Self::Overview => "/",
            Self::Nodes => "/nodes",
            Self::Endpoints => "/endpoints",
            Self::Traffic => "/traffic",
            Self::Configuration => "/configuration",
            Self::Fleets => "/fleets",
            Self::Managers => "/managers",
            Self::Licence => "/licence",
            Self::Events => "/events",
            Self::Incidents => "/incidents",
            Self::Access => "/access",
            Self::Notifications => "/notifications",
            Self::Tokens => "/tokens",
        }
    }

    /// Returns the section's label in the sidebar.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Overview => "Overview",
            Self::Nodes => "Nodes",
            Self::Endpoints => "Endpoints",
            Self::Traffic => "Traffic",
            Self::Configuration => "Configuration",
            Self::Fleets => "Fleets",
            Self::Managers => "Managers",
            Self::Licence => "Licence",
            Self::Events => "Events and audit",
            Self::Incidents => "Incidents",
            Self::Access => "Access",
            Self::Notifications => "Notifications",
            Self::Tokens => "Tokens",
        }
    }

    /// Returns the key that opens the section when it is pressed after `g`.
    #[must_use]
    pub fn shortcut_key(self) -> char {
        match self {
            Self::Overview => 'o',
            Self::Nodes => 'n',
            Self::Endpoints => 'p',
            Self::Traffic => 't',
            Self::Configuration => 'c',
            Self::Fleets => 's',
            Self::Managers => 'm',
            Self::Licence => 'l',
            Self::Events => 'e',
            Self::Incidents => 'i',
            Self::Access => 'a',
            Self::Notifications => 'f',
            Self::Tokens => 'k',
        }
    }
}

/// A parsed dashboard URL: the route and the query parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageLocation {
    pub page: PageRoute,
    pub query: Vec<(String, String)>,
}

impl PageLocation {
    /// Parses a URL such as `/nodes?state=down`.
    #[must_use]
    pub fn parse(url: &str) -> Self {
        let url = url.split('#').next().unwrap_or_default();
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let query = query
            .split('&')
            .filter(|pair| !pair.is_empty())
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
            .map(|(key, value)| (decode(key), decode(value)))
            .collect();
        Self {
            page: parse_path(path),
            query,
        }
    }

    /// Returns a query parameter. An empty value counts as absent.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        let found = self.query.iter().find(|(k, _)| k == key);
        found.map(|(_, v)| v.as_str()).filter(|v| !v.is_empty())
    }

    /// Returns the sidebar section that the page belongs to.
    #[must_use]
    pub fn section(&self) -> Option<NavSection> {
        Some(match self.page {
            PageRoute::Overview => NavSection::Overview,
            PageRoute::Nodes | PageRoute::Node(_) => NavSection::Nodes,
            PageRoute::Catalog | PageRoute::Endpoint => NavSection::Endpoints,
            PageRoute::Traffic => NavSection::Traffic,
            PageRoute::Versions(_)
            | PageRoute::EndpointForm
            | PageRoute::Editor
            | PageRoute::Drift
            | PageRoute::Changes
            | PageRoute::Review(_)
            | PageRoute::Teams => NavSection::Configuration,
            PageRoute::Incidents(_)
            | PageRoute::Timeline
            | PageRoute::Requests
            | PageRoute::Objectives
            | PageRoute::Silences => NavSection::Incidents,
            PageRoute::ApiKeys
            | PageRoute::ApiKey(_)
            | PageRoute::Revocations
            | PageRoute::RateLimits => NavSection::Access,
            PageRoute::Notifications => NavSection::Notifications,
            PageRoute::Fleets | PageRoute::Promotion => NavSection::Fleets,
            PageRoute::Managers => NavSection::Managers,
            PageRoute::Licence => NavSection::Licence,
            PageRoute::Events => NavSection::Events,
            PageRoute::Tokens | PageRoute::ConfirmLogin(_) => NavSection::Tokens,
            PageRoute::Unknown => return None,
        })
    }

    /// Returns the URL of the same page for another fleet. A node or version belongs to one fleet, so its page is replaced by the
    /// corresponding list.
    #[must_use]
    pub fn url_for_fleet(&self, path: &str, fleet: &str) -> String {
        let (path, query) = match (&self.page, self.section()) {
            (
                PageRoute::Node(_) | PageRoute::Versions(_) | PageRoute::Incidents(_),
                Some(section),
            ) => (section.path(), &[][..]),
            (PageRoute::Review(_), _) => ("/configuration/changes", &[][..]),
            _ => (path, &self.query[..]),
        };
        with_params(
            path,
            query,
            &[("fleet", fleet), ("node", ""), ("after", "")],
        )
    }
}

fn parse_path(path: &str) -> PageRoute {
    let parts: Vec<&str> = path.split('/').filter(|p| !p.is_empty()).collect();
    match parts.as_slice() {
        [] => PageRoute::Overview,
        ["nodes"] => PageRoute::Nodes,
        ["nodes", id] => PageRoute::Node(decode(id.strip_prefix("krakend_").unwrap_or(id))),
        ["endpoints"] => PageRoute::Catalog,
        ["endpoints", "details"] => PageRoute::Endpoint,
        ["traffic"] => PageRoute::Traffic,
        ["configuration"] => PageRoute::Versions(None),
        ["configuration", "endpoints"] => PageRoute::EndpointForm,
        ["configuration", "editor"] => PageRoute::Editor,
        ["configuration", "drift"] => PageRoute::Drift,
        ["configuration", "changes"] => PageRoute::Changes,
        ["configuration", "changes", id] => PageRoute::Review(decode(id)),
        ["configuration", "teams"] => PageRoute::Teams,
        ["configuration", number] => {
            let number = number.strip_prefix('v').unwrap_or(number);
            number
                .parse()
                .map_or(PageRoute::Unknown, |n| PageRoute::Versions(Some(n)))
        }
        ["incidents"] => PageRoute::Incidents(None),
        ["incidents", id] => id
            .parse()
            .map_or(PageRoute::Unknown, |id| PageRoute::Incidents(Some(id))),
        ["requests"] => PageRoute::Requests,
        ["objectives"] => PageRoute::Objectives,
        ["silences"] => PageRoute::Silences,
        ["timeline"] => PageRoute::Timeline,
        ["access"] => PageRoute::ApiKeys,
        ["access", "keys", name] => PageRoute::ApiKey(decode(name)),
        ["access", "revocations"] => PageRoute::Revocations,
        ["access", "limits"] => PageRoute::RateLimits,
        ["notifications"] => PageRoute::Notifications,
        ["fleets"] => PageRoute::Fleets,
        ["fleets", "promotion"] => PageRoute::Promotion,
        ["managers"] => PageRoute::Managers,
        ["licence"] => PageRoute::Licence,
        ["events"] => PageRoute::Events,
        ["tokens"] => PageRoute::Tokens,
        ["login", key] if key.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            PageRoute::ConfirmLogin((*key).to_owned())
        }
        _ => PageRoute::Unknown,
    }
}

/// Percent-encodes a query value. Paths and times stay readable.
#[must_use]
pub fn encode(text: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'~')
        .remove(b'/')
        .remove(b':');
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Encodes a name for use as one segment of a path.
#[must_use]
pub fn encode_segment(name: &str) -> String {
    encode(name).replace('/', "%2F")
}

fn decode(text: &str) -> String {
    percent_decode_str(&text.replace('+', " "))
        .decode_utf8_lossy()
        .into_owned()
}

/// Builds a URL such as `path?a=b`, and omits parameters with empty values.
#[must_use]
pub fn build_url(path: &str, query: &[(&str, &str)]) -> String {
    let pairs: Vec<String> = query
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(key, value)| format!("{key}={}", encode(value)))
        .collect();
    if pairs.is_empty() {
        path.to_owned()
    } else {
        format!("{path}?{}", pairs.join("&"))
    }
}

/// Adds `fleet` to the URL's query, so that a shared link shows the same fleet. A URL that already names a fleet is unchanged.
#[must_use]
pub fn with_fleet(url: &str, fleet: &str) -> String {
    if fleet.is_empty() || PageLocation::parse(url).get("fleet").is_some() {
        return url.to_owned();
    }
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}fleet={}", encode(fleet))
}

/// Like [`build_url`], with `params` overriding the same keys in `query`.
#[must_use]
pub fn with_params(path: &str, query: &[(String, String)], params: &[(&str, &str)]) -> String {
    let old = query
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()));
    let retained = old.filter(|(key, _)| params.iter().all(|(with_params, _)| with_params != key));
    let pairs: Vec<(&str, &str)> = retained.chain(params.iter().copied()).collect();
    build_url(path, &pairs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_sidebar_section_opens_its_own_page() {
        for section in NavSection::ALL {
            let location = PageLocation::parse(section.path());
            assert_eq!(location.section(), Some(section), "{}", section.path());
            assert!(!section.name().is_empty());
        }
        let mut letters: Vec<char> = NavSection::ALL.iter().map(|s| s.shortcut_key()).collect();
        letters.sort_unstable();
        letters.dedup();
        assert_eq!(letters.len(), NavSection::ALL.len());
    }

    #[test]
    fn deep_links_name_node_version_and_filter() {
        assert_eq!(
            PageLocation::parse("/nodes/krakend_3f20").page,
            PageRoute::Node("3f20".to_owned())
        );
        assert_eq!(
            PageLocation::parse("/configuration/42").page,
            PageRoute::Versions(Some(42))
        );
        assert_eq!(
            PageLocation::parse("/configuration/v7").page,
            PageRoute::Versions(Some(7))
        );
        assert_eq!(
            PageLocation::parse("/configuration/x").page,
            PageRoute::Unknown
        );
        assert_eq!(PageLocation::parse("/nowhere").page, PageRoute::Unknown);
        let location = PageLocation::parse("/nodes?state=down&q=gw%20par+3#x");
        assert_eq!(
            (location.get("state"), location.get("q")),
            (Some("down"), Some("gw par 3"))
        );
        assert_eq!(location.get("sort"), None);
    }

    #[test]
    fn what_is_encoded_is_read_back() {
        let text = "GET /a/{id}?x=1&y=%20ü";
        let location =
            PageLocation::parse(&build_url("/traffic", &[("endpoint", text), ("node", "")]));
        assert_eq!(location.get("endpoint"), Some(text));
        assert_eq!(location.query.len(), 1);
    }

    #[test]
    fn a_changed_part_leaves_the_others_and_an_empty_one_goes() {
        let query = PageLocation::parse("/traffic?node=a&from=1&to=2&order=p99").query;
        assert_eq!(
            with_params("/traffic", &query, &[("order", "errors")]),
            "/traffic?node=a&from=1&to=2&order=errors"
        );
        assert_eq!(
            with_params("/traffic", &query, &[("from", ""), ("to", "")]),
            "/traffic?node=a&order=p99"
        );
    }
    #[test]
    fn an_address_names_its_fleet_once() {
        assert_eq!(with_fleet("/nodes", ""), "/nodes");
        assert_eq!(with_fleet("/nodes", "edge"), "/nodes?fleet=edge");
        let named = with_fleet("/configuration/7?from=5", "edge");
        assert_eq!(named, "/configuration/7?from=5&fleet=edge");
        assert_eq!(with_fleet(&named, "default"), named);
    }

    #[test]
    fn another_fleet_has_the_same_page_but_not_the_same_nodes_and_versions() {
        for (url, expected) in [
            ("/", "/?fleet=edge"),
            ("/nodes/3f20?fleet=default", "/nodes?fleet=edge"),
            ("/configuration/7?from=5", "/configuration?fleet=edge"),
            ("/configuration/editor", "/configuration/editor?fleet=edge"),
            (
                "/traffic?node=3f20&order=p99&fleet=default",
                "/traffic?order=p99&fleet=edge",
            ),
        ] {
            let path = url.split('?').next().unwrap_or_default();
            assert_eq!(
                PageLocation::parse(url).url_for_fleet(path, "edge"),
                expected
            );
        }
    }
}
