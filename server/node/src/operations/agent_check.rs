//! Serves HAProxy's agent-check protocol: each TCP connection receives one status line and is closed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::runtime::GatewayRuntime;

/// The limit on concurrent connections. A load balancer opens one for each of its processes.
const MAX_CONNECTIONS: usize = 64;
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Binds the port and serves agent checks until the process exits.
pub async fn serve_agent_checks(
    listen: SocketAddr,
    runtime: Arc<dyn GatewayRuntime>,
) -> anyhow::Result<SocketAddr> {
    let listener = TcpListener::bind(listen).await.with_context(|| {
        format!("cannot listen on {listen} for agent checks: set `agent_check` to a free port")
    })?;
    let address = listener.local_addr()?;
    tokio::spawn(serve(listener, runtime));
    Ok(address)
}

async fn serve(listener: TcpListener, runtime: Arc<dyn GatewayRuntime>) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else {
            return;
        };
        match listener.accept().await {
            Ok((mut stream, _)) => {
                let line = status_line(runtime.is_draining(), runtime.is_ready());
                tokio::spawn(async move {
                    let writing = async {
                        stream.write_all(line.as_bytes()).await?;
                        stream.shutdown().await
                    };
                    // Errors are ignored, because the load balancer repeats its check.
                    let _ = tokio::time::timeout(WRITE_TIMEOUT, writing).await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::debug!(%error, "an agent check could not be accepted");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Always includes both the administrative and the operational state, because HAProxy retains any state that a reply omits.
fn status_line(draining: bool, ready: bool) -> &'static str {
    match (draining, ready) {
        (true, true) => "drain up\n",
        (true, false) => "drain down#no gateway serves\n",
        (false, true) => "ready up\n",
        (false, false) => "ready down#no gateway serves\n",
    }
}
