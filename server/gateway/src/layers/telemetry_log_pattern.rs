//! How a line of the log looks: the patterns of op/go-logging, such as `%{time:15:04:05} %{level:.4s} %{message}`.

use std::fmt::Write;

use jiff::Zoned;

/// One thing to write.
#[derive(Debug)]
pub struct Record {
    pub number: u64,
    pub time: Zoned,
    pub level: &'static str,
    pub message: String,
}

#[derive(Clone, Debug)]
pub struct Pattern(Vec<Piece>);

#[derive(Clone, Debug)]
enum Piece {
    Text(String),
    Time(TimeForm),
    Variable(Variable, Width),
}

#[derive(Clone, Copy, Debug)]
enum Variable {
    Number,
    Process,
    Program,
    Level,
    Module,
    Message,
    /// Something about Go's code.
    Unknown,
    /// A log has none.
    Color,
}

/// What Go's `%-8.4s` and `%04d` ask for.
#[derive(Clone, Copy, Debug, Default)]
struct Width {
    left: bool,
    zeros: bool,
    least: usize,
    most: Option<usize>,
}

/// A time as Go's layouts describe it.
#[derive(Clone, Debug)]
pub struct TimeForm {
    form: String,
    /// UTC is written as `Z`.
    has_z: bool,
}

const DEFAULT_TIME: &str = "2006-01-02T15:04:05.999Z07:00";
/// Wider columns help nobody.
const MAX_WIDTH: usize = 200;

/// Go's reference time, piece by piece; what begins like another one comes before it.
const TIME: [(&str, &str); 30] = [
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

impl TimeForm {
    pub fn read(layout: &str) -> Self {
        let mut form = String::with_capacity(layout.len());
        let mut rest = layout;
        while let Some(first) = rest.chars().next() {
            let known = TIME.iter().find(|(go, _)| rest.starts_with(go));
            let taken = match known {
                Some((go, ours)) => {
                    form.push_str(ours);
                    go.len()
                }
                None => {
                    form.push(first);
                    first.len_utf8()
                }
            };
            rest = rest.get(taken..).unwrap_or_default();
        }
        let has_z = layout.contains("Z07");
        TimeForm { form, has_z }
    }

    pub fn write(&self, time: &Zoned) -> String {
        let mut text = String::with_capacity(32);
        // A form that cannot be written leaves the time out.
        let _ = write!(text, "{}", time.strftime(&self.form));
        if self.has_z && time.offset().seconds() == 0 {
            text = text.replace("+00:00", "Z").replace("+0000", "Z");
        }
        text
    }
}

impl Pattern {
    /// Fails with what is wrong with it.
    pub fn read(text: &str) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let mut rest = text;
        let mut plain = String::new();
        while let Some(at) = rest.find("%{") {
            let (before, from) = rest.split_at(at);
            plain.push_str(before);
            let inner = from.get(2..).unwrap_or_default();
            let letters = inner.bytes().take_while(u8::is_ascii_lowercase).count();
            let (name, after) = inner.split_at(letters);
            let closed = match after.strip_prefix(':') {
                Some(layout) => layout.split_once('}'),
                None => after.strip_prefix('}').map(|rest| ("", rest)),
            };
            let Some((layout, after)) = closed.filter(|_| !name.is_empty()) else {
                plain.push_str("%{");
                rest = inner;
                continue;
            };
            if !plain.is_empty() {
                pieces.push(Piece::Text(std::mem::take(&mut plain)));
            }
            pieces.push(piece(name, layout)?);
            rest = after;
        }
        if pieces.is_empty() {
            return Err(format!("{text:?} has no variable such as %{{message}}"));
        }
        plain.push_str(rest);
        pieces.push(Piece::Text(plain));
        Ok(Pattern(pieces))
    }

    pub fn write(&self, record: &Record) -> String {
        let mut line = String::with_capacity(64 + record.message.len());
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => line.push_str(text),
                Piece::Time(form) => line.push_str(&form.write(&record.time)),
                Piece::Variable(variable, width) => {
                    let program = || std::env::args().next().unwrap_or_default();
                    match variable {
                        Variable::Number => width.put(&mut line, &record.number.to_string()),
                        Variable::Process => width.put(&mut line, &std::process::id().to_string()),
                        Variable::Program => {
                            let program = program();
                            width.put(&mut line, program.rsplit('/').next().unwrap_or_default());
                        }
                        Variable::Level => width.put(&mut line, record.level),
                        Variable::Module => width.put(&mut line, "KRAKEND"),
                        Variable::Message => width.put(&mut line, &record.message),
                        Variable::Unknown => width.put(&mut line, "???"),
                        Variable::Color => {}
                    }
                }
            }
        }
        line
    }
}

fn piece(name: &str, layout: &str) -> Result<Piece, String> {
    let variable = match name {
        "time" if layout.is_empty() => return Ok(Piece::Time(TimeForm::read(DEFAULT_TIME))),
        "time" => return Ok(Piece::Time(TimeForm::read(layout))),
        "id" => Variable::Number,
        "pid" => Variable::Process,
        "program" => Variable::Program,
        "level" => Variable::Level,
        "module" => Variable::Module,
        "message" => Variable::Message,
        "color" => Variable::Color,
        "longfile" | "shortfile" | "longpkg" | "shortpkg" | "longfunc" | "shortfunc"
        | "callpath" => Variable::Unknown,
        _ => return Err(format!("%{{{name}}} is not a known variable")),
    };
    Ok(Piece::Variable(variable, Width::read(layout)))
}

impl Width {
    fn read(layout: &str) -> Self {
        let verb = |it: char| it.is_ascii_alphabetic();
        let flags = layout.trim_end_matches(verb);
        let numbers = flags.trim_start_matches('-');
        let (least, most) = match numbers.split_once('.') {
            Some((least, most)) => (least, Some(most.parse().unwrap_or(0))),
            None => (numbers, None),
        };
        Width {
            left: flags.starts_with('-'),
            zeros: least.starts_with('0'),
            least: least.parse().unwrap_or(0).min(MAX_WIDTH),
            most,
        }
    }

    fn put(self, line: &mut String, text: &str) {
        let cut = self.most.and_then(|most| text.char_indices().nth(most));
        let text = cut.map_or(text, |(at, _)| text.get(..at).unwrap_or(text));
        let least = self.least;
        // Writing to a String cannot fail.
        let _ = match (self.left, self.zeros) {
            (true, _) => write!(line, "{text:<least$}"),
            (false, true) => write!(line, "{text:0>least$}"),
            (false, false) => write!(line, "{text:>least$}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(pattern: &str) -> String {
        let time = "2026-02-04T21:05:07.0801+00:00[UTC]".parse();
        let record = Record {
            number: 7,
            time: time.expect("a time"),
            level: "WARNING",
            message: "it % is {so}".to_owned(),
        };
        Pattern::read(pattern).expect(pattern).write(&record)
    }

    #[test]
    fn lines_look_as_go_logging_writes_them() {
        for (pattern, wanted) in [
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
            assert_eq!(line(pattern), wanted);
        }
        assert!(Pattern::read("no variable").is_err());
        assert!(Pattern::read("%{nothing}").is_err());
    }
}
