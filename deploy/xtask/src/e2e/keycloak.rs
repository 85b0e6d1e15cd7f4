//! Fetches Keycloak, and runs the browser's sign-in test against it.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::{build, run};

const VERSION: &str = "26.7.3";

pub fn run() -> Result<()> {
    let dir = run::cache_dir()?.join("keycloak");
    let archive = dir.join(format!("keycloak-quarkus-dist-{VERSION}.tar.gz"));
    for program in ["java", "mvn", "chromedriver"] {
        ensure!(
            run::find_on_path(program).is_some(),
            "this needs {program} on the PATH"
        );
    }
    if !archive.is_file() {
        std::fs::create_dir_all(&dir)?;
        let artifact = format!("-Dartifact=org.keycloak:keycloak-quarkus-dist:{VERSION}:tar.gz");
        let mut maven = Command::new("mvn");
        maven.args([
            "--quiet",
            "--batch-mode",
            "dependency:copy",
            &artifact,
            "-DoutputDirectory=.",
        ]);
        run::run(maven.current_dir(&dir))?;
    }
    build::demo()?;
    let mut test = run::cargo_command();
    test.args([
        "test",
        "--locked",
        "--workspace",
        "--test",
        "all",
        "--",
        "--ignored",
        "--nocapture",
    ]);
    run::run(
        test.arg("signs_in_at_keycloak")
            .env("KEYCLOAK_ARCHIVE", archive),
    )
}
