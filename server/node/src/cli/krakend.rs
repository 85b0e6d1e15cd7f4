//! KrakenD's own command line, for when the program is called through a link named `krakend`.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use krakend_bundle::krakend::COMPAT_SHIM_MARKER;
use krakend_gateway::GATEWAY_VERSION;
use krakend_log::{console, print_stderr};

use super::{EXIT_FAILURE, check, run};

/// The commands that have KrakenD's flags and exit codes, whether the binary is called as `krakend` or as `krakend-node`.
pub const COMMANDS: [&str; 6] = [
    "run",
    "check",
    "validate",
    "audit",
    "check-plugin",
    "test-plugin",
];
/// Flags that Go's parser also accepts as `--flag=true` and `--flag=false`.
const SWITCHES: [&str; 8] = [
    "-d",
    "--debug",
    "-t",
    "--test-gin-routes",
    "-l",
    "--lint",
    "-n",
    "--lint-no-network",
];

/// KrakenD-compatible command line for the embedded gateway of krakend-node
#[derive(Parser)]
#[command(name = "krakend")]
pub struct KrakendCli {
    #[command(subcommand)]
    pub command: Option<KrakendCommand>,
}

#[derive(Subcommand)]
#[expect(clippy::large_enum_variant, reason = "it is parsed once")]
pub enum KrakendCommand {
    #[command(flatten)]
    Gateway(GatewayCommand),
    /// Show the version
    Version,
}

/// The subcommands shared by `krakend` and `krakend-node`.
#[derive(Subcommand)]
pub enum GatewayCommand {
    /// Run a single gateway from a file, without a cluster or node settings, like `krakend run`
    Run(run::RunArgs),
    /// Check a configuration file, like `krakend check`
    #[command(visible_alias = "validate")]
    Check(check::CheckArgs),
    #[command(hide = true)]
    Audit(IgnoredArgs),
    #[command(hide = true, alias = "test-plugin")]
    CheckPlugin(IgnoredArgs),
}

#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct IgnoredArgs {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

impl GatewayCommand {
    pub async fn run(self) -> ExitCode {
        match self {
            Self::Run(arguments) => return run::run(arguments).await,
            Self::Check(arguments) => return check::check(&arguments).await,
            Self::Audit(_) => print_stderr!(
                "`audit` is not supported: run it with KrakenD itself. `check --strict` finds mistakes, but gives no security advice"
            ),
            Self::CheckPlugin(_) => print_stderr!(
                "`check-plugin` and `test-plugin` are not supported: the embedded gateway loads no Go plugins"
            ),
        }
        ExitCode::from(EXIT_FAILURE)
    }
}

pub fn is_link(program: &OsString) -> bool {
    Path::new(program)
        .file_name()
        .is_some_and(|name| name == "krakend")
}

/// Prints KrakenD's three version lines to standard error. A marker in the second line lets a node detect that this is not a real
/// KrakenD.
pub fn version() -> ExitCode {
    print_stderr!("KrakenD Version: {GATEWAY_VERSION}");
    print_stderr!(
        "Go Version: none ({COMPAT_SHIM_MARKER} {})",
        env!("CARGO_PKG_VERSION")
    );
    print_stderr!("Glibc Version: none");
    ExitCode::SUCCESS
}

pub fn help() -> ExitCode {
    match console::print_line(KrakendCli::command().render_help()) {
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => super::fail(&error.into()),
    }
}

/// Rewrites arguments that KrakenD's parser accepts and clap does not: flags before the command, and switches with a value.
pub fn normalize(mut arguments: Vec<OsString>, is_link: bool) -> Vec<OsString> {
    let is_command = |argument: &OsString| COMMANDS.iter().any(|it| argument == it);
    let begins_with_flag = arguments
        .get(1)
        .is_some_and(|it| it.to_string_lossy().starts_with('-'));
    if is_link
        && begins_with_flag
        && let Some(index) = arguments.iter().position(is_command)
    {
        let command = arguments.remove(index);
        arguments.insert(1, command);
    }
    if !arguments.get(1).is_some_and(is_command) {
        return arguments;
    }
    let expand = |argument: OsString| {
        let switch = argument.to_str().and_then(|it| it.split_once('='));
        let repeated = switch
            .filter(|it| SWITCHES.contains(&it.0))
            .and_then(|(flag, value)| {
                let times = match value.to_ascii_lowercase().as_str() {
                    "true" | "t" => 1,
                    "false" | "f" => 0,
                    count => count.parse::<u8>().ok()?,
                };
                Some(vec![OsString::from(flag); times.into()])
            });
        repeated.unwrap_or_else(|| vec![argument])
    };
    arguments.into_iter().flat_map(expand).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<KrakendCli, clap::Error> {
        let arguments = line.split(' ').map(OsString::from).collect();
        KrakendCli::try_parse_from(normalize(arguments, true))
    }

    #[test]
    fn every_spelling_that_krakend_accepts_is_accepted() {
        for line in [
            "krakend run -dc f ",
            "krakend run -dd -c=f -p8080 -c g",
            "krakend -c f run --debug=2",
            "krakend check -tdc f",
            "krakend validate -ddd -i -- -l --config=f",
            "krakend check --lint-no-network --test-gin-routes=false -c f",
            "krakend check -s schema.json -c f",
            "krakend audit -i 1.1.1 -c f",
            "krakend test-plugin -scm a.so",
        ] {
            assert_eq!(parse(line).err().map(|it| it.to_string()), None, "{line}");
        }
        for line in [
            "krakend check -l -n -c f",
            "krakend run -t",
            "krakend leave",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
