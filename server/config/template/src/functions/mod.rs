//! The table of template functions: Go's builtins, KrakenD's additions and most of Sprig.

mod arithmetic;
mod builtins;
mod case;
mod conversion;
mod decimal;
mod defaults;
mod dictionaries;
mod encoding;
mod external;
mod function;
mod lists;
mod paths;
mod regex_syntax;
mod regexes;
mod text;

pub use regex_syntax::{MAX_REGEX_BYTES, translate_regex};

use std::collections::HashMap;
use std::sync::LazyLock;

pub(crate) use function::ParameterType;
use function::{FunctionCall, TemplateFunction};
pub(crate) use regexes::RegexCache;

/// The Sprig functions that this crate does not implement. [`TemplateProgram::render`](crate::TemplateProgram::render) rejects
/// them with an error that names the function.
#[rustfmt::skip]
pub const UNSUPPORTED_FUNCTIONS: &[&str] = &[
    // Dates and durations
    "ago", "date", "dateInZone", "dateModify", "date_in_zone", "date_modify", "duration",
    "durationRound", "htmlDate", "htmlDateInZone", "mustDateModify", "mustToDate",
    "must_date_modify", "now", "toDate", "unixEpoch",
    // Random values
    "randAlpha", "randAlphaNum", "randAscii", "randBytes", "randInt", "randNumeric", "shuffle",
    // Cryptography
    "bcrypt", "buildCustomCert", "decryptAES", "derivePassword", "encryptAES", "genCA",
    "genCAWithKey", "genPrivateKey", "genSelfSignedCert", "genSelfSignedCertWithKey",
    "genSignedCert", "genSignedCertWithKey", "htpasswd", "sha1sum",
    // Network, URLs and versions
    "getHostByName", "semver", "semverCompare", "urlJoin", "urlParse",
];

const TABLES: [&[TemplateFunction]; 12] = [
    arithmetic::FUNCTIONS,
    builtins::FUNCTIONS,
    case::FUNCTIONS,
    conversion::FUNCTIONS,
    defaults::FUNCTIONS,
    dictionaries::FUNCTIONS,
    encoding::FUNCTIONS,
    external::FUNCTIONS,
    lists::FUNCTIONS,
    paths::FUNCTIONS,
    regexes::FUNCTIONS,
    text::FUNCTIONS,
];

static BY_NAME: LazyLock<HashMap<&str, &TemplateFunction>> = LazyLock::new(|| {
    let functions = TABLES.into_iter().flatten();
    functions
        .flat_map(|function| function.names().map(move |name| (name, function)))
        .collect()
});

pub(crate) fn find(name: &str) -> Option<&'static TemplateFunction> {
    BY_NAME.get(name).copied()
}

/// The names of all functions that a template can call, sorted.
pub fn supported_functions() -> Vec<&'static str> {
    let functions = TABLES.into_iter().flatten();
    let mut names: Vec<_> = functions.flat_map(TemplateFunction::names).collect();
    names.sort_unstable();
    names
}
