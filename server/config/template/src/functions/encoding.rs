//! KrakenD's `marshal`, and Sprig's functions for JSON, Base64, Base32 and checksums.

use std::sync::LazyLock;

use data_encoding::{BASE32, BASE64, Encoding, HEXLOWER};
use sha2::{Digest, Sha256, Sha512};

use super::ParameterType::{Any, Text};
use super::text::utf8_text;
use super::{FunctionCall, TemplateFunction};
use crate::error::{Result, execution_error};
use crate::format::{JsonStyle, to_json};
use crate::value::Value;
use crate::{TemplateErrorKind, budget};

pub(super) const FUNCTIONS: &[TemplateFunction] = &[
    TemplateFunction::new("marshal toJson", &[Any], |call| {
        or_fallback(encode_json(call, JsonStyle::Compact), "".into())
    }),
    TemplateFunction::new("mustToJson", &[Any], |call| {
        encode_json(call, JsonStyle::Compact)
    }),
    TemplateFunction::new("toPrettyJson", &[Any], |call| {
        or_fallback(encode_json(call, JsonStyle::Pretty), "".into())
    }),
    TemplateFunction::new("mustToPrettyJson", &[Any], |call| {
        encode_json(call, JsonStyle::Pretty)
    }),
    TemplateFunction::new("toRawJson mustToRawJson", &[Any], |call| {
        encode_json(call, JsonStyle::Raw)
    }),
    TemplateFunction::new("fromJson", &[Text], |call| {
        or_fallback(decode_json(call), Value::Nil)
    }),
    TemplateFunction::new("mustFromJson", &[Text], |call| decode_json(call)),
    TemplateFunction::new("b64enc", &[Text], |call| {
        Ok(BASE64.encode(call.text(0).as_bytes()).into())
    }),
    TemplateFunction::new("b32enc", &[Text], |call| {
        Ok(BASE32.encode(call.text(0).as_bytes()).into())
    }),
    TemplateFunction::new("b64dec", &[Text], decode_base64),
    TemplateFunction::new("b32dec", &[Text], decode_base32),
    TemplateFunction::new("sha256sum", &[Text], |call| {
        Ok(HEXLOWER.encode(&Sha256::digest(call.text(0))).into())
    }),
    TemplateFunction::new("sha512sum", &[Text], |call| {
        Ok(HEXLOWER.encode(&Sha512::digest(call.text(0))).into())
    }),
    TemplateFunction::new("adler32sum", &[Text], |call| {
        Ok(adler32(call.text(0)).to_string().into())
    }),
];

const LINE_BREAKS: [char; 2] = ['\r', '\n'];
static LENIENT_BASE64: LazyLock<Encoding> = LazyLock::new(|| lenient(&BASE64));
static LENIENT_BASE32: LazyLock<Encoding> = LazyLock::new(|| lenient(&BASE32));

/// Go's decoders skip line breaks and ignore the unused bits of the last symbol.
fn lenient(encoding: &Encoding) -> Encoding {
    let mut specification = encoding.specification();
    specification.check_trailing_bits = false;
    specification.ignore.extend(LINE_BREAKS);
    specification
        .encoding()
        .expect("line breaks are not symbols")
}

// For invalid input, Sprig returns Go's error message as if it were the decoded text.

fn decode_base64(call: &mut FunctionCall) -> Result<Value> {
    let text = call.text(0);
    match decode(text, &LENIENT_BASE64) {
        Some(bytes) => utf8_text(&bytes),
        None => Ok(format!(
            "illegal base64 data at input byte {}",
            base64_error_offset(text)
        )
        .into()),
    }
}

fn decode_base32(call: &mut FunctionCall) -> Result<Value> {
    let text = call.text(0).replace(LINE_BREAKS, "");
    // Go ignores anything after the padded block, if it ends within 8 bytes of the first `=`.
    let padding_start = text.find('=').filter(|start| text.len() - start <= 8);
    let significant = padding_start.and_then(|start| text.get(..(start + 1).next_multiple_of(8)));
    match decode(significant.unwrap_or(&text), &LENIENT_BASE32) {
        Some(bytes) => utf8_text(&bytes),
        None => Ok(format!(
            "illegal base32 data at input byte {}",
            base32_error_offset(&text)
        )
        .into()),
    }
}

fn decode(text: &str, encoding: &Encoding) -> Option<Vec<u8>> {
    let continues_after_padding = text.trim_end_matches(['=', '\r', '\n']).contains('=');
    encoding
        .decode(text.as_bytes())
        .ok()
        .filter(|_| !continues_after_padding)
}

fn base64_error_offset(text: &str) -> usize {
    let is_symbol = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '/');
    let offset_of = |rest: &str| text.len() - rest.len();
    let rest = text.trim_start_matches(|c| is_symbol(c) || LINE_BREAKS.contains(&c));
    let last_block_length = text[..offset_of(rest)].matches(is_symbol).count() % 4;
    if rest.is_empty() {
        return text.len() - last_block_length;
    }
    let Some(rest) = rest.strip_prefix('=').filter(|_| last_block_length >= 2) else {
        return offset_of(rest);
    };
    let rest = rest.trim_start_matches(LINE_BREAKS);
    if last_block_length == 3 || rest.is_empty() {
        return offset_of(rest);
    }
    match rest.strip_prefix('=') {
        Some(rest) => offset_of(rest.trim_start_matches(LINE_BREAKS)),
        None => offset_of(rest) - 1,
    }
}

fn base32_error_offset(text: &str) -> usize {
    let rest = text.trim_start_matches(|c| matches!(c, 'A'..='Z' | '2'..='7'));
    let symbols = text.len() - rest.len();
    let last_block_length = symbols % 8;
    let padding = rest.len() - rest.trim_start_matches('=').len();
    if rest.is_empty() {
        symbols - last_block_length
    } else if padding == 0 || last_block_length < 2 || rest.len() > 8 {
        symbols
    } else if last_block_length + rest.len() < 8 {
        text.len()
    } else if last_block_length + padding < 8 {
        symbols + padding - 1
    } else {
        symbols
    }
}

/// Replaces an execution error with `fallback`, as Sprig's functions without the `must` prefix do. Exceeding a limit still ends
/// the rendering.
fn or_fallback(result: Result<Value>, fallback: Value) -> Result<Value> {
    match result {
        Err(TemplateErrorKind::Execution(_)) => Ok(fallback),
        other => other,
    }
}

fn encode_json(call: &FunctionCall, style: JsonStyle) -> Result<Value> {
    to_json(call.value(0), style, call.budget())
}

fn decode_json(call: &FunctionCall) -> Result<Value> {
    let text = call.text(0);
    // Bounds the number of values before `serde_json` allocates them.
    budget::check_item_count(text.bytes().filter(|byte| b",[{".contains(byte)).count())?;
    let json = serde_json::from_str(text)
        .map_err(|error| execution_error(format!("invalid JSON: {error}")))?;
    Value::from_json(&json, call.budget(), 0)
}

/// The checksum of RFC 1950.
fn adler32(text: &str) -> u32 {
    const MODULUS: u32 = 65521;
    let (mut low, mut high) = (1, 0);
    for byte in text.bytes() {
        low = (low + u32::from(byte)) % MODULUS;
        high = (high + low) % MODULUS;
    }
    (high << 16) | low
}
