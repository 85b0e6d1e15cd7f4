//! Recognises generated keys regardless of their names: they contain letter pairs that are rare in natural words.

/// For each letter from `a` to `z`, the letters that commonly follow it. This covers 97 % of the pairs in English and technical
/// text.
const COMMON_SUCCESSORS: [&str; 26] = [
    "bcdfgiklmnprstuvy",
    "aeiloruy",
    "acehiklorstu",
    "adegiosu",
    "abcdefgilmnpqrstvwxy",
    "aefilortu",
    "aehinor",
    "aeiortu",
    "abcdefglmnoprstvz",
    "es",
    "eis",
    "adeilostuy",
    "abegilmopsu",
    "acdefgilnostuvy",
    "bcdefgiklmnoprstuvw",
    "aeiloprstuy",
    "u",
    "acdegikmnorstuvy",
    "acehioprstuvy",
    "acdehiloprstuwy",
    "abcdeilmnprst",
    "aegi",
    "aehinors",
    "pt",
    "nops",
    "e",
];
/// Shorter strings are too hard to distinguish from names such as `eu-west-1_aB3xYz`.
const MIN_RANDOM_LENGTH: usize = 20;
/// The number of rare pairs per 100 characters from which a string counts as random. Random strings have 50 to 70, names fewer
/// than 20.
const RANDOM_PERCENT: usize = 35;
/// The lower threshold that applies when a name suggests that the value may be a secret.
const SUSPICIOUS_PERCENT: usize = 15;
const MIN_SUSPICIOUS_LENGTH: usize = 6;
/// The minimum length of a hexadecimal key. Trace IDs and the like are half as long.
const MIN_HEX_KEY_LENGTH: usize = 32;
/// The lengths of the groups in a UUID, which is an identifier and not a secret.
const UUID_GROUP_LENGTHS: [usize; 5] = [8, 4, 4, 4, 12];

/// Counts adjacent characters that are unusual in words: rare letter pairs, and a digit next to a letter.
fn count_rare_pairs(text: &str) -> usize {
    let pairs = text.as_bytes().windows(2);
    pairs.filter(|pair| is_rare_pair(pair[0], pair[1])).count()
}

fn is_rare_pair(first: u8, second: u8) -> bool {
    match (first.is_ascii_alphabetic(), second.is_ascii_alphabetic()) {
        (true, true) => {
            let row = usize::from(first.to_ascii_lowercase() - b'a');
            !COMMON_SUCCESSORS[row]
                .as_bytes()
                .contains(&second.to_ascii_lowercase())
        }
        (true, false) => second.is_ascii_digit(),
        (false, true) => first.is_ascii_digit(),
        (false, false) => false,
    }
}

/// Whether the word looks randomly generated. Purely hexadecimal words are left to [`is_hex_key`].
pub fn is_random(word: &str) -> bool {
    word.len() >= MIN_RANDOM_LENGTH
        && count_rare_pairs(word) * 100 >= word.len() * RANDOM_PERCENT
        && !is_uuid(word)
        && !word.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Whether the word looks like a hexadecimal key of 16 bytes or more, or a digest.
pub fn is_hex_key(word: &str) -> bool {
    word.len() >= MIN_HEX_KEY_LENGTH
        && word.bytes().all(|it| it.is_ascii_hexdigit())
        && word.bytes().any(|it| it.is_ascii_digit())
        && word.bytes().any(|it| it.is_ascii_alphabetic())
}

/// Whether the string looks like neither a word, a name nor a number. Unlike [`is_random`], this also applies to short strings.
pub fn is_suspicious(word: &str) -> bool {
    let rare_pairs = count_rare_pairs(word);
    word.len() >= MIN_SUSPICIOUS_LENGTH
        && rare_pairs >= 2
        && rare_pairs * 100 >= word.len() * SUSPICIOUS_PERCENT
}

pub fn is_uuid(word: &str) -> bool {
    let parts = word.split('-').map(str::len);
    parts.eq(UUID_GROUP_LENGTHS) && word.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-')
}

/// Whether the value is a reference that is filled in later: `$PASSWORD`, `${PASSWORD}`, `${secret:password}` or `{{ .password
/// }}`.
pub fn is_reference(value: &str) -> bool {
    let value = value.trim();
    let is_variable_name = |text: &str| {
        let mut bytes = text.bytes();
        bytes
            .next()
            .is_some_and(|it| it.is_ascii_uppercase() || it == b'_')
            && bytes.all(|it| it.is_ascii_uppercase() || it.is_ascii_digit() || it == b'_')
    };
    let inner = |begin, end| value.strip_prefix(begin)?.strip_suffix(end);
    inner("${", "}")
        .or(value.strip_prefix('$'))
        .is_some_and(is_variable_name)
        || (inner("${secret:", "}").or(inner("${json:", "}")))
            .is_some_and(|it| !it.contains([':', '}', ' ']))
        || inner("{{", "}}").is_some_and(|it: &str| !it.contains("}}"))
}

/// Whether the value is the path of a key file rather than the key itself.
pub fn is_key_file_path(value: &str) -> bool {
    const EXTENSIONS: [&str; 6] = [".pem", ".key", ".crt", ".p12", ".json", ".txt"];
    !value.contains(char::is_whitespace)
        && !value.contains("://")
        && EXTENSIONS.iter().any(|end| value.ends_with(end))
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;

    #[test]
    fn generated_keys_are_told_from_names() {
        const BASE_64: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
        let mut rng = StdRng::seed_from_u64(1);
        for alphabet in [BASE_64, &BASE_64[..62], &BASE_64[26..62]] {
            let mut missed = 0;
            for _ in 0..1_000 {
                let bytes = (0..24).map(|_| alphabet[rng.random_range(0..alphabet.len())]);
                let key: String = bytes.map(char::from).collect();
                missed += u32::from(!is_random(&key));
            }
            assert!(missed <= 15, "{missed} of 1,000");
        }
        for name in [
            "resource_access.my-application.roles",
            "X-Forwarded-Client-Certificate",
            "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "getUserByIdFromCache2",
            "a1b2c3d4-93f0-46c8-bb48-7b146cea9cdd",
            "my-service-7f9c8d-eu-west-1b.example.org",
            "application/vnd.api+json",
            "arn:aws:lambda:us-east-1:123456789012:function:orders",
            "2006-01-02T15:04:05.000Z07:00",
            "44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a",
        ] {
            assert!(!is_random(name), "{name}");
        }
    }

    #[test]
    fn a_variable_reference_is_not_a_secret() {
        for value in ["$PASSWORD", "${DB_PASSWORD_2}", "{{ .redis.password }}"] {
            assert!(is_reference(value), "{value}");
        }
        for value in ["$2y$05$HpdPmv2Z3h3skMCVaf", "$", "$ecret", "{{a}}b{{c}}"] {
            assert!(!is_reference(value), "{value}");
        }
    }
}
