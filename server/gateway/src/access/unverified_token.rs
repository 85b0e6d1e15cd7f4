//! Checks a token for revocation without verifying it, in front of a real KrakenD.

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};

use super::AccessStore;
use crate::base::json::parse_claims;

const LENIENT_BASE64: GeneralPurpose =
    GeneralPurpose::new(&URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// No client sends the JSON serialization, so it counts as revoked instead of being parsed. So do claims that only KrakenD
/// may be able to read, such as deeply nested ones.
pub(crate) fn is_any_revoked(store: &AccessStore, texts: &[Vec<u8>]) -> bool {
    let is_revoked = |text: &Vec<u8>| {
        let payload = text
            .split(|it| *it == b'.')
            .nth(1)
            .unwrap_or_default()
            .iter()
            .copied();
        let payload = payload.filter(|it| it.is_ascii_alphanumeric() || b"-_".contains(it));
        let payload = LENIENT_BASE64
            .decode(payload.collect::<Vec<_>>())
            .unwrap_or_default();
        let is_object = payload.trim_ascii_start().starts_with(b"{");
        let is_revoked = parse_claims(&payload).map_or(is_object, |it| store.is_token_revoked(&it));
        is_revoked || text.contains(&b'{')
    };
    store.has_revocations() && texts.iter().any(is_revoked)
}
