//! Sprig's case conversions.

use std::sync::LazyLock;

use regex::Regex;

use super::ParameterType::Text;
use super::TemplateFunction;
use crate::budget;
use crate::error::Result;
use crate::value::Value;

pub(super) const FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction::new("upper", &[Text], |call| {
        map_chars(call.text(0), |_, c| to_upper(c))
    }),
    TemplateFunction::new("lower", &[Text], |call| {
        map_chars(call.text(0), |_, c| to_lower(c))
    }),
    TemplateFunction::new("title", &[Text], |call| {
        map_chars(call.text(0), |previous, c| {
            let is_separator =
                previous.is_ascii() && !previous.is_ascii_alphanumeric() && previous != '_';
            if is_separator || previous.is_whitespace() {
                to_upper(c)
            } else {
                c
            }
        })
    }),
    TemplateFunction::new("untitle", &[Text], |call| {
        map_chars(call.text(0), |previous, c| {
            if previous.is_whitespace() {
                to_lower(c)
            } else {
                c
            }
        })
    }),
    TemplateFunction::new("swapcase", &[Text], |call| {
        map_chars(call.text(0), |_, c| {
            if c.is_uppercase() {
                to_lower(c)
            } else {
                to_upper(c)
            }
        })
    }),
    TemplateFunction::new("camelcase", &[Text], |call| {
        Ok(to_pascal_case(call.text(0)).into())
    }),
    TemplateFunction::new("snakecase", &[Text], |call| to_delimited(call.text(0), '_')),
    TemplateFunction::new("kebabcase", &[Text], |call| to_delimited(call.text(0), '-')),
];

/// Go maps one character to one character, so `ß` has no upper case.
fn to_upper(c: char) -> char {
    let mut mapped = c.to_uppercase();
    if mapped.len() == 1 {
        mapped.next().unwrap_or(c)
    } else {
        c
    }
}

fn to_lower(c: char) -> char {
    c.to_lowercase().next().unwrap_or(c)
}

/// Converts each character with a function that also receives the previous character, or a space at the start of the text.
fn map_chars(text: &str, convert: fn(previous: char, c: char) -> char) -> Result<Value> {
    let previous = std::iter::once(' ').chain(text.chars());
    let converted = previous
        .zip(text.chars())
        .map(|(previous, c)| convert(previous, c));
    Ok(converted.collect::<String>().into())
}

fn is_connector(c: char) -> bool {
    matches!(c, '-' | '_') || c.is_whitespace()
}

/// Removes one connector (`-`, `_` or white space) before each word but the first, and capitalizes the words. The capitals that
/// directly follow an initial capital become lower case.
fn to_pascal_case(text: &str) -> String {
    let words = text.trim_start_matches(is_connector);
    let mut output = text[..text.len() - words.len()].to_owned();
    if words.is_empty() {
        // If the text consists only of connectors, Sprig repeats the last one.
        output.extend(text.chars().last());
    }
    let mut previous = None;
    let mut is_in_capitals = false;
    for c in words.chars() {
        if !is_connector(c) && previous.is_none_or(is_connector) {
            if previous.is_some() {
                output.pop();
            }
            is_in_capitals = c.is_uppercase();
            output.push(to_upper(c));
        } else {
            is_in_capitals &= c.is_uppercase();
            output.push(if is_in_capitals { to_lower(c) } else { c });
        }
        previous = Some(c);
    }
    output
}

#[derive(Clone, Copy, PartialEq)]
enum CharClass {
    Connector,
    Punctuation,
    Upper,
    /// Any letter that is not a capital or a Chinese character.
    Lower,
    Number,
    Other,
}

fn classify(c: char) -> CharClass {
    static PUNCTUATION: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\pP").expect("the pattern is valid"));
    let is_chinese =
        matches!(c, '\u{3400}'..='\u{4d85}' | '\u{4e00}'..='\u{9fcc}' | '\u{20000}'..='\u{2b81d}');
    match c {
        _ if is_connector(c) => CharClass::Connector,
        _ if c.is_uppercase() => CharClass::Upper,
        _ if c.is_numeric() => CharClass::Number,
        _ if c.is_alphabetic() && !is_chinese => CharClass::Lower,
        _ if PUNCTUATION.is_match(c.encode_utf8(&mut [0; 4])) => CharClass::Punctuation,
        _ => CharClass::Other,
    }
}

struct ClassifiedWord<'a> {
    /// The class of the first character.
    class: CharClass,
    text: &'a str,
}

fn first_word(text: &str) -> Option<ClassifiedWord<'_>> {
    let mut chars = text.chars();
    let first = chars.next()?;
    let class = classify(first);
    let is_capitalized =
        class == CharClass::Upper && chars.next().map(classify) == Some(CharClass::Lower);
    let continues = |c: char| match class {
        CharClass::Upper if is_capitalized => classify(c) == CharClass::Lower,
        CharClass::Punctuation => classify(c) == class || matches!(c, '-' | '_'),
        _ => classify(c) == class,
    };
    let rest = text[first.len_utf8()..].trim_start_matches(continues);
    let mut word = &text[..text.len() - rest.len()];
    if class == CharClass::Upper && rest.starts_with(|c| classify(c) == CharClass::Lower) {
        // In `HTTPServer`, the last capital starts the next word.
        word = word.strip_suffix(|_| true).unwrap_or(word);
    }
    Some(ClassifiedWord { class, text: word })
}

/// Lower-case words joined by `delimiter`. A number joins the word before it (`http2`), unless
/// lower-case letters follow: then it starts a word that includes them (`http_2xx`).
fn to_delimited(text: &str, delimiter: char) -> Result<Value> {
    let mut rest = text;
    let words = budget::collect_items(std::iter::from_fn(|| {
        first_word(rest).inspect(|word| rest = &rest[word.text.len()..])
    }))?;
    let mut output = String::new();
    let mut previous = CharClass::Connector;
    let mut is_in_number_word = false;
    for (index, word) in words.iter().enumerate() {
        let precedes_lower = words
            .get(index + 1)
            .is_some_and(|next| next.class == CharClass::Lower);
        let follows_separator = matches!(previous, CharClass::Connector | CharClass::Punctuation);
        let is_new_word = match word.class {
            CharClass::Connector | CharClass::Punctuation => false,
            CharClass::Lower | CharClass::Number if is_in_number_word => false,
            CharClass::Number => precedes_lower,
            CharClass::Lower | CharClass::Upper | CharClass::Other => true,
        };
        if is_new_word && !follows_separator {
            output.push(delimiter);
        }
        is_in_number_word =
            word.class == CharClass::Number || is_in_number_word && word.class == CharClass::Lower;
        previous = word.class;
        output.extend(word.text.chars().map(|c| match word.class {
            CharClass::Connector => delimiter,
            CharClass::Upper => to_lower(c),
            _ => c,
        }));
    }
    Ok(output.into())
}
