//! Opens a manager's ports.

use tokio::net::{TcpListener, UdpSocket};

use crate::{dns, exit::StartupSettingsError, http, settings::ManagerConfig};

/// After a failover, all nodes connect within a second.
const NODE_BACKLOG: i32 = 4_096;

/// The bound sockets on which a manager accepts connections.
pub(crate) struct ManagerListeners {
    pub http: TcpListener,
    pub nodes: TcpListener,
    pub managers: TcpListener,
    pub dns: Option<dns::DnsListeners>,
}

pub async fn listen(settings: &ManagerConfig) -> anyhow::Result<(ManagerListeners, UdpSocket)> {
    let tcp = |key: &'static str, address: String| async move {
        TcpListener::bind(&address)
            .await
            .map_err(|error| bind_error(key, &address, &error))
    };
    let gossip = UdpSocket::bind(&settings.listen_nodes)
        .await
        .map_err(|error| {
            bind_error(
                "listen_nodes",
                &format!("{}/udp", settings.listen_nodes),
                &error,
            )
        })?;
    let ports = ManagerListeners {
        http: http::bind(&settings.listen_http)
            .await
            .map_err(|error| bind_error("listen_http", &settings.listen_http, &error))?,
        nodes: with_long_backlog(tcp("listen_nodes", settings.listen_nodes.clone()).await?)?,
        managers: tcp("listen_managers", settings.listen_managers.clone()).await?,
        dns: match &settings.listen_dns {
            Some(listen) => {
                let bound = dns::bind(listen).await;
                Some(bound.map_err(|error| bind_error("listen_dns", listen, &error))?)
            }
            None => None,
        },
    };
    Ok((ports, gossip))
}

fn with_long_backlog(listener: TcpListener) -> std::io::Result<TcpListener> {
    rustix::net::listen(&listener, NODE_BACKLOG)?;
    Ok(listener)
}

/// Only permanent errors count as invalid settings. A port may become free, and an address or name may appear while the machine
/// boots, so in those cases the supervisor should restart the process.
fn bind_error(key: &str, address: &str, error: &std::io::Error) -> anyhow::Error {
    use std::io::ErrorKind::{AddrInUse, AddrNotAvailable, InvalidInput, PermissionDenied};
    let text = match error.kind() {
        AddrNotAvailable => format!(
            "{key} {address} is not an address of this machine: correct it, or start again when the network is up"
        ),
        AddrInUse => format!(
            "{key} {address} is in use by another program: stop it (`ss -tulpn` names it), or set {key} to a free port"
        ),
        InvalidInput | PermissionDenied => {
            let text = format!("cannot listen on {key} {address}: {error}");
            return StartupSettingsError(text).into();
        }
        _ => format!("cannot listen on {key} {address}: {error}; correct it, or try again later"),
    };
    anyhow::anyhow!(text)
}
