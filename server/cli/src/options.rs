//! Flags that every command has.

use std::path::PathBuf;

use clap::{ArgMatches, Args, builder::BoolishValueParser, parser::ValueSource};

use super::{credentials::IdTokenSource, output::OutputFormat};

/// Flags that select the managers, the credentials and the output format.
#[derive(Args, Clone, Default)]
#[command(next_help_heading = "Connection and output")]
pub struct ClientOptions {
    /// Manager URLs, separated by commas; the next one is tried if a manager does not respond [default: http://127.0.0.1:9897]
    #[arg(
        long,
        global = true,
        env = "KRAKEND_CM_SERVER",
        value_delimiter = ',',
        value_name = "URL"
    )]
    pub server: Vec<String>,
    /// File with the API token [default: a pipeline's identity, the token from `login`, or
    /// /var/lib/krakend-cluster-manager/admin-token]
    #[arg(
        long,
        global = true,
        env = "KRAKEND_CM_TOKEN_FILE",
        value_name = "FILE"
    )]
    pub token_file: Option<PathBuf>,
    /// CA certificates that verify the managers, besides a token's CA [default: the system's]
    #[arg(long, global = true, env = "KRAKEND_CM_CA_FILE", value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Use plain HTTP for an http:// server on another machine, which exposes the token to the network [default: HTTPS is used]
    #[arg(long, global = true, env = "KRAKEND_CM_ALLOW_HTTP", value_parser = BoolishValueParser::new())]
    pub allow_http: bool,
    /// Profile to use from --config [default: the file's `current` profile]
    #[arg(long, global = true, env = "KRAKEND_CM_PROFILE", value_name = "NAME")]
    pub profile: Option<String>,
    /// File with the profiles [default: ~/.config/krakend-cm/config.yml]
    #[arg(long, global = true, env = "KRAKEND_CM_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Output format
    #[arg(
        short,
        long,
        global = true,
        env = "KRAKEND_CM_OUTPUT",
        default_value = "table"
    )]
    pub output: OutputFormat,
    #[arg(skip)]
    pub flags: ExplicitFlags,
    /// The API token from the environment.
    #[arg(skip)]
    pub token: Option<String>,
    /// The default fleet from the environment.
    #[arg(skip)]
    pub default_fleet: Option<String>,
    /// A pipeline's identity from the environment, which is used if no token is named.
    #[arg(skip)]
    pub identity: Option<IdTokenSource>,
}

impl ClientOptions {
    /// Fills in the fields that clap does not: which values were given as flags, and the token and fleet from the environment.
    pub fn complete(&mut self, matches: &ArgMatches) {
        let is_flag = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        self.flags = ExplicitFlags {
            server: is_flag("server"),
            token_file: is_flag("token_file"),
            ca_file: is_flag("ca_file"),
            profile: is_flag("profile"),
        };
        let token = std::env::var("KRAKEND_CM_TOKEN").ok();
        self.token = token.filter(|it| !it.trim().is_empty());
        self.default_fleet = std::env::var("KRAKEND_CM_FLEET").ok();
        self.identity = IdTokenSource::from_environment(|name| std::env::var(name).ok());
    }
}

/// Records which [`ClientOptions`] were given on the command line. Any others that are set came from the environment.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExplicitFlags {
    pub server: bool,
    pub token_file: bool,
    pub ca_file: bool,
    pub profile: bool,
}
