//! Formats values for display. The numbers are shared with the command line.

pub use krakend_format::*;

/// Converts the first letter to upper case.
#[must_use]
pub fn capitalize(text: &str) -> String {
    let mut text = text.to_owned();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// Returns the display name of a token's role.
#[must_use]
pub fn role(role: krakend_api::Role) -> &'static str {
    match role {
        krakend_api::Role::Viewer => "viewer",
        krakend_api::Role::Operator => "operator",
        krakend_api::Role::Admin => "admin",
    }
}

/// Returns the first eight characters of an id. The `krakend_` prefix is rendered separately, in a lighter colour.
#[must_use]
pub fn short_id(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

/// Formats a node count: `12 nodes`.
#[must_use]
pub fn nodes(n: u32) -> String {
    count(n.into(), "node")
}

/// Formats a manager count: `3 managers`.
#[must_use]
pub fn managers(n: u32) -> String {
    count(n.into(), "manager")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_cut_to_its_first_group() {
        assert_eq!(short_id("3f20a44d-3d93"), "3f20a44d");
    }
}
