//! `--watch`: repeats a request and prints its response until Ctrl-C.

use std::{future::Future, time::Duration};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    client::ApiClient,
    error_report,
    output::{OutputFormat, print_line},
    table,
};

/// The `--watch` flag, with an optional interval in seconds.
#[derive(Clone, Copy, clap::Args)]
pub struct WatchArgs {
    /// Refresh every 2 seconds, or at the given interval, until Ctrl-C; with json and yaml, print one document per refresh
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2", require_equals = true,
          value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub watch: Option<u64>,
}

impl WatchArgs {
    /// Prints the text that `fetch` returns. Without `--watch` it runs once, and an error ends the command. With `--watch` it
    /// repeats, and an error is only displayed until the next response.
    pub async fn show<F>(self, output: OutputFormat, fetch: impl Fn() -> F) -> anyhow::Result<()>
    where
        F: Future<Output = anyhow::Result<String>>,
    {
        let Some(seconds) = self.watch else {
            return print_line(&fetch().await?).map(drop);
        };
        let clears_screen = output == OutputFormat::Table && table::has_colours();
        loop {
            let text = match fetch().await {
                Ok(text) => text,
                Err(error) if output == OutputFormat::Table => {
                    error_report::format_error_chain(&error)
                }
                Err(error) => {
                    error_report::print_error(&error, output);
                    String::new()
                }
            };
            let is_stdout_open = match (clears_screen, output) {
                (true, _) => print_line(&format!("\x1b[H\x1b[2J{text}\n\n{}", footer(seconds))),
                (false, OutputFormat::Table) => print_line(&format!("{text}\n")),
                (false, _) if text.is_empty() => Ok(true),
                (false, OutputFormat::Yaml) => print_line(&format!("---\n{text}")),
                (false, OutputFormat::Json) => print_line(&text),
            };
            if !is_stdout_open? {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_secs(seconds)).await;
        }
    }

    /// Like [`Self::show`], for the response to a GET of `path`.
    pub async fn show_path<T: DeserializeOwned + Serialize>(
        self,
        client: &ApiClient,
        path: &str,
        output: OutputFormat,
        format_table: impl Fn(&T) -> String,
    ) -> anyhow::Result<()> {
        self.show(output, || async {
            let value: T = client.get(path).await?;
            output.render(&value, &format_table)
        })
        .await
    }
}

fn footer(seconds: u64) -> String {
    let now = jiff::ZonedDateTime::now().strftime("%H:%M:%S").to_string();
    format!("{now}, refreshing every {seconds} s; Ctrl-C to stop")
}
