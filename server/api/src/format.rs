//! API types that describe KrakenD's configuration format, for forms and completion.

use serde::{Deserialize, Serialize};

/// Response of `GET /v1/format`: the keys that the check knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ConfigurationFormat {
    /// The document's root is the section with the id `service`.
    pub sections: Vec<FormatSection>,
}

impl ConfigurationFormat {
    pub fn section(&self, id: &str) -> Option<&FormatSection> {
        self.sections.iter().find(|it| it.id == id)
    }
}

/// One kind of object in a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FormatSection {
    /// `service`, `endpoint`, `backend`, or an opaque id that a key or a namespace refers to.
    pub id: String,
    pub keys: Vec<FormatKey>,
    /// The namespaces that the embedded gateway supports in this section's `extra_config`.
    pub namespaces: Vec<FormatNamespace>,
}

/// One key of a section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FormatKey {
    pub name: String,
    /// `text`, `number`, `flag`, `duration`, `texts`, `numbers`, `text-map`, `extra-config`, `object`, `objects` or `any`.
    pub kind: String,
    /// The id of the section that describes an `object`, or each item of `objects`.
    pub section: Option<String>,
    /// The allowed values, if there is a fixed set.
    pub choices: Vec<String>,
    /// Present if the key is common enough for a form.
    pub field: Option<FormField>,
}

/// How a form presents a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FormField {
    pub label: String,
    pub help: String,
    /// A valid value as a user would type it. Items of a list are separated by commas.
    pub example: String,
}

/// One namespace of an `extra_config`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FormatNamespace {
    pub name: String,
    /// The long names that KrakenD 2 also accepts.
    pub aliases: Vec<String>,
    /// The id of the section that describes its options. Absent if they are not described.
    pub section: Option<String>,
    /// Present if the feature is common enough for a form.
    pub feature: Option<FormFeature>,
}

/// How a form presents a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FormFeature {
    pub label: String,
    pub help: String,
    /// The options that a form starts with when the feature is added.
    #[cfg_attr(feature = "openapi", schema(value_type = Object))]
    pub initial_options: serde_json::Value,
}
