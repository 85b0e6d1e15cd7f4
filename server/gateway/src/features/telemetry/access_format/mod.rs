//! The access log that `access_log_format` of `telemetry/logging` selects in place of the router's.
//!
//! It observes a request's trace, and so has a line for each request in the statistics: written when
//! the response has ended, and also if the client has left.

mod line;
mod pattern;
mod redactor;

use std::sync::Arc;

use http::request::Parts;
use serde_json::Value;

use super::access_log::AccessLogFilter;
use super::logging::{self, is_access_log_enabled};
use crate::features::{BuildContext, Diagnostics};
use crate::monitoring::samples::RequestObserver;
use line::PendingLine;
use pattern::{AccessPattern, preset};
use redactor::CredentialRedactor;

const FORMAT: &str = "access_log_format";
const CUSTOM_FORMAT: &str = "access_log_custom_format";

#[derive(Debug)]
pub struct FormattedAccessLog {
    pattern: AccessPattern,
    has_claims: bool,
    prefix: String,
    missing_marker: String,
    scheme: &'static str,
    filter: AccessLogFilter,
    redactor: CredentialRedactor,
}

/// Validates the options of `telemetry/logging` that concern the access log.
pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    diagnostics.needs_embedded(options, FORMAT);
    parse(options, diagnostics);
}

/// A mistake is only a warning, because KrakenD CE serves such a document with the router's log.
fn parse(options: &Value, diagnostics: &mut Diagnostics) -> Option<AccessPattern> {
    let custom = options[CUSTOM_FORMAT].as_str().unwrap_or_default();
    let name = options[FORMAT].as_str().unwrap_or_default();
    if name != "custom" && !custom.is_empty() {
        let message = format!("{CUSTOM_FORMAT} has no effect without {FORMAT:?}: \"custom\"");
        diagnostics.warn(format!("/{CUSTOM_FORMAT}"), message);
    }
    let text = match name {
        "" => return None,
        "custom" => Some(custom),
        _ => preset(name),
    };
    let Some(text) = text else {
        let message = format!(
            "{FORMAT} {name:?} is ignored; use json, default, httpdCommon, httpdCombine or custom"
        );
        diagnostics.warn(format!("/{FORMAT}"), message);
        return None;
    };
    let pattern = AccessPattern::parse(text);
    if let Err(reason) = &pattern {
        let message = format!("{CUSTOM_FORMAT} is ignored, because {reason}");
        diagnostics.warn(format!("/{CUSTOM_FORMAT}"), message);
    }
    pattern.ok()
}

impl FormattedAccessLog {
    /// `None` if the service has the router's access log, or none.
    pub fn for_service(context: &BuildContext<'_>) -> Option<Arc<Self>> {
        let options = context.service.extra.get(logging::NAMESPACE)?;
        let pattern = parse(options, &mut Diagnostics::default())?;
        let marker = options["access_log_missing_key_marker"].as_str();
        Some(Arc::new(Self {
            has_claims: pattern.has_claims(),
            pattern,
            prefix: options["prefix"].as_str().unwrap_or_default().to_owned(),
            missing_marker: marker
                .filter(|text| !text.is_empty())
                .unwrap_or("-")
                .to_owned(),
            scheme: context.service.scheme(),
            filter: AccessLogFilter::for_service(context)?,
            redactor: CredentialRedactor::new(context),
        }))
    }

    /// Returns the observer that writes this request's line. `None` if it gets no line.
    pub fn begin(self: &Arc<Self>, head: &Parts) -> Option<Box<dyn RequestObserver>> {
        if !is_access_log_enabled() || self.filter.skips(head.uri.path()) {
            return None;
        }
        let headers = self.pattern.headers.iter().map(|selector| {
            let mut values = head.headers.get_all(&selector.name).iter();
            values.nth(selector.index).cloned()
        });
        Some(Box::new(PendingLine {
            log: self.clone(),
            protocol: head.version,
            headers: headers.collect(),
        }))
    }
}
