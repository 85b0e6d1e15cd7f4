//! Compares the gateways for whoever asks, one after the other.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::control::CompareRequest;
use crate::local_config::LocalFile;
use crate::runtime::Runtime;

/// What serves, and where its configuration is.
pub struct Comparing {
    pub runtime: Arc<dyn Runtime>,
    /// The version that the cluster gave.
    pub served: Box<dyn Fn() -> Option<Arc<Vec<u8>>> + Send + Sync>,
    /// The file of a node that has none.
    pub local: Option<Arc<LocalFile>>,
}

impl Comparing {
    pub async fn run(self, mut requests: mpsc::Receiver<CompareRequest>) {
        while let Some(CompareRequest { share, lines }) = requests.recv().await {
            let mut found = match self.begin(share).await {
                Ok(found) => found,
                Err(why) => {
                    let told = serde_json::json!({ "problem": why }).to_string();
                    // Whoever asked has gone.
                    let _ = lines.send(told).await;
                    continue;
                }
            };
            tracing::info!("{share} % of the GET requests are compared with the embedded gateway");
            loop {
                let compared = tokio::select! {
                    compared = found.recv() => compared,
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

    async fn begin(&self, share: u8) -> Result<mpsc::Receiver<crate::runtime::Compared>, String> {
        let local = || Some(Arc::new(self.local.as_ref()?.current()?.document.clone()));
        let document = (self.served)().or_else(local);
        let document = document.ok_or("this node has no configuration yet")?;
        self.runtime.compare(&document, share).await
    }
}
