//! Redacts the secrets whose exact values this process knows. A gateway may quote its configuration anywhere in an error, so all
//! output is searched.

use std::borrow::Cow;
use std::io::{self, Write};

use parking_lot::RwLock;
use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;

use crate::GATEWAY_OUTPUT_TARGET;
use crate::queue::{LogQueue, LogStream};

/// Shorter secrets are not redacted, because they would match in almost every line.
const MIN_SECRET_BYTES: usize = 4;
/// The maximum number of registered strings. The secrets of earlier versions are retained too, because an old gateway process may
/// still be logging.
const MAX_SECRETS: usize = 4_000;
/// The maximum number of lines that are registered for one secret, so that a large secret does not evict the others. A private
/// key has about 50.
const MAX_LINES_PER_SECRET: usize = 100;

/// The registered secrets, each with its replacement, oldest first.
static SECRETS: RwLock<Vec<(String, String)>> = RwLock::new(Vec::new());

/// Registers `secret`, so that from now on `replacement` is written in its place, even if it is escaped as in JSON or in a URL.
pub fn register_secret(secret: &str, replacement: &str) {
    let quoted = format!("{secret:?}");
    let in_query = secret.replace(' ', "+");
    // Also register each trimmed line of the secret, because messages are trimmed and logged line by line.
    let lines = secret
        .lines()
        .map(str::trim)
        .filter(|it| it.len() >= MIN_SECRET_BYTES);
    let forms = [secret, &quoted[1..quoted.len() - 1], &in_query];
    let mut secrets = SECRETS.write();
    let pieces = lines.chain(placeholder_pieces(secret));
    for form in pieces.take(MAX_LINES_PER_SECRET).chain(forms) {
        if secret.len() >= MIN_SECRET_BYTES {
            secrets.retain(|it| it.0 != form);
            secrets.push((form.into(), replacement.into()));
        }
    }
    let surplus = secrets.len().saturating_sub(MAX_SECRETS);
    secrets.drain(..surplus);
}

/// Splits a secret that contains `{name}` into pieces to redact separately. In a URL pattern, gateways treat `{name}` as a
/// parameter and quote it as `{{.Name}}`.
fn placeholder_pieces(secret: &str) -> impl Iterator<Item = &str> {
    let is_name = |it: &str| {
        it.chars()
            .all(|c| c.is_ascii_alphanumeric() || "_-.:/".contains(c))
    };
    let names = secret
        .split('{')
        .skip(1)
        .filter_map(|it| it.split_once('}'));
    let names: Vec<_> = names
        .map(|it| it.0)
        .filter(|it| !it.is_empty() && is_name(it))
        .collect();
    let pieces = (!names.is_empty()).then(|| secret.split(['{', '}']));
    let without_initial = names.into_iter().map(|it| &it[1..]);
    let pieces = pieces.into_iter().flatten().chain(without_initial);
    pieces.filter(|it| it.len() >= MIN_SECRET_BYTES)
}

/// Returns the text with all registered secrets replaced.
pub fn redact(text: &str) -> Cow<'_, str> {
    let secrets = SECRETS.read();
    if secrets.is_empty() {
        return text.into();
    }
    let decoded = text.contains('%').then(|| percent_decoded(text).0);
    let decoded = String::from_utf8_lossy(decoded.as_deref().unwrap_or_default());
    let is_found = |secret: &str| text.contains(secret) || decoded.contains(secret);
    let mut found: Vec<_> = secrets.iter().filter(|it| is_found(&it.0)).collect();
    // Replace the longest secret first, because one secret may contain another.
    found.sort_by_key(|it| std::cmp::Reverse(it.0.len()));
    let found = found.into_iter();
    found.fold(text.into(), |text, (secret, replacement)| {
        let pieces = text.split(secret.as_str());
        let pieces: Vec<_> = pieces
            .map(|it| replace_encoded(it, secret, replacement))
            .collect();
        pieces.join(replacement).into()
    })
}

/// Percent-decodes `text`. Returns the bytes, and the offset in `text` of each byte and of the end.
fn percent_decoded(text: &str) -> (Vec<u8>, Vec<usize>) {
    let (mut bytes, mut offsets, mut offset) = (Vec::new(), Vec::new(), 0);
    while let Some(&byte) = text.as_bytes().get(offset) {
        let digits = text.get(offset + 1..offset + 3).filter(|_| byte == b'%');
        let escaped = digits.and_then(|it| u8::from_str_radix(it, 16).ok());
        bytes.push(escaped.unwrap_or(byte));
        offsets.push(offset);
        offset += if escaped.is_some() { 3 } else { 1 };
    }
    offsets.push(offset);
    (bytes, offsets)
}

/// Replaces `secret` whichever of its bytes are percent-encoded; paths and queries encode different ones.
fn replace_encoded(text: &str, secret: &str, replacement: &str) -> String {
    let (bytes, offsets) = percent_decoded(text);
    let (mut result, mut index) = (Vec::new(), 0);
    while index < bytes.len() {
        if bytes[index..].starts_with(secret.as_bytes()) {
            result.extend(replacement.as_bytes());
            index += secret.len();
        } else {
            result.extend(&text.as_bytes()[offsets[index]..offsets[index + 1]]);
            index += 1;
        }
    }
    String::from_utf8_lossy(&result).into_owned()
}

/// Chooses the stream for each event, and redacts the registered secrets.
pub struct RedactingOutput(pub Option<&'static LogQueue>);

/// Each line must arrive in a single write.
pub struct RedactingWriter {
    queue: Option<&'static LogQueue>,
    stream: LogStream,
}

impl MakeWriter<'_> for RedactingOutput {
    type Writer = RedactingWriter;

    fn make_writer(&self) -> RedactingWriter {
        RedactingWriter {
            queue: self.0,
            stream: LogStream::Stderr,
        }
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> RedactingWriter {
        let mut writer = self.make_writer();
        if event.target() == GATEWAY_OUTPUT_TARGET {
            writer.stream = LogStream::Stdout;
        }
        writer
    }
}

impl Write for RedactingWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // The strict conversion is many times faster.
        let text = str::from_utf8(line).map_or_else(|_| String::from_utf8_lossy(line), Cow::from);
        let text = redact(&text);
        match (self.queue, self.stream) {
            (Some(queue), stream) => queue.push(stream, text.as_bytes()),
            (None, LogStream::Stdout) => io::stdout().write_all(text.as_bytes())?,
            (None, LogStream::Stderr) => io::stderr().write_all(text.as_bytes())?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_secret_is_hidden_whole_and_also_where_it_is_escaped() {
        register_secret("tr0ub", "${secret:A}");
        register_secret("tr0ub\"4dor", "${secret:B}");
        register_secret("on", "${secret:C}");
        assert_eq!(
            redact(r#"on tr0ub"4dor "tr0ub\"4dor" tr0ub"#),
            r#"on ${secret:B} "${secret:B}" ${secret:A}"#
        );
        register_secret("first-line\r\nsecond-line\n", "${secret:E}");
        assert_eq!(
            redact("first-line, second-line"),
            "${secret:E}, ${secret:E}"
        );
        register_secret("p@ss ^grün", "${secret:D}");
        assert_eq!(
            redact("100% é /p@ss%20%5Egr%C3%BCn?k=p%40ss+%5egr%c3%bcn&x=%2"),
            "100% é /${secret:D}?k=${secret:D}&x=%2"
        );
    }

    #[test]
    fn a_secret_that_looks_like_a_url_parameter_is_hidden_in_pieces() {
        register_secret("Kx81{mango}Zq77", "*");
        assert_eq!(
            redact("/a?k=Kx81{{.Mango}}Zq77, 'mango'"),
            "/a?k=*{{.M*}}*, '*'"
        );
        register_secret(r#"{"kty": "oct", "k": "v"}"#, "*");
        assert_eq!(
            redact(r#""kty": "oct", "k": "v""#),
            r#""kty": "oct", "k": "v""#
        );
    }
}
