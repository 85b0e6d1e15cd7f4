//! The text format of log lines, in local time: `CM  2017/02/13 - 18:18:23.290 ▶ INFO message`.

use std::fmt::{self, Write};

use jiff::ZonedDateTime;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use crate::ApplyTag;

/// Formats an event as a text line that begins with the binary's prefix.
pub struct TextLogFormatter(pub &'static str);

impl<S, N> FormatEvent<S, N> for TextLogFormatter
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let text = EventText::from_event(event);
        let level = *event.metadata().level();
        writeln!(
            writer,
            "{}",
            format_line(self.0, &ZonedDateTime::now(), level, &text)
        )
    }
}

/// The message and fields of an event, on a single line.
#[derive(Default)]
pub struct EventText {
    pub message: String,
    fields: String,
    pub apply_tag: ApplyTag,
}

impl EventText {
    pub fn from_event(event: &Event<'_>) -> Self {
        let mut text = Self::default();
        event.record(&mut text);
        text
    }
}

impl fmt::Display for EventText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.message, self.fields)
    }
}

impl Visit for EventText {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "apply_step" => self.apply_tag.step = value.to_owned(),
            _ => self.record_debug(field, &value),
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            "apply_version" => self.apply_tag.version = value,
            _ => self.record_debug(field, &value),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Keep each event on one line, so that untrusted text cannot forge further log lines.
        let mut text = format!("{value:?}");
        if text.as_bytes().contains(&b'\n') || text.as_bytes().contains(&b'\r') {
            text = text.replace(['\n', '\r'], " ");
        }
        match field.name() {
            "message" => self.message = text,
            name if name.starts_with("log.") => {}
            name => {
                let _ = write!(self.fields, " {name}={text}");
            }
        }
    }
}

/// Levels are cut to six letters, as go-logging's `%{level:.6s}` does.
fn format_line(prefix: &str, now: &ZonedDateTime, level: Level, text: &EventText) -> String {
    let level = match level {
        Level::ERROR => "ERROR",
        Level::WARN => "WARNIN",
        Level::INFO => "INFO",
        _ => "DEBUG",
    };
    let time = now.strftime("%Y/%m/%d - %H:%M:%S%.3f");
    format!("{prefix} {time} ▶ {level} {text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_documented_format() {
        let time: ZonedDateTime = "2017-02-13T18:18:23.290[UTC]".parse().expect("a time");
        let message =
            "Sending the limits to the krakend: krakend_3f20a44d-3d93-4bc9-829b-b76b22055142";
        let mut text = EventText {
            apply_tag: ApplyTag::default(),
            message: message.into(),
            fields: String::new(),
        };
        assert_eq!(
            format_line("CM ", &time, Level::INFO, &text),
            format!("CM  2017/02/13 - 18:18:23.290 ▶ INFO {message}")
        );
        text.fields = " number=3".into();
        let line = format_line("NODE", &time, Level::WARN, &text);
        assert!(line.starts_with("NODE 2017/02/13 - 18:18:23.290 ▶ WARNIN Sending"));
        assert!(line.ends_with(" number=3"));
    }
}
