//! References to the shared parameters in `common.json`, for use in the handlers' `params(...)` attributes.

use utoipa::{
    IntoParams, PartialSchema, ToSchema,
    openapi::{
        Object, ObjectBuilder, RefOr, Type,
        path::{Parameter, ParameterIn},
        schema::{AdditionalProperties, Schema},
    },
};

/// The `$ref` prefix of a parameter that is defined in `common.json`.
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
    /// Parameters of state reads, which can block until a change and support `If-None-Match`.
    Read: "Consistency" "Index" "Wait" "Timeout" "IfNoneMatch";
    /// Parameters of state reads whose responses have no ETag.
    ReadAlways: "Consistency" "Index" "Wait" "Timeout";
    /// Parameters of writes, which are applied once per idempotency key.
    Write: "Key" "Timeout";
    /// Parameters of writes that set or remove a resource, which can be conditional.
    Update: "Key" "Timeout" "IfMatchResource" "IfNoneMatchAny";
    /// The `{fleet}` path parameter.
    Fleet: "Fleet";
    /// The `{id}` path parameter of a node.
    Node: "Node";
    /// The page size of lists that are sorted newest first.
    Limit: "Limit";
    /// The page size of lists that default to 1000 records per page.
    LongLimit: "LongLimit";
    ConfirmRemoval: "ConfirmRemoval";
    Consistency: "Consistency";
    IfMatch: "IfMatch";
    IfNoneMatch: "IfNoneMatch";
    /// `If-None-Match: *`, for a resource that must not exist yet.
    IfNoneMatchAny: "IfNoneMatchAny";
    LastEventId: "LastEventId";
    Timeout: "Timeout";
}

/// The schema of a KrakenD configuration in a request or response body.
pub struct ConfigurationSchema;

impl PartialSchema for ConfigurationSchema {
    fn schema() -> RefOr<Schema> {
        let version = ObjectBuilder::new()
            .schema_type(Type::Integer)
            .description(Some("The syntax version: 3, or 4 for KrakenD 3"));
        let configuration = ObjectBuilder::new()
            .description(Some("A KrakenD configuration, version 3 or 4"))
            .property("version", version)
            .additional_properties(Some(AdditionalProperties::FreeForm(true)))
            .required("version");
        configuration.into()
    }
}

impl ToSchema for ConfigurationSchema {}

/// A string enum schema for `schema_with`. It takes a description, because `schema_with` discards the field's doc comment.
pub fn one_of<const N: usize>(values: [&str; N], description: &str) -> Object {
    let schema = ObjectBuilder::new().schema_type(Type::String);
    schema
        .enum_values(Some(values))
        .description(Some(description))
        .build()
}
