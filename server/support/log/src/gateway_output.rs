//! Writes a gateway's lines as KrakenD does: to standard output, and in the format that its
//! configuration asks for.

use std::fmt;

use serde::de::IgnoredAny;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use crate::text_format::EventText;
use crate::{GATEWAY_OUTPUT_TARGET, LogFormat};

/// Leaves all other events to `inner`. With [`LogFormat::Json`] that also wraps the gateway's lines
/// that are not JSON, so that every line is.
pub struct GatewayLineFormatter<F> {
    pub inner: F,
    pub format: LogFormat,
}

impl<S, N, F> FormatEvent<S, N> for GatewayLineFormatter<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        if event.metadata().target() == GATEWAY_OUTPUT_TARGET {
            let line = EventText::from_event(event).message;
            if self.format == LogFormat::Text || is_json_object(&line) {
                writer.write_str(&line)?;
                return writer.write_char('\n');
            }
        }
        self.inner.format_event(context, writer, event)
    }
}

fn is_json_object(line: &str) -> bool {
    line.starts_with('{') && serde_json::from_str::<IgnoredAny>(line).is_ok()
}
