//! `openapi import`: turns an OpenAPI 3 or Swagger 2 document into a team's endpoints. It needs no manager and no
//! network, and the same input always gives the same bytes.

mod document;
mod endpoints;
mod fields;
mod references;
mod security;
#[cfg(test)]
mod tests;
mod traffic;

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use krakend_log::print_stderr;
use serde_json::{Value, json};

use crate::{
    data_file,
    input::read_text,
    output::{OutputFormat, write_to},
    tables::plural,
};
use document::ApiDocument;
use endpoints::{ImportOptions, TargetGateway};
use security::SchemeMapping;

#[derive(clap::Subcommand)]
pub enum OpenApiCommand {
    /// Print an endpoint for each operation of an OpenAPI 3 or Swagger 2 document; needs no manager
    Import(ImportArgs),
}

#[derive(clap::Args)]
pub struct ImportArgs {
    /// OpenAPI 3 or Swagger 2 document, as JSON or YAML; `-` reads standard input
    spec: PathBuf,
    /// Put this before each path, for example /orders; the backend gets the path without it
    #[arg(long, value_name = "PATH")]
    prefix: Option<String>,
    /// URL of the backend; a path in it replaces that of `servers` [default: the document's first server]
    #[arg(long, value_name = "URL")]
    host: Option<String>,
    /// How a security scheme is checked: a file with the endpoint's extra_config, or `backend` to only pass the credential on;
    /// every scheme in use needs one
    #[arg(long, value_name = "SCHEME=FILE")]
    security: Vec<String>,
    /// Gateway that will serve the endpoints; `krakend` leaves out what only the embedded one can do, and names it
    #[arg(long, value_enum, default_value_t)]
    gateway: TargetGateway,
    /// Pass all headers and query parameters on, for a backend that reads some that its document does not declare
    #[arg(long)]
    all_inputs: bool,
    /// JSON or YAML file with the `extra_config` of every backend, such as a concurrency limit
    #[arg(long, value_name = "FILE")]
    backend_config: Option<PathBuf>,
    /// File to write [default: standard output]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl OpenApiCommand {
    pub fn run(self, output: OutputFormat) -> anyhow::Result<()> {
        let Self::Import(arguments) = self;
        let document = ApiDocument::new(references::bundle(&arguments.spec, read_value)?)?;
        let mappings = arguments.security.iter().map(|flag| read_mapping(flag));
        let options = ImportOptions {
            prefix: arguments.prefix.unwrap_or_default(),
            host: arguments.host,
            gateway: arguments.gateway,
            backend_config: arguments
                .backend_config
                .as_deref()
                .map(read_backend_config)
                .transpose()?,
            passes_all_inputs: arguments.all_inputs,
            security: mappings.collect::<anyhow::Result<_>>()?,
        };
        let imported = endpoints::import(&document, &options)?;
        let count = plural(imported.endpoints.len() as u64, "endpoint");
        let text = format!("{:#}\n", json!({ "endpoints": imported.endpoints }));
        write_to(arguments.file.as_deref(), text.as_bytes())?;
        // With JSON or YAML output, standard error is reserved for problem documents.
        if output == OutputFormat::Table {
            for warning in imported.warnings {
                print_stderr!("warning: {warning}");
            }
            for note in options.notes() {
                print_stderr!("note: {note}");
            }
            print_stderr!(
                "{count}, {} of them without a check in the gateway",
                imported.unchecked
            );
        }
        Ok(())
    }
}

fn read_mapping(flag: &str) -> anyhow::Result<(String, SchemeMapping)> {
    let Some((scheme, target)) = flag.split_once('=') else {
        bail!("--security {flag}: write SCHEME=FILE or SCHEME=backend");
    };
    if target == "backend" {
        return Ok((scheme.into(), SchemeMapping::Backend));
    }
    let mapping = SchemeMapping::from_extra_config(read_value(Path::new(target))?);
    Ok((
        scheme.into(),
        mapping.with_context(|| format!("reading {target}"))?,
    ))
}

fn read_value(path: &Path) -> anyhow::Result<Value> {
    data_file::parse(&read_text(path)?).with_context(|| format!("reading {}", path.display()))
}

fn read_backend_config(path: &Path) -> anyhow::Result<Value> {
    let namespaces = read_value(path)?;
    anyhow::ensure!(
        namespaces.is_object() && namespaces.get("extra_config").is_none(),
        r#"{} must hold only namespaces, such as {{"krakend-node/concurrency": {{"max_calls": 20}}}}"#,
        path.display()
    );
    Ok(namespaces)
}
