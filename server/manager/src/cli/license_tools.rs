//! Offline licence commands: issue, verify and create an issuer's key. They use key files and need no manager.

use std::path::PathBuf;

use anyhow::{Context, bail};
use krakend_cli::{OutputFormat, commands, output::print_line, tables};
use krakend_domain::LicenseClaims;
use krakend_log::print_stderr;

use crate::{
    clock,
    http::license_from_claims,
    license::{self, GroupLineage, IssuerKey, LicenseKey, SignedLicense, SigningAlgorithm},
    trust::GroupSecret,
};

const DAY_MS: u64 = 86_400_000;

/// Issues a licence.
#[derive(clap::Args)]
pub struct IssueLicenseArgs {
    /// File with the group secret, for a group that issues its own licence
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "key_file",
        required_unless_present = "key_file"
    )]
    secret_file: Option<PathBuf>,
    /// The issuer's key file, see `license new-key`
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Name of the licence holder
    #[arg(long, value_name = "NAME")]
    subscriber: String,
    /// Name of the plan, for display
    #[arg(long, value_name = "NAME", default_value = "business")]
    level: String,
    /// Maximum number of running nodes
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    max_nodes: u32,
    /// Name of a purchased feature, for display only; can be repeated
    #[arg(long = "feature", value_name = "NAME")]
    features: Vec<String>,
    /// Number of days for which the licence is valid
    #[arg(long, default_value_t = 365)]
    days: u64,
    /// Expiry time (RFC 3339), for example 2027-12-31T00:00:00Z, instead of --days
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "days")]
    expires: Option<u64>,
    /// Start of validity (RFC 3339) [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    not_before: Option<u64>,
    /// Grace period after expiry, in days
    #[arg(long, default_value_t = 14)]
    grace_days: u32,
    /// Id of the only group that may install the licence, as shown by `status` [default: any]
    #[arg(long, value_name = "ID")]
    group: Option<uuid::Uuid>,
}

/// Creates an issuer's key.
#[derive(clap::Args)]
pub struct NewIssuerKeyArgs {
    /// Signing algorithm
    #[arg(long, default_value = "eddsa")]
    algorithm: SigningAlgorithm,
    /// Key file to create, with mode 0600; do not store it on the managers. `-` writes to standard output
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

/// Verifies a licence.
#[derive(clap::Args)]
pub struct VerifyLicenseArgs {
    /// Licence file; `-` reads standard input
    pub file: PathBuf,
    /// File with the verification key, as in the managers' `license_key_file`
    #[arg(long, value_name = "FILE", conflicts_with = "secret_file")]
    key_file: Option<PathBuf>,
    /// File with the group secret, for a group that issues its own licence
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Id of the group to verify the licence for
    #[arg(long, value_name = "ID")]
    group: Option<uuid::Uuid>,
    /// Time at which the licence must be valid (RFC 3339) [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
}

fn parse_time(text: &str) -> Result<u64, String> {
    clock::parse_rfc3339(text)
        .ok_or_else(|| "write RFC 3339, for instance 2027-12-31T00:00:00Z".into())
}

impl IssueLicenseArgs {
    /// Prints the licence on standard output.
    pub fn run(self) -> anyhow::Result<()> {
        let key = match (&self.secret_file, &self.key_file) {
            // The usual error advises generating a secret. That would be wrong here, because a new secret belongs to no group.
            (Some(path), _) if !krakend_settings::exists(path) => bail!(
                "there is no {}: name the file with the group secret, which is in a manager's data directory unless `secret_file` is set",
                path.display()
            ),
            (Some(path), _) => IssuerKey::from_group_secret(&GroupSecret::read(path)?),
            (None, Some(path)) => IssuerKey::read(path)?,
            (None, None) => bail!("name --secret-file or --key-file"),
        };
        // Backdate by a minute to allow for clock skew.
        let now_ms = clock::now_ms().saturating_sub(60_000);
        let not_before_ms = self.not_before.unwrap_or(now_ms);
        let span_ms = self.days.saturating_mul(DAY_MS);
        let start_ms = self.not_before.unwrap_or_else(clock::now_ms);
        if self.expires.is_some_and(|end_ms| end_ms <= start_ms) {
            bail!(
                "--expires is before the licence begins, which is now unless --not-before says otherwise"
            );
        }
        let license = SignedLicense {
            claims: LicenseClaims {
                subscriber: self.subscriber,
                level: self.level,
                max_nodes: self.max_nodes,
                features: self.features,
                not_before_ms,
                expires_ms: self
                    .expires
                    .unwrap_or_else(|| start_ms.saturating_add(span_ms)),
                grace_days: Some(self.grace_days),
            },
            groups: self.group.iter().map(ToString::to_string).collect(),
        };
        print_line(&license.issue(&key)?).map(drop)
    }
}

impl NewIssuerKeyArgs {
    /// Writes the issuer's key file and prints the line for the managers' `license_key_file`.
    pub fn run(self) -> anyhow::Result<()> {
        let (_, line) = IssuerKey::create(&self.out, self.algorithm)?;
        let is_file = !krakend_settings::is_stdio(&self.out);
        let advice = match self.algorithm {
            SigningAlgorithm::Eddsa => "put the line above into every manager's license_key_file",
            SigningAlgorithm::Hs256 => {
                "put the line above, which is as secret as the file, into every manager's license_key_file, mode 0600"
            }
        };
        if is_file {
            print_line(&line)?;
            print_stderr!("issue with --key-file {}; {advice}", self.out.display());
        } else {
            print_stderr!("{line}\n{advice}");
        }
        Ok(())
    }
}

impl VerifyLicenseArgs {
    /// Whether a key was given, so that the licence can be verified without a manager.
    pub fn is_offline(&self) -> bool {
        self.key_file.is_some() || self.secret_file.is_some()
    }

    /// Verifies without a manager.
    pub fn run(self, output: OutputFormat) -> anyhow::Result<()> {
        let keys = match (&self.key_file, &self.secret_file) {
            (Some(path), _) => LicenseKey::read_all(path)?,
            (None, Some(path)) => GroupSecret::read_all(path)?
                .iter()
                .map(LicenseKey::from_group_secret)
                .collect(),
            (None, None) => bail!("name --key-file or --secret-file"),
        };
        let token = commands::read_text(&self.file)?;
        let now_ms = self.at.unwrap_or_else(clock::now_ms);
        let license = license::read(&keys, &token)?;
        let groups = GroupLineage {
            current: self.group.or_else(|| license.groups.first()?.parse().ok()),
            former: Vec::new(),
        };
        license.check(now_ms, &groups)?;
        let mut summary = license_from_claims(Some(&license.claims), 0, now_ms);
        summary.group = license.named_group();
        commands::print(&summary, output, tables::license).context("printing")
    }
}
