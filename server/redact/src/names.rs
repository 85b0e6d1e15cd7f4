//! Which names tell of a secret: keys of a document, headers, parameters, settings.

/// Ends of names that always have a secret behind them; KrakenD's `secret_url` holds a key.
const SECRET_SUFFIXES: [&str; 17] = [
    "apikey",
    "privatekey",
    "secretkey",
    "accesskey",
    "sharedkey",
    "signingkey",
    "encryptionkey",
    "cypherkey",
    "accountkey",
    "subscriptionkey",
    "functionskey",
    "masterkey",
    "appkey",
    "authkey",
    "licensekey",
    "secreturl",
    "secretid",
];
/// Parts of names with a secret behind them, unless the name is that of something beside it.
const SECRET_SUBSTRINGS: [&str; 11] = [
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "authorization",
    "cookie",
    "bearer",
    "credential",
    "apikey",
    "privatekey",
];
/// Bytes of the shortest of them.
const MIN_SECRET_NAME_LENGTH: usize = 5;
/// Last words of names for something beside a secret: where it is, what it is called, for how long it holds.
const METADATA_SUFFIXES: [&str; 20] = [
    "file", "files", "path", "dir", "id", "ids", "name", "names", "key", "keys", "url", "uri",
    "endpoint", "ttl", "age", "timeout", "at", "type", "count", "total",
];

/// Last words of names that may have a secret behind them, or what something is called.
const AMBIGUOUS_SUFFIXES: [&str; 7] = ["key", "keys", "auth", "sig", "signature", "appid", "pin"];
/// Parameters of addresses with a secret behind them, too short for names elsewhere; Azure signs with `sig`.
const SECRET_PARAMETERS: [&str; 3] = ["sig", "pwd", "pass"];

/// Whether a parameter of this name is a secret.
pub fn is_secret_parameter(name: &str) -> bool {
    SECRET_PARAMETERS
        .iter()
        .any(|it| name.eq_ignore_ascii_case(it))
}

/// Whether what stands behind this name can be a secret. If it is, it does not look like a name.
pub fn may_name_secret(name: &str) -> bool {
    let last = last_word(name);
    AMBIGUOUS_SUFFIXES
        .iter()
        .any(|word| last.eq_ignore_ascii_case(word))
        && !is_public(name)
}

/// A key that everybody may have.
pub fn is_public(name: &str) -> bool {
    name.to_ascii_lowercase().contains("public")
}

/// Whether what stands behind this name is a secret.
pub fn is_secret_name(name: &str) -> bool {
    if name.len() < MIN_SECRET_NAME_LENGTH {
        return false;
    }
    let letters = name.chars().filter(char::is_ascii_alphanumeric);
    let normalized: String = letters.map(|c| c.to_ascii_lowercase()).collect();
    let singular = normalized.strip_suffix('s').unwrap_or(&normalized);
    if SECRET_SUFFIXES
        .iter()
        .any(|suffix| singular.ends_with(suffix))
    {
        return true;
    }
    // KrakenD's `auth/client-credentials` holds more than those; `auth/api-keys` was found above.
    if name.contains('/') || normalized.starts_with("max") {
        return false;
    }
    if !SECRET_SUBSTRINGS
        .iter()
        .any(|part| normalized.contains(part))
    {
        return false;
    }
    let last = last_word(name);
    !METADATA_SUFFIXES
        .iter()
        .any(|word| last.eq_ignore_ascii_case(word))
}

/// `id` of `client_id`, `client-id` and `clientId`.
fn last_word(name: &str) -> &str {
    let name = name.trim_end_matches(|c: char| !c.is_alphanumeric());
    let mut next_char = None;
    for (offset, c) in name.char_indices().rev() {
        let is_case_boundary = c.is_lowercase() && next_char.is_some_and(char::is_uppercase);
        if is_case_boundary || !c.is_alphanumeric() {
            return &name[offset + c.len_utf8()..];
        }
        next_char = Some(c);
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_tells_of_a_secret_however_it_is_written() {
        for name in [
            "password",
            "DB_PASSWORD",
            "passwd",
            "client_secret",
            "clientSecret",
            "Authorization",
            "Proxy-Authorization",
            "X-Api-Key",
            "apiKey",
            "api_keys",
            "aws_secret_access_key",
            "private_key",
            "credentials",
            "access_token",
            "id_token",
            "Set-Cookie",
            "secret_url",
            "cypher_key",
            "auth/api-keys",
        ] {
            assert!(is_secret_name(name), "{name}");
        }
    }

    #[test]
    fn metadata_about_a_secret_is_not_secret() {
        for name in [
            "token_url",
            "token_file",
            "tokenId",
            "client_id",
            "access_key_id",
            "token_keys",
            "cookie_key",
            "cookie_max_age",
            "max_tokens",
            "public_key",
            "keys_to_sign",
            "url_pattern",
            "auth/client-credentials",
            "name",
        ] {
            assert!(!is_secret_name(name), "{name}");
        }
    }
}
