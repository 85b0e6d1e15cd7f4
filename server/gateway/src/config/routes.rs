//! Endpoint paths as routes: how KrakenD's router (gin) reads them, and which of them conflict.

use std::collections::{HashMap, HashSet};

use super::model::Endpoint;
use super::paths::{parameters, routed};
use super::walk::{Object, Walk};
use crate::engine::escape::clean;

/// The route table's library panics on a route with more parameters.
pub const MAX_PARAMETERS: usize = 25;

/// An endpoint's path in the syntax of the route table. As in gin, a parameter extends to the end of its segment, and braces
/// that KrakenD does not take for a parameter are text.
pub fn route(path: &str, anywhere: bool) -> String {
    let escaped = |text: &str| text.replace('{', "{{").replace('}', "}}");
    let gin_path = routed(path, &parameters(path, anywhere));
    let mut seen = HashSet::new();
    // From the end, because the last of two parameters with one name wins.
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
/// such a pair, which [`RouteConflicts`] has reported.
pub fn clean_routes(endpoints: &mut [Endpoint], conflicts: &RouteConflicts) {
    for endpoint in endpoints {
        let shape = Shape::of(&clean(&conflicts.gin_path(endpoint))).text;
        let key = (endpoint.method.clone(), shape);
        if conflicts.cleaned.counts.get(&key) == Some(&1) {
            endpoint.route = clean(&endpoint.route).into_owned();
        }
    }
}

/// A gin path without the names of its parameters.
struct Shape {
    text: String,
    /// Each parameter's name, after the shape up to it.
    parameters: Vec<(String, String)>,
}

impl Shape {
    fn of(gin_path: &str) -> Self {
        let (mut text, mut rest) = (String::new(), gin_path);
        let mut parameters = Vec::new();
        while let Some(at) = rest.find(':') {
            text.push_str(&rest[..at]);
            let name = rest[at + 1..].split('/').next().unwrap_or_default();
            if parameters.len() <= MAX_PARAMETERS {
                parameters.push((text.clone(), name.to_owned()));
            }
            text.push(':');
            rest = &rest[at + 1 + name.len()..];
        }
        text.push_str(rest);
        Shape { text, parameters }
    }
}

/// Why gin panics when it is given a path.
enum Conflict {
    /// With this earlier path.
    Duplicate(String),
    ParameterName {
        name: String,
        earlier: String,
    },
}

/// The paths that gin has been given. The keys are a method and a shape.
#[derive(Default)]
struct GinTrees {
    /// The first path with each shape, as written.
    paths: HashMap<(String, String), String>,
    counts: HashMap<(String, String), usize>,
    /// The name of the parameter that follows each shape.
    names: HashMap<(String, String), String>,
}

impl GinTrees {
    fn add(&mut self, method: &str, written: &str, gin_path: &str) -> Option<Conflict> {
        let shape = Shape::of(gin_path);
        let key = (method.to_owned(), shape.text);
        *self.counts.entry(key.clone()).or_default() += 1;
        if let Some(earlier) = self.paths.get(&key) {
            return Some(Conflict::Duplicate(earlier.clone()));
        }
        self.paths.insert(key, written.to_owned());
        for (before, name) in shape.parameters {
            let earlier = self.names.entry((method.to_owned(), before));
            let earlier = earlier.or_insert_with(|| name.clone());
            if *earlier != name {
                let earlier = earlier.clone();
                return Some(Conflict::ParameterName { name, earlier });
            }
        }
        None
    }
}

/// Finds the endpoints on which KrakenD's router panics.
#[derive(Default)]
pub struct RouteConflicts {
    parameters_anywhere: bool,
    auto_options: bool,
    written: GinTrees,
    cleaned: GinTrees,
    /// The paths that have an automatic OPTIONS route.
    with_options: HashSet<String>,
}

impl RouteConflicts {
    pub fn new(parameters_anywhere: bool, auto_options: bool) -> Self {
        Self {
            parameters_anywhere,
            auto_options,
            ..Self::default()
        }
    }

    fn gin_path(&self, endpoint: &Endpoint) -> String {
        routed(
            &endpoint.endpoint,
            &parameters(&endpoint.endpoint, self.parameters_anywhere),
        )
    }

    /// Reports a conflict with the endpoints added so far. Conflicts that arise only from cleaning or from `auto_options` are
    /// warnings: the embedded gateway serves them, and fleets may have such a version.
    pub fn add(&mut self, walk: &mut Walk, object: &Object<'_>, endpoint: &Endpoint) {
        let (method, path) = (endpoint.method.as_str(), endpoint.endpoint.as_str());
        let gin_path = self.gin_path(endpoint);
        let pointer = object.near("endpoint");
        let as_written = self.written.add(method, path, &gin_path);
        let as_cleaned = self.cleaned.add(method, path, &clean(&gin_path));
        let needs_options = self.auto_options && self.with_options.insert(gin_path.clone());
        let as_options =
            needs_options.then(|| self.cleaned.add("OPTIONS", path, &clean(&gin_path)));
        if let Some(conflict) = as_written {
            let message = conflict.message(method, path);
            match conflict {
                Conflict::Duplicate(_) => walk.error(conflict.code(), pointer, message),
                Conflict::ParameterName { .. } => walk.real_only(conflict.code(), pointer, message),
            }
        } else if let Some(conflict) = as_cleaned {
            let message = format!(
                "KrakenD removes //, . and .. from paths, and then exits at startup: {}",
                conflict.message(method, path)
            );
            walk.warn_at_value(conflict.code(), pointer, message);
        } else if let Some(conflict) = as_options.flatten() {
            let message = format!(
                "with auto_options KrakenD exits at startup, because the OPTIONS route of {path} conflicts with that of an earlier endpoint; give their parameters the same names"
            );
            walk.warn_at_value(conflict.code(), pointer, message);
        }
    }
}

impl Conflict {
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
