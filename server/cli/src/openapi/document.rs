//! Reads the operations of an OpenAPI 3 or Swagger 2 document.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use super::fields::{ObjectKind, check_fields};
use super::references;

pub const METHODS: [&str; 8] = [
    "get", "post", "put", "patch", "delete", "head", "options", "trace",
];
const MAX_REFERENCE_DEPTH: usize = 32;

pub struct ApiDocument(Value);

pub struct Operation<'d> {
    pub path: &'d str,
    /// In upper case.
    pub method: String,
    pub definition: &'d Value,
    path_item: &'d Value,
}

impl fmt::Display for Operation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method, self.path)
    }
}

fn method_rank(method: &str) -> usize {
    let mut methods = METHODS.iter();
    let rank = methods.position(|known| known.eq_ignore_ascii_case(method));
    rank.unwrap_or(METHODS.len())
}

impl ApiDocument {
    pub fn new(root: Value) -> anyhow::Result<Self> {
        // YAML reads `openapi: 3.1` as a number.
        let has_version =
            |key: &str, major: char| root[key].to_string().trim_matches('"').starts_with(major);
        ensure!(
            has_version("openapi", '3') || has_version("swagger", '2'),
            "this is no OpenAPI document: it lacks `openapi: 3.x` and `swagger: 2.0`"
        );
        check_fields(&root, ObjectKind::Root)?;
        Ok(Self(root))
    }

    /// The operations, sorted by path.
    pub fn operations(&self) -> anyhow::Result<Vec<Operation<'_>>> {
        let mut operations = Vec::new();
        let paths = self
            .resolve(&self.0["paths"])?
            .as_object()
            .into_iter()
            .flatten();
        for (path, item) in paths.filter(|(path, _)| !path.starts_with("x-")) {
            let path_item = self
                .resolve_checked(item, ObjectKind::PathItem)
                .with_context(|| path.clone())?;
            ensure!(
                path_item.get("security").is_none(),
                "{path} has `security`, which OpenAPI ignores on a path: move it to the operations"
            );
            // Operations may also stand beside a `$ref`, and then take precedence.
            let mut definitions = BTreeMap::new();
            for level in [path_item, item] {
                let standard = METHODS.into_iter().chain(["query"]);
                let standard = standard.filter_map(|method| Some((method, level.get(method)?)));
                let additional = level["additionalOperations"].as_object().into_iter();
                let additional = additional
                    .flatten()
                    .map(|(name, value)| (name.as_str(), value));
                for (method, definition) in standard.chain(additional) {
                    definitions.insert(method.to_ascii_uppercase(), definition);
                }
            }
            let mut definitions = Vec::from_iter(definitions);
            definitions.sort_by_key(|(method, _)| method_rank(method));
            for (method, definition) in definitions {
                // An unresolved operation would seem to have no security.
                let definition = self
                    .resolve_checked(definition, ObjectKind::Operation)
                    .with_context(|| format!("{} {path}", method.to_ascii_lowercase()))?;
                operations.push(Operation {
                    path,
                    method,
                    definition,
                    path_item,
                });
            }
        }
        operations.sort_by_key(|operation| operation.path);
        Ok(operations)
    }

    pub fn resolve<'d>(&'d self, value: &'d Value) -> anyhow::Result<&'d Value> {
        self.resolve_with(value, |_| Ok(()))
    }

    fn resolve_checked<'d>(
        &'d self,
        value: &'d Value,
        kind: ObjectKind,
    ) -> anyhow::Result<&'d Value> {
        self.resolve_with(value, |object| check_fields(object, kind))
    }

    /// Follows references, and applies `check` to each object on the way.
    fn resolve_with<'d>(
        &'d self,
        mut value: &'d Value,
        check: impl Fn(&Value) -> anyhow::Result<()>,
    ) -> anyhow::Result<&'d Value> {
        for _ in 0..MAX_REFERENCE_DEPTH {
            check(value)?;
            let Some(reference) = value["$ref"].as_str() else {
                return Ok(value);
            };
            value = references::follow(&self.0, reference)?;
        }
        bail!("a reference leads back to itself")
    }

    /// The parameters of an operation and of its path.
    pub fn parameters<'d>(&'d self, operation: &Operation<'d>) -> anyhow::Result<Vec<&'d Value>> {
        let lists =
            [operation.path_item, operation.definition].map(|level| level["parameters"].as_array());
        lists
            .into_iter()
            .flatten()
            .flatten()
            .map(|parameter| self.resolve(parameter))
            .collect()
    }

    /// The operation's own requirements replace the document's.
    pub fn security<'d>(&'d self, operation: &Operation<'d>) -> &'d Value {
        match &operation.definition["security"] {
            Value::Null => &self.0["security"],
            own => own,
        }
    }

    /// Null if the document does not define the scheme.
    pub fn security_scheme(&self, name: &str) -> anyhow::Result<&Value> {
        let schemes = match self.0.get("securityDefinitions") {
            Some(schemes) => schemes,
            None => &self.resolve(&self.0["components"])?["securitySchemes"],
        };
        self.resolve(&self.resolve(schemes)?[name])
    }

    /// The URL of the operation's first server, with the defaults of its variables. It can be relative.
    pub fn server(&self, operation: &Operation<'_>) -> String {
        if self.0.get("swagger").is_some() {
            return self.swagger_server(operation);
        }
        let levels = [operation.definition, operation.path_item, &self.0];
        let Some(server) = levels.into_iter().find_map(|level| level["servers"].get(0)) else {
            return String::new();
        };
        let mut url = server["url"].as_str().unwrap_or_default().to_owned();
        for (name, variable) in server["variables"].as_object().into_iter().flatten() {
            let default = &variable["default"];
            let default = default
                .as_str()
                .map_or_else(|| default.to_string(), str::to_owned);
            url = url.replace(&format!("{{{name}}}"), &default);
        }
        url
    }

    /// A list of Swagger 2 that an operation inherits from the root, unless it has its own.
    pub fn swagger_list<'d>(&'d self, operation: &Operation<'d>, name: &str) -> Vec<&'d str> {
        let mut levels = [operation.definition, &self.0].into_iter();
        let list = levels.find_map(|level| level[name].as_array());
        Vec::from_iter(list.into_iter().flatten().filter_map(Value::as_str))
    }

    fn swagger_server(&self, operation: &Operation<'_>) -> String {
        let base_path = self.0["basePath"].as_str().unwrap_or_default();
        let Some(host) = self.0["host"].as_str().filter(|host| !host.is_empty()) else {
            return base_path.to_owned();
        };
        let schemes = self.swagger_list(operation, "schemes");
        let secure = schemes.iter().find(|scheme| **scheme == "https");
        let scheme = secure.or(schemes.first()).copied();
        format!(
            "{}://{host}/{}",
            scheme.unwrap_or("http"),
            base_path.trim_start_matches('/')
        )
    }
}
