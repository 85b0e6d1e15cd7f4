//! `check` and `validate`, with KrakenD's flags, messages and exit codes.

mod dump;

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use krakend_bundle::files::{FileSource, WorkingDirectory};
use krakend_gateway::{CheckStrictness, ConfigReport, FindingGroup, check_files, parse};
use krakend_log::{print_stderr, redact};

use super::EXIT_FAILURE;
use crate::listen::listen_address;
use crate::local_config::{LocalConfig, check_target, replace_candidate_path};
use crate::runtime::{ApplyError, ConfigOverrides, KrakendBinary};
use crate::settings::{GatewayChoice, parse_trusted_proxies};

/// Warnings about things that KrakenD's schema allows. They do not fail a lint, so a Dockerfile that lints with KrakenD keeps
/// building.
const NOT_LINTED: [&str; 15] = [
    "bad-host",
    "doubtful-option",
    "duplicate-key",
    "enterprise-namespace",
    "ignored-filter",
    "ignored-key",
    "missing-file",
    "no-backend",
    "no-host",
    "no-telemetry",
    "no-wildcard",
    "option",
    "parameter-name-conflict",
    "tls",
    "unrendered-template",
];
/// Finding codes for conflicting routes, which the embedded gateway serves but KrakenD's router panics on.
const ROUTE_CONFLICTS: [&str; 2] = ["parameter-name-conflict", "duplicate-endpoint"];
/// A lint lists at most this many violations of a schema.
const MAX_VIOLATIONS: usize = 50;

#[derive(clap::Args)]
#[command(args_override_self = true)]
pub struct CheckArgs {
    /// The configuration file: JSON, YAML or TOML, or a template with FC_ENABLE=1
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Show how the configuration is interpreted; repeat for more detail
    #[arg(short, long, action = clap::ArgAction::Count)]
    debug: u8,
    /// Indentation of the --debug output [default: a tab]
    #[arg(short, long, value_name = "TEXT", allow_hyphen_values = true)]
    indent: Option<String>,
    /// Also fail on routes that conflict in KrakenD's router, and warn if the port is in use
    #[arg(short, long)]
    test_gin_routes: bool,
    /// Also fail on unknown keys and invalid values, using the built-in rules
    #[arg(short, long, group = "linter")]
    lint: bool,
    /// Same as --lint; neither needs network access
    #[arg(short = 'n', long, group = "linter")]
    lint_no_network: bool,
    /// Also validate against this JSON Schema file; if a URL is given, the built-in rules are used instead
    #[arg(short = 's', long, value_name = "FILE", group = "linter")]
    lint_schema: Option<String>,
    /// Fail on every warning, including missing files
    #[arg(long)]
    strict: bool,
    /// Gateway to check the file for; the KrakenD binary runs its own check
    #[arg(long, env = "KRAKEND_NODE_GATEWAY", default_value = "embedded")]
    gateway: GatewayChoice,
    /// Path to the KrakenD binary, if it is not on the PATH
    #[arg(long, value_name = "FILE", env = "KRAKEND_NODE_KRAKEND_BIN")]
    krakend_bin: Option<PathBuf>,
    /// Addresses or networks of the proxies that may name a client's address, or `none`, unless the file's router lists its own
    #[arg(long, value_name = "NETWORKS", env = "KRAKEND_NODE_TRUSTED_PROXIES")]
    trusted_proxies: Vec<String>,
    /// Extra arguments, which are ignored as in KrakenD.
    #[arg(hide = true)]
    ignored: Vec<String>,
}

/// A failed check, named for KrakenD's stage: `parsing`, `validating`, `linting` or `testing`.
struct CheckError {
    stage: &'static str,
    reason: String,
}

fn stage_error<E: ToString>(stage: &'static str) -> impl FnOnce(E) -> CheckError {
    move |reason| CheckError {
        stage,
        reason: reason.to_string(),
    }
}

fn fail_on(stage: &'static str, reasons: Vec<String>) -> Result<(), CheckError> {
    if reasons.is_empty() {
        Ok(())
    } else {
        Err(stage_error(stage)(reasons.join("\n")))
    }
}

/// Behaves like `krakend check`: prints everything to standard error, and exits with 0 or 1.
pub async fn check(arguments: &CheckArgs) -> ExitCode {
    let Some(path) = &arguments.config else {
        print_stderr!(
            "Please, provide the path to the configuration file with --config or see all the options with --help"
        );
        return ExitCode::from(EXIT_FAILURE);
    };
    print_stderr!("Parsing configuration file: {}", path.display());
    match check_file(path, arguments).await {
        Ok(warnings) => {
            for warning in warnings {
                print_stderr!("{}", redact(&warning));
            }
            print_stderr!("Syntax OK!");
            ExitCode::SUCCESS
        }
        Err(CheckError { stage, reason }) => {
            let (path, reason) = (path.display(), redact(&reason));
            print_stderr!("ERROR {stage} the configuration file:\t'{path}': {reason}");
            ExitCode::from(EXIT_FAILURE)
        }
    }
}

/// Returns the warnings of a file that passes.
async fn check_file(path: &Path, arguments: &CheckArgs) -> Result<Vec<String>, CheckError> {
    let mut overrides = ConfigOverrides::from_environment().map_err(stage_error("parsing"))?;
    let proxies = parse_trusted_proxies(&arguments.trusted_proxies);
    overrides.trust_proxies(proxies.map_err(stage_error("parsing"))?.as_deref());
    let program = arguments.krakend_bin.as_deref();
    let local = LocalConfig::load(path, program).map_err(stage_error("parsing"))?;
    let document = overrides.apply(&local.document);
    let krakend = KrakendBinary::choose(&arguments.gateway.with_binary(program), program).await;
    let krakend = krakend.map_err(stage_error("validating"))?;
    let krakend_version = krakend.as_ref().map(|binary| binary.version.as_str());
    local
        .refuse_ignored_features(&document, krakend_version)
        .map_err(|refusal| stage_error("validating")(refusal.text))?;
    if let Some(krakend) = &krakend {
        check_with_krakend(krakend, path, &document).await?;
    }
    let target = check_target(krakend_version);
    let strictness = target.strictness;
    let template_warnings = local.template_warnings().into_iter();
    let mut warnings: Vec<String> = template_warnings
        .map(|it| format!("warning: {it}"))
        .collect();
    let rejected = |report: &ConfigReport| {
        let is_unreadable = report.errors().any(|it| it.code == "invalid-json");
        // Include the template's warnings, because a missing template value is the likeliest cause.
        let lines = [local.describe_all(report)]
            .into_iter()
            .chain(warnings.iter().cloned())
            .chain(real_krakend_hint(&document, strictness));
        let stage = if is_unreadable {
            "parsing"
        } else {
            "validating"
        };
        stage_error(stage)(lines.collect::<Vec<_>>().join("\n"))
    };
    let (config, report) = parse(&document, target).map_err(|it| rejected(&it))?;
    let files = check_files(&document, strictness, &|path| WorkingDirectory.read(path));
    if files.has_errors() {
        return Err(rejected(&files));
    }
    let findings = |is_selected: &dyn Fn(&FindingGroup) -> bool| -> Vec<String> {
        let kinds = report.summary.iter().chain(&files.summary);
        kinds
            .filter(|kind| is_selected(kind))
            .map(|kind| local.describe(kind))
            .collect()
    };
    fail_on("validating", findings(&|kind| kind.first.drops_protection))?;
    let schema_file = arguments
        .lint_schema
        .as_deref()
        .filter(|it| !it.contains("://") || it.starts_with("file://"));
    if let Some(schema) = schema_file {
        fail_on(
            "linting",
            schema_violations(schema, &local.document).map_err(stage_error("linting"))?,
        )?;
    } else if arguments.lint || arguments.lint_no_network || arguments.lint_schema.is_some() {
        fail_on(
            "linting",
            findings(&|kind| {
                kind.first.is_unknown_option || !NOT_LINTED.contains(&kind.first.code)
            }),
        )?;
    }
    if arguments.debug > 0 {
        let indent = arguments.indent.as_deref().unwrap_or("\t");
        print_stderr!("{}", redact(&dump::dump(&config, arguments.debug, indent)));
    }
    warnings.extend(findings(&|_| true));
    if arguments.test_gin_routes {
        fail_on(
            "testing",
            findings(&|kind| ROUTE_CONFLICTS.contains(&kind.first.code)),
        )?;
        let address = listen_address(Some(&document));
        if let Err(error) = TcpListener::bind(address) {
            warnings.push(format!("warning: cannot listen on {address}: {error}"));
        }
    }
    if arguments.strict {
        fail_on("validating", warnings.clone())?;
    }
    Ok(warnings)
}

async fn check_with_krakend(
    krakend: &KrakendBinary,
    path: &Path,
    document: &[u8],
) -> Result<(), CheckError> {
    let work_dir = tempfile::tempdir().map_err(stage_error("validating"))?;
    let checked = krakend.check_source(document, work_dir.path()).await;
    checked.map_err(|error| match error {
        ApplyError::Refused(refusal) => {
            stage_error("validating")(replace_candidate_path(path, &refusal.text))
        }
        error => stage_error("validating")(error),
    })
}

/// Advice for a document that only the embedded gateway rejects.
fn real_krakend_hint(document: &[u8], strictness: CheckStrictness) -> Option<String> {
    let is_embedded_only =
        parse(document, strictness).is_err() && parse(document, CheckStrictness::Lenient).is_ok();
    is_embedded_only
        .then(|| "If a real KrakenD will serve this file, add `--gateway krakend`.".to_owned())
}

/// Lists the document's violations of the JSON Schema in the file `path`.
fn schema_violations(path: &str, document: &[u8]) -> anyhow::Result<Vec<String>> {
    let path = path.strip_prefix("file://").unwrap_or(path);
    let unusable = |reason: &dyn std::fmt::Display| {
        anyhow::anyhow!("the schema {path} cannot be used: {reason}")
    };
    let text = WorkingDirectory
        .read_text(path)
        .map_err(|error| unusable(&error))?;
    let schema = serde_json::from_str(&text).map_err(|error| unusable(&error))?;
    let validator = jsonschema::options()
        .build(&schema)
        .map_err(|error| unusable(&error))?;
    let document = serde_json::from_slice(document)?;
    let errors = validator.iter_errors(&document).take(MAX_VIOLATIONS);
    let lines = errors.map(|error| format!("at '{}': {}", error.instance_path(), error.masked()));
    Ok(lines.collect())
}
