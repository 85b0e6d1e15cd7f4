//! `config diff`: compares two versions, two fleets, or a version and a file.

use std::path::PathBuf;

use super::{
    default_version, diff_request::DiffRequest, diff_text::format_diff, expectations,
    source::ConfigSourceArgs,
};
use crate::{client::ApiClient, output::OutputFormat, teams::ensure_team_exists};

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("target").multiple(true).args(["to", "file", "to_fleet"]))]
pub struct DiffArgs {
    /// Old version number; optional with --file or --to-fleet [default: the serving version]
    #[arg(required_unless_present = "other", value_parser = parse_compared_version)]
    from: Option<u64>,
    /// New version number [default: the newest, or the serving version of --to-fleet]
    #[arg(conflicts_with = "file", value_parser = parse_compared_version)]
    to: Option<u64>,
    /// Compare with this file or directory instead of a version; `-` reads standard input
    #[arg(long, value_name = "FILE", group = "other")]
    file: Option<PathBuf>,
    /// Compare with what this fleet serves, teams' endpoints included
    #[arg(long, value_name = "FLEET", group = "other")]
    to_fleet: Option<String>,
    /// Fleet to use
    #[arg(long, default_value = "default")]
    pub fleet: String,
    /// Compare only this team's endpoints; a file has no others
    #[arg(long, requires = "target")]
    team: Option<String>,
    /// Show a line-by-line diff of the documents instead
    #[arg(long)]
    unified: bool,
    /// Show the values of secrets (operators only), not just which ones differ
    #[arg(long)]
    show_secrets: bool,
    #[command(flatten)]
    reading: ConfigSourceArgs,
}

impl DiffArgs {
    pub async fn run(self, client: &ApiClient, output: OutputFormat) -> anyhow::Result<()> {
        let fleet = &self.fleet;
        let team = self.team.as_deref();
        ensure_team_exists(client, fleet, team).await?;
        let mut document = None;
        let mut declared = Vec::new();
        if let Some(file) = &self.file {
            let source = self.reading.read(client, file, fleet, output).await?;
            source.store_reviewable(client, fleet).await?;
            document = Some(source.document);
            declared = expectations::read_from_directory(file)?;
        }
        let request = DiffRequest {
            fleet,
            team,
            from: self.from,
            to: self.to,
            to_fleet: self.to_fleet.as_deref(),
            show_secrets: self.show_secrets,
            document,
        };
        let diff = request.send(client).await?;
        output.print(&diff, |diff| {
            let warnings = diff.warnings.iter();
            let mut lines = Vec::from_iter(warnings.map(|warning| format!("warning: {warning}")));
            if self.unified {
                let files = String::from_iter(diff.files.iter().map(|file| file.unified.as_str()));
                lines.push(format!("{}{files}", diff.unified).trim_end().to_owned());
                return lines.join("\n");
            }
            lines.push(format_diff(diff));
            if self.to_fleet.is_none() {
                let undeclared = expectations::format_undeclared(diff, &declared);
                lines.extend(undeclared.map(|undeclared| format!("\n{undeclared}")));
            }
            lines.join("\n")
        })?;
        let named = if self.file.is_some() {
            self.from
        } else {
            self.to
        };
        let takes_default = named.is_none() && team.is_none() && self.to_fleet.is_none();
        default_version::note_unserved_newest(client, fleet, takes_default).await;
        Ok(())
    }
}

fn parse_compared_version(text: &str) -> Result<u64, &'static str> {
    text.parse().map_err(|_| {
        "expected a version number; name a file or directory with --file, or a fleet with --to-fleet"
    })
}
