//! What many operations take, by the names that it has in `common.json`: for `params(...)` at their handlers.

use utoipa::{
    IntoParams, PartialSchema, ToSchema,
    openapi::{
        Object, ObjectBuilder, RefOr, Type,
        path::{Parameter, ParameterIn},
        schema::{Schema, SchemaType},
    },
};

/// Before the name of a parameter that is described in `common.json`.
pub const PARAMETER_REF_PREFIX: &str = "#/components/parameters/";

macro_rules! common {
    ($($(#[$about:meta])* $name:ident: $($parameter:literal)*;)*) => {$(
        $(#[$about])*
        pub struct $name;

        impl IntoParams for $name {
            fn into_params(_: impl Fn() -> Option<ParameterIn>) -> Vec<Parameter> {
                vec![$(Parameter::new(format!("{PARAMETER_REF_PREFIX}{}", $parameter))),*]
            }
        }
    )*};
}

common! {
    /// Reads of state: they can wait for a change, and are spared to who has the answer.
    Read: "Consistency" "Index" "Wait" "Timeout" "IfNoneMatch";
    /// The same for answers without an ETag.
    ReadAlways: "Consistency" "Index" "Wait" "Timeout";
    /// Writes: done once for each key.
    Write: "Key" "Timeout";
    /// `{fleet}` in a path.
    Fleet: "Fleet";
    /// `{id}` of a node in a path.
    Node: "Node";
    /// Lists that come newest first.
    Limit: "Limit";
    /// Lists whose pages have 1000 records unless asked otherwise.
    LongLimit: "LongLimit";
    Consistency: "Consistency";
    IfMatch: "IfMatch";
    IfNoneMatch: "IfNoneMatch";
    /// For what must not be there yet.
    IfNoneMatchAny: "IfNoneMatchAny";
    LastEventId: "LastEventId";
    Timeout: "Timeout";
}

/// A KrakenD configuration, as a body.
pub struct ConfigurationSchema;

impl PartialSchema for ConfigurationSchema {
    fn schema() -> RefOr<Schema> {
        let version = ObjectBuilder::new()
            .schema_type(SchemaType::AnyValue)
            .enum_values(Some([3]));
        let configuration = ObjectBuilder::new()
            .description(Some("A KrakenD configuration, version 3 or 4"))
            .property("version", version)
            .required("version");
        configuration.into()
    }
}

impl ToSchema for ConfigurationSchema {}

/// One of these words. For `schema_with`, by which the comment of a field is lost.
pub fn one_of<const N: usize>(values: [&str; N], description: &str) -> Object {
    let schema = ObjectBuilder::new().schema_type(Type::String);
    schema
        .enum_values(Some(values))
        .description(Some(description))
        .build()
}
