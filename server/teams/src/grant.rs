//! Checks a team's endpoints and specs against its grant.

use std::collections::HashSet;

use http::Uri;
use krakend_bundle::{
    ReferenceKind, TestSpec, child_pointer, for_each_file, for_each_fillable, references_in,
};
use krakend_document::{
    NamespaceSpec, endpoint_key, is_same_value, key_of, route, short_namespace,
};
use krakend_domain::Team;
use serde_json::Value;

use crate::required::{bypassed_routes, is_exempt, missing_requirements};
use crate::required_effect::ineffective_requirements;
use crate::{Composition, TeamEndpoints};

/// Something that a team may not publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// A JSON pointer into the team's document.
    pub pointer: String,
    pub message: String,
}

impl Violation {
    pub(crate) fn new(pointer: &str, message: impl Into<String>) -> Self {
        Self {
            pointer: pointer.into(),
            message: message.into(),
        }
    }
}

pub struct GrantChecker<'a> {
    name: &'a str,
    team: &'a Team,
    /// The hosts of a backend that names none.
    default_hosts: Option<&'a Value>,
    platform_endpoints: &'a [Value],
    serving_endpoints: &'a [Value],
    violations: Vec<Violation>,
}

impl<'a> GrantChecker<'a> {
    pub fn new(name: &'a str, team: &'a Team, serving: &'a Composition) -> Self {
        Self {
            name,
            team,
            default_hosts: serving.setting("host"),
            platform_endpoints: serving.platform_endpoints(),
            serving_endpoints: serving.team(name).map_or(&[], |own| &own.endpoints),
            violations: Vec::new(),
        }
    }

    pub fn into_violations(self) -> Vec<Violation> {
        self.violations
    }

    pub fn check_endpoints(&mut self, part: &TeamEndpoints) {
        let bypassed = bypassed_routes(self.team, &part.endpoints, self.platform_endpoints);
        for (index, endpoint) in part.endpoints.iter().enumerate() {
            let first = self.violations.len();
            let pointer = format!("/endpoints/{index}");
            self.check_endpoint(endpoint, &pointer);
            if let Some((path, method)) = bypassed.get(&endpoint_key(endpoint)) {
                let message = format!(
                    "it would take requests from the platform's {method} {path}, which checks access: add a check, or ask an admin to exempt it"
                );
                self.reject(&pointer, message);
            }
            for violation in &mut self.violations[first..] {
                violation.message = format!("{}: {}", route(endpoint), violation.message);
            }
        }
    }

    pub fn check_spec(&mut self, name: &str, text: &[u8]) {
        let first = self.violations.len();
        match TestSpec::parse_strict(text) {
            Ok(spec) => {
                let (_, target) = spec.request.host_and_target();
                self.check_path(target.split('?').next().unwrap_or_default(), "");
                self.check_references(&mut serde_json::from_slice(text).unwrap_or_default(), "");
            }
            Err(error) => self.reject("", error.to_string()),
        }
        for violation in &mut self.violations[first..] {
            *violation = Violation::new("/@bundle", format!("{name}: {}", violation.message));
        }
    }

    fn reject(&mut self, pointer: &str, message: impl Into<String>) {
        self.violations.push(Violation::new(pointer, message));
    }

    fn check_endpoint(&mut self, endpoint: &Value, pointer: &str) {
        let (path, _) = endpoint_key(endpoint);
        let path_pointer = member_pointer(endpoint, "endpoint", pointer);
        if path.contains(['%', '$']) {
            self.reject(&path_pointer, "write the path without % and references");
        }
        self.check_path(&path, &path_pointer);
        self.check_level(endpoint, pointer);
        let list_pointer = member_pointer(endpoint, "backend", pointer);
        let backends = key_of(endpoint, "backend").map(|key| &endpoint[key]);
        for (backend, pointer) in items(backends.unwrap_or(&Value::Null), &list_pointer) {
            self.check_level(backend, &pointer);
            self.check_backend_hosts(backend, &pointer);
        }
        let mut copy = endpoint.clone();
        self.check_references(&mut copy, pointer);
        for_each_file(&mut copy, &mut |path, key| {
            let message = format!("`{key}` names the file {path}, and a team uses no files");
            self.reject(pointer, message);
        });
        // Serialised JSON has two opening braces in a row only inside a string.
        if endpoint.to_string().contains("{{") {
            let message = "a node with FC_ENABLE would run `{{` as a template: remove it";
            self.reject(pointer, message);
        }
        for message in missing_requirements(self.team, endpoint) {
            self.reject(pointer, message);
        }
        self.check_effect(endpoint, pointer);
    }

    /// An endpoint that serves as it is blocks none of the team's other changes.
    fn check_effect(&mut self, endpoint: &Value, pointer: &str) {
        let messages = ineffective_requirements(self.team, endpoint);
        let mut serving = self.serving_endpoints.iter();
        if messages.is_empty()
            || is_exempt(self.team, endpoint)
            || serving.any(|served| is_same_value(served, endpoint))
        {
            return;
        }
        for message in messages {
            self.reject(pointer, message);
        }
    }

    fn check_path(&mut self, path: &str, pointer: &str) {
        let decoded = path.to_ascii_lowercase().replace("%2e", ".");
        let mut segments = decoded.split(['/', '\\']);
        if segments.any(|segment| matches!(segment, "." | "..")) {
            self.reject(pointer, "write the path without . and .. segments");
        } else if !self.team.owns(path) {
            let prefixes = list(&self.team.prefixes);
            let message = format!(
                "{path} is outside the prefixes of team {} ({prefixes})",
                self.name
            );
            self.reject(pointer, message);
        }
    }

    /// Checks the keys and the namespaces of an endpoint or a backend.
    fn check_level(&mut self, level: &Value, pointer: &str) {
        self.check_spellings(level, pointer);
        let Some(key) = key_of(level, "extra_config") else {
            return;
        };
        for (extra, pointer) in items(&level[key], &child_pointer(pointer, key)) {
            for (name, options) in extra.as_object().into_iter().flatten() {
                if !name.starts_with('@') {
                    self.check_namespace(name, options, &child_pointer(&pointer, name));
                }
            }
        }
    }

    /// Gateways match keys in any case, so a second spelling could replace the value that was checked.
    fn check_spellings(&mut self, object: &Value, pointer: &str) {
        let mut seen = HashSet::new();
        for key in object
            .as_object()
            .into_iter()
            .flat_map(|members| members.keys())
        {
            let is_new = seen.insert(key.to_ascii_lowercase());
            if !(key.starts_with('@') || (is_new && key.is_ascii())) {
                let message = format!("{key:?} is another spelling of a key: write each key once");
                self.reject(&child_pointer(pointer, key), message);
            }
        }
    }

    fn check_namespace(&mut self, name: &str, options: &Value, pointer: &str) {
        let spec = NamespaceSpec::find(name);
        let name = short_namespace(name);
        if !spec.is_some_and(|spec| spec.is_open_to_teams) && !self.team.namespaces.contains(name) {
            let team = self.name;
            let message = format!(
                "team {team} may not use {name:?}: correct the name, or ask an admin to allow it"
            );
            return self.reject(pointer, message);
        }
        self.check_spellings(options, pointer);
        if let Some(spec) = spec.filter(|spec| !spec.url_options.is_empty()) {
            self.check_url_options(spec, options, pointer);
        }
    }

    fn check_url_options(&mut self, spec: &NamespaceSpec, value: &Value, pointer: &str) {
        for (index, item) in value.as_array().into_iter().flatten().enumerate() {
            self.check_url_options(spec, item, &format!("{pointer}/{index}"));
        }
        for (key, member) in value.as_object().into_iter().flatten() {
            let pointer = child_pointer(pointer, key);
            let is_url = spec
                .url_options
                .contains(&key.to_ascii_lowercase().as_str());
            match member.as_str() {
                Some(url) if is_url && !url.is_empty() && !self.is_required(spec, key, member) => {
                    self.check_host(url, &pointer);
                }
                _ => self.check_url_options(spec, member, &pointer),
            }
        }
    }

    /// Whether the grant itself fixes this value of an option.
    fn is_required(&self, spec: &NamespaceSpec, option: &str, value: &Value) -> bool {
        let fixed = self.team.required.get(spec.name);
        let fixed = fixed.and_then(|options| serde_json::from_str::<Value>(options).ok());
        fixed.is_some_and(|fixed| fixed.get(option) == Some(value))
    }

    fn check_backend_hosts(&mut self, backend: &Value, pointer: &str) {
        let own = key_of(backend, "host").map_or(&Value::Null, |key| &backend[key]);
        let mut hosts = items(own, &member_pointer(backend, "host", pointer));
        if hosts.is_empty() {
            let defaults = items(self.default_hosts.unwrap_or(&Value::Null), "");
            hosts.extend(
                defaults
                    .into_iter()
                    .map(|(host, _)| (host, pointer.to_owned())),
            );
        }
        for (host, pointer) in hosts {
            // KrakenD reads a single string as a list that is separated by commas.
            for url in host.as_str().unwrap_or_default().split(',') {
                self.check_host(url.trim(), &pointer);
            }
        }
    }

    fn check_host(&mut self, url: &str, pointer: &str) {
        let Some((name, port)) = host_and_port(url) else {
            let message = "a host must be written out, such as http://orders:8080";
            return self.reject(pointer, message);
        };
        if !self.team.may_reach(&name, port) {
            let hosts = list(&self.team.hosts);
            let team = self.name;
            let message = format!("{name}:{port} is not among the hosts of team {team} ({hosts})");
            self.reject(pointer, message);
        }
    }

    fn check_references(&mut self, value: &mut Value, pointer: &str) {
        for_each_fillable(value, pointer, &mut |text, pointer| {
            for reference in references_in(text.as_str().unwrap_or_default()) {
                if reference.kind != ReferenceKind::Secret
                    || !self.team.secrets.contains(reference.name)
                {
                    let secrets = list(&self.team.secrets);
                    let team = self.name;
                    let message =
                        format!("{reference} is not among the secrets of team {team} ({secrets})");
                    self.reject(pointer, message);
                }
            }
        });
    }
}

fn member_pointer(object: &Value, name: &str, pointer: &str) -> String {
    match key_of(object, name) {
        Some(key) => child_pointer(pointer, key),
        None => pointer.into(),
    }
}

/// The items of a list with their pointers. As in KrakenD, a single value is a list of one.
fn items<'v>(list: &'v Value, pointer: &str) -> Vec<(&'v Value, String)> {
    match list {
        Value::Null => Vec::new(),
        Value::Array(items) => {
            let indexed = items.iter().enumerate();
            indexed
                .map(|(index, item)| (item, format!("{pointer}/{index}")))
                .collect()
        }
        single => vec![(single, pointer.into())],
    }
}

/// The name, in lower case, and the port that a URL leads to. `None` if a reference or a parameter
/// could change them.
fn host_and_port(url: &str) -> Option<(String, u16)> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let authority = rest.split(['/', '?', '#']).next()?;
    let uri: Uri = format!("{scheme}://{authority}").parse().ok()?;
    let name = uri.host()?.trim_end_matches('.').to_ascii_lowercase();
    let is_tls = matches!(scheme.to_ascii_lowercase().as_str(), "https" | "wss");
    let default_port = if is_tls { 443 } else { 80 };
    Some((name, uri.port_u16().unwrap_or(default_port)))
}

fn list<'s>(names: impl IntoIterator<Item = &'s String>) -> String {
    let names = Vec::from_iter(names.into_iter().map(String::as_str));
    if names.is_empty() {
        return "none".into();
    }
    names.join(", ")
}
