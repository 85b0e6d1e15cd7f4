//! The node's `config`: loading it, and deciding whether and when it is served.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;

use crate::applier::OrderApplier;
use crate::local_config::{ConfigLoadError, LocalConfig, LocalConfigFile};
use crate::runtime::GatewayRuntime;
use crate::settings::NodeSettings;

/// A new node waits this long for its fleet's keys and revocations before it serves its own file without them.
const ACCESS_LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// Loads the node's `config` file. A node with managers starts even if the file cannot be rendered or converted, because it may
/// have a version to serve.
pub(super) fn local_file(settings: &NodeSettings) -> anyhow::Result<Option<Arc<LocalConfigFile>>> {
    let Some(path) = &settings.config else {
        return Ok(None);
    };
    let file = LocalConfigFile::new(path.clone(), settings.krakend_bin.clone());
    if let Err(error) = file.load() {
        let message = format!(
            "the configuration {} cannot be read: {error}",
            path.display()
        );
        if settings.seeds.is_empty() || matches!(error, ConfigLoadError::Read(_)) {
            anyhow::bail!(message);
        }
        tracing::error!("{message}");
    }
    Ok(Some(Arc::new(file)))
}

/// Serves the local configuration on a node that has no version to serve.
pub(super) async fn serve_local(
    runtime: &dyn GatewayRuntime,
    applier: &Arc<OrderApplier>,
    local: Option<&LocalConfig>,
    settings: &NodeSettings,
) -> anyhow::Result<()> {
    let is_pod = settings.ephemeral && !settings.seeds.is_empty();
    let Some(config) = local.filter(|config| !(is_pod && is_placeholder(&config.document))) else {
        let text = "there is no configuration yet: the gateway answers 503 until the fleet has a version that this node can serve";
        if is_pod {
            tracing::info!("{text}");
        } else {
            tracing::warn!("{text}");
        }
        return Ok(());
    };
    let servable = config.servable_document(runtime).await;
    if settings.seeds.is_empty() {
        // An error is fatal for a standalone node, which will never receive another configuration.
        runtime.apply(&servable?).await?;
        tracing::info!("serving the local configuration");
        return Ok(());
    }
    let document = match &servable {
        Ok(document) => document,
        Err(error) => {
            tracing::error!("cannot start the local configuration: {error}");
            return Ok(());
        }
    };
    // The file in a container image may be outdated. If new pods became ready with it, they would replace every pod that serves
    // the fleet's version.
    let timeout = if is_pod && !settings.config_fallback {
        tracing::info!(
            "not ready until a manager has answered; `config_fallback: true` would serve the local configuration meanwhile"
        );
        Some(Duration::MAX)
    } else {
        applier
            .lacks_access_list_for(document)
            .then_some(ACCESS_LIST_TIMEOUT)
    };
    if let Some(timeout) = timeout {
        let (applier, document) = (applier.clone(), document.clone());
        tokio::spawn(async move {
            if let Err(error) = applier.serve_once_fleet_is_empty(&document, timeout).await {
                tracing::error!("cannot start the local configuration: {error}");
            }
        });
        return Ok(());
    }
    match applier.serve_local_in_fleet(document).await {
        Ok(()) => tracing::info!("serving the local configuration"),
        Err(error) => tracing::error!("cannot start the local configuration: {error}"),
    }
    Ok(())
}

/// Whether the document has no endpoints or agents, like the default file in KrakenD's image or ours. Serving it would return 404
/// for every request.
fn is_placeholder(document: &[u8]) -> bool {
    let Ok(Value::Object(members)) = serde_json::from_slice(document) else {
        return false;
    };
    let is_workload_key = |key: &str| {
        ["endpoints", "async_agent"]
            .iter()
            .any(|it| key.eq_ignore_ascii_case(it))
    };
    !members.iter().any(|(key, value)| {
        is_workload_key(key) && value.as_array().is_none_or(|it| !it.is_empty())
    })
}
