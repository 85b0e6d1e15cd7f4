//! Secrets in texts: by the name before them, by what they look like, and by where they stand in an address.

use std::ops::Range;

use super::{
    Mark,
    looks::{is_hexadecimal, is_odd, is_path, is_random, is_reference},
    names::{is_secret_name, is_secret_parameter, may_name_secret},
};

/// Beginnings that no name has: of join tokens, API tokens, JSON Web Tokens, hashes of passwords, tokens of well-known services.
const BEGINNINGS: [&str; 27] = [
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
/// Parts of the addresses of webhooks, whose paths are secrets: who knows one may write there.
const HOOKS: [&str; 2] = ["hook", "/services/T"];
/// Shorter ones are words.
const LEAST_TOKEN: usize = 12;
/// A longer word of letters is no word of a sentence.
const LONGEST_WORD: usize = 16;
const KEY_BEGINS: &str = "-----BEGIN ";
const KEY_ENDS: &str = "-----END ";

/// How far looks alone tell of a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Looks {
    /// Not at all, beyond beginnings that only secrets have: what stands here is public, and may be generated.
    Public,
    /// Also generated keys, as far as logs have nothing alike: they are full of digests and ids.
    Prose,
    /// Also hexadecimal ones.
    Document,
}

/// The text with `mark` of each secret in its place. Everything else stays as it is.
pub fn hide_in_text(text: &str, mark: Mark<'_>) -> String {
    hide(text, Looks::Prose, mark)
}

pub fn hide(text: &str, looks: Looks, mark: Mark<'_>) -> String {
    let mut reader = Reader {
        out: String::with_capacity(text.len()),
        mark,
        looks,
        next: Next::Anything,
        listed: false,
        called: false,
    };
    let mut rest = text;
    while let Some((block, is_private)) = pem(rest) {
        reader.addresses(&rest[..block.start]);
        match is_private {
            true => reader.hide(&rest[block.clone()]),
            false => reader.out.push_str(&rest[block.clone()]),
        }
        rest = &rest[block.end..];
    }
    reader.addresses(rest);
    reader.out
}

/// What the next word may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Anything,
    /// The value of something secret.
    Value,
    /// The value of something that may be secret: then it looks like none that a person would choose.
    Odd,
    /// The name of something secret stood in a sentence.
    Prose,
}

struct Reader<'m> {
    out: String,
    mark: Mark<'m>,
    looks: Looks,
    next: Next,
    /// Within `[` and `]` behind the name of something secret.
    listed: bool,
    /// Behind the name of something secret that is the first of a call's arguments: `headers("Authorization", "x")`.
    called: bool,
}

impl Reader<'_> {
    fn hide(&mut self, secret: &str) {
        let mark = (self.mark)(secret);
        self.out.push_str(&mark);
    }

    /// `scheme://user:password@host` loses user and password; the rest is read word by word.
    fn addresses(&mut self, text: &str) {
        let mut read = 0;
        let mut at = 0;
        while let Some(found) = text[at..].find("://") {
            let start = at + found + 3;
            let authority = text[start..].find(ends_authority);
            let mut end = authority.map_or(text.len(), |length| start + length);
            // A password with an unescaped `@` and then `/` reaches into the path.
            if text[start..end].contains('@') {
                let path = text[end..].split(|c| c != '/' && ends_authority(c)).next();
                let path = path.unwrap_or_default().split("://").next();
                end += path.and_then(|it| it.rfind('@')).map_or(0, |it| it + 1);
            }
            if let Some(length) = text[start..end].rfind('@').filter(|length| *length > 0) {
                self.words(&text[read..start]);
                self.hide(&text[start..start + length]);
                read = start + length;
            }
            at = end;
        }
        self.words(&text[read..]);
    }

    fn words(&mut self, text: &str) {
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            let end = rest.find(is_separator).unwrap_or(rest.len());
            if end == 0 || first == ':' {
                self.separator(first);
                rest = &rest[first.len_utf8()..];
                continue;
            }
            let end = named(&rest[..end]).unwrap_or(end);
            let (word, behind) = rest.split_at(end);
            self.word(word, behind);
            rest = behind;
        }
    }

    fn separator(&mut self, separator: char) {
        self.out.push(separator);
        match separator {
            '[' => self.listed = self.next == Next::Value,
            ',' if self.listed => self.next = Next::Value,
            ',' if self.called => self.called = false,
            // `token: x` and `"token": "x"` go on; the next field of anything else does not.
            ',' | ';' | '&' | '{' | '}' | ')' | '|' | '\n' => self.end(),
            ']' if self.listed => self.end(),
            _ => {}
        }
    }

    fn end(&mut self) {
        (self.next, self.called) = (Next::Anything, false);
        self.listed = false;
    }

    fn word(&mut self, word: &str, behind: &str) {
        // `${secret:NAME}` only says which one a node is to fill in.
        let is_reference = self.out.ends_with("${secret:") && behind.starts_with('}');
        if is_reference || !word.contains(char::is_alphanumeric) {
            self.out.push_str(word);
            return;
        }
        let mut next = after(word, behind);
        if next == Next::Anything && is_first_argument(&self.out, behind) {
            next = kind(word);
            self.called = next != Next::Anything;
        }
        let is_last = next == Next::Anything;
        let is_secret = match self.next {
            _ if begins_secret(word) => true,
            Next::Value if self.is_expression(behind) => is_last && is_odd(word),
            Next::Value => is_last && !is_nothing(word) && !is_path(word),
            Next::Odd => is_last && !word.contains('/') && is_odd(word),
            Next::Prose => is_last && !is_prose(word),
            Next::Anything => false,
        };
        match is_secret {
            true => self.hide(word),
            false => self.segments(word),
        }
        self.next = next;
    }

    /// `token = request:headers("x")`: code, which names where the value comes from.
    fn is_expression(&self, behind: &str) -> bool {
        behind.starts_with('(') || (self.looks == Looks::Document && self.out.ends_with("= "))
    }

    /// A word that nothing before it made a secret: it, or parts of the path that it is, may look like one.
    fn segments(&mut self, word: &str) {
        let is_path = word.starts_with(['/', '@']) || word.contains("://");
        if !is_path || self.looks == Looks::Public {
            return self.generated(word, false);
        }
        // The host is no secret, whatever it is called.
        let host = word.find("://").map_or(0, |at| at + 3);
        let path = word[host..].find('/').map_or(word.len(), |at| host + at);
        self.out.push_str(&word[..path]);
        let is_hook = HOOKS.iter().any(|hook| word.contains(hook));
        for (at, segment) in word[path..].split('/').enumerate() {
            if at > 0 {
                self.out.push('/');
            }
            self.generated(segment, is_hook);
        }
    }

    fn generated(&mut self, word: &str, is_hook: bool) {
        let looks = match self.looks {
            Looks::Public => false,
            Looks::Prose => is_random(word),
            Looks::Document => is_random(word) || is_hexadecimal(word),
        };
        match looks || (is_hook && is_odd(word)) {
            true => self.hide(word),
            false => self.out.push_str(word),
        }
    }
}

/// The first block in PEM, and whether it holds a private key. A key that is cut reaches to the text's end.
fn pem(text: &str) -> Option<(Range<usize>, bool)> {
    let start = text.find(KEY_BEGINS)?;
    let (label, rest) = text[start + KEY_BEGINS.len()..].split_once("-----")?;
    let is_private = label.ends_with("PRIVATE KEY");
    // A truncated certificate must not extend to the end of a private key that follows it.
    let is_own_end = |end: &usize| is_private || !rest[..*end].contains(KEY_BEGINS);
    let end = rest.find(KEY_ENDS).filter(is_own_end).and_then(|end| {
        let last = &rest[end + KEY_ENDS.len()..];
        Some(text.len() - last.len() + last.find("-----")? + 5)
    });
    let cut = match is_private {
        true => text.len(),
        false => text.len() - rest.len(),
    };
    Some((start..end.unwrap_or(cut), is_private))
}

fn ends_authority(c: char) -> bool {
    c.is_whitespace() || matches!(c, '/' | '?' | '#' | '"' | '\\' | '<' | '>' | '`')
}

fn is_separator(c: char) -> bool {
    // A colon belongs to addresses and times as well: it separates only at a word's end.
    c.is_whitespace() || "\"'`,;=&?{}[]()<>|".contains(c)
}

/// Where the value begins in `password:value`.
fn named(word: &str) -> Option<usize> {
    let (name, value) = word.split_once(':')?;
    (!value.is_empty() && !name.contains('/') && is_secret_name(name)).then_some(name.len() + 1)
}

/// What a word and the text behind it say of the next word.
fn after(word: &str, behind: &str) -> Next {
    let name = word.trim_end_matches([':', '\\']);
    if name.eq_ignore_ascii_case("bearer") || name.eq_ignore_ascii_case("basic") {
        return Next::Value;
    }
    let kind = match behind.starts_with('=') && is_secret_parameter(name) {
        true => Next::Value,
        false => kind(name),
    };
    if kind == Next::Anything {
        return kind;
    }
    // Also `["token"] = "x"`.
    let value = behind.trim_start_matches(['"', '\'', '\\', ']']);
    // Also `token : x` and `token = x`.
    let value = value.trim_start_matches(' ');
    match word.ends_with(':') || value.starts_with([':', '=']) {
        true => kind,
        false if kind == Next::Value && behind.starts_with(' ') => Next::Prose,
        false => Next::Anything,
    }
}

/// What follows this name, where something follows.
fn kind(name: &str) -> Next {
    // A path names nothing.
    match name.contains('/') {
        true => Next::Anything,
        false if is_secret_name(name) => Next::Value,
        false if may_name_secret(name) => Next::Odd,
        false => Next::Anything,
    }
}

/// The first of a call's arguments, in quotes, with another behind it.
fn is_first_argument(before: &str, behind: &str) -> bool {
    let quote = before
        .chars()
        .next_back()
        .filter(|it| matches!(it, '"' | '\''));
    quote.is_some_and(|quote| {
        let rest = behind.strip_prefix(quote).unwrap_or_default();
        before[..before.len() - 1].ends_with('(') && rest.trim_start().starts_with(',')
    })
}

fn begins_secret(word: &str) -> bool {
    let word = word.trim_matches(['.', ':', '\\']);
    word.len() >= LEAST_TOKEN && BEGINNINGS.iter().any(|it| word.starts_with(it))
}

/// A value that is none.
fn is_nothing(word: &str) -> bool {
    matches!(word, "null" | "nil" | "true" | "false" | "none") || is_reference(word)
}

/// A word of a sentence, as they stand behind "token" in messages.
fn is_prose(word: &str) -> bool {
    let word = word.trim_end_matches(['.', ':', '!', '?']);
    word.len() <= LONGEST_WORD && word.chars().all(|c| c.is_ascii_alphabetic() || c == '-')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hide(text: &str) -> String {
        hide_in_text(text, &mut |_| "[gone]".into())
    }

    #[test]
    fn what_looks_like_a_secret_is_gone_wherever_it_stands() {
        for (text, left) in [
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
            assert_eq!(hide(text), left, "{text}");
        }
    }

    #[test]
    fn an_address_keeps_its_host_and_loses_who_logs_in_there() {
        for (text, left) in [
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
            assert_eq!(hide(text), left, "{text}");
        }
    }

    #[test]
    fn a_private_key_is_gone_as_a_whole_and_a_certificate_stays() {
        let key =
            "-----BEGIN EC PRIVATE KEY-----\nMIGHAgEA\nMBMGByqG\n-----END EC PRIVATE KEY-----";
        let certificate = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----";
        let text = format!("before\n{certificate}\n{key}\nafter");
        let left = format!("before\n{certificate}\n[gone]\nafter");
        assert_eq!(hide(&text), left);
        assert_eq!(hide(&text[..text.len() - 40]), left[..left.len() - 6]);
        let truncated = "-----BEGIN CERTIFICATE-----\nMIIB\n";
        assert_eq!(
            hide(&format!("{truncated}{key}")),
            format!("{truncated}[gone]")
        );
        // As a log has it.
        assert_eq!(hide(&format!("{} x", key.replace('\n', "\\n"))), "[gone] x");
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
            assert_eq!(hide(text), text);
        }
    }
}
