//! Formats one request's line of the access log.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Version};
use jiff::ZonedDateTime;
use krakend_routing::escape;
use serde_json::Value;

use super::FormattedAccessLog;
use super::pattern::{FieldFormat, Segment, Variable};
use crate::features::telemetry::log_pattern::push_escaped;
use crate::features::telemetry::logging::write_access_line;
use crate::monitoring::samples::{FinishedRequest, RequestObserver};
use crate::protocol::header_values;

/// Longer values are cut, because a client chooses most of them.
const MAX_VALUE_BYTES: usize = 2_048;

/// The parts of a request that its trace does not retain.
#[derive(Debug)]
pub struct PendingLine {
    pub log: Arc<FormattedAccessLog>,
    pub protocol: Version,
    /// In the order of the pattern's selectors.
    pub headers: Vec<Option<HeaderValue>>,
}

enum FieldValue<'v> {
    Text(Cow<'v, str>),
    Integer(u64),
    Latency { time: Duration, unit: Duration },
}

impl RequestObserver for PendingLine {
    fn needs_claims(&self) -> bool {
        self.log.has_claims
    }

    fn on_finish(&self, request: &FinishedRequest<'_>) {
        let mut line = String::with_capacity(512);
        for segment in &self.log.pattern.segments {
            match segment {
                Segment::Text(text) => line.push_str(text),
                Segment::Time(format) => line.push_str(&format.format(&ZonedDateTime::now())),
                Segment::Field(variable, format) => match self.value(variable, request) {
                    Some(value) => value.append_to(&mut line, format),
                    None if format.is_json => line.push_str("null"),
                    None => FieldValue::Text(self.log.missing_marker.as_str().into())
                        .append_to(&mut line, format),
                },
            }
        }
        write_access_line(&line);
    }
}

impl PendingLine {
    fn value<'v>(
        &'v self,
        variable: &Variable,
        request: &FinishedRequest<'v>,
    ) -> Option<FieldValue<'v>> {
        let log = &self.log;
        let query = || Some(log.redactor.query(request.query?));
        let text: Cow<'v, str> = match variable {
            Variable::StatusCode => return Some(FieldValue::Integer(request.status.into())),
            Variable::Bytes => return Some(FieldValue::Integer(request.bytes_sent)),
            Variable::Version => return request.version.map(FieldValue::Integer),
            Variable::Latency(unit) => {
                return Some(FieldValue::Latency {
                    time: request.latency,
                    unit: *unit,
                });
            }
            Variable::Prefix => log.prefix.as_str().into(),
            Variable::ClientIp => request.client.to_canonical().to_string().into(),
            Variable::Method => request.method.as_str().into(),
            Variable::Path => request.path.into(),
            Variable::Uri => match query() {
                Some(query) => format!("{}?{query}", request.path).into(),
                None => request.path.into(),
            },
            Variable::Query => query()?.into(),
            Variable::QueryParameter(wanted) => {
                let query = query()?;
                let (_, value) = escape::query_pairs(&query).find(|(name, _)| name == wanted)?;
                escape::to_lossy_string(&value).into()
            }
            Variable::Scheme => log.scheme.into(),
            Variable::Protocol => format!("{:?}", self.protocol).into(),
            Variable::Header(slot) => {
                let value = header_values::text(self.headers[*slot].as_ref()?);
                log.redactor.header(&log.pattern.headers[*slot].name, value)
            }
            Variable::Claim(name) => match request.claims?.get(name)? {
                Value::String(text) => text.into(),
                other => other.to_string().into(),
            },
            Variable::Route => request.route?.into(),
            Variable::Backend => request.backend?.into(),
            Variable::Cause => request.cause?.into(),
            Variable::RequestId => header_values::text(request.request_id?),
            Variable::TraceId => request.trace_id?.into(),
            Variable::KeyName => request.key_name?.into(),
        };
        Some(FieldValue::Text(text))
    }
}

impl FieldValue<'_> {
    fn append_to(&self, line: &mut String, format: &FieldFormat) {
        let start = line.len();
        // Writing to a `String` cannot fail.
        match self {
            Self::Text(text) => {
                let text = format
                    .width
                    .truncate(&text[..text.floor_char_boundary(MAX_VALUE_BYTES)]);
                let quote = if format.is_quoted { "\"" } else { "" };
                line.push_str(quote);
                push_escaped(line, text);
                line.push_str(quote);
            }
            Self::Integer(number) => {
                let _ = write!(line, "{number}");
            }
            Self::Latency { time, unit } => {
                let nanos = time.as_nanos() as u64;
                let unit = unit.as_nanos() as u64;
                let _ = write!(line, "{}", nanos / unit);
                let decimals = format.decimals;
                if decimals > 0 {
                    let fraction = nanos % unit * 10_u64.pow(decimals as u32) / unit;
                    let _ = write!(line, ".{fraction:0decimals$}");
                }
            }
        }
        format.width.pad(line, start);
        line.push_str(&format.suffix);
    }
}
