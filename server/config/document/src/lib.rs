//! KrakenD's configuration as a document: its file formats, syntax versions and namespaces.
//!
//! Everything here is a pure function on text or JSON. `krakend-gateway` decides whether a gateway can serve a document.

mod access_checks;
mod format;
pub mod matcher;
mod migrate;
mod namespaces;
mod protection;
mod protection_changes;
mod protection_loss;
mod syntax;
mod translate;
mod view;

pub use access_checks::{is_access_check, service_access_checks};
pub use format::{ConfigFormat, FormatError};
pub use migrate::{MigrateError, MigratedFile, migrate, migrate_settings};
pub use namespaces::{
    ConfigLevel, ENTERPRISE_FEATURES, Edition, EnterpriseFeature, FeatureSyntax, NAMESPACES,
    NamespaceEffect, NamespaceSpec, OptionPlace, RESTRICTING_OPTIONS, TLS_FILE_OPTIONS, aliases,
    is_fleet_wide, is_public_url_option, short_namespace,
};
pub use protection::{bypassed_protections, missing_protections, paired_backends};
pub use protection_changes::ProtectionChanges;
pub use protection_loss::ProtectionLoss;
pub use syntax::SyntaxVersion;
pub use translate::{
    TranslateError, TranslationNote, TranslationReport, TranslationTarget, shorten_namespaces,
    translate,
};
pub use view::{
    CATCH_ALL, EndpointKey, backends, endpoint_key, for_each_extra_config, for_each_namespace,
    is_same_value, key_of, member, merged_objects, namespace, namespace_mut, namespaces_of, route,
};
