//! Resolves a version's document into the document that a gateway receives, and reverses this for edited copies.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::references::{TextSegment, for_each_fillable, parse_segments};
use crate::{
    BundleManifest, FileRef, MANIFEST_KEY, ReferenceKind, ResolveError, RestoreReferencesError,
    VariableReference, bundle_relative_path, for_each_file, is_trivial_value, redact_secrets,
};

/// The maximum number of problems listed in one error message.
pub(crate) const MAX_REPORTED_PROBLEMS: usize = 20;

/// The value of a variable on a node.
#[derive(Clone, PartialEq, Eq)]
pub struct VariableValue {
    pub value: String,
    pub is_secret: bool,
}

/// Supplies the node-specific variable values and file paths for a document.
pub trait NodeEnvironment {
    /// Looks up the node's value for a reference. `None` if the variable is unset.
    ///
    /// # Errors
    /// The value exists but cannot be read.
    fn value(&self, reference: &VariableReference<'_>) -> Result<Option<VariableValue>, String>;

    /// Returns a variable of the node's process environment, even an empty one, which [`NodeEnvironment::value`] treats as unset.
    fn environment(&self, _name: &str) -> Option<String> {
        None
    }

    /// The local path of the file that the document refers to as `name`.
    fn path(&self, name: &str, file: &FileRef) -> String;
}

/// A document with references and paths resolved, ready for the gateway. It has no `Debug`, because it holds secrets.
#[derive(Default)]
pub struct ResolvedDocument {
    pub document: Vec<u8>,
    /// Maps each secret value to the reference that it replaced.
    pub secrets: BTreeMap<String, String>,
    /// The value of each `${secret:NAME}`, by name.
    pub secret_values: BTreeMap<String, String>,
    /// Whether the document was rendered with this node's values, in which case an edited copy cannot be turned back into a
    /// version.
    pub(crate) is_rendered: bool,
    manifest: BundleManifest,
    /// Every substitution, as JSON pointer, resolved value and original string.
    substitutions: Vec<(String, Value, String)>,
    /// Maps each local file path to the path as written in the document.
    paths: BTreeMap<String, String>,
}

struct ReferenceResolver<'f> {
    node: &'f dyn NodeEnvironment,
    defaults: &'f BTreeMap<String, String>,
    secrets: BTreeMap<String, String>,
    secret_values: BTreeMap<String, String>,
    substitutions: Vec<(String, Value, String)>,
    problems: BTreeSet<String>,
}

impl ReferenceResolver<'_> {
    fn value(&mut self, reference: &VariableReference<'_>) -> Option<String> {
        let name = reference.name;
        let problem = match self.node.value(reference) {
            Ok(Some(VariableValue { value, is_secret })) => {
                if reference.kind == ReferenceKind::Secret {
                    self.secret_values.insert(name.into(), value.clone());
                }
                if is_secret && !is_trivial_value(&value) {
                    let reference = VariableReference {
                        default: None,
                        ..*reference
                    };
                    // When a gateway prints a JSON string it omits the quotes, so record the secret without them.
                    let is_json = reference.kind == ReferenceKind::Json;
                    let inner = serde_json::from_str(&value).ok().filter(|_| is_json);
                    let secret = inner.unwrap_or_else(|| value.clone());
                    self.secrets.insert(secret, reference.to_string());
                }
                return Some(value);
            }
            Ok(None) if reference.kind == ReferenceKind::Secret => format!(
                "${{secret:{name}}} is missing: put it into a file of that name in `secrets_dir`, or into the node's environment"
            ),
            Ok(None) => match self
                .defaults
                .get(name)
                .map(String::as_str)
                .or(reference.default)
            {
                Some(default) => return Some(default.into()),
                None => format!(
                    "the variable {name} is not set: add it to `variables` in service.yml or to the node's environment, or publish with `--var {name}=VALUE` (the value may be empty)"
                ),
            },
            Err(reason) => format!("cannot read {name}: {reason}"),
        };
        self.problems.insert(problem);
        None
    }

    fn text(&mut self, text: &str) -> Value {
        let parts = parse_segments(text);
        if let [TextSegment::VariableReference(it)] = parts.as_slice()
            && it.kind == ReferenceKind::Json
        {
            let parsed = self.value(it).map(|value| serde_json::from_str(&value));
            return parsed.unwrap_or(Ok(Value::Null)).unwrap_or_else(|_| {
                self.problems.insert(format!(
                    "the variable {} must be JSON, such as 8080 or true",
                    it.name
                ));
                Value::Null
            });
        }
        let filled = parts.iter().map(|part| match part {
            TextSegment::Text(text) => (*text).to_owned(),
            TextSegment::VariableReference(reference) => self.value(reference).unwrap_or_default(),
        });
        filled.collect::<String>().into()
    }

    fn fill(&mut self, root: &mut Value) {
        for_each_fillable(root, "", &mut |value, pointer| {
            let original = value.as_str().unwrap_or_default().to_owned();
            *value = self.text(&original);
            self.substitutions
                .push((pointer.into(), value.clone(), original));
        });
    }
}

/// Fills in references and rewrites file paths to point to the node's copies. Also used for specs, which have no paths.
///
/// # Errors
/// Values are missing; the error names the variables.
pub fn resolve(
    document: &[u8],
    manifest: &BundleManifest,
    node: &dyn NodeEnvironment,
) -> Result<ResolvedDocument, ResolveError> {
    let root = serde_json::from_slice(document)?;
    resolve_value(root, manifest, node)
}

pub(crate) fn resolve_value(
    mut root: Value,
    manifest: &BundleManifest,
    node: &dyn NodeEnvironment,
) -> Result<ResolvedDocument, ResolveError> {
    if let Some(members) = root.as_object_mut() {
        members.shift_remove(MANIFEST_KEY);
    }
    let mut resolved = ResolvedDocument {
        is_rendered: manifest.render.is_some(),
        manifest: manifest.clone(),
        ..ResolvedDocument::default()
    };
    if let Some(defaults) = &manifest.variables {
        let mut resolver = ReferenceResolver {
            node,
            defaults,
            secrets: BTreeMap::new(),
            secret_values: BTreeMap::new(),
            substitutions: Vec::new(),
            problems: BTreeSet::new(),
        };
        resolver.fill(&mut root);
        if !resolver.problems.is_empty() {
            let problems: Vec<_> = resolver
                .problems
                .into_iter()
                .take(MAX_REPORTED_PROBLEMS)
                .collect();
            return Err(ResolveError::UnusableVariables(problems.join("\n")));
        }
        resolved.secret_values = resolver.secret_values;
        (resolved.secrets, resolved.substitutions) = (resolver.secrets, resolver.substitutions);
    }
    for_each_file(&mut root, &mut |path, _| {
        // A rendering may spell a path differently than its publisher expected, such as with `./` in front.
        let by_location = || {
            let location = bundle_relative_path(path)?;
            manifest
                .files
                .iter()
                .find(|it| bundle_relative_path(it.0).as_ref() == Some(&location))
        };
        if let Some((name, file)) = manifest.files.get_key_value(path).or_else(by_location) {
            let local_path = node.path(name, file);
            resolved
                .paths
                .insert(local_path.clone(), std::mem::replace(path, local_path));
        }
    });
    resolved.document = serde_json::to_vec_pretty(&root)?;
    Ok(resolved)
}

impl ResolvedDocument {
    /// Turns an edited copy of this document back into a version's document. Every secret is replaced by its reference, even if
    /// the edit copied it elsewhere.
    ///
    /// # Errors
    /// The copy is not JSON, or was rendered from a template on this node.
    pub fn restore_references(&self, edited: &[u8]) -> Result<Vec<u8>, RestoreReferencesError> {
        if self.is_rendered {
            return Err(RestoreReferencesError::RenderedOnNode);
        }
        let mut root: Value = serde_json::from_slice(edited)?;
        for_each_file(&mut root, &mut |path, _| {
            if let Some(name) = self.paths.get(path) {
                path.clone_from(name);
            }
        });
        if self.manifest.variables.is_some() {
            self.restore_in_strings(&mut root);
        }
        for (pointer, filled, original) in &self.substitutions {
            if let Some(value) = root.pointer_mut(pointer).filter(|it| *it == filled) {
                *value = original.as_str().into();
            }
        }
        let text = serde_json::to_string_pretty(&root)?;
        Ok(self.manifest.attach(&text).into_bytes())
    }

    /// Restores references by content rather than by position, to cover strings that were moved or edited.
    fn restore_in_strings(&self, value: &mut Value) {
        match value {
            Value::String(text) => {
                let mut known = self.substitutions.iter().filter(|it| it.1 == text.as_str());
                // Short values such as `prod` may occur elsewhere by chance, so they are only matched if they hold a secret.
                *text = match known.find(|it| text.len() > 8 || crate::has_secret(&it.2)) {
                    Some((.., original)) => original.clone(),
                    None => redact_secrets(text.replace("${", "$${"), &self.secrets),
                };
            }
            Value::Array(items) => items.iter_mut().for_each(|it| self.restore_in_strings(it)),
            Value::Object(members) => members
                .values_mut()
                .for_each(|it| self.restore_in_strings(it)),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    struct FakeNode;

    impl NodeEnvironment for FakeNode {
        fn value(
            &self,
            reference: &VariableReference<'_>,
        ) -> Result<Option<VariableValue>, String> {
            let value = match reference.name {
                "HOST" => "orders.internal",
                "RATE" => "50",
                "api-key" => "hu\"nter2",
                _ => return Ok(None),
            };
            let is_secret = reference.kind == ReferenceKind::Secret;
            Ok(Some(VariableValue {
                value: value.into(),
                is_secret,
            }))
        }

        fn path(&self, name: &str, _: &FileRef) -> String {
            format!("/files/{name}")
        }
    }

    fn manifest() -> BundleManifest {
        BundleManifest {
            files: [("a.lua".into(), FileRef::from_content(b""))].into(),
            variables: Some(
                [
                    ("STAGE".into(), "prod".into()),
                    ("HOST".into(), "unused".into()),
                ]
                .into(),
            ),
            ..BundleManifest::default()
        }
    }

    fn resolved(
        document: &Value,
        manifest: &BundleManifest,
    ) -> Result<(ResolvedDocument, Value), String> {
        let resolved = resolve(
            manifest.attach(&document.to_string()).as_bytes(),
            manifest,
            &FakeNode,
        )
        .map_err(|error| error.to_string())?;
        let value = serde_json::from_slice(&resolved.document).expect("JSON");
        Ok((resolved, value))
    }

    #[test]
    fn values_are_filled_in_as_values_and_keys_keep_their_meaning() {
        let document = json!({
            "$schema": "${HOST}", "${HOST}": ["http://${HOST}:${PORT:-80}/${STAGE}", "${json:RATE}", "Key ${secret:api-key}"],
            "text": "$${HOST} ${1} $5 ${", "extra_config": {"modifier/lua-endpoint": {"sources": ["a.lua", "own.lua"]}},
        });
        let expected = json!({
            "$schema": "${HOST}", "${HOST}": ["http://orders.internal:80/prod", 50, "Key hu\"nter2"],
            "text": "${HOST} ${1} $5 ${", "extra_config": {"modifier/lua-endpoint": {"sources": ["/files/a.lua", "own.lua"]}},
        });
        assert_eq!(
            resolved(&document, &manifest()).expect("resolved").1,
            expected
        );
        let without = BundleManifest {
            variables: None,
            ..manifest()
        };
        assert_eq!(
            resolved(&document, &without).expect("resolved").1["${HOST}"],
            document["${HOST}"]
        );
    }

    #[test]
    fn everything_that_is_missing_is_named_and_a_secret_has_no_default() {
        let document = json!({"a": "${ONE}", "b": "${secret:STAGE:-x}", "c": "${json:HOST}"});
        let error = resolved(&document, &manifest()).err().expect("refused");
        for part in [
            "the variable ONE is not set",
            "${secret:STAGE} is missing",
            "HOST must be JSON",
        ] {
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn an_edited_copy_gets_its_references_back_also_where_a_secret_was_copied_to() {
        let mut document = json!({
            "rate": "${json:RATE}", "stage": "${STAGE}", "key": "Key ${secret:api-key}", "hosts": ["http://${HOST}"],
            "extra_config": {"modifier/lua-endpoint": {"sources": ["a.lua"]}},
        });
        let (resolved, mut edited) = resolved(&document, &manifest()).expect("resolved");
        edited["copy"] = json!("?key=hu\"nter2&${x}");
        edited["hosts"] = json!(["prod", "http://orders.internal"]);
        let restored = resolved
            .restore_references(edited.to_string().as_bytes())
            .expect("JSON");
        document["copy"] = json!("?key=${secret:api-key}&$${x}");
        document["hosts"] = json!(["prod", "http://${HOST}"]);
        document[MANIFEST_KEY] = json!(manifest());
        assert_eq!(
            serde_json::from_slice::<Value>(&restored).expect("JSON"),
            document
        );
    }
}
