//! `config publish`: publishes a document as a fleet's next version.

use krakend_api as api;
use krakend_log::print_stderr;

use super::{
    condition::{self, EarlierVersion, PublishCondition},
    default_version,
    diff_request::DiffRequest,
    diff_text,
    draft::{CONFIRM_REMOVALS, Draft, DraftArgs},
    expectations,
    export_base::{ExportBase, team_base},
    publish::{self, PostPublishArgs, PublishReport},
    removed_endpoints,
};
use crate::{
    api_path::percent_encode,
    changes::{ChangeId, fetch_owner, strict::StrictArgs},
    client::ApiClient,
    output::{EXIT_USAGE, ExitCodeError, OutputFormat},
    rollout::StartRolloutArgs,
    teams::publish::TeamClient,
};

#[derive(clap::Args)]
#[command(mut_arg("strict", |flag| flag.requires("wait").conflicts_with("if_empty")))]
pub struct PublishArgs {
    #[command(flatten)]
    pub draft: DraftArgs,
    /// Version that your edit is based on, by number or digest; publishing fails if there is a newer one
    /// [default: the newest]
    #[arg(long, value_name = "VERSION", conflicts_with = "team")]
    parent: Option<String>,
    #[command(flatten)]
    condition: PublishCondition,
    #[command(flatten)]
    after: PostPublishArgs,
    #[command(flatten)]
    strict: StrictArgs,
}

impl PublishArgs {
    pub async fn run(mut self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        if self.draft.team.is_some() && self.draft.reading.allow_warnings {
            let text = "--allow-warnings cannot be used with --team: correct the finding, or ask the platform";
            return Err(ExitCodeError::with_code(EXIT_USAGE, text));
        }
        let condition = self.condition;
        condition
            .await_fleet(client, &self.draft.fleet, output)
            .await?;
        let Self { strict, after, .. } = self;
        let fleet = &self.draft.fleet.clone();
        if self.parent.is_none() {
            self.draft.imply_base(client).await?;
        }
        let draft = self
            .draft
            .read(client, condition.if_changed, output)
            .await?;
        let deadline = after.deadline();
        let change = match &self.draft.team {
            Some(team) => {
                let team = TeamClient {
                    client,
                    fleet,
                    team,
                    output,
                };
                self.run_for_team(team, draft).await?
            }
            None => self.run_for_platform(client, draft, output).await?,
        };
        match deadline {
            Some(deadline) => strict.verify(client, fleet, change, deadline, output).await,
            None => Ok(()),
        }
    }

    /// The change that has the published content. A publication that withdraws a pending change names none.
    async fn change_of(
        &self,
        client: &ApiClient,
        published: &api::Published,
    ) -> anyhow::Result<Option<ChangeId>> {
        let mut id = published.change.clone();
        if id.is_none() && self.strict.strict {
            let fleet = &self.draft.fleet;
            let serving = default_version::number_or_serving(client, fleet, None).await?;
            if serving == published.number {
                id = fetch_owner(client, fleet, None).await?.serving_change;
            }
        }
        Ok(id.and_then(|id| id.parse().ok()))
    }

    /// The version that makes publishing unnecessary under `--if-empty`.
    async fn existing_version(&self, client: &ApiClient) -> anyhow::Result<Option<EarlierVersion>> {
        if !self.condition.if_empty {
            return Ok(None);
        }
        let fleet = self.draft.fleet.as_str();
        let version = condition::accepted_version(client, fleet).await?;
        match version {
            Some(version) => Ok(Some(
                EarlierVersion::of_version(client, fleet, version).await?,
            )),
            None => Ok(None),
        }
    }

    async fn run_for_platform(
        self,
        client: &ApiClient,
        Draft {
            source,
            mut parameters,
        }: Draft,
        output: OutputFormat,
    ) -> anyhow::Result<Option<ChangeId>> {
        let fleet = &self.draft.fleet.clone();
        let Self {
            condition, after, ..
        } = self;
        let document = &source.document;
        let mut parent = self.parent.clone();
        // Read the parent before checking the condition, so that only one of several racing jobs publishes. Pin it before
        // prompting too, so that a concurrent publication is not overwritten.
        if parent.is_none() && (condition.if_empty || output == OutputFormat::Table) {
            parent = Some(removed_endpoints::newest_digest(client, fleet).await?);
        }
        if let Some(earlier) = self.existing_version(client).await? {
            condition
                .report(client, fleet, earlier, after, output)
                .await?;
            return Ok(None);
        }
        source.check_files(client, fleet, output).await?;
        parameters.extend(self.draft.start.prepare(client, fleet).await);
        let mut confirmed = self.draft.yes;
        // If the document is invalid, the publish request will report that.
        if self.previews(output)
            && let Ok(diff) = removed_endpoints::diff_against_served(client, document, fleet).await
        {
            confirmed |= removed_endpoints::warn_and_confirm(&diff, self.prompts(output))?;
        }
        parameters.extend(confirmed.then(|| CONFIRM_REMOVALS.to_owned()));
        source.store(client, fleet).await?;
        let sent = publish::publish(
            client,
            document.clone(),
            fleet,
            &self.draft.message,
            parent.as_deref(),
            &parameters,
        );
        let published = match sent.await {
            Ok(published) => published,
            // Another run of the same job may have been faster.
            Err(error) => match self.existing_version(client).await {
                Ok(Some(earlier)) => {
                    condition
                        .report(client, fleet, earlier, after, output)
                        .await?;
                    return Ok(None);
                }
                _ => return Err(error),
            },
        };
        if let Ok(Some(exported)) = self.draft.find_export(client).await {
            exported.remember(ExportBase::Version {
                number: published.number,
                digest: published.digest.clone(),
            });
        }
        let change = self.change_of(client, &published).await?;
        if condition.if_changed && published.unchanged {
            if output == OutputFormat::Table {
                for warning in crate::tables::findings(&published.warnings, &published.summary) {
                    print_stderr!("{warning}");
                }
            }
            let owner = fetch_owner(client, fleet, None).await?;
            let earlier = EarlierVersion::of_change(client, fleet, published, &owner).await?;
            condition
                .report(client, fleet, earlier, after, output)
                .await?;
            return Ok(change);
        }
        let report = publish::print_report(client, fleet, &published, "", after, output).await?;
        print_warning(&published, &report, &self.draft.start, confirmed, output);
        after.wait(client, fleet, &published, output).await?;
        Ok(change)
    }

    fn prompts(&self, output: OutputFormat) -> bool {
        !self.draft.yes && removed_endpoints::can_prompt(output)
    }

    /// A job's content may be unchanged, and then removes nothing.
    fn previews(&self, output: OutputFormat) -> bool {
        output == OutputFormat::Table && (!self.condition.if_changed || self.prompts(output))
    }

    async fn run_for_team(
        &self,
        team: TeamClient<'_>,
        Draft {
            source,
            mut parameters,
        }: Draft,
    ) -> anyhow::Result<Option<ChangeId>> {
        let TeamClient {
            client,
            fleet,
            output,
            ..
        } = team;
        parameters.extend(self.draft.start.prepare(client, fleet).await);
        source.store(client, fleet).await?;
        let mut confirmed = self.draft.yes;
        let mut changes = Vec::new();
        let request = DiffRequest {
            fleet,
            team: Some(team.team),
            document: Some(source.document.clone()),
            ..DiffRequest::default()
        };
        // If the document is invalid, the publish request will report that.
        if output == OutputFormat::Table
            && let Ok(diff) = request.send(client).await
        {
            if self.previews(output) {
                confirmed |= removed_endpoints::warn_and_confirm(&diff, self.prompts(output))?;
            }
            changes.push(diff_text::format_team_changes(&diff));
            let mut declared = self.draft.start.expect.clone();
            declared.extend(confirmed.then(|| "removed".to_owned()));
            changes.extend(expectations::format_undeclared(&diff, &declared));
        }
        parameters.extend(confirmed.then(|| CONFIRM_REMOVALS.to_owned()));
        if let Some(base) = &self.draft.base {
            parameters.push(format!("base={}", percent_encode(base)));
        }
        let receipt = team
            .publish(source.document, &self.draft.message, &parameters)
            .await?;
        // The change is submitted, so a failed read must not fail the command.
        if let Ok(Some(exported)) = self.draft.find_export(client).await
            && !receipt.unchanged
            && let Ok(base) = team_base(client, fleet, team.team).await
        {
            exported.remember(ExportBase::Endpoints(base));
        }
        let mut owner = None;
        if self.condition.if_changed && receipt.unchanged {
            owner = Some(fetch_owner(client, fleet, Some(team.team)).await?);
        }
        team.report(&receipt, &changes, owner.as_ref(), self.after)
            .await?;
        Ok(receipt
            .publication
            .map(|publication| ChangeId::Team(publication.id)))
    }
}

pub(super) fn print_warning(
    published: &api::Published,
    report: &PublishReport,
    start: &StartRolloutArgs,
    confirmed: bool,
    output: OutputFormat,
) {
    // With JSON or YAML output, standard error is reserved for problem documents.
    if let Some(warning) = publish_warning(published, report, start, confirmed)
        .filter(|_| output == OutputFormat::Table)
    {
        print_stderr!("warning: {warning}");
    }
}

/// Returns a warning if the publication behaves differently than the publisher may expect.
fn publish_warning(
    published: &api::Published,
    report: &PublishReport,
    start: &StartRolloutArgs,
    confirmed: bool,
) -> Option<String> {
    if published.unchanged {
        let text = "nothing was published, so the rollout flags change nothing";
        return start.overrides_policy().then(|| text.into());
    }
    if published.rollout.is_none() {
        let reason = match published.number {
            1 => ", as a fleet's first version always does",
            _ => "",
        };
        let is_ignored = start.overrides_policy();
        return is_ignored
            .then(|| format!("v{} goes to all nodes at once{reason}", published.number));
    }
    let (diff, staged) = (report.diff.as_ref()?, report.staged.as_ref()?);
    let mut declared = start.expect.clone();
    let stale = expectations::unmatched(diff, &declared).join(", ");
    let stale = (!stale.is_empty()).then(|| {
        format!("this version has no change that matches {stale}: correct or remove that, or it will excuse a later mistake")
    });
    declared.extend(confirmed.then(|| "removed".to_owned()));
    let undeclared = expectations::format_undeclared(diff, &declared);
    let warnings: Vec<_> = stale.into_iter().chain(undeclared).collect();
    (staged.rules.verify_s > 0 && !warnings.is_empty()).then(|| warnings.join("\nwarning: "))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use serde_json::json;

    use super::*;
    use crate::test_support::{self, parse_args};

    fn published(number: u64, rollout: Option<u64>) -> api::Published {
        let published = json!({ "number": number, "digest": "d", "index": 9, "rollout": rollout });
        serde_json::from_value(published).expect("a publication")
    }

    /// Runs `config publish` against a mock manager. Returns the result and the request lines that were sent.
    async fn publish(
        flags: &str,
        responses: &[(&'static str, serde_json::Value)],
    ) -> (anyhow::Result<()>, Vec<String>) {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        file.write_all(b"{}").expect("written");
        let line = format!("{} --parent 0 {flags}", file.path().display());
        let responses = responses
            .iter()
            .map(|(status, body)| (*status, body.to_string()));
        let (client, requests) = test_support::mock_manager(responses.collect()).await;
        let command: PublishArgs = parse_args(&line).expect("a command");
        let result = command.run(&client, OutputFormat::Json).await;
        (result, requests.try_iter().collect())
    }

    #[tokio::test]
    async fn removals_are_confirmed_by_yes_and_not_by_the_lack_of_a_prompt() {
        for (flags, confirms) in [("--canary 1 --yes", true), ("--canary 1", false)] {
            let responses = [("201 Created", json!(published(2, Some(7))))];
            let (result, requests) = publish(flags, &responses).await;
            result.expect("published");
            assert!(requests[0].contains("&canary=1"), "{requests:?}");
            assert_eq!(
                requests[0].contains(CONFIRM_REMOVALS),
                confirms,
                "{requests:?}"
            );
        }
    }

    #[test]
    fn a_publisher_is_warned_of_unconfirmed_removals_and_of_flags_without_effect() {
        let diff = json!({
            "fleet": "edge", "from": 1, "to": 2, "endpoints_added": 0, "endpoints_changed": 0,
            "endpoints_removed": 1, "changes": [], "unified": "",
            "declarable": [{"expect": "removed:GET /old", "description": "GET /old is removed"}],
        });
        let report = PublishReport {
            staged: Some(test_support::staged(api::RolloutPhase::Pending)),
            diff: serde_json::from_value(diff).expect("a difference"),
        };
        let warned = |published, flags, confirmed| {
            publish_warning(
                &published,
                &report,
                &parse_args(flags).expect("flags"),
                confirmed,
            )
        };
        let removal = warned(published(2, Some(7)), "", false).expect("a warning");
        assert!(removal.ends_with("is removed: --expect 'removed:GET /old'"));
        assert_eq!(
            warned(published(2, Some(7)), "--expect removed:/old", false),
            None
        );
        assert_eq!(warned(published(2, Some(7)), "", true), None);
        assert_eq!(warned(published(2, None), "", false), None);
        let first = warned(published(1, None), "--canary 1", false).expect("a warning");
        assert!(first.starts_with("v1 goes to all nodes at once"), "{first}");
    }
}
