//! Serves the requests of `krakend-node compare`, one at a time.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::control::CompareRequest;
use crate::local_config::LocalConfigFile;
use crate::runtime::GatewayRuntime;

/// Runs comparisons between KrakenD and the embedded gateway on the configuration being served.
pub struct ComparisonService {
    pub runtime: Arc<dyn GatewayRuntime>,
    /// Returns the document of the fleet version being served, if any.
    pub served: Box<dyn Fn() -> Option<Arc<Vec<u8>>> + Send + Sync>,
    /// The local configuration file, which is used if no fleet version is served.
    pub local: Option<Arc<LocalConfigFile>>,
}

impl ComparisonService {
    pub async fn run(self, mut requests: mpsc::Receiver<CompareRequest>) {
        while let Some(CompareRequest { percent, lines }) = requests.recv().await {
            let mut results = match self.start(percent).await {
                Ok(results) => results,
                Err(reason) => {
                    let error_line = serde_json::json!({ "problem": reason }).to_string();
                    // Sending fails only if the client has disconnected.
                    let _ = lines.send(error_line).await;
                    continue;
                }
            };
            tracing::info!(
                "{percent} % of the GET requests are compared with the embedded gateway"
            );
            loop {
                let compared = tokio::select! {
                    compared = results.recv() => compared,
                    () = lines.closed() => None,
                };
                let Some(line) = compared.and_then(|it| serde_json::to_string(&it).ok()) else {
                    break;
                };
                if lines.send(line).await.is_err() {
                    break;
                }
            }
            tracing::info!("the comparison is over");
        }
    }

    async fn start(
        &self,
        percent: u8,
    ) -> Result<mpsc::Receiver<crate::runtime::ComparisonResult>, String> {
        let local = || Some(Arc::new(self.local.as_ref()?.current()?.document.clone()));
        let document = (self.served)().or_else(local);
        let document = document.ok_or("this node has no configuration yet")?;
        let results = self.runtime.compare(&document, percent).await;
        results.map_err(|error| error.to_string())
    }
}
