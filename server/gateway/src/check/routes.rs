//! Reports the endpoints whose routes conflict.

use std::collections::HashSet;

use krakend_routing::escape::clean_path;
use krakend_routing::{RouteConflict, RouteRegistry, parameters, to_gin_path};

use super::linter::{ConfigLinter, ConfigObject};
use crate::config::model::EndpointConfig;

/// Removes `//`, `.` and `..` from routes, as gin does. A route that would then collide with another stays as it is: gin refuses
/// such a pair, which [`RouteConflictDetector`] has reported.
pub fn clean_routes(endpoints: &mut [EndpointConfig], conflicts: &RouteConflictDetector) {
    for endpoint in endpoints {
        let gin_path = conflicts.gin_path(endpoint);
        if conflicts
            .cleaned
            .is_unique(&endpoint.method, &clean_path(&gin_path))
        {
            endpoint.route = clean_path(&endpoint.route).into_owned();
        }
    }
}

/// Finds the endpoints on which KrakenD's router panics.
#[derive(Default)]
pub struct RouteConflictDetector {
    parameters_anywhere: bool,
    auto_options: bool,
    written: RouteRegistry,
    cleaned: RouteRegistry,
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
            let message = finding_message(&conflict, method, path);
            match conflict {
                RouteConflict::Duplicate(_) => {
                    linter.error(finding_code(&conflict), pointer, message)
                }
                RouteConflict::ParameterName { .. } => {
                    linter.error_if_krakend(finding_code(&conflict), pointer, message)
                }
            }
        } else if let Some(conflict) = as_cleaned {
            let message = format!(
                "KrakenD removes //, . and .. from paths, and then exits at startup: {}",
                finding_message(&conflict, method, path)
            );
            linter.warn_at_value(finding_code(&conflict), pointer, message);
        } else if let Some(conflict) = as_options.flatten() {
            let message = format!(
                "with auto_options KrakenD exits at startup, because the OPTIONS route of {path} conflicts with that of an earlier endpoint; give their parameters the same names"
            );
            linter.warn_at_value(finding_code(&conflict), pointer, message);
        }
    }
}

fn finding_code(conflict: &RouteConflict) -> &'static str {
    match conflict {
        RouteConflict::Duplicate(_) => "duplicate-endpoint",
        RouteConflict::ParameterName { .. } => "parameter-name-conflict",
    }
}

fn finding_message(conflict: &RouteConflict, method: &str, path: &str) -> String {
    match conflict {
        RouteConflict::Duplicate(earlier) => format!(
            "{method} {path} answers the same requests as the earlier endpoint {earlier}; remove one or change its path or method"
        ),
        RouteConflict::ParameterName { name, earlier } => format!(
            "{path} has {{{name}}} where an earlier endpoint has {{{earlier}}}, which KrakenD's router refuses; use the same name in both"
        ),
    }
}
