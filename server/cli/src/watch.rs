//! Answers that are printed again and again, until Ctrl-C.

use std::{future::Future, time::Duration};

use serde::{Serialize, de::DeserializeOwned};

use super::{Output, client::ApiClient, failure, output::say, table};

/// `--watch`, alone or with seconds.
#[derive(Clone, Copy, clap::Args)]
pub struct Watch {
    /// Refresh until Ctrl-C, every 2 seconds or as given; with json and yaml one document each time
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2", require_equals = true,
          value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub watch: Option<u64>,
}

impl Watch {
    /// Shows what `ask` gives: once, and then its error is the end; or again and again, and then an error is shown until
    /// the next answer.
    pub async fn show<F>(self, output: Output, ask: impl Fn() -> F) -> anyhow::Result<()>
    where
        F: Future<Output = anyhow::Result<String>>,
    {
        let Some(seconds) = self.watch else {
            return say(&ask().await?).map(drop);
        };
        let screen = output == Output::Table && table::has_colours();
        loop {
            let text = match ask().await {
                Ok(text) => text,
                Err(error) if output == Output::Table => failure::in_a_line(&error),
                Err(error) => {
                    failure::tell(&error, output);
                    String::new()
                }
            };
            let reads_on = match (screen, output) {
                (true, _) => say(&format!("\x1b[H\x1b[2J{text}\n\n{}", footer(seconds))),
                (false, Output::Table) => say(&format!("{text}\n")),
                (false, _) if text.is_empty() => Ok(true),
                (false, Output::Yaml) => say(&format!("---\n{text}")),
                (false, Output::Json) => say(&text),
            };
            if !reads_on? {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_secs(seconds)).await;
        }
    }

    /// The same for what one path of the API answers.
    pub async fn show_path<T: DeserializeOwned + Serialize>(
        self,
        client: &ApiClient,
        path: &str,
        output: Output,
        table: fn(&T) -> String,
    ) -> anyhow::Result<()> {
        self.show(output, || async {
            let value: T = client.get(path).await?;
            output.text(&value, table)
        })
        .await
    }
}

fn footer(seconds: u64) -> String {
    let now = jiff::Zoned::now().strftime("%H:%M:%S").to_string();
    format!("{now}, refreshing every {seconds} s; Ctrl-C to stop")
}
