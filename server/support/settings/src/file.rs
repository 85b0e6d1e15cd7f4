//! Reads the settings file, which is flat YAML with one key per line.

use std::{io::Read, net::Ipv6Addr, path::Path};

use serde::de::DeserializeOwned;
use serde_yaml_ng::Value;

use crate::{SettingsDiagnostics, SettingsError, SettingsSources, decode, keys, text};

/// The maximum size of a settings file.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The maximum number of errors that are reported for one file.
const MAX_ERRORS: usize = 20;
/// The type names in serde's errors, each with the plain description that replaces it.
const TYPE_DESCRIPTIONS: [(&str, &str); 5] = [
    ("u32", "a whole number"),
    ("u64", "a whole number"),
    ("usize", "a whole number"),
    ("f64", "a number"),
    ("a sequence", "a list, such as [one, another]"),
];

impl SettingsSources {
    /// Reads the file at `explicit_path`, which must exist, or else the default file, which may be missing. Errors are added to
    /// `diagnostics`, and the valid settings are still returned.
    pub fn read_file<P: Default + DeserializeOwned + clap::Args>(
        &self,
        explicit_path: Option<&Path>,
        diagnostics: &mut SettingsDiagnostics,
    ) -> P {
        let path = explicit_path.unwrap_or(Path::new(self.file));
        let file_error = |reason: String| SettingsError::File {
            path: path.into(),
            reason,
        };
        let bytes = match read_limited(path) {
            Ok(bytes) => bytes,
            Err(error)
                if explicit_path.is_none() && error.kind() == std::io::ErrorKind::NotFound =>
            {
                return P::default();
            }
            Err(source) => {
                let path = path.into();
                diagnostics
                    .errors
                    .push(SettingsError::Unreadable { path, source });
                return P::default();
            }
        };
        if bytes.len() as u64 > MAX_FILE_BYTES {
            let reason = format!("it has more than {MAX_FILE_BYTES} bytes: is it a settings file?");
            diagnostics.errors.push(file_error(reason));
            return P::default();
        }
        match decode(&bytes) {
            Ok(text) => {
                let (settings, reasons) = self.parse(&text, &keys::<P>());
                diagnostics
                    .errors
                    .extend(reasons.into_iter().map(file_error));
                settings
            }
            Err(error) => {
                diagnostics.errors.push(file_error(error.to_string()));
                P::default()
            }
        }
    }

    /// Returns the settings that are valid, and an error message for each one that is not.
    fn parse<P: Default + DeserializeOwned>(
        &self,
        text: &str,
        known_keys: &[String],
    ) -> (P, Vec<String>) {
        let mut text = normalize(text, known_keys);
        if text.trim().is_empty() {
            return (P::default(), Vec::new());
        }
        // A syntax error is reported on its own, because the text after it may be misread.
        match serde_yaml_ng::from_str::<Value>(&text) {
            Ok(Value::Null) => return (P::default(), Vec::new()),
            Ok(Value::Mapping(_)) => {}
            Ok(_) => return (P::default(), vec!["write it as `key: value` lines".into()]),
            Err(error) => return (P::default(), vec![error.to_string()]),
        }
        let mut reasons = Vec::new();
        loop {
            let error = match serde_yaml_ng::from_str::<Option<P>>(&text) {
                Ok(settings) => return (settings.unwrap_or_default(), reasons),
                Err(error) => error,
            };
            // The parser omits the location if the error is at the very start of the file.
            let default_location = if error.to_string().contains(" at line ") {
                ""
            } else {
                " at line 1 column 1"
            };
            reasons.push(self.friendly_message(&format!("{error}{default_location}"), known_keys));
            let rest = blank_out_key(&text, error.location().map_or(1, |it| it.line()));
            match Some(rest).filter(|rest| *rest != text && reasons.len() < MAX_ERRORS) {
                Some(rest) => text = rest,
                None => return (P::default(), reasons),
            }
        }
    }

    /// Rewrites a serde error for users: replaces Rust's type names, and suggests the key that was probably meant instead of
    /// listing all keys.
    pub(crate) fn friendly_message(&self, reason: &str, known_keys: &[String]) -> String {
        let Some((before, key)) = reason.split_once("unknown field `") else {
            return TYPE_DESCRIPTIONS.iter().fold(
                reason.to_owned(),
                |text, (name, description)| {
                    text.replace(
                        &format!("expected {name}"),
                        &format!("expected {description}"),
                    )
                },
            );
        };
        let key = key.split('`').next().unwrap_or_default();
        let location = reason
            .rfind(" at line ")
            .map_or("", |index| &reason[index..]);
        if let Some((_, file)) = self.secrets.iter().find(|(secret, _)| *secret == key) {
            return format!(
                "{before}`{key}`{location} is a secret and does not belong in a settings file: put it in a file named by `{file}`, or in the environment"
            );
        }
        let hint = self.hint(key, known_keys);
        format!("{before}there is no setting `{key}`{location}; {hint}")
    }
}

/// Reads at most one byte more than the limit, so that the caller can detect an oversized file.
fn read_limited(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path)?;
    file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Corrects editor artefacts and typing mistakes whose intended meaning is certain.
fn normalize(text: &str, known_keys: &[String]) -> String {
    let text = text::normalize_whitespace(text);
    let lines = text
        .split('\n')
        .map(|line| normalize_line(line, known_keys));
    lines.collect::<Vec<_>>().join("\n")
}

fn normalize_line(line: &str, known_keys: &[String]) -> String {
    let content = line.trim_start();
    let indent = &line[..line.len() - content.len()];
    // YAML does not allow tabs in indentation.
    let mut line = indent.replace('\t', "  ") + &content.replace('\t', " ");
    let Some((key, value)) = line.split_once(':') else {
        return quote_ipv6(&line);
    };
    let key = key.trim_matches(['"', '\'']);
    if !known_keys.iter().any(|it| it == key) {
        return quote_ipv6(&line);
    }
    let value = value.trim();
    let content = ['"', '\''].into_iter().find_map(|quote| {
        let (content, rest) = value.strip_prefix(quote)?.split_once(quote)?;
        let is_whole_value = rest.is_empty() || rest.trim_start().starts_with('#');
        is_whole_value.then_some(content.trim())
    });
    line = match content {
        // An empty string counts as unset.
        Some("") => String::new(),
        // A quoted number is treated as a number.
        Some(text) if text.parse::<f64>().is_ok() && !text.contains(char::is_alphabetic) => {
            format!("{key}: {text}")
        }
        _ => format!("{key}: {value}"),
    };
    quote_ipv6(&line)
}

/// Quotes addresses such as `[fd00::1]:7000`, which YAML would otherwise parse as a list.
fn quote_ipv6(line: &str) -> String {
    let (mut output, mut rest) = (String::new(), line);
    while let Some(index) = rest.find('[') {
        let (before, from) = rest.split_at(index);
        output.push_str(before);
        let address = from[1..].split_once(']').map(|it| it.0);
        let is_address = address.is_some_and(|it| it.parse::<Ipv6Addr>().is_ok());
        let is_unquoted = output.ends_with([' ', '[', ',', '\t'])
            && output.matches('"').count() % 2 == 0
            && output.matches('\'').count() % 2 == 0;
        let end = match (is_address && is_unquoted, address) {
            (true, Some(address)) => {
                let port = &from[address.len() + 2..];
                let port = port.strip_prefix(':').map_or(0, |port| {
                    1 + port.chars().take_while(char::is_ascii_digit).count()
                });
                address.len() + 2 + port
            }
            _ => 1,
        };
        match end {
            1 => output.push('['),
            end => output.push_str(&format!("\"{}\"", &from[..end])),
        }
        rest = &from[end..];
    }
    output + rest
}

/// Blanks out the key to which `line` (counted from 1) belongs, and its value. The other keys keep their line numbers.
fn blank_out_key(text: &str, line: usize) -> String {
    let starts_key = |line: &str| !line.is_empty() && !line.starts_with([' ', '#', '-', ']', '}']);
    let lines: Vec<&str> = text.split('\n').collect();
    let index = line.clamp(1, lines.len()) - 1;
    let first = (0..=index)
        .rev()
        .find(|index| starts_key(lines[*index]))
        .unwrap_or(0);
    let next = (first + 1..lines.len()).find(|index| starts_key(lines[*index]));
    let next = next.unwrap_or(lines.len());
    let remaining = lines.iter().enumerate().map(|(index, line)| match index {
        index if (first..next).contains(&index) => "",
        _ => line,
    });
    remaining.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests;
