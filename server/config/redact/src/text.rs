//! Redacts secrets in free text. They are recognised by the preceding name, by their appearance, and by their position in a URL.

use std::ops::Range;

use super::{
    SecretReplacer,
    heuristics::{is_hex_key, is_key_file_path, is_random, is_reference, is_suspicious},
    names::{is_secret_name, is_secret_parameter, may_name_secret},
};

/// Prefixes that only secrets have: join tokens, API tokens, JSON Web Tokens, password hashes, and tokens of well-known services.
const SECRET_PREFIXES: [&str; 27] = [
    "kjt1.",
    "kcm_",
    "kat1.",
    "eyJ",
    "$2a$",
    "$2b$",
    "$2y$",
    "$apr1$",
    "$argon2",
    "ghp_",
    "gho_",
    "ghu_",
    "ghs_",
    "ghr_",
    "github_pat_",
    "glpat-",
    "xoxb-",
    "xoxp-",
    "sk_live_",
    "sk_test_",
    "rk_live_",
    "whsec_",
    "AIza",
    "GOCSPX-",
    "AKIA",
    "NRAK-",
    "shpat_",
];
/// Substrings that identify webhook URLs. Their paths are secrets, because knowing the path is enough to post to the webhook.
const WEBHOOK_URL_PARTS: [&str; 2] = ["hook", "/services/T"];
/// Shorter strings count as ordinary words, even with a secret prefix.
const MIN_TOKEN_LENGTH: usize = 12;
/// A longer run of letters is not treated as a word of a sentence.
const MAX_PROSE_WORD_LENGTH: usize = 16;
const PEM_BEGIN: &str = "-----BEGIN ";
const PEM_END: &str = "-----END ";

/// Selects which values count as secrets by their appearance alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretDetectionMode {
    /// Only values with a known secret prefix. For text that is public but may look generated.
    Public,
    /// Also random-looking keys, except those that resemble the digests and IDs that are common in logs.
    Prose,
    /// Like `Prose`, and also hexadecimal keys.
    Document,
}

/// Replaces each secret in the text with the result of `replace`, and leaves everything else unchanged.
pub fn redact_text(text: &str, replace: SecretReplacer<'_>) -> String {
    redact(text, SecretDetectionMode::Prose, replace)
}

pub fn redact(text: &str, mode: SecretDetectionMode, replace: SecretReplacer<'_>) -> String {
    let mut redactor = TextRedactor {
        out: String::with_capacity(text.len()),
        replace,
        mode,
        next: NextWordHint::Anything,
        in_secret_list: false,
        in_secret_call: false,
    };
    let mut rest = text;
    while let Some((block, is_private)) = find_pem_block(rest) {
        redactor.scan_urls(&rest[..block.start]);
        if is_private {
            redactor.push_redacted(&rest[block.clone()])
        } else {
            redactor.out.push_str(&rest[block.clone()])
        }
        rest = &rest[block.end..];
    }
    redactor.scan_urls(rest);
    redactor.out
}

/// Whether the preceding text suggests that the next word is a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NextWordHint {
    Anything,
    /// The next word is the value of a secret name.
    Secret,
    /// The next word is the value of an ambiguous name, and is a secret if it does not look like a human-chosen word.
    MaybeSecret,
    /// A secret name occurred in a sentence, so the next word is a secret unless it is an ordinary word.
    Prose,
}

struct TextRedactor<'m> {
    out: String,
    replace: SecretReplacer<'m>,
    mode: SecretDetectionMode,
    next: NextWordHint,
    /// Whether the scanner is inside a `[…]` list that follows a secret name.
    in_secret_list: bool,
    /// Whether the scanner has just passed a secret name as the first argument of a call, as in `headers("Authorization", "x")`.
    in_secret_call: bool,
}

impl TextRedactor<'_> {
    fn push_redacted(&mut self, secret: &str) {
        let replacement = (self.replace)(secret);
        self.out.push_str(&replacement);
    }

    /// Redacts the user and password in `scheme://user:password@host`, and scans the rest word by word.
    fn scan_urls(&mut self, text: &str) {
        let mut consumed = 0;
        let mut offset = 0;
        while let Some(found) = text[offset..].find("://") {
            let start = offset + found + 3;
            let authority = text[start..].find(ends_authority);
            let mut end = authority.map_or(text.len(), |length| start + length);
            // A password with an unescaped `@` and then `/` reaches into the path.
            if text[start..end].contains('@') {
                let path = text[end..].split(|c| c != '/' && ends_authority(c)).next();
                let path = path.unwrap_or_default().split("://").next();
                end += path.and_then(|it| it.rfind('@')).map_or(0, |it| it + 1);
            }
            if let Some(length) = text[start..end].rfind('@').filter(|length| *length > 0) {
                self.scan_words(&text[consumed..start]);
                self.push_redacted(&text[start..start + length]);
                consumed = start + length;
            }
            offset = end;
        }
        self.scan_words(&text[consumed..]);
    }

    fn scan_words(&mut self, text: &str) {
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            let end = rest.find(is_separator).unwrap_or(rest.len());
            if end == 0 || first == ':' {
                self.separator(first);
                rest = &rest[first.len_utf8()..];
                continue;
            }
            let end = inline_value_offset(&rest[..end]).unwrap_or(end);
            let (word, following) = rest.split_at(end);
            self.word(word, following);
            rest = following;
        }
    }

    fn separator(&mut self, separator: char) {
        self.out.push(separator);
        match separator {
            '[' => self.in_secret_list = self.next == NextWordHint::Secret,
            ',' if self.in_secret_list => self.next = NextWordHint::Secret,
            ',' if self.in_secret_call => self.in_secret_call = false,
            // These separators end the field. Colons, quotes and spaces do not, so that `token: x` and `"token": "x"` are
            // recognised.
            ',' | ';' | '&' | '{' | '}' | ')' | '|' | '\n' => self.end_field(),
            ']' if self.in_secret_list => self.end_field(),
            _ => {}
        }
    }

    fn end_field(&mut self) {
        (self.next, self.in_secret_call) = (NextWordHint::Anything, false);
        self.in_secret_list = false;
    }

    fn word(&mut self, word: &str, following: &str) {
        // `${secret:NAME}` only names the secret that a node fills in.
        let is_reference = self.out.ends_with("${secret:") && following.starts_with('}');
        if is_reference || !word.contains(char::is_alphanumeric) {
            self.out.push_str(word);
            return;
        }
        let mut next = hint_after(word, following);
        if next == NextWordHint::Anything && is_first_argument(&self.out, following) {
            next = hint_for_name(word);
            self.in_secret_call = next != NextWordHint::Anything;
        }
        let is_last = next == NextWordHint::Anything;
        let is_secret = match self.next {
            _ if has_secret_prefix(word) => true,
            NextWordHint::Secret if self.is_expression(following) => is_last && is_suspicious(word),
            NextWordHint::Secret => {
                is_last
                    && !is_keyword_or_reference(word)
                    && !is_key_file_path(word.trim_end_matches(':'))
            }
            NextWordHint::MaybeSecret => is_last && !word.contains('/') && is_suspicious(word),
            NextWordHint::Prose => is_last && !is_prose(word),
            NextWordHint::Anything => false,
        };
        if is_secret {
            self.push_redacted(word)
        } else {
            self.scan_segments(word)
        }
        self.next = next;
    }

    /// Whether the word is code that computes the value rather than the value itself, as in `token = request:headers("x")`.
    fn is_expression(&self, following: &str) -> bool {
        following.starts_with('(')
            || (self.mode == SecretDetectionMode::Document && self.out.ends_with("= "))
    }

    /// Handles a word that its context does not mark as secret. The word, or its segments if it is a path, may still look like a
    /// secret.
    fn scan_segments(&mut self, word: &str) {
        let is_path = word.starts_with(['/', '@']) || word.contains("://");
        if !is_path || self.mode == SecretDetectionMode::Public {
            return self.redact_if_generated(word, false);
        }
        // A host name is never treated as a secret, however random it looks.
        let host = word.find("://").map_or(0, |offset| offset + 3);
        let path = word[host..]
            .find('/')
            .map_or(word.len(), |offset| host + offset);
        self.out.push_str(&word[..path]);
        let is_webhook = WEBHOOK_URL_PARTS.iter().any(|hook| word.contains(hook));
        for (offset, segment) in word[path..].split('/').enumerate() {
            if offset > 0 {
                self.out.push('/');
            }
            self.redact_if_generated(segment, is_webhook);
        }
    }

    fn redact_if_generated(&mut self, word: &str, is_webhook: bool) {
        let looks_generated = match self.mode {
            SecretDetectionMode::Public => false,
            SecretDetectionMode::Prose => is_random(word),
            SecretDetectionMode::Document => is_random(word) || is_hex_key(word),
        };
        if looks_generated || (is_webhook && is_suspicious(word)) {
            self.push_redacted(word)
        } else {
            self.out.push_str(word)
        }
    }
}

/// Finds the first PEM block, and whether it holds a private key. A truncated key extends to the end of the text.
fn find_pem_block(text: &str) -> Option<(Range<usize>, bool)> {
    let start = text.find(PEM_BEGIN)?;
    let (label, rest) = text[start + PEM_BEGIN.len()..].split_once("-----")?;
    let is_private = label.ends_with("PRIVATE KEY");
    // A truncated certificate must not extend to the end of a private key that follows it.
    let is_own_end = |end: &usize| is_private || !rest[..*end].contains(PEM_BEGIN);
    let end = rest.find(PEM_END).filter(is_own_end).and_then(|end| {
        let last = &rest[end + PEM_END.len()..];
        Some(text.len() - last.len() + last.find("-----")? + 5)
    });
    let truncated_end = if is_private {
        text.len()
    } else {
        text.len() - rest.len()
    };
    Some((start..end.unwrap_or(truncated_end), is_private))
}

fn ends_authority(c: char) -> bool {
    c.is_whitespace() || matches!(c, '/' | '?' | '#' | '"' | '\\' | '<' | '>' | '`')
}

fn is_separator(c: char) -> bool {
    // The colon is not listed, because it also occurs in addresses and times. It separates only at the end of a word.
    c.is_whitespace() || "\"'`,;=&?{}[]()<>|".contains(c)
}

/// The offset of the value in a word such as `password:value`.
fn inline_value_offset(word: &str) -> Option<usize> {
    let (name, value) = word.split_once(':')?;
    (!value.is_empty() && !name.contains('/') && is_secret_name(name)).then_some(name.len() + 1)
}

/// Derives the hint for the next word from this word and the text that follows it.
fn hint_after(word: &str, following: &str) -> NextWordHint {
    let name = word.trim_end_matches([':', '\\']);
    if name.eq_ignore_ascii_case("bearer") || name.eq_ignore_ascii_case("basic") {
        return NextWordHint::Secret;
    }
    let hint = if following.starts_with('=') && is_secret_parameter(name) {
        NextWordHint::Secret
    } else {
        hint_for_name(name)
    };
    if hint == NextWordHint::Anything {
        return hint;
    }
    // Skip closing quotes and brackets, as in `["token"] = "x"`.
    let value = following.trim_start_matches(['"', '\'', '\\', ']']);
    // Skip spaces, as in `token : x` and `token = x`.
    let value = value.trim_start_matches(' ');
    if word.ends_with(':') || value.starts_with([':', '=']) {
        hint
    } else if hint == NextWordHint::Secret && following.starts_with(' ') {
        NextWordHint::Prose
    } else {
        NextWordHint::Anything
    }
}

/// The hint for a value that follows this name.
fn hint_for_name(name: &str) -> NextWordHint {
    // A path is not the name of a value.
    if name.contains('/') {
        NextWordHint::Anything
    } else if is_secret_name(name) {
        NextWordHint::Secret
    } else if may_name_secret(name) {
        NextWordHint::MaybeSecret
    } else {
        NextWordHint::Anything
    }
}

/// Whether the word between `before` and `following` is the quoted first argument of a call that has further arguments.
fn is_first_argument(before: &str, following: &str) -> bool {
    let quote = before
        .chars()
        .next_back()
        .filter(|it| matches!(it, '"' | '\''));
    quote.is_some_and(|quote| {
        let rest = following.strip_prefix(quote).unwrap_or_default();
        before[..before.len() - 1].ends_with('(') && rest.trim_start().starts_with(',')
    })
}

fn has_secret_prefix(word: &str) -> bool {
    let word = word.trim_matches(['.', ':', '\\']);
    word.len() >= MIN_TOKEN_LENGTH && SECRET_PREFIXES.iter().any(|it| word.starts_with(it))
}

/// Whether the word is a keyword such as `null` or a variable reference, and thus not a secret.
fn is_keyword_or_reference(word: &str) -> bool {
    matches!(word, "null" | "nil" | "true" | "false" | "none") || is_reference(word)
}

/// Whether this is an ordinary word of a sentence, such as those that follow "token" in messages.
fn is_prose(word: &str) -> bool {
    let word = word.trim_end_matches(['.', ':', '!', '?']);
    word.len() <= MAX_PROSE_WORD_LENGTH && word.chars().all(|c| c.is_ascii_alphabetic() || c == '-')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redact(text: &str) -> String {
        redact_text(text, &mut |_| "[gone]".into())
    }

    #[test]
    fn what_looks_like_a_secret_is_gone_wherever_it_stands() {
        for (text, expected) in [
            (
                "join with kjt1.eyJpZCI6IjEyMyJ9 now",
                "join with [gone] now",
            ),
            ("license eyJhbGciOiJIUzI1NiJ9.e30.c2ln.", "license [gone]"),
            (
                "Authorization: Bearer abc123DEF456",
                "Authorization: Bearer [gone]",
            ),
            ("{\"password\":\"hunTer2!\"}", "{\"password\":\"[gone]\"}"),
            ("{\"token\":5313,\"n\":1}", "{\"token\":[gone],\"n\":1}"),
            (
                "{\"client_secret\": \"S3cr3t\"}",
                "{\"client_secret\": \"[gone]\"}",
            ),
            (
                "{\"tokens\":[\"a1\",\"b2\"],\"n\":1}",
                "{\"tokens\":[\"[gone]\",\"[gone]\"],\"n\":1}",
            ),
            ("/x?api_key=Zx81Zx81&page=2", "/x?api_key=[gone]&page=2"),
            ("local password = 'hunTer2'", "local password = '[gone]'"),
            ("secret: 0a1b2c3d4e5f", "secret: [gone]"),
            ("secret:0a1b2c3d4e5f", "secret:[gone]"),
            (
                "the password hunTer2 is wrong",
                "the password [gone] is wrong",
            ),
            ("admin $2y$05$HpdPmv2Z3h3skMCVaf/CEep", "admin [gone]"),
        ] {
            assert_eq!(redact(text), expected, "{text}");
        }
    }

    #[test]
    fn a_url_keeps_its_host_and_loses_its_credentials() {
        for (text, expected) in [
            (
                "http://user:pa55@backend:8080/x",
                "http://[gone]@backend:8080/x",
            ),
            ("http://u:p@ss/tail@host/x", "http://[gone]@host/x"),
            (
                "dial amqp://u:p=a,s;s@mq/v failed",
                "dial amqp://[gone]@mq/v failed",
            ),
            (
                "a://k@b c://d e://f:g@h?i@j",
                "a://[gone]@b c://d e://[gone]@h?i@j",
            ),
            ("http://backend:8080/a@b", "http://backend:8080/a@b"),
        ] {
            assert_eq!(redact(text), expected, "{text}");
        }
    }

    #[test]
    fn a_private_key_is_gone_as_a_whole_and_a_certificate_stays() {
        let key =
            "-----BEGIN EC PRIVATE KEY-----\nMIGHAgEA\nMBMGByqG\n-----END EC PRIVATE KEY-----";
        let certificate = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----";
        let text = format!("before\n{certificate}\n{key}\nafter");
        let expected = format!("before\n{certificate}\n[gone]\nafter");
        assert_eq!(redact(&text), expected);
        assert_eq!(
            redact(&text[..text.len() - 40]),
            expected[..expected.len() - 6]
        );
        let truncated = "-----BEGIN CERTIFICATE-----\nMIIB\n";
        assert_eq!(
            redact(&format!("{truncated}{key}")),
            format!("{truncated}[gone]")
        );
        // Logs contain the key with escaped line breaks.
        assert_eq!(
            redact(&format!("{} x", key.replace('\n', "\\n"))),
            "[gone] x"
        );
    }

    #[test]
    fn what_is_no_secret_stays() {
        for text in [
            "secret_file: /etc/krakend/group-secret",
            "token_file=/x/y",
            "/?p=${secret:DB_PASSWORD} Bearer ${secret:api-key}",
            "the join token has expired: create another with `token create-join`",
            "2026-11-21T10:00:00Z manager-1 leads, term 4, index 120",
            "digest 44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a",
            "http://backend:8080/a?x=1",
            "{\"tokens\":[]}",
            "GET /v1/tokens 200",
            "/oauth/token/{token}?token={token}&next=1",
            "unexpected token at line 3",
        ] {
            assert_eq!(redact(text), text);
        }
    }
}
