//! The rules about key, token, password and address checks that involve more than one namespace.

use http::header::CONTENT_TYPE;
use krakend_document::{is_access_check, short_namespace};
use serde_json::Value;

use super::extra::report_all;
use super::linter::{ConfigLinter, ConfigObject};
use super::response_filters::namespace;
use crate::config::model::{AllowList, BackendConfig, EndpointConfig, ExtraConfig, ServiceConfig};
use crate::config::{AffectedGateways, is_zero_value};
use crate::features::auth::alternatives::{self, AuthAlternatives};
use crate::features::auth::basic::{self, BasicAuthOptions};
use crate::features::auth::forward;
use crate::features::security::ip_filter;
use crate::features::{API_KEYS_NAMESPACE, ConfigLevel, Diagnostics};

pub fn check_endpoint(linter: &mut ConfigLinter, endpoint: &ConfigObject<'_>, extra: &ExtraConfig) {
    if let Some((pointer, _)) = namespace(endpoint, alternatives::NAMESPACE) {
        let mut diagnostics = Diagnostics::for_syntax(linter.syntax);
        AuthAlternatives::of(extra).check_endpoint(extra, &mut diagnostics);
        report_all(linter, &pointer, diagnostics);
    }
}

/// Whether these namespaces admit only certain callers. A rule counts if it reads the request's headers,
/// and a script if it can reject a request, because a shared cache would bypass those too.
pub fn is_restricted(extra: &ExtraConfig, level: ConfigLevel) -> bool {
    let mentions = |text: &Value, name| text.as_str().is_some_and(|text| text.contains(name));
    extra.0.iter().any(|(name, options)| match *name {
        "validation/cel" => {
            let mut rules = options.as_array().into_iter().flatten();
            rules.any(|rule| mentions(&rule["check_expr"], "req_headers"))
        }
        name if name.starts_with("modifier/lua") => mentions(&options["pre"], "custom_error"),
        // The service only lists keys and users, and tunes the cache of key sets.
        name if level == ConfigLevel::Service && name.starts_with("auth/") => false,
        name => is_access_check(name, options),
    })
}

/// Lets the headers of an authentication service through to the backends.
pub fn forward_identity_headers(endpoint: &mut EndpointConfig) {
    let names = forward::response_headers(endpoint);
    if names.is_empty() {
        return;
    }
    if endpoint.input_headers == AllowList::Unset {
        endpoint.input_headers = AllowList::Only(vec![CONTENT_TYPE.to_string()]);
    }
    if let AllowList::Only(allowed) = &mut endpoint.input_headers {
        allowed.extend(names.iter().map(ToString::to_string));
    }
}

/// Like [`forward_identity_headers`], for a backend that restricts its headers further.
pub fn allow_identity_headers(endpoint: &EndpointConfig, backend: &mut BackendConfig) {
    if let AllowList::Only(allowed) = &mut backend.input_headers {
        allowed.extend(
            forward::response_headers(endpoint)
                .iter()
                .map(ToString::to_string),
        );
    }
}

/// Checks that the endpoints with `auth/basic` have users, and that the service's users and keys are used.
pub fn check_service(linter: &mut ConfigLinter, root: &ConfigObject<'_>, config: &ServiceConfig) {
    let mut is_used = false;
    for endpoint in root.objects("endpoints") {
        let Some((pointer, options)) = namespace(&endpoint, basic::NAMESPACE) else {
            continue;
        };
        is_used = true;
        let mut diagnostics = Diagnostics::default();
        if BasicAuthOptions::for_endpoint(options, &config.extra, &mut diagnostics).is_none() {
            // The others have been reported with their namespace.
            diagnostics.entries.drain(..diagnostics.entries.len() - 1);
            report_all(linter, &pointer, diagnostics);
        }
    }
    if !is_used && let Some((pointer, _)) = namespace(root, basic::NAMESPACE) {
        let message = r#"in the service, "auth/basic" only lists users and checks none; add "auth/basic": {} to each endpoint"#;
        linter.warn_dropped_protection("bad-option", pointer, message);
    }
    let mut endpoints = config.endpoints.iter();
    if let Some((pointer, options)) = namespace(root, API_KEYS_NAMESPACE)
        && !is_zero_value(&options["keys"])
        && !endpoints.any(|endpoint| endpoint.extra.get(API_KEYS_NAMESPACE).is_some())
    {
        let message = r#"in the service, "auth/api-keys" only lists keys and checks none; add "auth/api-keys": {} to each endpoint"#;
        linter.warn_no_effect(pointer, message);
    }
}

/// Reads the section `name` as an IP filter, if it configures only that plugin of KrakenD Enterprise.
/// Returns whether it does.
pub fn read_ip_filter_plugin(
    linter: &mut ConfigLinter,
    extra: &ConfigObject<'_>,
    name: &str,
    level: ConfigLevel,
    layers: &mut ExtraConfig,
) -> bool {
    if ip_filter::plugin_namespace(level) != Some(short_namespace(name)) {
        return false;
    }
    let Some(plugin) = extra.map.get(name).and_then(ip_filter::in_plugin_section) else {
        return false;
    };
    let pointer = extra.pointer_to(name);
    let mut diagnostics = Diagnostics::default();
    diagnostics.nested(plugin.pointer, |diagnostics| {
        ip_filter::check(plugin.options, diagnostics)
    });
    if extra.map.contains_key(ip_filter::NAMESPACE) {
        let message = format!(
            "there is a second filter in {:?}; merge the two",
            ip_filter::NAMESPACE
        );
        diagnostics.error("", message);
    }
    report_all(linter, &pointer, diagnostics);
    let message = "the plugin ip-filter comes with the Enterprise edition of KrakenD, and KrakenD CE lacks it";
    linter.report_no_effect(
        AffectedGateways::CommunityEdition,
        "enterprise-namespace",
        pointer,
        message.into(),
    );
    layers
        .0
        .push((ip_filter::NAMESPACE, plugin.options.clone()));
    true
}
