//! `cargo xtask openapi`: regenerates the OpenAPI document and the handbook's table of permissions.

use anyhow::Result;

use crate::run;

const OPENAPI_PATH: &str = "server/manager/src/http/openapi.json";

/// Generates the document by running a manager test, which has access to the types and handlers. Without `OPENAPI_FILE`, that
/// test only compares against the existing file.
///
/// # Errors
/// The code does not compile, or an API item has no description.
pub fn run() -> Result<()> {
    let mut cargo = run::cargo_command();
    cargo.env("OPENAPI_FILE", run::repo_root().join(OPENAPI_PATH));
    cargo.args(["test", "--locked", "--workspace"]);
    cargo.args(["--lib", "is_what_the_code_says"]);
    run::run(&mut cargo)
}
