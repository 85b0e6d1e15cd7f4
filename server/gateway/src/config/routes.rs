//! Endpoint paths as routes: how KrakenD's router (gin) reads them, and which of them conflict.

use std::collections::{HashMap, HashSet};

use sha2::{Digest as _, Sha256};

use super::linter::{ConfigLinter, ConfigObject};
use super::model::EndpointConfig;
use super::paths::{parameters, to_gin_path};
use crate::exchange::escape::clean_path;

/// An endpoint's path in the syntax of the route table. As in gin, a parameter extends to the end of its segment, and braces
/// that KrakenD does not take for a parameter are text.
pub fn route(path: &str, anywhere: bool) -> String {
    let escaped = |text: &str| text.replace('{', "{{").replace('}', "}}");
    let gin_path = to_gin_path(path, &parameters(path, anywhere));
    let mut seen = HashSet::new();
    // Iterate from the end, because the last of two parameters with the same name wins.
    let segments = gin_path
        .rsplit('/')
        .map(|segment| match segment.split_once(':') {
            None => escaped(segment),
            Some((prefix, name)) => {
                let name = name.replace(['{', '}', '*'], "_");
                let suffix = if seen.insert(name.clone()) { "" } else { "#" };
                format!("{}{{{name}{suffix}}}", escaped(prefix))
            }
        });
    let mut segments: Vec<_> = segments.collect();
    segments.reverse();
    segments.join("/")
}

/// The number of parameters in a result of [`route`].
pub fn parameter_count(route: &str) -> usize {
    route.replace("{{", "").matches('{').count()
}

/// Removes `//`, `.` and `..` from routes, as gin does. A route that would then collide with another stays as it is: gin refuses
/// such a pair, which [`RouteConflictDetector`] has reported.
pub fn clean_routes(endpoints: &mut [EndpointConfig], conflicts: &RouteConflictDetector) {
    for endpoint in endpoints {
        let shape = RouteShape::from_gin_path(&clean_path(&conflicts.gin_path(endpoint))).text;
        let key = (endpoint.method.clone(), shape);
        if conflicts.cleaned.counts.get(&key) == Some(&1) {
            endpoint.route = clean_path(&endpoint.route).into_owned();
        }
    }
}

/// Stands for a shape's beginning, because a copy for each parameter would take quadratic memory.
type ShapeDigest = [u8; 32];

/// A gin path without the names of its parameters.
struct RouteShape {
    text: String,
    /// For each parameter, the shape of the path before it and the parameter's name.
    parameters: Vec<(ShapeDigest, String)>,
}

impl RouteShape {
    fn from_gin_path(gin_path: &str) -> Self {
        let (mut text, mut rest) = (String::new(), gin_path);
        let mut parameters = Vec::new();
        let mut before = Sha256::new();
        while let Some(offset) = rest.find(':') {
            text.push_str(&rest[..offset]);
            let name = rest[offset + 1..].split('/').next().unwrap_or_default();
            before.update(&rest[..=offset]);
            parameters.push((before.clone().finalize().into(), name.to_owned()));
            text.push(':');
            rest = &rest[offset + 1 + name.len()..];
        }
        text.push_str(rest);
        RouteShape { text, parameters }
    }
}

/// The reason why gin panics when a path is registered.
enum RouteConflict {
    /// The path matches the same requests as this earlier path.
    Duplicate(String),
    ParameterName {
        name: String,
        earlier: String,
    },
}

/// The paths registered with gin so far. All maps are keyed by method and route shape.
#[derive(Default)]
struct GinRouteRegistry {
    /// The first path with each shape, as written.
    paths: HashMap<(String, String), String>,
    counts: HashMap<(String, String), usize>,
    /// The name of the parameter that follows each shape.
    names: HashMap<(String, ShapeDigest), String>,
}

impl GinRouteRegistry {
    fn add(&mut self, method: &str, written: &str, gin_path: &str) -> Option<RouteConflict> {
        let shape = RouteShape::from_gin_path(gin_path);
        let key = (method.to_owned(), shape.text);
        *self.counts.entry(key.clone()).or_default() += 1;
        if let Some(earlier) = self.paths.get(&key) {
            return Some(RouteConflict::Duplicate(earlier.clone()));
        }
        self.paths.insert(key, written.to_owned());
        for (before, name) in shape.parameters {
            let earlier = self.names.entry((method.to_owned(), before));
            let earlier = earlier.or_insert_with(|| name.clone());
            if *earlier != name {
                let earlier = earlier.clone();
                return Some(RouteConflict::ParameterName { name, earlier });
            }
        }
        None
    }
}

/// Finds the endpoints on which KrakenD's router panics.
#[derive(Default)]
pub struct RouteConflictDetector {
    parameters_anywhere: bool,
    auto_options: bool,
    written: GinRouteRegistry,
    cleaned: GinRouteRegistry,
    /// The paths that have an automatic OPTIONS route.
    with_options: HashSet<String>,
}

impl RouteConflictDetector {
    pub fn new(parameters_anywhere: bool, auto_options: bool) -> Self {
        Self {
            parameters_anywhere,
            auto_options,
            ..Self::default()
        }
    }

    fn gin_path(&self, endpoint: &EndpointConfig) -> String {
        to_gin_path(
            &endpoint.endpoint,
            &parameters(&endpoint.endpoint, self.parameters_anywhere),
        )
    }

    /// Reports a conflict with the endpoints added so far. Conflicts that arise only from cleaning or from `auto_options` are
    /// warnings: the embedded gateway serves them, and fleets may have such a version.
    pub fn add(
        &mut self,
        linter: &mut ConfigLinter,
        object: &ConfigObject<'_>,
        endpoint: &EndpointConfig,
    ) {
        let (method, path) = (endpoint.method.as_str(), endpoint.endpoint.as_str());
        let gin_path = self.gin_path(endpoint);
        let pointer = object.nearest_pointer("endpoint");
        let as_written = self.written.add(method, path, &gin_path);
        let as_cleaned = self.cleaned.add(method, path, &clean_path(&gin_path));
        let needs_options = self.auto_options && self.with_options.insert(gin_path.clone());
        let as_options =
            needs_options.then(|| self.cleaned.add("OPTIONS", path, &clean_path(&gin_path)));
        if let Some(conflict) = as_written {
            let message = conflict.message(method, path);
            match conflict {
                RouteConflict::Duplicate(_) => linter.error(conflict.code(), pointer, message),
                RouteConflict::ParameterName { .. } => {
                    linter.error_if_krakend(conflict.code(), pointer, message)
                }
            }
        } else if let Some(conflict) = as_cleaned {
            let message = format!(
                "KrakenD removes //, . and .. from paths, and then exits at startup: {}",
                conflict.message(method, path)
            );
            linter.warn_at_value(conflict.code(), pointer, message);
        } else if let Some(conflict) = as_options.flatten() {
            let message = format!(
                "with auto_options KrakenD exits at startup, because the OPTIONS route of {path} conflicts with that of an earlier endpoint; give their parameters the same names"
            );
            linter.warn_at_value(conflict.code(), pointer, message);
        }
    }
}

impl RouteConflict {
    fn code(&self) -> &'static str {
        match self {
            Self::Duplicate(_) => "duplicate-endpoint",
            Self::ParameterName { .. } => "parameter-name-conflict",
        }
    }

    fn message(&self, method: &str, path: &str) -> String {
        match self {
            Self::Duplicate(earlier) => format!(
                "{method} {path} answers the same requests as the earlier endpoint {earlier}; remove one or change its path or method"
            ),
            Self::ParameterName { name, earlier } => format!(
                "{path} has {{{name}}} where an earlier endpoint has {{{earlier}}}, which KrakenD's router refuses; use the same name in both"
            ),
        }
    }
}
