//! Names the scopes, and generates the handbook's table of permissions.

use std::fmt::Write as _;

use crate::http::{auth::permission::Scope, routes::OPERATIONS};

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../deploy/handbook/reference/permissions.md"
);
/// The page is written by hand up to this line.
const MARKER: &str = "<!-- `cargo xtask reference` generates the rest of this page. -->\n";

pub fn scope_name(scope: Scope) -> &'static str {
    match scope {
        Scope::Group => "group",
        Scope::AllFleets => "all-fleets",
        Scope::Fleet | Scope::Node | Scope::Incident => "fleet",
        Scope::Filtered | Scope::Metrics => "filtered",
        Scope::Caller => "caller",
    }
}

fn tables() -> String {
    let mut text = String::new();
    for group in OPERATIONS.chunk_by(|first, second| first.tag == second.tag) {
        let tag = group[0].tag;
        write!(
            text,
            "\n### {tag}\n\n| operation | permission | scope |\n| --- | --- | --- |\n"
        )
        .expect("text");
        for row in group {
            let method = row.method.to_uppercase();
            let permission = row.permission.name();
            let scope = scope_name(row.scope);
            writeln!(text, "| `{method} {}` | {permission} | {scope} |", row.path).expect("text");
        }
    }
    text
}

#[test]
fn the_table_in_the_handbook_is_what_the_code_says() {
    let page = std::fs::read_to_string(PAGE).expect("the page");
    let (introduction, stored) = page.split_once(MARKER).expect("the marker");
    if std::env::var_os("OPENAPI_FILE").is_some() {
        return std::fs::write(PAGE, [introduction, MARKER, &tables()].concat()).expect("written");
    }
    assert!(
        stored == tables(),
        "permissions.md is outdated: run `cargo xtask reference`"
    );
}
