//! A minimal proxy as a baseline, built from the same crates as the embedded gateway. It has no routing, statistics or limits,
//! and does not parse responses as JSON. Each connection has its own task, as in hyper's own client.

use std::convert::Infallible;
use std::net::SocketAddr;

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use clap::Args;
use futures::future::join_all;
use hmac::{Hmac, KeyInit as _, Mac as _};
use http_body_util::{BodyExt, Either, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpListener;

type UpstreamClient = Client<HttpConnector, Either<Incoming, Full<Bytes>>>;
type ProxyResponse = Response<Either<Incoming, Full<Bytes>>>;

/// Of `bare-proxy`.
#[derive(Clone, Debug, Args)]
pub struct BareProxyArguments {
    #[arg(long)]
    pub listen: SocketAddr,
    #[arg(long)]
    pub backend: SocketAddr,
}

fn client() -> UpstreamClient {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    Client::builder(TokioExecutor::new()).build(connector)
}

/// Serves until the process is killed.
///
/// # Errors
/// The port is in use.
pub async fn serve(arguments: &BareProxyArguments) -> Result<()> {
    let listener = TcpListener::bind(arguments.listen).await?;
    let (client, backend) = (client(), arguments.backend);
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let client = client.clone();
        let service = service_fn(move |request| {
            let client = client.clone();
            async move {
                let response = forward(&client, backend, request).await;
                Ok::<_, Infallible>(response.unwrap_or_else(|error| {
                    let text = Full::from(format!("{error:#}"));
                    let mut response = Response::new(Either::Right(text));
                    *response.status_mut() = hyper::StatusCode::BAD_GATEWAY;
                    response
                }))
            }
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn forward(
    client: &UpstreamClient,
    backend: SocketAddr,
    request: Request<Incoming>,
) -> Result<ProxyResponse> {
    let path = request.uri().path().to_owned();
    let uri = |path: &str| -> Result<Uri> { Ok(format!("http://{backend}{path}").parse()?) };
    match path.as_str() {
        "/merge" => {
            let parts = ["/a", "/b", "/c"].map(|path| async move {
                let request = Request::get(uri(path)?).body(Either::Right(Full::default()))?;
                let response = client.request(request).await?;
                anyhow::Ok((path, response.into_body().collect().await?.to_bytes()))
            });
            let mut text = Vec::with_capacity(4_096);
            for part in join_all(parts).await {
                let (path, part) = part?;
                text.push(if text.is_empty() { b'{' } else { b',' });
                text.extend_from_slice(format!("\"{}\":", &path[1..]).as_bytes());
                text.extend_from_slice(&part);
            }
            text.push(b'}');
            Ok(Response::new(Either::Right(Full::from(text))))
        }
        "/json" => {
            let request = Request::get(uri("/")?).body(Either::Right(Full::default()))?;
            let response = client.request(request).await?;
            let text = response.into_body().collect().await?.to_bytes();
            Ok(Response::new(Either::Right(Full::from(text))))
        }
        _ => {
            let (mut parts, body) = request.into_parts();
            parts.uri = uri("/")?;
            let request = Request::from_parts(parts, Either::Left(body));
            Ok(client.request(request).await?.map(Either::Left))
        }
    }
}

/// Returns a JWT signed with HS256 using the base64url-encoded `key`.
pub fn sign_token(key: &str) -> Result<String> {
    let encoded = |text: &str| URL_SAFE_NO_PAD.encode(text);
    let head = encoded(r#"{"alg":"HS256","kid":"bench","typ":"JWT"}"#);
    let claims = encoded(r#"{"sub":"bench","exp":4102444800}"#);
    let mut mac = Hmac::<sha2::Sha256>::new_from_slice(&URL_SAFE_NO_PAD.decode(key)?)?;
    mac.update(format!("{head}.{claims}").as_bytes());
    let signature = URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes());
    Ok(format!("{head}.{claims}.{signature}"))
}
