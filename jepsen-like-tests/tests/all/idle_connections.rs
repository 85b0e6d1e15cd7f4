//! Tests that connections that send nothing cannot lock out other clients, however many there are.

use std::{
    net::{SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use crate::group::{ManagerGroup, TIMEOUT};
use crate::pool::NodePool;
use anyhow::{Result, ensure};
use jepsen_like_tests::http::HttpRequest;

/// The manager's hard limit on open file descriptors.
const MAX_OPEN_FILES: usize = 400;
/// Across the three ports, this adds up to more than twice `MAX_OPEN_FILES`.
const IDLE_CONNECTIONS_PER_PORT: usize = 300;
/// A response that had to wait for idle connections to time out would take longer than this.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

fn with_low_file_limit(home: &Path, binary: &Path) -> Result<PathBuf> {
    let script = home.join("run");
    let text = format!(
        "#!/bin/sh\nulimit -Sn 200\nulimit -Hn {MAX_OPEN_FILES}\nexec {} \"$@\"\n",
        binary.display()
    );
    std::fs::write(&script, text)?;
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))?;
    Ok(script)
}

fn open_idle_connections(port: SocketAddr) -> Result<Vec<TcpStream>> {
    let connections =
        (0..IDLE_CONNECTIONS_PER_PORT).map(|_| TcpStream::connect_timeout(&port, TIMEOUT));
    Ok(connections.collect::<Result<_, _>>()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_beyond_the_file_limit_lock_out_neither_api_clients_nor_nodes()
-> Result<()> {
    let group = ManagerGroup::start_wrapped(1, with_low_file_limit).await?;
    let manager = &group.managers[0];
    let ports = [manager.http, manager.node_address, manager.peer_address];
    let idle = tokio::task::spawn_blocking(move || -> Result<Vec<_>> {
        ports.into_iter().map(open_idle_connections).collect()
    });
    let idle = idle.await??;
    ensure!(idle.iter().map(Vec::len).sum::<usize>() > 2 * MAX_OPEN_FILES);
    for _ in 0..10 {
        let request = HttpRequest::get("/v1/nodes")
            .header("authorization", format!("Bearer {}", group.token));
        request.send(group.http(0), RESPONSE_TIMEOUT).await?.ok()?;
    }
    let pool = NodePool::start(&group, 2).await?;
    pool.wait_until_joined(TIMEOUT).await?;
    drop(idle);
    Ok(())
}
