//! Prints one value with one verb of Go's `fmt` package.

use super::float;
use super::quote::{is_printable, quote_with};
use crate::TemplateErrorKind;
use crate::budget::{BoundedString, RenderBudget};
use crate::error::{Result, execution_error};
use crate::value::{ListValue, MapValue, Value};

/// The options between `%` and the verb.
#[derive(Default)]
pub(super) struct FormatFlags {
    pub plus: bool,
    pub minus: bool,
    pub sharp: bool,
    pub space: bool,
    pub zero: bool,
    pub width: usize,
    pub precision: Option<usize>,
}

pub(super) struct ValuePrinter<'a> {
    pub output: BoundedString,
    pub flags: FormatFlags,
    budget: &'a RenderBudget,
}

impl<'a> ValuePrinter<'a> {
    pub fn new(budget: &'a RenderBudget) -> Self {
        Self {
            output: BoundedString::default(),
            flags: FormatFlags::default(),
            budget,
        }
    }

    pub fn print(&mut self, value: &Value, verb: char) -> Result<()> {
        if verb == 'v' {
            self.flags.plus = false;
        }
        match verb {
            'p' | 'w' => Err(unsupported_error(&format!("%{verb}"))),
            'v' | 'U' if self.flags.sharp => Err(unsupported_error(&format!("%#{verb}"))),
            'v' | 'T' if value.is_nil() => self.pad("<nil>"),
            'T' => self.print_string(value.type_name(), 's'),
            _ if value.is_nil() => self.output.push_str(&format!("%!{verb}(<nil>)")),
            _ => self.print_nested(value, verb, 0),
        }
    }

    fn print_nested(&mut self, value: &Value, verb: char, depth: usize) -> Result<()> {
        let depth = self.budget.descend(depth)?;
        match value {
            Value::List(list) => self.print_list(list, verb, depth),
            Value::Map(map) => self.print_map(map, verb, depth),
            scalar => self.print_scalar(scalar, verb),
        }
    }

    fn print_list(&mut self, list: &ListValue, verb: char, depth: usize) -> Result<()> {
        self.output.push('[')?;
        for (index, item) in list.items.iter().enumerate() {
            self.output.push_str(if index > 0 { " " } else { "" })?;
            self.print_nested(item, verb, depth)?;
        }
        self.output.push(']')
    }

    fn print_map(&mut self, map: &MapValue, verb: char, depth: usize) -> Result<()> {
        self.output.push_str("map[")?;
        for (index, (key, value)) in map.entries.borrow().iter().enumerate() {
            self.output.push_str(if index > 0 { " " } else { "" })?;
            self.print_scalar(&Value::String(key.clone()), verb)?;
            self.output.push(':')?;
            self.print_nested(value, verb, depth)?;
        }
        self.output.push(']')
    }

    fn print_scalar(&mut self, value: &Value, verb: char) -> Result<()> {
        if let Some(number) = value.as_integer()
            && "vdboOxXcqU".contains(verb)
        {
            return self.print_integer(number, verb);
        }
        match (value, verb) {
            (Value::Missing | Value::Nil, _) => self.output.push_str("<nil>"),
            (Value::Bool(value), 'v' | 't') => self.pad(&value.to_string()),
            (Value::String(text), 'v' | 's' | 'q') => self.print_string(text, verb),
            (Value::String(text), 'x' | 'X') => self.print_hex_string(text, verb),
            (Value::Float(number), 'v' | 'e' | 'E' | 'f' | 'F' | 'g' | 'G') => {
                self.print_float(*number, verb)
            }
            (Value::Float(_), 'b' | 'x' | 'X') => {
                Err(unsupported_error(&format!("%{verb} for a float")))
            }
            // When a verb does not match the value's type, Go prints the error into the output: `%!d(float64=8080)`.
            _ => {
                self.output
                    .push_str(&format!("%!{verb}({}=", value.type_name()))?;
                self.print_scalar(value, 'v')?;
                self.output.push(')')
            }
        }
    }

    fn pads_with_zeros(&self) -> bool {
        self.flags.zero && !self.flags.minus
    }

    fn pad(&mut self, text: &str) -> Result<()> {
        self.pad_with(text, if self.pads_with_zeros() { "0" } else { " " })
    }

    fn pad_with(&mut self, text: &str, filler: &str) -> Result<()> {
        let count = self.flags.width.saturating_sub(text.chars().count());
        if self.flags.minus {
            self.output.push_str(text)?;
            self.output.push_repeated(filler, count)
        } else {
            self.output.push_repeated(filler, count)?;
            self.output.push_str(text)
        }
    }

    fn sign(&self, is_negative: bool) -> &'static str {
        if is_negative {
            "-"
        } else if self.flags.plus {
            "+"
        } else if self.flags.space {
            " "
        } else {
            ""
        }
    }

    fn print_quoted(&mut self, text: &str, delimiter: char) -> Result<()> {
        let is_ascii_only = self.flags.plus;
        let is_literal = |c: char| (c.is_ascii() || !is_ascii_only) && is_printable(c);
        self.pad(&quote_with(text, delimiter, is_literal))
    }

    fn print_string(&mut self, text: &str, verb: char) -> Result<()> {
        let cut = self
            .flags
            .precision
            .and_then(|count| text.char_indices().nth(count));
        let text = cut.map_or(text, |(end, _)| &text[..end]);
        let needs_escape =
            |c: char| matches!(c, '`' | '\u{feff}') || c.is_ascii_control() && c != '\t';
        if verb != 'q' {
            self.pad(text)
        } else if self.flags.sharp && !text.contains(needs_escape) {
            self.pad(&format!("`{text}`"))
        } else {
            self.print_quoted(text, '"')
        }
    }

    fn print_hex_string(&mut self, text: &str, verb: char) -> Result<()> {
        let mut hex = BoundedString::default();
        let bytes = text
            .bytes()
            .take(self.flags.precision.unwrap_or(usize::MAX));
        for (index, byte) in bytes.enumerate() {
            if self.flags.space && index > 0 {
                hex.push(' ')?;
            }
            if self.flags.sharp && (self.flags.space || index == 0) {
                hex.push_str("0x")?;
            }
            hex.push_str(&format!("{byte:02x}"))?;
        }
        self.pad(&match_case(hex.into_string(), verb))
    }

    fn print_integer(&mut self, number: i64, verb: char) -> Result<()> {
        let character = u32::try_from(number).ok().and_then(char::from_u32);
        let character = character.unwrap_or(char::REPLACEMENT_CHARACTER).to_string();
        let magnitude = number.unsigned_abs();
        let digits = match verb {
            'c' => return self.pad(&character),
            'q' => return self.print_quoted(&character, '\''),
            'U' => {
                let digits =
                    zero_extend(&format!("{number:04X}"), self.flags.precision.unwrap_or(0));
                return self.pad_with(&format!("U+{digits}"), " ");
            }
            _ if number == 0 && self.flags.precision == Some(0) => return self.pad_with("", " "),
            'b' => format!("{magnitude:b}"),
            'o' | 'O' => format!("{magnitude:o}"),
            'x' | 'X' => format!("{magnitude:x}"),
            _ => magnitude.to_string(),
        };
        let sign = self.sign(number < 0);
        let min_digits = match self.flags.precision {
            Some(precision) => precision,
            None if self.pads_with_zeros() => self.flags.width.saturating_sub(sign.len()),
            None => 0,
        };
        let digits = zero_extend(&digits, min_digits);
        let base_prefix = match verb {
            'b' if self.flags.sharp => "0b",
            'o' | 'O' if self.flags.sharp && !digits.starts_with('0') => "0",
            'x' | 'X' if self.flags.sharp => "0x",
            _ => "",
        };
        let unsigned = match_case(format!("{base_prefix}{digits}"), verb);
        let octal_prefix = if verb == 'O' { "0o" } else { "" };
        self.pad_with(&format!("{sign}{octal_prefix}{unsigned}"), " ")
    }

    fn print_float(&mut self, number: f64, verb: char) -> Result<()> {
        if self.flags.sharp {
            return Err(unsupported_error("the # flag for a float"));
        }
        let sign = self.sign(number.is_sign_negative() && !number.is_nan());
        if number.is_nan() {
            return self.pad_with(&format!("{sign}NaN"), " ");
        }
        if number.is_infinite() {
            let sign = if sign.is_empty() { "+" } else { sign };
            return self.pad_with(&format!("{sign}Inf"), " ");
        }
        let precision = self.flags.precision;
        let mut digits = match verb {
            'e' | 'E' => float::scientific(number.abs(), precision.unwrap_or(6)),
            'f' | 'F' => float::fixed(number.abs(), precision.unwrap_or(6)),
            _ => float::general(number.abs(), precision),
        };
        if self.pads_with_zeros() {
            digits = zero_extend(&digits, self.flags.width.saturating_sub(sign.len()));
        }
        self.pad_with(&format!("{sign}{}", match_case(digits, verb)), " ")
    }
}

fn zero_extend(digits: &str, length: usize) -> String {
    "0".repeat(length.saturating_sub(digits.len())) + digits
}

/// An upper-case verb prints upper-case digits.
fn match_case(mut digits: String, verb: char) -> String {
    if verb.is_ascii_uppercase() {
        digits.make_ascii_uppercase();
    }
    digits
}

fn unsupported_error(feature: &str) -> TemplateErrorKind {
    execution_error(format!("{feature} is not supported; use another verb"))
}
