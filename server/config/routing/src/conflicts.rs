//! Finds the routes on which KrakenD's router panics.

use std::collections::HashMap;

use sha2::{Digest as _, Sha256};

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
pub enum RouteConflict {
    /// The path matches the same requests as this earlier path.
    Duplicate(String),
    ParameterName {
        name: String,
        earlier: String,
    },
}

/// The paths registered with gin so far. All maps are keyed by method and route shape.
#[derive(Default)]
pub struct RouteRegistry {
    /// The first path with each shape, as written.
    paths: HashMap<(String, String), String>,
    counts: HashMap<(String, String), usize>,
    /// The name of the parameter that follows each shape.
    names: HashMap<(String, ShapeDigest), String>,
}

impl RouteRegistry {
    /// Whether exactly one of the added paths matches the requests of this one.
    pub fn is_unique(&self, method: &str, gin_path: &str) -> bool {
        let shape = RouteShape::from_gin_path(gin_path);
        self.counts.get(&(method.to_owned(), shape.text)) == Some(&1)
    }

    /// Adds a path, and returns its conflict with an earlier one. `written` is the path as configured.
    pub fn add(&mut self, method: &str, written: &str, gin_path: &str) -> Option<RouteConflict> {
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
