//! Rewrites the text of a configuration file to syntax version 4, keeping its layout and comments where possible.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::view::{for_each_extra_config, member};
use crate::{
    ConfigFormat, FormatError, SyntaxVersion, TranslateError, TranslationNote, TranslationReport,
    TranslationTarget, aliases, translate,
};

/// Keys that identify a file as a gateway configuration. Without one of them, its `version` may be that of an API.
const SECTIONS: [&str; 3] = ["endpoints", "async_agent", "extra_config"];

/// A file's new text, and what was changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MigratedFile {
    pub text: String,
    pub translation: TranslationReport,
}

/// Why a file was not migrated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MigrateError {
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error(transparent)]
    Translate(#[from] TranslateError),
    #[error(
        "its \"version\" is neither 3 nor 4; KrakenD's own migration tool rewrites versions 1 and 2"
    )]
    UnknownVersion,
    #[error("these edits cannot be made safely in the text; make them by hand:\n{0}")]
    NeedsManualEdit(String),
}

/// Migrates a whole configuration, or a template or partial, which is edited as text because it cannot be parsed.
///
/// # Errors
/// See [`MigrateError`].
pub fn migrate(
    text: &str,
    format: ConfigFormat,
    loads_plugins: bool,
) -> Result<MigratedFile, MigrateError> {
    let format = actual_format(text, format);
    let parse = |text: &str| format.parse(text.trim_start_matches('\u{feff}'));
    let has_actions = text.contains("{{");
    let is_partial = text
        .trim_start_matches('\u{feff}')
        .trim_start()
        .starts_with('"');
    let mut document = match parse(text) {
        Ok(document) if is_configuration(&document) && !has_stray_long_name(&document) => document,
        Ok(document) if is_configuration(&document) => {
            return migrate_fragment(text, true, loads_plugins);
        }
        // Partials rarely parse on their own, but they have no version, so this is a broken configuration.
        Err(error) if !has_actions && !is_partial && root_version(text).is_some() => {
            return Err(error.into());
        }
        _ => return migrate_fragment(text, has_actions && is_main_template(text), loads_plugins),
    };
    SyntaxVersion::from_document(&document).ok_or(MigrateError::UnknownVersion)?;
    let target = TranslationTarget {
        syntax: SyntaxVersion::V4,
        loads_plugins,
    };
    // If a namespace appears under both names, renaming it in the text would duplicate the short name.
    let mut has_both_names = false;
    for_each_extra_config(&mut document, &mut |_, extra| {
        let has = |name: &str| extra.contains_key(name);
        has_both_names |= aliases().any(|(short, long)| has(short) && has(long));
    });
    let translation = translate(&mut document, target)?;
    if translation.changes.is_empty() {
        let text = text.to_owned();
        return Ok(MigratedFile { text, translation });
    }
    // `"version": 3` may also occur in static data, so each candidate is verified by parsing it.
    let renamed = rename_namespaces(text);
    let versions = version_digits(&renamed).into_iter();
    let mut candidates = versions
        .map(|offset| with_version_4(&renamed, offset))
        .chain([renamed.clone()]);
    let is_equivalent = |candidate: &String| {
        parse(candidate).is_ok_and(|mut parsed| {
            let is_version_4 = SyntaxVersion::from_document(&parsed) == Some(SyntaxVersion::V4);
            parsed["version"] = document["version"].clone();
            is_version_4 && parsed == document
        })
    };
    let text = match candidates.find(is_equivalent).filter(|_| !has_both_names) {
        Some(text) => text,
        None => rewrite(&document, format, &translation)?,
    };
    Ok(MigratedFile { text, translation })
}

/// Migrates a file that is known to hold a template's settings. Its `version` stays, however much it resembles a configuration.
///
/// # Errors
/// See [`MigrateError`].
pub fn migrate_settings(text: &str, loads_plugins: bool) -> Result<MigratedFile, MigrateError> {
    migrate_fragment(text, false, loads_plugins)
}

/// Detects the format from the content, because standard input and `.tmpl` files have no extension that names it.
fn actual_format(text: &str, named: ConfigFormat) -> ConfigFormat {
    let text = text.trim_start_matches('\u{feff}');
    // YAML would also accept some broken JSON.
    let may_differ = named == ConfigFormat::Json && !text.trim_start().starts_with('{');
    let mut others = [ConfigFormat::Yaml, ConfigFormat::Toml]
        .into_iter()
        .filter(|_| may_differ);
    let found = others.find(|it| it.parse(text).is_ok_and(|it| is_configuration(&it)));
    found.unwrap_or(named)
}

/// Whether a template has a configuration's sections, or may get them from other files.
fn is_main_template(text: &str) -> bool {
    let mut words = SECTIONS.iter().chain(&["template", "include"]);
    words.any(|word| !key_offsets(text, word).is_empty())
}

/// Whether a long namespace name occurs outside any `extra_config`, such as under a YAML anchor, where translation would miss it.
fn has_stray_long_name(document: &Value) -> bool {
    fn has_long_name(value: &Value) -> bool {
        match value {
            Value::Array(items) => items.iter().any(has_long_name),
            Value::Object(members) => members.iter().any(|(key, member)| {
                aliases().any(|alias| alias.1 == key) || has_long_name(member)
            }),
            _ => false,
        }
    }
    let mut rest = document.clone();
    for_each_extra_config(&mut rest, &mut |_, extra| extra.clear());
    has_long_name(&rest)
}

/// Whether the document is a gateway configuration. A settings file may have a `version` too, but its sections are missing or
/// have a different shape.
fn is_configuration(document: &Value) -> bool {
    let is_label = |it: &Value| it.as_str().is_some_and(|it| it.parse::<u8>().is_err());
    let is_endpoint = |it: &Value| {
        member(it, "endpoint").is_some() && member(it, "backend").is_some_and(|it| !it.is_string())
    };
    let are_endpoints = |it: &Value| {
        it.as_array()
            .is_some_and(|it| it.is_empty() || it.iter().any(is_endpoint))
    };
    member(document, "version").is_some_and(|it| !is_label(it))
        && member(document, "endpoints").is_none_or(|it| it.is_null() || are_endpoints(it))
        && SECTIONS.iter().any(|it| member(document, it).is_some())
}

/// Only JSON is rewritten as a whole: YAML and TOML would lose their comments.
fn rewrite(
    document: &Value,
    format: ConfigFormat,
    translation: &TranslationReport,
) -> Result<String, MigrateError> {
    if format == ConfigFormat::Json {
        return Ok(format!("{document:#}\n"));
    }
    let edits = translation.changes.iter().map(ToString::to_string);
    let edits: Vec<String> = edits.collect();
    Err(MigrateError::NeedsManualEdit(edits.join("\n")))
}

/// Migrates a file by editing its text. Only a main file has its `version` changed, because in a settings file it may be that of
/// an API.
fn migrate_fragment(
    text: &str,
    is_main: bool,
    loads_plugins: bool,
) -> Result<MigratedFile, MigrateError> {
    let note_at = |text: &str, offset: usize, message: String| TranslationNote {
        location: format!("line {}", text[..offset].matches('\n').count() + 1),
        message,
    };
    let mut translation = TranslationReport::default();
    let mut renamed = rename_namespaces(text);
    let mut collisions = Vec::new();
    for (short, long) in aliases() {
        let shorts = name_offsets(text, short);
        for offset in name_offsets(text, long) {
            let parent = enclosing_braces(text, offset).pop();
            if shorts
                .iter()
                .any(|it| enclosing_braces(text, *it).pop() == parent)
            {
                let message = format!(
                    "{long:?} stands beside {short:?}, which KrakenD 2 prefers; remove one"
                );
                collisions.push(note_at(text, offset, message).to_string());
            }
            let message = format!("renamed {long:?} to {short:?}");
            translation.changes.push(note_at(text, offset, message));
        }
    }
    if !collisions.is_empty() {
        return Err(MigrateError::NeedsManualEdit(collisions.join("\n")));
    }
    // YAML keys need no quotes. Comments and paths such as `/opt/plugin/` are not namespaces.
    let plugins = renamed.match_indices("plugin/").filter(|(offset, _)| {
        let line = renamed[..*offset].rsplit('\n').next().unwrap_or_default();
        let is_word = line.is_empty() || line.ends_with(['"', '\'', ' ', '\t', '{', '}', ',']);
        is_word && !line.trim_start().starts_with('#')
    });
    let incompatibilities = plugins.filter(|_| !loads_plugins).map(|(offset, _)| {
        let message = "KrakenD CE 3 loads no Go plugins and would serve without this one";
        note_at(&renamed, offset, message.to_owned())
    });
    let incompatibilities: Vec<TranslationNote> = incompatibilities.collect();
    if !incompatibilities.is_empty() {
        return Err(TranslateError { incompatibilities }.into());
    }
    if let Some(offset) = root_version(&renamed) {
        if is_main {
            let message = "changed \"version\" from 3 to 4".to_owned();
            translation.changes.push(note_at(&renamed, offset, message));
            renamed = with_version_4(&renamed, offset);
        } else {
            let message = "\"version\" stays 3; change it by hand if a template uses it as the syntax version".to_owned();
            translation
                .warnings
                .push(note_at(&renamed, offset, message));
        }
    } else if is_main && let Some(&offset) = version_digits(&renamed).first() {
        let message = "this \"version\" stays 3; if it is the syntax version, make it 4 by hand";
        let note = note_at(&renamed, offset, message.to_owned());
        translation.warnings.push(note);
    }
    let is_computed = |offset: &usize| {
        let value =
            renamed[offset + "version".len()..].trim_start_matches(['"', '\'', ' ', ':', '=']);
        is_main && value.starts_with("{{")
    };
    if let Some(offset) = key_offsets(&renamed, "version")
        .into_iter()
        .find(is_computed)
    {
        let message =
            "the template computes a \"version\"; if that is the syntax version, make it 4 by hand";
        translation
            .warnings
            .push(note_at(&renamed, offset, message.to_owned()));
    }
    translation.warnings.push(TranslationNote {
        location: "the file".to_owned(),
        message: "it was edited as text, like a template or a part of one; migrate every template, partial and settings file before KrakenD 3 renders them, or it ignores their long namespace names".to_owned(),
    });
    Ok(MigratedFile {
        text: renamed,
        translation,
    })
}

/// The offset of the digit in the root's `version: 3`.
fn root_version(text: &str) -> Option<usize> {
    // A nested `version` is data. Outside of braces, it is a root key in YAML and TOML if it starts its line.
    let is_root = |offset: &usize| match enclosing_braces(text, *offset)[..] {
        [] => text[..*offset].rsplit('\n').next().is_some_and(|line| {
            line.trim_start_matches('\u{feff}')
                .starts_with(['v', '"', '\''])
        }),
        [brace] => !text[..brace].trim_end().ends_with([':', '=']),
        _ => false,
    };
    // A `define` may hold another object with a `version`.
    let has_sibling_section = |offset: &usize| {
        let mut sections = SECTIONS.iter().flat_map(|it| key_offsets(text, it));
        sections.any(|it| enclosing_braces(text, it) == enclosing_braces(text, *offset))
    };
    let candidates = version_digits(text).into_iter().filter(is_root);
    candidates.min_by_key(|offset| !has_sibling_section(offset))
}

/// The offsets at which `name` occurs as a whole word. This matters because some long names are prefixes of others.
fn key_offsets(text: &str, name: &str) -> Vec<usize> {
    let continues = |c: char| c.is_ascii_alphanumeric() || "/-_.".contains(c);
    let offsets = text.match_indices(name).map(|(offset, _)| offset);
    let is_whole = |offset: &usize| {
        let rest = &text[offset + name.len()..];
        !text[..*offset].ends_with(continues)
            && !rest.starts_with(continues)
            && !rest.starts_with("\\/")
    };
    offsets.filter(is_whole).collect()
}

/// The name in its plain form, and with escaped slashes as some JSON encoders write it.
fn spellings(name: &str) -> [String; 2] {
    [name.to_owned(), name.replace('/', "\\/")]
}

fn name_offsets(text: &str, name: &str) -> BTreeSet<usize> {
    let spellings = spellings(name);
    spellings
        .iter()
        .flat_map(|it| key_offsets(text, it))
        .collect()
}

/// The offsets of the braces that are open at `offset`, outermost first. Braces in template actions and strings need no special
/// handling, because they are balanced in practice.
fn enclosing_braces(text: &str, offset: usize) -> Vec<usize> {
    let mut open = Vec::new();
    for (index, brace) in text[..offset].match_indices(['{', '}']) {
        if brace == "{" {
            open.push(index);
        } else {
            open.pop();
        }
    }
    open
}

fn rename_namespaces(text: &str) -> String {
    let mut renamed = text.to_owned();
    for (short, long) in aliases() {
        for long in spellings(long) {
            for offset in key_offsets(&renamed, &long).into_iter().rev() {
                renamed.replace_range(offset..offset + long.len(), short);
            }
        }
    }
    renamed
}

/// The offset of the digit in each `version: 3`, however it is quoted and separated.
fn version_digits(text: &str) -> Vec<usize> {
    let is_padding = |c: char| c.is_whitespace() || c == '"' || c == '\'';
    let digit_after = |offset: usize| {
        let rest = text[offset + "version".len()..].trim_start_matches(is_padding);
        let value = rest
            .strip_prefix([':', '='])?
            .trim_start_matches(is_padding);
        let ends = !value.strip_prefix('3')?.starts_with(char::is_alphanumeric);
        ends.then_some(text.len() - value.len())
    };
    let offsets = key_offsets(text, "version").into_iter();
    offsets.filter_map(digit_after).collect()
}

fn with_version_4(text: &str, digit: usize) -> String {
    format!("{}4{}", &text[..digit], &text[digit + 1..])
}

#[cfg(test)]
mod tests;
