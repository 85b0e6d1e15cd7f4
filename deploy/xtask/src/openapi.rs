//! `cargo xtask openapi`: writes the API's description anew, from the types and the handlers.

use anyhow::Result;

use crate::run;

const OPENAPI_PATH: &str = "server/manager/src/http/openapi.json";

/// The managers' tests make it, which have what it is made of; without `OPENAPI_FILE` they compare.
///
/// # Errors
/// Something does not compile, or has no description.
pub fn run() -> Result<()> {
    let mut cargo = run::cargo_command();
    cargo.env("OPENAPI_FILE", run::repo_root().join(OPENAPI_PATH));
    cargo.args(["test", "--locked", "--package", "krakend-cluster-manager"]);
    cargo.args(["--lib", "the_description_is_what_the_code_says"]);
    run::run(&mut cargo)
}
