//! Parses and formats a token's rate limits and fleet restrictions.

use krakend_api::{Grant, Role, ScopedGrant};

use super::format;

/// Parses a limit that the user entered. Empty input means no limit.
///
/// # Errors
/// The input is invalid. The message describes the valid values.
pub fn limit(text: &str) -> Result<Option<u32>, &'static str> {
    match text.trim() {
        "" => Ok(None),
        text => match text.parse() {
            Ok(0) | Err(_) => Err("A limit is a whole number from 1, or empty."),
            Ok(limit) => Ok(Some(limit)),
        },
    }
}

/// Formats the limits as `10 req/s, 2 concurrent`. Returns `None` if there are none.
#[must_use]
pub fn format_limits(requests_per_s: Option<u32>, concurrent: Option<u32>) -> Option<String> {
    let number = |limit: u32| format::integer(u64::from(limit));
    match (requests_per_s.map(number), concurrent.map(number)) {
        (None, None) => None,
        (Some(rate), None) => Some(format!("{rate} req/s")),
        (None, Some(count)) => Some(format!("{count} concurrent")),
        (Some(rate), Some(count)) => Some(format!("{rate} req/s, {count} concurrent")),
    }
}

/// Formats the kinds of a token's grants, such as `operator, member`, or else its grant or role.
#[must_use]
pub fn format_rights(role: Role, grant: Option<Grant>, grants: &[ScopedGrant]) -> String {
    if ScopedGrant::beyond_one_role(grants).is_some() {
        let mut kinds = Vec::from_iter(grants.iter().map(|grant| grant.kind.as_str()));
        kinds.dedup();
        return kinds.join(", ");
    }
    let text = match grant {
        Some(Grant::Check) => "check only",
        Some(Grant::Publish) => "publish only",
        None => format::role(role),
    };
    text.to_owned()
}

/// Formats a token's fleets as `default` or `default and 2 more`, or as `all` if it is unrestricted.
#[must_use]
pub fn format_fleets(names: &[String]) -> String {
    match names {
        [] => "all".to_owned(),
        [one] => one.clone(),
        [first, more @ ..] => format!("{first} and {} more", more.len()),
    }
}

/// Whether a licence has all its parts: a compact JWS has three.
#[must_use]
pub fn is_complete_license(license: &str) -> bool {
    let encoded = |part: &str| {
        let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        !part.is_empty() && part.bytes().all(is_base64url)
    };
    license.split('.').count() == 3 && license.split('.').all(encoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_licence_that_was_cut_is_noticed() {
        assert!(is_complete_license("eyJh.eyJz_dWI-.c2ln"));
        for cut in ["", "eyJh.eyJz", "eyJh.eyJz.", "eyJh eyJz.a.b", "a.b.c.d"] {
            assert!(!is_complete_license(cut), "{cut}");
        }
    }

    #[test]
    fn a_limit_is_a_whole_number_or_none_and_never_silently_dropped() {
        assert_eq!(limit(" "), Ok(None));
        assert_eq!(limit(" 25 "), Ok(Some(25)));
        for invalid in ["0", "-1", "2.5", "ten", "99999999999"] {
            assert!(limit(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn token_restrictions_are_formatted_briefly() {
        assert_eq!(format_limits(None, None), None);
        assert_eq!(
            format_limits(Some(1_500), None).as_deref(),
            Some("1,500 req/s")
        );
        assert_eq!(
            format_limits(None, Some(2)).as_deref(),
            Some("2 concurrent")
        );
        assert_eq!(
            format_limits(Some(10), Some(2)).as_deref(),
            Some("10 req/s, 2 concurrent")
        );
        let names = ["edge", "default", "lab"].map(str::to_owned);
        assert_eq!(format_fleets(&[]), "all");
        assert_eq!(format_fleets(&names[..1]), "edge");
        assert_eq!(format_fleets(&names), "edge and 2 more");
    }
}
