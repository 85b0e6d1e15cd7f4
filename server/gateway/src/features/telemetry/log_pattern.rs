//! Formats log lines with the patterns of op/go-logging, such as `%{time:15:04:05} %{level:.4s} %{message}`.

use std::fmt::Write;

use jiff::ZonedDateTime;

/// One log message with its metadata.
#[derive(Debug)]
pub struct LogRecord {
    pub sequence: u64,
    pub time: ZonedDateTime,
    pub level: &'static str,
    pub message: String,
}

#[derive(Clone, Debug)]
pub struct LogPattern {
    segments: Vec<LogPatternSegment>,
    /// Whether messages are escaped. KrakenD's JSON breaks on a message with a quote.
    is_json: bool,
}

#[derive(Clone, Debug)]
enum LogPatternSegment {
    Text(String),
    Time(TimeFormat),
    LogVariable(LogVariable, LogFieldWidth),
}

#[derive(Clone, Copy, Debug)]
enum LogVariable {
    Sequence,
    Pid,
    Program,
    Level,
    Module,
    Message,
    /// A location in Go source code, which does not exist here and is printed as `???`.
    Unknown,
    /// A terminal colour. It prints nothing, because the log is not coloured.
    Color,
}

/// The padding and truncation of a Go format verb such as `%-8.4s` or `%04d`.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogFieldWidth {
    is_left_aligned: bool,
    is_zero_padded: bool,
    min: usize,
    pub max: Option<usize>,
}

/// A Go time layout, translated to `strftime` syntax.
#[derive(Clone, Debug)]
pub struct TimeFormat {
    strftime: String,
    /// Whether the UTC offset is written as `Z`.
    has_z: bool,
}

const DEFAULT_TIME_LAYOUT: &str = "2006-01-02T15:04:05.999Z07:00";
/// Upper bound on a field's padding. Wider columns are of no use.
const MAX_WIDTH: usize = 200;

/// Maps the elements of Go's reference time to `strftime` directives. Longer elements come before their prefixes.
const GO_TO_STRFTIME: [(&str, &str); 30] = [
    ("January", "%B"),
    ("Jan", "%b"),
    ("Monday", "%A"),
    ("Mon", "%a"),
    ("MST", "%Z"),
    ("2006", "%Y"),
    ("002", "%j"),
    ("01", "%m"),
    ("02", "%d"),
    ("03", "%I"),
    ("04", "%M"),
    ("05", "%S"),
    ("06", "%y"),
    ("15", "%H"),
    ("PM", "%p"),
    ("pm", "%P"),
    ("-07:00", "%:z"),
    ("-0700", "%z"),
    ("Z07:00", "%:z"),
    ("Z0700", "%z"),
    (".000000000", "%.9f"),
    (".000000", "%.6f"),
    (".000", "%.3f"),
    (".999999999", "%.f"),
    (".999999", "%.6f"),
    (".999", "%.3f"),
    ("1", "%-m"),
    ("2", "%-d"),
    ("3", "%-I"),
    ("%", "%%"),
];

impl TimeFormat {
    pub fn parse(layout: &str) -> Self {
        let mut strftime = String::with_capacity(layout.len());
        let mut rest = layout;
        while let Some(first) = rest.chars().next() {
            let known = GO_TO_STRFTIME.iter().find(|(go, _)| rest.starts_with(go));
            let consumed = match known {
                Some((go, directive)) => {
                    strftime.push_str(directive);
                    go.len()
                }
                None => {
                    strftime.push(first);
                    first.len_utf8()
                }
            };
            rest = rest.get(consumed..).unwrap_or_default();
        }
        let has_z = layout.contains("Z07");
        TimeFormat { strftime, has_z }
    }

    pub fn format(&self, time: &ZonedDateTime) -> String {
        let mut text = String::with_capacity(32);
        // If formatting fails, the time is omitted.
        let _ = write!(text, "{}", time.strftime(&self.strftime));
        if self.has_z && time.offset().seconds() == 0 {
            text = text.replace("+00:00", "Z").replace("+0000", "Z");
        }
        text
    }
}

/// The reason why a log pattern is invalid.
#[derive(Debug, thiserror::Error)]
pub enum LogPatternError {
    #[error("{0:?} has no variable such as %{{message}}")]
    NoVariable(String),
    #[error("%{{{0}}} is not a known variable")]
    UnknownVariable(String),
}

impl LogPattern {
    /// Parses a pattern. Fails if it has an unknown variable or no variable at all.
    pub fn parse(text: &str) -> Result<Self, LogPatternError> {
        let mut segments = Vec::new();
        let mut rest = text;
        let mut literal = String::new();
        while let Some(offset) = rest.find("%{") {
            let (before, from) = rest.split_at(offset);
            literal.push_str(before);
            let inner = from.get(2..).unwrap_or_default();
            let letters = inner.bytes().take_while(u8::is_ascii_lowercase).count();
            let (name, after) = inner.split_at(letters);
            let closed = match after.strip_prefix(':') {
                Some(layout) => layout.split_once('}'),
                None => after.strip_prefix('}').map(|rest| ("", rest)),
            };
            let Some((layout, after)) = closed.filter(|_| !name.is_empty()) else {
                literal.push_str("%{");
                rest = inner;
                continue;
            };
            if !literal.is_empty() {
                segments.push(LogPatternSegment::Text(std::mem::take(&mut literal)));
            }
            segments.push(parse_variable(name, layout)?);
            rest = after;
        }
        if segments.is_empty() {
            return Err(LogPatternError::NoVariable(text.to_owned()));
        }
        literal.push_str(rest);
        segments.push(LogPatternSegment::Text(literal));
        Ok(LogPattern {
            segments,
            is_json: text.trim_start().starts_with('{'),
        })
    }

    pub fn format(&self, record: &LogRecord) -> String {
        let mut line = String::with_capacity(64 + record.message.len());
        for segment in &self.segments {
            match segment {
                LogPatternSegment::Text(text) => line.push_str(text),
                LogPatternSegment::Time(time_format) => {
                    line.push_str(&time_format.format(&record.time))
                }
                LogPatternSegment::LogVariable(variable, width) => {
                    let program = || std::env::args().next().unwrap_or_default();
                    match variable {
                        LogVariable::Sequence => {
                            width.append(&mut line, &record.sequence.to_string())
                        }
                        LogVariable::Pid => {
                            width.append(&mut line, &std::process::id().to_string())
                        }
                        LogVariable::Program => {
                            let program = program();
                            width.append(&mut line, program.rsplit('/').next().unwrap_or_default());
                        }
                        LogVariable::Level => width.append(&mut line, record.level),
                        LogVariable::Module => width.append(&mut line, "KRAKEND"),
                        LogVariable::Message if self.is_json => {
                            push_escaped(&mut line, width.truncate(&record.message))
                        }
                        LogVariable::Message => width.append(&mut line, &record.message),
                        LogVariable::Unknown => width.append(&mut line, "???"),
                        LogVariable::Color => {}
                    }
                }
            }
        }
        line
    }
}

fn parse_variable(name: &str, layout: &str) -> Result<LogPatternSegment, LogPatternError> {
    let variable = match name {
        "time" if layout.is_empty() => {
            return Ok(LogPatternSegment::Time(TimeFormat::parse(
                DEFAULT_TIME_LAYOUT,
            )));
        }
        "time" => return Ok(LogPatternSegment::Time(TimeFormat::parse(layout))),
        "id" => LogVariable::Sequence,
        "pid" => LogVariable::Pid,
        "program" => LogVariable::Program,
        "level" => LogVariable::Level,
        "module" => LogVariable::Module,
        "message" => LogVariable::Message,
        "color" => LogVariable::Color,
        "longfile" | "shortfile" | "longpkg" | "shortpkg" | "longfunc" | "shortfunc"
        | "callpath" => LogVariable::Unknown,
        _ => return Err(LogPatternError::UnknownVariable(name.to_owned())),
    };
    Ok(LogPatternSegment::LogVariable(
        variable,
        LogFieldWidth::parse(layout),
    ))
}

impl LogFieldWidth {
    pub fn parse(layout: &str) -> Self {
        let verb = |it: char| it.is_ascii_alphabetic();
        let flags = layout.trim_end_matches(verb);
        let numbers = flags.trim_start_matches('-');
        let (min, max) = match numbers.split_once('.') {
            Some((min, max)) => (min, Some(max.parse().unwrap_or(0))),
            None => (numbers, None),
        };
        LogFieldWidth {
            is_left_aligned: flags.starts_with('-'),
            is_zero_padded: min.starts_with('0'),
            min: min.parse().unwrap_or(0).min(MAX_WIDTH),
            max,
        }
    }

    fn append(self, line: &mut String, text: &str) {
        let start = line.len();
        line.push_str(self.truncate(text));
        self.pad(line, start);
    }

    pub fn truncate(self, text: &str) -> &str {
        let cut = self.max.and_then(|max| text.char_indices().nth(max));
        cut.map_or(text, |(offset, _)| &text[..offset])
    }

    /// Pads the end of `line`, from the offset `start`.
    pub fn pad(self, line: &mut String, start: usize) {
        if self.min == 0 {
            return;
        }
        let missing = self.min.saturating_sub(line[start..].chars().count());
        match (self.is_left_aligned, self.is_zero_padded) {
            (true, _) => line.push_str(&" ".repeat(missing)),
            (false, true) => line.insert_str(start, &"0".repeat(missing)),
            (false, false) => line.insert_str(start, &" ".repeat(missing)),
        }
    }
}

/// Appends text as the content of a JSON string, so that it can end neither a field nor a line.
pub fn push_escaped(line: &mut String, text: &str) {
    if text
        .bytes()
        .all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\')
    {
        return line.push_str(text);
    }
    let quoted = serde_json::Value::from(text).to_string();
    line.push_str(&quoted[1..quoted.len() - 1]);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(pattern: &str) -> String {
        let time = "2026-02-04T21:05:07.0801+00:00[UTC]".parse();
        let record = LogRecord {
            sequence: 7,
            time: time.expect("a time"),
            level: "WARNING",
            message: "it % is {so}".to_owned(),
        };
        LogPattern::parse(pattern).expect(pattern).format(&record)
    }

    #[test]
    fn lines_look_as_go_logging_writes_them() {
        for (pattern, expected) in [
            ("%{message}", "it % is {so}"),
            (
                " %{time:2006/01/02 - 15:04:05.000} %{color}▶ %{level}%{color:reset} %{message}",
                " 2026/02/04 - 21:05:07.080 ▶ WARNING it % is {so}",
            ),
            (
                "%{time} %{level:.4s}|%{level:-9s}|",
                "2026-02-04T21:05:07.080Z WARN|WARNING  |",
            ),
            (
                "%{time:Mon Jan 2 15:04:05 MST 2006}",
                "Wed Feb 4 21:05:07 UTC 2026",
            ),
            (
                "%{id:04d} 100% %{ %{module} {x}",
                "0007 100% %{ KRAKEND {x}",
            ),
        ] {
            assert_eq!(line(pattern), expected);
        }
        assert!(LogPattern::parse("no variable").is_err());
        assert!(LogPattern::parse("%{nothing}").is_err());
    }
}
