//! Does with `krakendctl` what the company's people and pipelines have done so far.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::process::Command;

use super::model::{Customer, Endpoint, PRODUCTION, STAGING, TEAMS, Team, platform_document};
use super::{Company, MEMBER, OPERATOR, VIEWER};
use crate::managers::write_private;

const FLEETS: [&str; 2] = [STAGING, PRODUCTION];
/// The endpoint that the pending change removes, although customers call it.
pub const REMOVED_PATH: &str = "/orders/v1/gift-cards/{id}";
/// Its successor, which has no access check.
const ADDED_PATH: &str = "/orders/v2/gift-cards/{code}/balance";

/// A team's commit.
struct TeamCommit<'a> {
    team: &'a Team,
    author: &'a str,
    message: &'a str,
    endpoints: &'a [Value],
}

impl Company {
    /// The file with this token. The name of the first token is `admin`.
    pub fn token_file(&self, name: &str) -> PathBuf {
        self.cluster.options.dir.join(format!("{name}.token"))
    }

    /// Runs `krakendctl` with the token of this name, and returns its output.
    ///
    /// # Errors
    /// The command fails.
    pub async fn run(&self, token_name: &str, arguments: &[&str]) -> Result<String> {
        let output = Command::new(self.cluster.options.binary_path("krakendctl")?)
            .args(arguments)
            .env("KRAKEND_CM_SERVER", self.url())
            .env("KRAKEND_CM_TOKEN_FILE", self.token_file(token_name))
            .env(
                "KRAKEND_CM_CONFIG",
                self.cluster.options.dir.join("profiles.yml"),
            )
            .env_remove("KRAKEND_CM_TOKEN")
            .env_remove("KRAKEND_CM_PROFILE")
            .env_remove("KRAKEND_CM_FLEET")
            .env_remove("KRAKEND_CM_OUTPUT")
            .current_dir(&self.cluster.options.dir)
            .kill_on_drop(true)
            .output()
            .await
            .context("run krakendctl")?;
        let printed = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "krakendctl {}: {printed}{errors}",
            arguments.join(" ")
        );
        Ok(printed.into())
    }

    /// Like [`Self::run`], as the admin and for arguments without blanks.
    pub(super) async fn administer(&self, line: &str) -> Result<String> {
        self.run("admin", &Vec::from_iter(line.split(' '))).await
    }

    async fn create_token(&self, name: &str, rights: &str) -> Result<()> {
        let token = self
            .administer(&format!("token create {name} {rights}"))
            .await?;
        write_private(&self.token_file(name), &token)
    }

    fn write_file(&self, name: &str, content: &Value) -> Result<()> {
        let file = self.cluster.options.dir.join(name);
        std::fs::write(&file, format!("{content:#}\n")).with_context(|| format!("write {name}"))
    }

    /// Publishes the platform's part and every team's, in both fleets.
    pub(super) async fn publish_first_versions(&self, customers: &[Customer]) -> Result<()> {
        self.create_token(OPERATOR, "--role operator").await?;
        self.create_token(VIEWER, "--role viewer").await?;
        self.create_token("platform-ci", "--grant publish --fleets staging,production")
            .await?;
        let keys = customers.iter().map(|customer| {
            let role = if customer.is_gold { "gold" } else { "standard" };
            json!({"name": customer.name, "key": customer.key, "roles": [role]})
        });
        let keys = Value::from_iter(keys).to_string();
        write_private(&self.cluster.options.dir.join("customers.json"), &keys)?;
        for fleet in FLEETS {
            self.administer(&format!("api-keys import customers.json --fleet {fleet}"))
                .await?;
            self.administer(&format!("fleets policy none --fleet {fleet}"))
                .await?;
            self.add_variables(fleet).await?;
            self.publish_platform(fleet, "3s", "Set up the gateway", &["--wait"])
                .await?;
            self.add_teams(fleet).await?;
        }
        let member = "--grant member --grant review --team orders --fleets staging,production";
        self.create_token(MEMBER, member).await?;
        for team in &TEAMS {
            let author = format!("{}-ci", team.name);
            self.create_token(
                &author,
                &format!("--team {} --fleets staging,production", team.name),
            )
            .await?;
            let endpoints = Vec::from_iter(team.endpoints().iter().map(Endpoint::definition));
            let commit = TeamCommit {
                team,
                author: &author,
                message: "Publish version 1 of the API",
                endpoints: &endpoints,
            };
            self.publish_everywhere(&commit).await?;
        }
        Ok(())
    }

    async fn add_variables(&self, fleet: &str) -> Result<()> {
        let mut line = format!(
            "fleets variables --fleet {fleet} IDENTITY_HOST={}",
            self.identity.url()
        );
        for (team, service) in TEAMS.iter().zip(&self.services) {
            line += &format!(" {}={}", team.host_variable(), service.url());
        }
        self.administer(&line).await.map(drop)
    }

    async fn add_teams(&self, fleet: &str) -> Result<()> {
        let identity = self.identity.address();
        for (team, service) in TEAMS.iter().zip(&self.services) {
            let name = team.name;
            let hosts = format!("--host {} --host {identity}", service.address());
            self.administer(&format!(
                "teams set {name} --prefix /{name} {hosts} --fleet {fleet}"
            ))
            .await?;
        }
        Ok(())
    }

    /// Adds a second commit, sets the policies, and leaves two changes waiting for their review.
    pub(super) async fn publish_later_changes(&self) -> Result<()> {
        let team = &TEAMS[0];
        let mut endpoints = Vec::from_iter(team.endpoints().iter().map(Endpoint::definition));
        for endpoint in &mut endpoints {
            if endpoint["endpoint"] == "/orders/v1/checkouts" {
                endpoint["timeout"] = "8s".into();
            }
        }
        let mut commit = TeamCommit {
            team,
            author: MEMBER,
            message: "Give checkouts more time",
            endpoints: &endpoints,
        };
        self.publish_everywhere(&commit).await?;
        self.set_policies().await?;

        let mut reviewed = endpoints.clone();
        reviewed
            .retain(|endpoint| endpoint["endpoint"] != REMOVED_PATH || endpoint["method"] != "GET");
        let backend = json!({"host": ["${ORDERS_HOST}"], "url_pattern": "/v2/gift-cards/{code}"});
        reviewed.push(json!({"endpoint": ADDED_PATH, "backend": [backend]}));
        commit.author = "orders-ci";
        commit.message = "Look up gift cards by their code";
        commit.endpoints = &reviewed;
        let declaration = format!("lost-protection:GET {ADDED_PATH}");
        self.publish(STAGING, &commit, &["--wait", "--expect", &declaration])
            .await?;
        self.publish(PRODUCTION, &commit, &["--yes", "--expect", &declaration])
            .await?;
        let message = "Allow slower backends during the sale";
        self.publish_platform(STAGING, "4s", message, &["--wait"])
            .await?;
        self.publish_platform(PRODUCTION, "4s", message, &[]).await
    }

    async fn set_policies(&self) -> Result<()> {
        for line in [
            "fleets policy recommended --verify 20s",
            "fleets enforce --second-person",
            "objectives set checkout --endpoint /orders/v1/checkouts* --target 99.9 --slower-than 500ms",
            "objectives set payments --endpoint /payments/* --target 99.95",
            "objectives set browsing --endpoint /catalog/* --target 99.5",
        ] {
            self.administer(&format!("{line} --fleet {PRODUCTION}"))
                .await?;
        }
        Ok(())
    }

    async fn publish_platform(
        &self,
        fleet: &str,
        timeout: &str,
        message: &str,
        flags: &[&str],
    ) -> Result<()> {
        self.write_file("platform.json", &platform_document(timeout))?;
        let commit = commit_id("platform", message);
        let mut arguments = vec!["config", "publish", "platform.json", "--fleet", fleet];
        arguments.extend(["--commit", &commit, "--message", message]);
        arguments.extend(flags);
        self.run("platform-ci", &arguments).await.map(drop)
    }

    async fn publish_everywhere(&self, commit: &TeamCommit<'_>) -> Result<()> {
        for fleet in FLEETS {
            self.publish(fleet, commit, &["--wait"]).await?;
        }
        Ok(())
    }

    async fn publish(&self, fleet: &str, commit: &TeamCommit<'_>, flags: &[&str]) -> Result<()> {
        let team = commit.team.name;
        let file = format!("{team}.json");
        self.write_file(&file, &json!({"endpoints": commit.endpoints}))?;
        let id = commit_id(team, commit.message);
        let mut arguments = vec!["config", "publish", &file, "--team", team, "--fleet", fleet];
        arguments.extend(["--commit", &id, "--message", commit.message]);
        arguments.extend(flags);
        self.run(commit.author, &arguments).await.map(drop)
    }
}

fn commit_id(owner: &str, message: &str) -> String {
    hex::encode(&Sha256::digest(format!("{owner} {message}"))[..20])
}
