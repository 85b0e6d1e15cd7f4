//! Teams that share a fleet. A team owns the endpoints under its path prefixes, so versions need no
//! marks, and a new team adopts what the fleet already serves.

mod command;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{EndpointPattern, FleetName};

pub use command::{TeamCommand, TeamRollback, TeamSubmission};

pub const MAX_TEAMS_PER_FLEET: usize = 500;

/// The grant of a team in one fleet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Team {
    /// Literal paths without a trailing slash. No two teams' prefixes overlap.
    pub prefixes: BTreeSet<String>,
    /// Each is a name or `*.` and a domain, with an optional port.
    pub hosts: BTreeSet<String>,
    pub secrets: BTreeSet<String>,
    /// The namespaces that each endpoint must have, with the JSON of the options that are fixed.
    pub required: BTreeMap<String, String>,
    /// The endpoints to which `required` does not apply.
    pub exempt: Vec<EndpointPattern>,
    /// The namespaces that the team may use besides those that are open to every team.
    pub namespaces: BTreeSet<String>,
}

impl Team {
    pub fn owns(&self, path: &str) -> bool {
        self.prefixes.iter().any(|prefix| is_under(path, prefix))
    }

    /// Whether every endpoint that the pattern can match is the team's.
    pub fn owns_pattern(&self, pattern: &EndpointPattern) -> bool {
        let Some(start) = pattern.path.strip_suffix('*') else {
            return self.owns(&pattern.path);
        };
        // `/orders*` also matches `/orders-admin`.
        start
            .rsplit_once('/')
            .is_some_and(|(parent, _)| self.owns(parent))
    }

    /// The patterns that together match exactly the team's endpoints.
    pub fn patterns(&self) -> impl Iterator<Item = EndpointPattern> {
        let paths = self.prefixes.iter();
        let paths = paths.flat_map(|prefix| [prefix.clone(), format!("{prefix}/*")]);
        paths.map(|path| EndpointPattern { method: None, path })
    }

    /// Whether the team may send requests to this port of a host, whose name is in lower case.
    pub fn may_reach(&self, name: &str, port: u16) -> bool {
        let with_port = format!("{name}:{port}");
        self.hosts.iter().any(|host| {
            [name, &with_port]
                .into_iter()
                .any(|target| match host.strip_prefix('*') {
                    Some(domain) => target.ends_with(domain),
                    None => target == host,
                })
        })
    }

    /// Like [`Self::may_reach`], for a backend's host as the statistics have it.
    pub fn may_reach_url(&self, url: &str) -> bool {
        let url = url.to_ascii_lowercase();
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", &url));
        let authority = rest.split('/').next().unwrap_or_default();
        if let Some((name, port)) = authority.rsplit_once(':')
            && let Ok(port) = port.parse()
        {
            return self.may_reach(name, port);
        }
        let is_tls = matches!(scheme, "https" | "wss");
        self.may_reach(authority, if is_tls { 443 } else { 80 })
    }

    /// A prefix of this team that is equal to one of `other`, or above or below it. Case is ignored,
    /// because a router can redirect between spellings.
    pub(crate) fn overlap_with(&self, other: &Self) -> Option<&String> {
        self.prefixes.iter().find(|own| {
            let own = own.to_ascii_lowercase();
            other.prefixes.iter().any(|foreign| {
                let foreign = foreign.to_ascii_lowercase();
                is_under(&own, &foreign) || is_under(&foreign, &own)
            })
        })
    }
}

/// Whether `prefix` is the path, or some whole segments at its start.
pub fn is_under(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The teams for which a token acts, each with its fleets. No fleets means all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TeamMemberships(BTreeMap<String, BTreeSet<FleetName>>);

impl TeamMemberships {
    pub fn add(&mut self, team: &str, fleets: BTreeSet<FleetName>) {
        match self.0.get_mut(team) {
            Some(known) if known.is_empty() || fleets.is_empty() => known.clear(),
            Some(known) => known.extend(fleets),
            None => drop(self.0.insert(team.into(), fleets)),
        }
    }

    /// A token without teams is not restricted to any.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &BTreeSet<FleetName>)> {
        self.0.iter()
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn orders() -> Team {
        Team {
            prefixes: ["/orders".into()].into(),
            hosts: ["orders:8080".into(), "*.orders.svc".into()].into(),
            ..Team::default()
        }
    }

    #[test]
    fn a_prefix_covers_whole_segments() {
        for (pattern, is_owned) in [
            ("/orders", true),
            ("GET /orders/{id}", true),
            ("/orders/*", true),
            ("/orders/v*", true),
            ("/orders*", false),
            ("/orders-admin", false),
            ("/Orders", false),
            ("/*", false),
        ] {
            let parsed = pattern.parse().expect("a pattern");
            assert_eq!(orders().owns_pattern(&parsed), is_owned, "{pattern}");
        }
    }

    #[test]
    fn a_host_without_a_port_grants_every_port() {
        for (name, port, may_reach) in [
            ("orders", 8080, true),
            ("orders", 80, false),
            ("api.orders.svc", 9, true),
            ("orders.svc", 80, false),
            ("myorders.svc", 80, false),
        ] {
            assert_eq!(orders().may_reach(name, port), may_reach, "{name}:{port}");
            let url = format!("http://{name}:{port}");
            assert_eq!(orders().may_reach_url(&url), may_reach, "{url}");
        }
    }
}
