//! Builds one pass-through endpoint for each operation.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use anyhow::{Context, bail, ensure};
use krakend_routing::{BuiltRoute, METHODS, RouteBuilder, RoutePattern};
use serde_json::{Map, Value, json};

use super::{
    document::{ApiDocument, Operation},
    fields::EXTENSION_PREFIX,
    security::{EndpointSecurity, SchemeMapping, require_mappings},
    traffic,
};

/// How far `allOf` and its like are followed in a parameter's schema.
const MAX_SCHEMA_DEPTH: usize = 4;

const PASS_THROUGH: &str = "krakend-node/pass-through";

#[derive(Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum TargetGateway {
    #[default]
    Embedded,
    Krakend,
}

#[derive(Default)]
pub struct ImportOptions {
    pub gateway: TargetGateway,
    pub passes_all_inputs: bool,
    /// The `extra_config` of every backend.
    pub backend_config: Option<Value>,
    pub prefix: String,
    pub host: Option<String>,
    pub security: BTreeMap<String, SchemeMapping>,
}

impl ImportOptions {
    /// The limits of imported endpoints that hold for every document.
    pub fn notes(&self) -> Vec<&'static str> {
        let mut notes = vec![match self.gateway {
            TargetGateway::Embedded => {
                "only the embedded gateway passes on redirects, HEAD and undeclared streams; for a real KrakenD, import with --gateway krakend"
            }
            TargetGateway::Krakend => {
                "KrakenD follows redirects itself, leaves the backend's address in Location, refuses HEAD, and cuts a response off at its timeout"
            }
        }];
        if !self.passes_all_inputs {
            notes.push("query parameters, cookies and custom headers pass only where the document declares them, unless you import with --all-inputs");
        }
        notes.push("as with KrakenD, a path parameter with an encoded ?, # or % gets 400, a query value with a raw ; or % is dropped, and the default timeout is 2s");
        notes
    }

    fn public_path(&self, path: &str) -> String {
        match (self.prefix.trim_matches('/'), path) {
            ("", path) => path.to_owned(),
            (prefix, "/") => format!("/{prefix}"),
            (prefix, path) => format!("/{prefix}{path}"),
        }
    }
}

#[derive(Debug)]
pub struct ImportedEndpoints {
    /// Sorted by path and method.
    pub endpoints: Vec<Value>,
    /// The number of endpoints on which the gateway checks no credential.
    pub unchecked: usize,
    pub warnings: Vec<String>,
}

struct Endpoint {
    /// The operation, for messages.
    origin: String,
    /// Whether the route matches more paths than the operation does.
    is_wider: bool,
    host: String,
    url_pattern: String,
    /// The options of `krakend-node/pass-through`. `None` for a real KrakenD.
    pass_through: Option<Value>,
    timeout: Option<&'static str>,
    security: EndpointSecurity,
    /// The keys from the operation's `x-krakend-` extensions.
    settings: Map<String, Value>,
}

/// The key is the path and the method.
type EndpointsByRoute<'d> = BTreeMap<(String, &'d str), Endpoint>;

pub fn import(
    document: &ApiDocument,
    options: &ImportOptions,
) -> anyhow::Result<ImportedEndpoints> {
    let operations = document.operations()?;
    ensure!(!operations.is_empty(), "the document has no operations");
    require_mappings(document, &operations, &options.security)?;
    let mut routes = RouteBuilder::default();
    let mut by_route = EndpointsByRoute::new();
    let mut unroutable = Vec::new();
    let mut warnings = Vec::new();
    let mut heads = Vec::new();
    for operation in &operations {
        if options.gateway == TargetGateway::Krakend && declares_redirect(operation) {
            warnings.push(format!("{operation} responds with a redirect, which KrakenD follows itself; the client gets neither its status nor its cookies"));
        }
        if operation.method == "HEAD" && options.gateway == TargetGateway::Embedded {
            let has_get = operations
                .iter()
                .any(|other| other.method == "GET" && other.path == operation.path);
            if !has_get {
                warnings.push(format!(
                    "{operation} is left out, because HEAD is served only beside GET"
                ));
            }
            heads.push(operation);
            continue;
        }
        if !METHODS.contains(&operation.method.as_str()) {
            warnings.push(format!(
                "{operation} is left out, because KrakenD does not route its method"
            ));
            continue;
        }
        let Some(route) = routes.route(operation.path) else {
            warnings.push(format!(
                "{operation} is left out, because no route can match its path"
            ));
            unroutable.push(operation);
            continue;
        };
        let endpoint = Endpoint::new(document, operation, &route, options)
            .with_context(|| operation.to_string())?;
        let path = options.public_path(&route.path);
        if route.is_wider {
            warnings.push(format!(
                "{operation} becomes {path}, which matches more paths"
            ));
        }
        if endpoint.security.is_stricter {
            warnings.push(format!("{operation} has several ways to authenticate, and the gateway accepts only the first"));
        }
        match by_route.entry((path, &operation.method)) {
            Entry::Vacant(vacant) => drop(vacant.insert(endpoint)),
            Entry::Occupied(mut known) => known.get_mut().merge(endpoint)?,
        }
    }
    ensure_wider_routes_keep_checks(&by_route)?;
    for operation in unroutable {
        ensure_unreachable_without_check(document, operation, options, &by_route)?;
    }
    for operation in heads {
        ensure_head_keeps_checks(document, operation, options, &mut by_route)?;
    }
    let unchecked = by_route
        .values()
        .filter(|endpoint| endpoint.security.checks().next().is_none());
    Ok(ImportedEndpoints {
        unchecked: unchecked.count(),
        endpoints: by_route
            .into_iter()
            .map(|((path, method), endpoint)| endpoint.into_json(&path, method, options))
            .collect(),
        warnings,
    })
}

fn declares_redirect(operation: &Operation<'_>) -> bool {
    let mut statuses = operation.definition["responses"]
        .as_object()
        .into_iter()
        .flatten();
    statuses.any(|(status, _)| status.starts_with('3') && status != "304")
}

/// The requests of a HEAD operation go to the endpoints of GET. Its own one gets its parameters, and all must have its checks.
fn ensure_head_keeps_checks(
    document: &ApiDocument,
    operation: &Operation<'_>,
    options: &ImportOptions,
    by_route: &mut EndpointsByRoute<'_>,
) -> anyhow::Result<()> {
    let template = options.public_path(operation.path);
    let requests = RoutePattern::from_template("GET", &template);
    let security =
        inputs_and_checks(document, operation, options).with_context(|| operation.to_string())?;
    let has_own_route = by_route
        .keys()
        .any(|(path, method)| RoutePattern::new(method, path) == requests);
    for ((path, method), taker) in by_route {
        let route = RoutePattern::new(method, path);
        if route == requests {
            taker
                .security
                .headers
                .extend(security.headers.iter().cloned());
            taker
                .security
                .query_strings
                .extend(security.query_strings.iter().cloned());
        }
        if route == requests || (!has_own_route && route.overlaps(&requests)) {
            taker.ensure_checks(&operation.to_string(), &security)?;
        }
    }
    Ok(())
}

/// A route that matches more than its operation can take requests from another route.
fn ensure_wider_routes_keep_checks(by_route: &EndpointsByRoute<'_>) -> anyhow::Result<()> {
    let wider = by_route.iter().filter(|(_, endpoint)| endpoint.is_wider);
    for ((path, method), taker) in wider {
        let route = RoutePattern::new(method, path);
        for ((other_path, other_method), other) in by_route {
            let other_route = RoutePattern::new(other_method, other_path);
            if route.overlaps(&other_route) && route.takes_precedence(&other_route) {
                taker.ensure_checks(&other.origin, &other.security)?;
            }
        }
    }
    Ok(())
}

/// The requests of an operation that is left out still reach the backend, if a parameter matches.
fn ensure_unreachable_without_check(
    document: &ApiDocument,
    operation: &Operation<'_>,
    options: &ImportOptions,
    by_route: &EndpointsByRoute<'_>,
) -> anyhow::Result<()> {
    let template = operation.path.split(['?', '#']).next().unwrap_or_default();
    let template = options.public_path(template);
    let requests = RoutePattern::from_template(&operation.method, &template);
    for ((path, method), taker) in by_route {
        if RoutePattern::new(method, path).overlaps(&requests) {
            let security = EndpointSecurity::new(document, operation, &options.security)
                .with_context(|| operation.to_string())?;
            taker.ensure_checks(&operation.to_string(), &security)?;
        }
    }
    Ok(())
}

impl Endpoint {
    fn new(
        document: &ApiDocument,
        operation: &Operation<'_>,
        route: &BuiltRoute,
        options: &ImportOptions,
    ) -> anyhow::Result<Self> {
        let server = document.server(operation);
        let (server_origin, server_path) = split_url(&server);
        let (host, base_path) = match options.host.as_deref().map(split_url) {
            None => (server_origin, server_path),
            Some(("", _)) => bail!("--host must be a URL, such as http://orders:8080"),
            Some((host, "")) => (host, server_path),
            Some(given) => given,
        };
        ensure!(
            !host.is_empty(),
            "the document names no server with a host: pass --host"
        );
        let mut security = inputs_and_checks(document, operation, options)?;
        security
            .headers
            .extend(traffic::standard_headers(operation).map(str::to_owned));
        let members = operation.definition.as_object().into_iter().flatten();
        let settings = members.filter_map(|(key, value)| {
            Some((
                key.strip_prefix(EXTENSION_PREFIX)?.to_owned(),
                value.clone(),
            ))
        });
        let separator = if base_path.is_empty() || base_path.starts_with('/') {
            ""
        } else {
            "/"
        };
        let backend_path = format!("{separator}{base_path}");
        let paths = [
            ("backend_path", backend_path.clone()),
            ("public_path", options.public_path("")),
        ];
        let paths = paths.into_iter().filter(|(_, path)| !path.is_empty());
        Ok(Self {
            pass_through: (options.gateway == TargetGateway::Embedded)
                .then(|| Value::from_iter(paths)),
            timeout: traffic::timeout(document, operation),
            origin: operation.to_string(),
            is_wider: route.is_wider,
            host: host.into(),
            url_pattern: format!("{backend_path}{}", route.path),
            security,
            settings: settings.collect(),
        })
    }

    /// Requires the checks of another operation, whose requests this endpoint gets.
    fn ensure_checks(&self, operation: &str, security: &EndpointSecurity) -> anyhow::Result<()> {
        let own = &self.security.extra_config;
        let mut checks = security.checks();
        ensure!(
            checks.all(|(name, options)| own.get(name) == Some(options)),
            "the route of {} would get requests for {operation}, but lacks its security: change one path, or give both the same security",
            self.origin
        );
        Ok(())
    }

    /// Two operations can share a route only if the gateway treats them alike.
    fn merge(&mut self, other: Self) -> anyhow::Result<()> {
        ensure!(
            self.security.extra_config == other.security.extra_config
                && self.host == other.host
                && self.url_pattern == other.url_pattern
                && self.settings == other.settings,
            "{} and {} would have the same route, but differ in security, server or settings: change one path",
            self.origin,
            other.origin
        );
        self.is_wider &= other.is_wider;
        self.timeout = self.timeout.or(other.timeout);
        self.security.headers.extend(other.security.headers);
        self.security
            .query_strings
            .extend(other.security.query_strings);
        Ok(())
    }

    fn into_json(mut self, path: &str, method: &str, options: &ImportOptions) -> Value {
        let mut endpoint = json!({
            "endpoint": path,
            "method": method,
            "output_encoding": "no-op",
            "input_headers": without_repeats(self.security.headers),
        });
        if self.security.query_strings.contains("*") {
            endpoint["input_query_strings"] = json!(["*"]);
        } else if !self.security.query_strings.is_empty() {
            endpoint["input_query_strings"] = json!(self.security.query_strings);
        }
        endpoint["backend"] =
            json!([{ "host": [self.host], "url_pattern": self.url_pattern, "encoding": "no-op" }]);
        if let Some(namespaces) = &options.backend_config {
            endpoint["backend"][0]["extra_config"] = namespaces.clone();
        }
        if let Some(timeout) = self.timeout {
            endpoint["timeout"] = timeout.into();
        }
        if let Some(options) = self.pass_through {
            self.security
                .extra_config
                .entry(PASS_THROUGH)
                .or_insert(options);
        }
        self.settings.shift_remove("extra_config");
        for (key, value) in self.settings {
            endpoint[key] = value;
        }
        if !self.security.extra_config.is_empty() {
            endpoint["extra_config"] = self.security.extra_config.into();
        }
        endpoint
    }
}

/// An operation's checks, and the declared headers and query parameters that its backend gets.
fn inputs_and_checks(
    document: &ApiDocument,
    operation: &Operation<'_>,
    options: &ImportOptions,
) -> anyhow::Result<EndpointSecurity> {
    let mut security = EndpointSecurity::new(document, operation, &options.security)?;
    if options.passes_all_inputs {
        security.headers.insert("*".into());
        security.query_strings.insert("*".into());
    }
    for parameter in document.parameters(operation)? {
        let name = parameter["name"]
            .as_str()
            .context("a parameter's `name` must be a string: put its value in quotes")?
            .to_owned();
        match parameter["in"].as_str() {
            // An object's members arrive under names of their own.
            Some("query") if is_exploded_object(document, parameter) => {
                security.query_strings.insert("*".into())
            }
            // OpenAPI 3.2 describes the whole query as one parameter.
            Some("querystring") => security.query_strings.insert("*".into()),
            Some("query") => security.query_strings.insert(name),
            Some("header") => security.headers.insert(name),
            Some("cookie") => security.headers.insert("Cookie".into()),
            _ => continue,
        };
    }
    Ok(security)
}

/// Splits a URL into its origin, which a relative one lacks, and its path without a final slash.
fn split_url(url: &str) -> (&str, &str) {
    let url = url.trim_end_matches('/');
    let Some(scheme_end) = url.find("://") else {
        return ("", url.trim_start_matches('.'));
    };
    let authority_start = scheme_end + "://".len();
    match url[authority_start..].find('/') {
        Some(length) => url.split_at(authority_start + length),
        None => (url, ""),
    }
}

fn is_exploded_object(document: &ApiDocument, parameter: &Value) -> bool {
    let is_object = may_be_object(document, &parameter["schema"], MAX_SCHEMA_DEPTH);
    parameter["style"] == "deepObject" || (is_object && parameter["explode"] != false)
}

fn may_be_object(document: &ApiDocument, schema: &Value, depth: usize) -> bool {
    let (Ok(schema), Some(depth)) = (document.resolve(schema), depth.checked_sub(1)) else {
        return false;
    };
    let types = schema["type"].as_array();
    let lists = ["allOf", "anyOf", "oneOf"].map(|name| schema[name].as_array());
    let mut parts = lists.into_iter().flatten().flatten();
    schema["type"] == "object"
        || types.is_some_and(|types| types.iter().any(|name| name == "object"))
        || parts.any(|part| may_be_object(document, part, depth))
}

/// Header names are equal in any case.
fn without_repeats(names: BTreeSet<String>) -> Vec<String> {
    if names.contains("*") {
        return vec!["*".into()];
    }
    let by_lower_case = BTreeMap::from_iter(
        names
            .into_iter()
            .map(|name| (name.to_ascii_lowercase(), name)),
    );
    by_lower_case.into_values().collect()
}
