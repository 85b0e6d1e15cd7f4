//! Tests requests through forward proxies. These are unit tests, because a test cannot set the process's proxy variables.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::*;

/// Starts a fake proxy that responds to everything with 200, and reports the request heads that it receives.
async fn start_proxy() -> (SocketAddr, mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let (sender, requests) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                match stream.read_u8().await {
                    Ok(byte) => head.push(byte),
                    Err(_) => break,
                }
            }
            let _ = sender.send(String::from_utf8_lossy(&head).into_owned());
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await;
        }
    });
    (address, requests)
}

async fn call(variables: &[(&str, String)], url: &'static str) -> Result<(), BackendCallError> {
    let proxies = ForwardProxies::from_variables(|name| {
        let found = variables.iter().find(|(key, _)| *key == name);
        found.map(|(_, value)| value.clone())
    });
    let transport = TransportConfig::default();
    let state = HttpClientState::new(&transport, tls_file_stamps(&transport), Arc::new(proxies));
    let client = HttpClient {
        state: Arc::new(state),
        interceptor: None,
        resends_body_on_redirect: false,
        follows_redirects: true,
    };
    let url = Uri::from_static(url);
    let response = exchange(
        &client,
        Method::GET,
        url,
        HeaderMap::new(),
        ClientBody::Empty,
    )
    .await;
    response.map(drop)
}

#[tokio::test]
async fn a_proxy_receives_the_target_address_and_the_credentials() {
    let (address, mut requests) = start_proxy().await;
    let variables = [
        ("HTTP_PROXY", format!("http://a:b@{address}")),
        ("HTTPS_PROXY", format!("http://a:b@{address}")),
    ];
    call(&variables, "http://user:secret@backend.test/x?y=1")
        .await
        .expect("an answer");
    let plain = requests.recv().await.expect("a request");
    assert!(
        plain.starts_with("GET http://backend.test/x?y=1 HTTP/1.1\r\n"),
        "{plain}"
    );
    assert!(
        plain.contains("Proxy-Authorization: Basic YTpi\r\n"),
        "{plain}"
    );
    // The call fails, because there is no TLS server behind the fake tunnel.
    call(&variables, "https://backend.test/x")
        .await
        .expect_err("no TLS");
    let secure = requests.recv().await.expect("a request").to_lowercase();
    assert!(
        secure.starts_with("connect backend.test:443 http/1.1\r\n"),
        "{secure}"
    );
    assert!(
        secure.contains("proxy-authorization: basic ytpi\r\n"),
        "{secure}"
    );
}
