//! The clients and the backend of the soak. Each message is sent and read in one of a few bad ways.

use std::io;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

/// A peer that stalls outlasts the gateway's timeouts, so that the gateway has to give up.
const STALL: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(300);
/// WebSocket handshake headers with the example key from RFC 6455.
const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
const SWITCHING: &str = "HTTP/1.1 101 -\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n";

static LARGE_BODY: LazyLock<String> =
    LazyLock::new(|| format!("{{\"a\":\"{}\"}}", "x".repeat(4 << 20)));

#[derive(Clone, Copy, Debug)]
enum PeerBehaviour {
    Prompt,
    Slow,
    /// Stops halfway, and keeps the connection.
    Stalling,
    /// Stops halfway, and resets the connection.
    Vanishing,
}

const BEHAVIOURS: [PeerBehaviour; 4] = [
    PeerBehaviour::Prompt,
    PeerBehaviour::Slow,
    PeerBehaviour::Stalling,
    PeerBehaviour::Vanishing,
];

async fn send(stream: &mut TcpStream, bytes: &[u8], behaviour: PeerBehaviour) -> io::Result<()> {
    match behaviour {
        PeerBehaviour::Prompt => return stream.write_all(bytes).await,
        PeerBehaviour::Slow => {
            for piece in bytes.chunks(bytes.len().div_ceil(10).max(1)) {
                stream.write_all(piece).await?;
                sleep(PAUSE).await;
            }
            return Ok(());
        }
        PeerBehaviour::Stalling | PeerBehaviour::Vanishing => {
            stream.write_all(&bytes[..bytes.len() / 2]).await?
        }
    }
    stop(stream, behaviour).await
}

async fn stop(stream: &TcpStream, behaviour: PeerBehaviour) -> io::Result<()> {
    if matches!(behaviour, PeerBehaviour::Stalling) {
        sleep(STALL).await;
    } else {
        stream.set_zero_linger()?;
    }
    Err(io::ErrorKind::ConnectionAborted.into())
}

/// Reads until nothing comes for a while.
async fn receive(stream: &mut TcpStream, behaviour: PeerBehaviour) -> io::Result<()> {
    let mut buffer = vec![0; 64 * 1024];
    while timeout(STALL / 3, stream.read(&mut buffer)).await?? > 0 {
        match behaviour {
            PeerBehaviour::Prompt => {}
            PeerBehaviour::Slow => sleep(PAUSE).await,
            PeerBehaviour::Stalling | PeerBehaviour::Vanishing => stop(stream, behaviour).await?,
        }
    }
    Ok(())
}

pub async fn run_client(gateway: SocketAddr, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    loop {
        sleep(PAUSE * rng.random_range(1..10)).await;
        let _ = timeout(2 * STALL, request(gateway, &mut rng)).await;
    }
}

async fn request(gateway: SocketAddr, rng: &mut StdRng) -> io::Result<()> {
    let [sending, receiving] =
        [(); 2].map(|()| *BEHAVIOURS.choose(rng).unwrap_or(&PeerBehaviour::Prompt));
    // The backend reads its behaviour and the size of its body from the path.
    let path = format!(
        "{}{}",
        rng.random_range(0..BEHAVIOURS.len()),
        ["-small", "-large"][rng.random_range(0..2)]
    );
    let upload = format!("Content-Length: {}\r\n", LARGE_BODY.len());
    let (route, headers, body) = match rng.random_range(0..8) {
        0 => ("POST /streamed", upload.as_str(), LARGE_BODY.as_str()),
        1 => ("POST /buffered", upload.as_str(), LARGE_BODY.as_str()),
        2 => ("GET /socket", UPGRADE, ""),
        3 => ("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "", ""),
        4 => ("GET /raw", "Accept-Encoding: gzip\r\n", ""),
        5 => ("GET /raw", "", ""),
        _ => ("GET /json", "", ""),
    };
    let head = format!("{route}/{path} HTTP/1.1\r\nHost: soak\r\n{headers}\r\n");
    let mut stream = TcpStream::connect(gateway).await?;
    let is_head_prompt = !body.is_empty() || rng.random_bool(0.6);
    send(
        &mut stream,
        head.as_bytes(),
        if is_head_prompt {
            PeerBehaviour::Prompt
        } else {
            sending
        },
    )
    .await?;
    if !body.is_empty() {
        send(&mut stream, body.as_bytes(), sending).await?;
    }
    receive(&mut stream, receiving).await
}

pub async fn run_backend(listener: TcpListener) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(timeout(STALL, respond(stream)));
    }
}

/// Responds to one request, without waiting for its body.
async fn respond(mut stream: TcpStream) -> io::Result<()> {
    let mut buffer = vec![0; 4_096];
    let length = stream.read(&mut buffer).await?;
    let head = String::from_utf8_lossy(&buffer[..length]);
    let digit = head
        .split_once('/')
        .and_then(|it| it.1.chars().next()?.to_digit(10));
    let behaviour = BEHAVIOURS[digit.unwrap_or(0) as usize % BEHAVIOURS.len()];
    let body = if head.contains("-large") {
        LARGE_BODY.as_str()
    } else {
        r#"{"a":1}"#
    };
    let response = if head.contains("websocket") {
        // One binary frame with the body.
        [
            SWITCHING.as_bytes(),
            b"\r\n\x82\x7f",
            &(body.len() as u64).to_be_bytes(),
        ]
        .concat()
    } else {
        format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n", body.len()).into_bytes()
    };
    stream.write_all(&response).await?;
    send(&mut stream, body.as_bytes(), behaviour).await?;
    tokio::io::copy(&mut stream, &mut sink()).await.map(drop)
}
