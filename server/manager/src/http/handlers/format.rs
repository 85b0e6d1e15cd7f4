//! Describes the configuration format from the schemas that the check uses.

use axum::Json;
use krakend_api as api;
use krakend_gateway::schema::{
    self, ConfigLevel, ConfigValueType, FEATURES, KeySchema, KeySupportLevel, SectionSchema,
};

/// The sections that have an `extra_config`, with the ids that the API promises for them.
static LEVELS: [(&str, &SectionSchema, ConfigLevel); 3] = [
    ("service", &schema::SERVICE, ConfigLevel::Service),
    ("endpoint", &schema::ENDPOINT, ConfigLevel::Endpoint),
    ("backend", &schema::BACKEND, ConfigLevel::Backend),
];

/// Describe the configuration format
///
/// Lists the keys and namespaces that the check knows, with labels and help for the common ones. The dashboard builds its
/// endpoint form and its completions from this.
#[utoipa::path(
    get,
    path = "/v1/format",
    operation_id = "get_format",
    responses((status = 200, body = api::ConfigurationFormat)),
)]
pub async fn show() -> Json<api::ConfigurationFormat> {
    Json(describe())
}

fn describe() -> api::ConfigurationFormat {
    let mut format = api::ConfigurationFormat::default();
    add_section(&mut format, &schema::SERVICE);
    format
}

/// Adds a section and all that it refers to, unless it is there already. Returns its id.
fn add_section(format: &mut api::ConfigurationFormat, section: &'static SectionSchema) -> String {
    let level = LEVELS.iter().find(|it| std::ptr::eq(it.1, section));
    let id = level.map_or(section.name, |it| it.0).to_owned();
    if format.section(&id).is_none() {
        let is_effective = |it: &&KeySchema| it.support != KeySupportLevel::Overridden;
        let keys = section.keys.iter().filter(is_effective);
        let keys = keys.map(|key| describe_key(format, key)).collect();
        let namespaces = level.map_or_else(Vec::new, |it| describe_namespaces(format, it.2));
        format.sections.push(api::FormatSection {
            id: id.clone(),
            keys,
            namespaces,
        });
    }
    id
}

fn describe_key(format: &mut api::ConfigurationFormat, key: &KeySchema) -> api::FormatKey {
    let (kind, section) = match key.kind {
        ConfigValueType::Text => ("text", None),
        ConfigValueType::Number => ("number", None),
        ConfigValueType::Flag => ("flag", None),
        ConfigValueType::Duration => ("duration", None),
        ConfigValueType::Texts => ("texts", None),
        ConfigValueType::Numbers => ("numbers", None),
        ConfigValueType::TextMap => ("text-map", None),
        ConfigValueType::Extra => ("extra-config", None),
        ConfigValueType::Any => ("any", None),
        ConfigValueType::Object(section) => ("object", Some(section)),
        ConfigValueType::Objects(section) => ("objects", Some(section)),
    };
    api::FormatKey {
        name: key.name.into(),
        kind: kind.into(),
        section: section.map(|it| add_section(format, it)),
        choices: key.choices.iter().map(|it| it.to_string()).collect(),
        field: key.field.map(|it| api::FormField {
            label: it.label.into(),
            help: it.help.into(),
            example: it.example.into(),
        }),
    }
}

/// Lists a level's namespaces: first the features of forms in their order, then the others by name.
fn describe_namespaces(
    format: &mut api::ConfigurationFormat,
    level: ConfigLevel,
) -> Vec<api::FormatNamespace> {
    let position = |name: &str| {
        let mut features = FEATURES.iter();
        features.position(|it| it.level == level && it.namespace == name)
    };
    let mut names = Vec::from_iter(schema::namespaces(level));
    names.sort_by_key(|name| position(name).unwrap_or(FEATURES.len()));
    let describe = |name: &'static str| {
        let feature = position(name).map(|index| &FEATURES[index]);
        let options = match name {
            "router" => Some(&schema::ROUTER),
            _ => feature.map(|it| it.options),
        };
        let aliases = krakend_document::aliases().filter(|it| it.0 == name);
        api::FormatNamespace {
            name: name.into(),
            aliases: aliases.map(|it| it.1.to_owned()).collect(),
            section: options.map(|it| add_section(format, it)),
            feature: feature.map(|it| api::FormFeature {
                label: it.label.into(),
                help: it.help.into(),
                initial_options: serde_json::from_str(it.initial_options).unwrap_or_default(),
            }),
        }
    };
    names.into_iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use krakend_gateway::{CheckStrictness, check};
    use serde_json::{Value, json};

    use super::*;

    fn example_value(key: &api::FormatKey) -> Option<Value> {
        let example = key.field.as_ref()?.example.as_str();
        Some(match key.kind.as_str() {
            "texts" => example.split(", ").collect(),
            "number" | "flag" => example.parse().expect("JSON"),
            _ => example.into(),
        })
    }

    /// An object with the example of every form field of a section, and of every feature in its `extra_config`.
    fn example_object(format: &api::ConfigurationFormat, id: &str) -> Value {
        let section = format.section(id).expect(id);
        let keys = section.keys.iter();
        let mut object: Value = keys
            .filter_map(|key| Some((key.name.clone(), example_value(key)?)))
            .collect();
        for namespace in section.namespaces.iter().filter(|it| it.feature.is_some()) {
            let options = example_object(format, namespace.section.as_ref().expect("options"));
            object["extra_config"][&namespace.name] = options;
        }
        object
    }

    fn example_document() -> Value {
        let [mut service, mut endpoint, backend] =
            LEVELS.map(|it| example_object(&describe(), it.0));
        endpoint["backend"] = json!([backend]);
        service["version"] = 3.into();
        service["endpoints"] = json!([endpoint]);
        service
    }

    fn findings(document: &Value) -> Vec<String> {
        let report = check(document.to_string().as_bytes(), CheckStrictness::Strict);
        let findings = report.findings.iter();
        findings
            .map(|it| format!("{}: {}", it.pointer, it.message))
            .collect()
    }

    #[test]
    fn the_examples_of_all_fields_pass_the_check_without_a_warning() {
        assert_eq!(findings(&example_document()), [""; 0]);
    }

    #[test]
    fn a_new_feature_passes_the_check_unless_it_needs_a_url_or_users() {
        for feature in &FEATURES {
            let owner = match feature.level {
                ConfigLevel::Service => "",
                ConfigLevel::Endpoint => "/endpoints/0",
                ConfigLevel::Backend => "/endpoints/0/backend/0",
                ConfigLevel::Agent => "/async_agent/0",
            };
            let mut document = example_document();
            document["extra_config"]["router"]["forwarded_by_client_ip"] = false.into();
            document.pointer_mut(owner).expect(owner)["extra_config"][feature.namespace] =
                feature.initial_options.parse().expect("JSON");
            let findings = findings(&document);
            let needs_input = ["auth/validator", "auth/basic", "krakend-node/forward-auth"]
                .contains(&feature.namespace);
            assert_eq!(!findings.is_empty(), needs_input, "{findings:?}");
        }
    }

    #[test]
    fn every_feature_is_listed_at_its_level_and_every_reference_resolves() {
        let format = describe();
        let namespaces = || format.sections.iter().flat_map(|it| &it.namespaces);
        let features = namespaces().filter(|it| it.feature.is_some());
        assert_eq!(features.count(), FEATURES.len());
        let keys = format.sections.iter().flat_map(|it| &it.keys);
        let references = keys.map(|it| &it.section);
        for id in references
            .chain(namespaces().map(|it| &it.section))
            .flatten()
        {
            assert!(format.section(id).is_some(), "{id}");
        }
    }
}
