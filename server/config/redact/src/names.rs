//! Decides which names of document keys, headers, parameters and settings indicate a secret.

/// Suffixes of names whose value is always a secret. KrakenD's `secret_url` contains a key.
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
/// Substrings of names whose value is a secret, unless the name ends in one of the [`METADATA_SUFFIXES`].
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
/// The length in bytes of the shortest secret suffix or substring.
const MIN_SECRET_NAME_LENGTH: usize = 5;
/// Last words of names that hold metadata about a secret, such as its location, name or lifetime.
const METADATA_SUFFIXES: [&str; 20] = [
    "file", "files", "path", "dir", "id", "ids", "name", "names", "key", "keys", "url", "uri",
    "endpoint", "ttl", "age", "timeout", "at", "type", "count", "total",
];

/// Last words of names whose value may be either a secret or an identifier.
const AMBIGUOUS_SUFFIXES: [&str; 7] = ["key", "keys", "auth", "sig", "signature", "appid", "pin"];
/// URL parameters that hold a secret, but are too short to count as secret names elsewhere. Azure puts signatures in `sig`.
const SECRET_PARAMETERS: [&str; 4] = ["sig", "pw", "pwd", "pass"];

/// Whether a parameter of this name is a secret.
pub fn is_secret_parameter(name: &str) -> bool {
    SECRET_PARAMETERS
        .iter()
        .any(|it| name.eq_ignore_ascii_case(it))
}

/// Whether the value under this name may be a secret. It only counts as one if it does not look like an identifier.
pub fn may_name_secret(name: &str) -> bool {
    let last = last_word(name);
    AMBIGUOUS_SUFFIXES
        .iter()
        .any(|word| last.eq_ignore_ascii_case(word))
        && !is_public(name)
}

/// Whether the name marks its value as public, as in `public_key`.
pub fn is_public(name: &str) -> bool {
    name.to_ascii_lowercase().contains("public")
}

/// Whether the value under this name is a secret.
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
    // A namespace such as KrakenD's `auth/client-credentials` holds more than secrets. `auth/api-keys` has already matched above.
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

/// The last word of a name, such as `id` in `client_id`, `client-id` and `clientId`.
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
