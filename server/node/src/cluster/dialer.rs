//! Connects to the first of several managers that accepts, directly or through a proxy.

use std::io;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hyper_util::rt::TokioIo;
use krakend_connect::TunnelClient;
use krakend_proto::join::{ConnectError, DialedStream, DirectDialer, ManagerDialer, dial};

/// The head start of each address over the next, as in Happy Eyeballs (RFC 8305).
const DIAL_STAGGER: Duration = Duration::from_millis(250);

/// The node's way to its managers.
#[derive(Clone, Default)]
pub enum NodeDialer {
    #[default]
    Direct,
    Proxy(TunnelClient),
}

/// The connection that was established first.
pub struct DialedManager {
    pub address: String,
    pub stream: DialedStream,
}

impl ManagerDialer for NodeDialer {
    async fn dial(&self, address: &str) -> io::Result<DialedStream> {
        let Self::Proxy(proxy) = self else {
            return DirectDialer.dial(address).await;
        };
        let tunnel = proxy.open(address).await;
        let tunnel = tunnel
            .map_err(|error| io::Error::other(format!("{:#}", anyhow::Error::from_boxed(error))))?;
        Ok(DialedStream {
            local_ip: tunnel.local_addr()?.ip(),
            peer: address.to_owned(),
            stream: Box::pin(TokioIo::new(tunnel)),
        })
    }

    fn proxy(&self) -> Option<String> {
        match self {
            Self::Direct => None,
            Self::Proxy(proxy) => proxy.proxy_address().authority().map(ToString::to_string),
        }
    }
}

/// Dials the addresses in their order, each when the previous one has failed or had its head start. So addresses that lead nowhere
/// from this network cost little. If all fail, returns the error of the first.
pub async fn dial_first(
    dialer: &impl ManagerDialer,
    first: &str,
    others: &[String],
) -> Result<DialedManager, ConnectError> {
    let attempt = async |address: &str| match dial(dialer, address).await {
        Ok(stream) => Ok(DialedManager {
            address: address.to_owned(),
            stream,
        }),
        Err(error) => Err((address == first).then_some(error)),
    };
    let mut remaining = others.iter();
    let mut running = FuturesUnordered::new();
    running.push(attempt(first));
    let mut first_error = None;
    while !running.is_empty() {
        tokio::select! {
            Some(result) = running.next() => match result {
                Ok(dialed) => return Ok(dialed),
                Err(error) => first_error = first_error.or(error),
            },
            () = tokio::time::sleep(DIAL_STAGGER), if remaining.len() > 0 => {}
        }
        if let Some(address) = remaining.next() {
            running.push(attempt(address));
        }
    }
    Err(first_error.unwrap_or_else(|| ConnectError::Timeout(first.into())))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use krakend_connect::ForwardProxy;

    use super::*;

    /// Each address says what dialling it does. Every silent attempt holds a reference to the field until it is given up.
    #[derive(Default)]
    struct ScriptedDialer(Arc<()>);

    impl ManagerDialer for ScriptedDialer {
        async fn dial(&self, address: &str) -> io::Result<DialedStream> {
            match address {
                "silent" => {
                    let _running = self.0.clone();
                    std::future::pending().await
                }
                "refused" => Err(io::ErrorKind::ConnectionRefused.into()),
                _ => Ok(DialedStream {
                    stream: Box::pin(tokio::io::empty()),
                    local_ip: Ipv4Addr::LOCALHOST.into(),
                    peer: format!("{address} beside {}", Arc::strong_count(&self.0) - 1),
                }),
            }
        }
    }

    async fn race(first: &str, other: &str) -> String {
        match dial_first(&ScriptedDialer::default(), first, &[other.into()]).await {
            Ok(dialed) => dialed.stream.peer,
            Err(error) => error.to_string(),
        }
    }

    #[tokio::test]
    async fn the_next_address_does_not_wait_for_one_that_leads_nowhere() {
        assert_eq!(race("a", "b").await, "a beside 0");
        assert_eq!(race("refused", "b").await, "b beside 0");
        assert_eq!(race("silent", "b").await, "b beside 1");
    }

    #[tokio::test]
    async fn the_error_is_that_of_the_preferred_address() {
        let error = race("silent", "refused").await;
        assert!(error.contains("at silent did not answer"), "{error}");
    }

    #[tokio::test]
    async fn a_silent_proxy_is_named_instead_of_the_manager() {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = listener.local_addr().expect("its address");
        let proxy = ForwardProxy::parse(&format!("http://user:secret@{address}")).expect("a URL");
        let dialer = NodeDialer::Proxy(TunnelClient::new(proxy));
        let error = dial(&dialer, "manager:7000").await.err().expect("an error");
        let expected = format!("the proxy {address} opens no tunnel to manager:7000");
        assert!(error.to_string().starts_with(&expected), "{error}");
    }
}
