//! Says what a change does to a fleet's present clients: the inputs and protections that it takes away, and the hosts that it
//! calls for the first time.

use std::collections::{BTreeMap, BTreeSet};

use krakend_document::{EndpointKey, ProtectionLoss, is_same_value};
use krakend_domain::{
    ClusterState, CountedEndpoint, EndpointPattern, ExpectedFinding, FindingKind, FleetName,
    InputUsage, Millis, SeriesKind, TieredWindowKey, WindowTier,
};
use krakend_usage::{CORS_METHOD, CORS_PATH, InputKind, InputName, NameMatch};
use serde_json::Value;

use super::hosts::{KnownHostSets, host_sets};
use super::inputs::{CORS_KINDS, ENDPOINT_KINDS, InputChange, forwarded_claim_headers};
use super::key_access::{Roles, locked_out_keys, narrowed_roles};
use super::normalized::NormalizedDocument;
use super::protections::ComparedEndpoints;
use crate::admission::list_names;

/// Nodes report a known name every ten minutes, so a shorter age says nothing.
const MIN_SHOWN_AGE_MS: u64 = 20 * 60_000;
const MAX_NAMED_ENDPOINTS: usize = 5;

/// The fleet's counts, and how much of them a reader may see.
#[derive(Clone, Copy)]
pub struct FleetUsage<'a> {
    pub state: &'a ClusterState,
    pub fleet: &'a FleetName,
    pub now: Millis,
    /// Whether the reader may see request samples, and so the names that clients choose.
    pub shows_client_names: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConsequenceKind {
    LostProtection,
    LostAccess,
    LostInput,
    NewHost,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consequence {
    pub kind: ConsequenceKind,
    pub description: String,
    /// `None` if it only warns.
    pub declaration: Option<ExpectedFinding>,
}

impl ConsequenceKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::LostProtection => "lost-protection",
            Self::LostAccess => "lost-access",
            Self::LostInput => "lost-input",
            Self::NewHost => "new-host",
        }
    }
}

impl Consequence {
    /// The description, and the flag that declares it.
    pub fn with_flag(&self) -> String {
        let Some(declaration) = &self.declaration else {
            return self.description.clone();
        };
        let quoted = declaration.to_string().replace('\'', r"'\''");
        format!("{}: --expect '{quoted}'", self.description)
    }
}

/// An endpoint, CORS or the service, as a consequence names it.
struct Subject {
    name: String,
    pattern: Option<EndpointPattern>,
    /// Whether it takes over only some of another route's requests. The counts do not say which.
    is_partial: bool,
}

struct ConsequenceFinder<'a> {
    usage: FleetUsage<'a>,
    found: Vec<Consequence>,
}

/// The gravest come first.
pub fn consequences(
    old: &NormalizedDocument,
    new: &NormalizedDocument,
    usage: FleetUsage<'_>,
) -> Vec<Consequence> {
    let mut finder = ConsequenceFinder {
        usage,
        found: Vec::new(),
    };
    finder.compare_services(&old.root, &new.root);
    let team_of_path = |path: &str| usage.state.team_of_path(usage.fleet, path);
    let compared = ComparedEndpoints::of(old, new, team_of_path);
    for (from, to) in compared.pairs.iter().cloned() {
        let before = &old.endpoints[&from];
        let after = &new.endpoints[&to];
        if is_same_value(before, after) {
            continue;
        }
        // A declaration names the route that its author has touched, which a team owns.
        let falls_through = !new.endpoints.contains_key(&from) && old.endpoints.contains_key(&to);
        let mut subject = Subject::endpoint(
            compared.name(&from, &to),
            if falls_through { &from } else { &to },
        );
        subject.is_partial = from != to && new.endpoints.contains_key(&from);
        finder.add_protections(&subject, before, after);
        if from.1 == to.1 {
            finder.compare_endpoints(&subject, &from, before, after);
        }
        if let Some(roles) = narrowed_roles(before, after) {
            finder.add_locked_out_keys(&subject, &from, &roles);
        }
    }
    finder.add_new_hosts(old, new);
    finder
        .found
        .sort_by_key(|found| (found.declaration.is_none(), found.kind));
    finder.found.dedup();
    finder.found
}

fn route((path, method): &EndpointKey) -> String {
    format!("{method} {path}")
}

impl Subject {
    fn endpoint(name: String, declared: &EndpointKey) -> Self {
        let (path, method) = declared.clone();
        let method = Some(method);
        Self {
            name,
            pattern: Some(EndpointPattern { method, path }),
            is_partial: false,
        }
    }

    fn declaration(&self, kind: FindingKind) -> Option<ExpectedFinding> {
        let endpoint = self.pattern.clone();
        Some(ExpectedFinding { kind, endpoint })
    }
}

/// Completes "GET /a …" or "CORS …".
fn loss_of(name: &InputName) -> String {
    let action = match name.kind {
        InputKind::Query => "stops forwarding",
        InputKind::Header => "stops forwarding the header",
        InputKind::CorsOrigin => "stops allowing the origin",
        InputKind::CorsMethod => "stops allowing the method",
        InputKind::CorsHeader => "stops allowing the header",
    };
    format!("{action} {:?}", name.text)
}

impl<'a> ConsequenceFinder<'a> {
    fn counts(&self, method: &str, path: &str) -> Option<&'a InputUsage> {
        self.usage.state.input_usage(self.usage.fleet, method, path)
    }

    /// Such as `2 d ago`. `None` for the recent past.
    fn age(&self, time_ms: Millis) -> Option<String> {
        let age_ms = self.usage.now.saturating_sub(time_ms);
        let age = krakend_format::duration_short(age_ms as i64);
        (age_ms >= MIN_SHOWN_AGE_MS).then(|| format!("{age} ago"))
    }

    fn add_lost_input(&mut self, subject: &Subject, effect: &str, needs_declaration: bool) {
        let mut declaration = None;
        if needs_declaration && !subject.is_partial {
            declaration = subject.declaration(FindingKind::LostInput);
        }
        self.found.push(Consequence {
            kind: ConsequenceKind::LostInput,
            description: format!("{} {effect}", subject.name),
            declaration,
        });
    }

    fn add_protections(&mut self, subject: &Subject, old: &Value, new: &Value) {
        for loss in ProtectionLoss::between(old, new) {
            self.found.push(Consequence {
                kind: ConsequenceKind::LostProtection,
                description: format!("{} {}", subject.name, loss.effect()),
                declaration: subject.declaration(FindingKind::LostProtection),
            });
        }
    }

    fn add_locked_out_keys(
        &mut self,
        subject: &Subject,
        (path, method): &EndpointKey,
        roles: &[Roles<'_>; 2],
    ) {
        let names = locked_out_keys(self.usage, CountedEndpoint::new(method, path), roles);
        if names.is_empty() {
            return;
        }
        let count = krakend_format::count(names.len() as u64, "API key");
        let names = list_names(names.iter().map(String::as_str).collect());
        self.found.push(Consequence {
            kind: ConsequenceKind::LostAccess,
            description: format!("{} locks out {count} in use ({names})", subject.name),
            declaration: subject.declaration(FindingKind::ClientErrors),
        });
    }

    fn compare_services(&mut self, old: &Value, new: &Value) {
        let service = Subject {
            name: "the service".into(),
            pattern: None,
            is_partial: false,
        };
        self.add_protections(&service, old, new);
        let cors = Subject {
            name: "CORS".into(),
            pattern: Some(EndpointPattern {
                method: Some(CORS_METHOD.into()),
                path: "/*".into(),
            }),
            is_partial: false,
        };
        let changes = CORS_KINDS.map(|kind| InputChange::of_cors(old, new, kind));
        let changes = Vec::from_iter(changes.into_iter().flatten());
        self.add_inputs(&cors, &changes, self.counts(CORS_METHOD, CORS_PATH));
    }

    fn compare_endpoints(
        &mut self,
        subject: &Subject,
        key: &EndpointKey,
        old: &Value,
        new: &Value,
    ) {
        let (path, method) = key;
        let counts = self.counts(method, path);
        let changes = ENDPOINT_KINDS.map(|kind| InputChange::of_endpoint(old, new, kind));
        self.add_inputs(subject, &changes, counts);
        // No client sends these headers, so they have no counts.
        let kept = forwarded_claim_headers(new);
        for name in forwarded_claim_headers(old) {
            if !kept.contains(&name) || changes.iter().any(|change| change.loses(&name).is_some()) {
                let effect = format!(
                    "stops passing a token's claim on in the header {:?}",
                    name.text
                );
                self.add_lost_input(subject, &effect, counts.is_some());
            }
        }
    }

    fn add_inputs(
        &mut self,
        subject: &Subject,
        changes: &[InputChange],
        counts: Option<&InputUsage>,
    ) {
        let loses = |name: &InputName| changes.iter().find_map(|change| change.loses(name));
        let Some(counts) = counts else {
            let listed = changes.iter().flat_map(InputChange::listed_before);
            for name in listed.filter(|name| loses(name).is_some()) {
                let effect = format!("{}, whose use is unknown", loss_of(&name));
                self.add_lost_input(subject, &effect, false);
            }
            return;
        };
        let mut chosen = Vec::new();
        for (name, usage) in &counts.names {
            let Some(matched) = loses(name).filter(|_| usage.is_in_use(self.usage.now)) else {
                continue;
            };
            if matched == NameMatch::Wildcard {
                chosen.push(format!("{:?} ({})", name.text, usage.share));
                continue;
            }
            let owner = if subject.is_partial {
                "that route's"
            } else {
                "its"
            };
            let mut effect = format!(
                "{}, which {} of {owner} requests carry",
                loss_of(name),
                usage.share
            );
            if let Some(age) = self.age(usage.reported_ms) {
                effect += &format!("; last seen {age}");
            }
            self.add_lost_input(subject, &effect, true);
        }
        if chosen.is_empty() {
            return;
        }
        let count = krakend_format::count(chosen.len() as u64, "name");
        let mut effect = format!("stops accepting {count} that its clients send under `*`");
        if self.usage.shows_client_names {
            effect += &format!(": {}", chosen.join(", "));
        }
        self.add_lost_input(subject, &effect, false);
    }

    fn add_new_hosts(&mut self, old: &NormalizedDocument, new: &NormalizedDocument) {
        let listed_before = KnownHostSets::of(old);
        let mut callers = BTreeMap::<String, Vec<&EndpointKey>>::new();
        for (key, endpoint) in &new.endpoints {
            let hosts = BTreeSet::from_iter(host_sets(endpoint, &new.root).into_iter().flatten());
            for host in hosts {
                callers.entry(host).or_default().push(key);
            }
        }
        callers.retain(|host, _| !listed_before.contains(host));
        if callers.is_empty() {
            return;
        }
        let totals = TieredWindowKey::for_fleet(WindowTier::FleetTotal, 0, self.usage.fleet);
        self.usage.state.for_each_series(&totals, |series| {
            if series.kind == SeriesKind::Backend {
                callers.remove(series.first);
            }
        });
        for (host, endpoints) in callers {
            self.found.push(Consequence {
                kind: ConsequenceKind::NewHost,
                description: self.describe_new_host(&host, &endpoints),
                declaration: None,
            });
        }
    }

    fn describe_new_host(&self, host: &str, endpoints: &[&EndpointKey]) -> String {
        let named = endpoints.iter().take(MAX_NAMED_ENDPOINTS);
        let mut text = Vec::from_iter(named.map(|key| route(key))).join(", ");
        if endpoints.len() > MAX_NAMED_ENDPOINTS {
            text += &format!(" and {} more", endpoints.len() - MAX_NAMED_ENDPOINTS);
        }
        let verb = if endpoints.len() == 1 {
            "calls"
        } else {
            "call"
        };
        let host = host.trim_start_matches("http://");
        text += &format!(" {verb} {host}, which this fleet has never called");
        let counts = endpoints
            .iter()
            .filter_map(|(path, method)| self.counts(method, path));
        let last_request_ms = counts.map(|counts| counts.reported_ms).max();
        if let Some(age) = last_request_ms.and_then(|time_ms| self.age(time_ms)) {
            text += &format!("; last request {age}");
        }
        text
    }
}

#[cfg(test)]
mod tests;
