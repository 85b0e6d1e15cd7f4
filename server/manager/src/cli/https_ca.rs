//! `https-ca`: fetches the CA certificate that verifies the managers' API, for a job that only has a join secret.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow};
use krakend_cli::output::write_to;
use krakend_log::print_stderr;
use krakend_proto::join::{DirectDialer, JoinSecret, discover};
use krakend_settings::{host_and_port, parse_duration, read_secret, split_secrets};

use crate::settings::NODE_PORT;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
pub struct HttpsCaArgs {
    /// Address of a manager's node port (7000)
    #[arg(long, value_name = "HOST:PORT")]
    seed: String,
    /// File with a join secret that is configured on the manager
    #[arg(long, value_name = "FILE")]
    join_secret_file: PathBuf,
    /// File to write [default: standard output]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Maximum time to wait for a manager that has the secret
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
    timeout: u64,
}

impl HttpsCaArgs {
    pub async fn run(self) -> anyhow::Result<()> {
        let seed =
            host_and_port(&self.seed, NODE_PORT).map_err(|reason| anyhow!("--seed: {reason}"))?;
        let secret_texts = split_secrets(&read_secret(&self.join_secret_file)?.text);
        let secrets: Result<Vec<_>, _> =
            secret_texts.iter().map(|it| JoinSecret::new(it)).collect();
        let secrets = secrets.context("the join secret cannot be used")?;
        let (started, mut reported) = (Instant::now(), String::new());
        loop {
            match discover(&DirectDialer, &seed, &secrets).await {
                Ok(discovery) => {
                    return write_to(self.file.as_deref(), discovery.https_ca_pem.as_bytes());
                }
                Err(error) if started.elapsed().as_secs() >= self.timeout => {
                    return Err(error.into());
                }
                Err(error) if error.to_string() != reported => {
                    reported = error.to_string();
                    print_stderr!("waiting: {reported}");
                }
                Err(_) => {}
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}
