//! Interprets the format string of Go's `fmt.Sprintf`, including its in-band error reports.

use super::printer::{FormatFlags, ValuePrinter};
use crate::TemplateErrorKind;
use crate::budget::RenderBudget;
use crate::error::Result;
use crate::value::Value;

/// The largest width or precision. Go has the same bound.
const MAX_WIDTH: u64 = 1_000_000;

pub(crate) fn printf(format: &str, arguments: &[Value], budget: &RenderBudget) -> Result<Value> {
    let mut interpreter = PrintfInterpreter {
        printer: ValuePrinter::new(budget),
        rest: format,
        arguments,
        next_argument: 0,
        is_reordered: false,
        has_bad_index: false,
    };
    while let Some((text, rest)) = interpreter.rest.split_once('%') {
        budget.check_time()?;
        interpreter.printer.output.push_str(text)?;
        interpreter.rest = rest;
        interpreter.print_directive()?;
    }
    interpreter.printer.output.push_str(interpreter.rest)?;
    interpreter.report_unused_arguments()?;
    Ok(interpreter.printer.output.into())
}

struct PrintfInterpreter<'a> {
    printer: ValuePrinter<'a>,
    /// The unread part of the format.
    rest: &'a str,
    arguments: &'a [Value],
    next_argument: usize,
    /// Whether any directive has an index, as in `%[2]d`. Unused arguments are then allowed.
    is_reordered: bool,
    /// Whether the current directive has an invalid or misplaced index.
    has_bad_index: bool,
}

impl<'a> PrintfInterpreter<'a> {
    fn consume(&mut self, expected: char) -> bool {
        let rest = self.rest.strip_prefix(expected);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn take_argument(&mut self) -> Option<&'a Value> {
        let argument = self.arguments.get(self.next_argument)?;
        self.next_argument += 1;
        Some(argument)
    }

    fn print_directive(&mut self) -> Result<()> {
        self.has_bad_index = false;
        self.read_flags();
        let mut follows_index = self.read_index();
        follows_index &= !self.read_width(follows_index)?;
        if self.rest.len() > 1 && self.consume('.') {
            self.has_bad_index |= follows_index;
            follows_index = self.read_index();
            follows_index &= !self.read_precision()?;
        }
        if !follows_index {
            self.read_index();
        }
        let Some(verb) = self.rest.chars().next() else {
            return self.printer.output.push_str("%!(NOVERB)");
        };
        self.consume(verb);
        if verb == '%' {
            self.printer.output.push('%')
        } else if self.has_bad_index {
            self.printer.output.push_str(&format!("%!{verb}(BADINDEX)"))
        } else if let Some(argument) = self.take_argument() {
            self.printer.print(argument, verb)
        } else {
            self.printer.output.push_str(&format!("%!{verb}(MISSING)"))
        }
    }

    fn read_flags(&mut self) {
        let rest = self.rest.trim_start_matches(['+', '-', '#', ' ', '0']);
        let flags = &self.rest[..self.rest.len() - rest.len()];
        self.rest = rest;
        self.printer.flags = FormatFlags {
            plus: flags.contains('+'),
            minus: flags.contains('-'),
            sharp: flags.contains('#'),
            space: flags.contains(' '),
            zero: flags.contains('0'),
            ..FormatFlags::default()
        };
    }

    /// Reads an argument index (`[n]`), and returns whether a well-formed index was present.
    fn read_index(&mut self) -> bool {
        if !self.consume('[') {
            return false;
        }
        self.is_reordered = true;
        let mut number = None;
        if let Some((digits, rest)) = self.rest.split_once(']').filter(|_| self.rest.len() > 1) {
            self.rest = rest;
            number = digits
                .parse::<usize>()
                .ok()
                .filter(|_| !digits.starts_with('+'));
        }
        match number.filter(|number| (1..=self.arguments.len()).contains(number)) {
            Some(number) => self.next_argument = number - 1,
            None => self.has_bad_index = true,
        }
        number.is_some()
    }

    fn read_number(&mut self) -> Result<Option<usize>> {
        let rest = self.rest.trim_start_matches(|c: char| c.is_ascii_digit());
        let digits = &self.rest[..self.rest.len() - rest.len()];
        self.rest = rest;
        if digits.is_empty() {
            return Ok(None);
        }
        check_width(digits.parse().unwrap_or(u64::MAX)).map(Some)
    }

    /// Returns whether the width was `*`, which takes an argument.
    fn read_width(&mut self, follows_index: bool) -> Result<bool> {
        if !self.consume('*') {
            let width = self.read_number()?;
            self.has_bad_index |= follows_index && width.is_some();
            self.printer.flags.width = width.unwrap_or(0);
            return Ok(false);
        }
        match self.take_argument().and_then(Value::as_integer) {
            Some(width) => {
                self.printer.flags.width = check_width(width.unsigned_abs())?;
                self.printer.flags.minus |= width < 0;
            }
            None => self.printer.output.push_str("%!(BADWIDTH)")?,
        }
        Ok(true)
    }

    /// Returns whether the precision was `*`, which takes an argument.
    fn read_precision(&mut self) -> Result<bool> {
        if !self.consume('*') {
            self.printer.flags.precision = Some(self.read_number()?.unwrap_or(0));
            return Ok(false);
        }
        let precision = self.take_argument().and_then(Value::as_integer);
        match precision.and_then(|precision| u64::try_from(precision).ok()) {
            Some(precision) => self.printer.flags.precision = Some(check_width(precision)?),
            None => self.printer.output.push_str("%!(BADPREC)")?,
        }
        Ok(true)
    }

    fn report_unused_arguments(&mut self) -> Result<()> {
        let unused = &self.arguments[self.next_argument..];
        if self.is_reordered || unused.is_empty() {
            return Ok(());
        }
        self.printer.flags = FormatFlags::default();
        for (index, argument) in unused.iter().enumerate() {
            self.printer
                .output
                .push_str(if index == 0 { "%!(EXTRA " } else { ", " })?;
            if !argument.is_nil() {
                self.printer
                    .output
                    .push_str(&format!("{}=", argument.type_name()))?;
            }
            self.printer.print(argument, 'v')?;
        }
        self.printer.output.push(')')
    }
}

fn check_width(width: u64) -> Result<usize> {
    if width > MAX_WIDTH {
        let message = format!("a width or precision of `printf` exceeds the limit of {MAX_WIDTH}");
        return Err(TemplateErrorKind::Limit(message));
    }
    Ok(width as usize)
}
