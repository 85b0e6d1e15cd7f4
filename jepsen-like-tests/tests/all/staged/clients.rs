//! Clients of every node that go on until they are dropped.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::wait::{Seen, until};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::NODES;
use crate::group::LIMIT;
use crate::pool::Pool;

/// How one client behaves.
#[derive(Clone, Copy, Debug)]
pub enum Habit {
    /// Asks for this path on one connection, with a pause of so many milliseconds. `{id}` is another number each time.
    KeepAlive(&'static str, u64),
    NewConnection,
    /// Its body takes a tenth of a second.
    SlowBody,
}

#[derive(Default)]
struct Counted {
    answers: AtomicU64,
    /// Whatever was not a whole answer of 200.
    failures: Mutex<Vec<String>>,
}

pub struct Clients {
    counted: Arc<Counted>,
    _tasks: JoinSet<()>,
}

impl Clients {
    pub fn start(pool: &Pool, habits: &[Habit]) -> Self {
        let (counted, mut tasks) = (Arc::<Counted>::default(), JoinSet::new());
        for node in (0..NODES).map(|at| pool.public(at)) {
            for habit in habits {
                tasks.spawn(ask(node, *habit, counted.clone()));
            }
        }
        Self {
            counted,
            _tasks: tasks,
        }
    }

    pub fn failures(&self) -> Vec<String> {
        self.counted.failures.lock().expect("no panic").clone()
    }

    /// Waits for so many more answers. How many there are in all.
    pub async fn get(&self, more: u64) -> Result<u64> {
        let answers = || self.counted.answers.load(Ordering::Relaxed);
        let wanted = answers() + more;
        let limit = LIMIT + Duration::from_millis(10 * more);
        until("the clients get answers", limit, || async {
            Ok(match answers() {
                answers if answers >= wanted => Seen::Yes(answers),
                answers => Seen::No(format!("{answers} of {wanted}")),
            })
        })
        .await
    }
}

async fn ask(node: SocketAddr, habit: Habit, counted: Arc<Counted>) {
    let mut connection = None;
    for id in 1.. {
        let answer = tokio::time::timeout(LIMIT, exchange(node, habit, id, &mut connection)).await;
        match answer.context("no answer").and_then(|it| it) {
            Ok(()) => drop(counted.answers.fetch_add(1, Ordering::Relaxed)),
            Err(error) => {
                let mut failures = counted.failures.lock().expect("no panic");
                failures.truncate(9);
                failures.push(format!("{habit:?} at {node}: {error:#}"));
            }
        }
        let pause_ms = match habit {
            Habit::KeepAlive(_, pause_ms) => pause_ms,
            Habit::NewConnection | Habit::SlowBody => 10,
        };
        if pause_ms > 0 {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
    }
}

/// Nothing is sent twice: a connection that ends without `Connection: close` costs a request.
async fn exchange(
    node: SocketAddr,
    habit: Habit,
    id: u64,
    kept: &mut Option<BufReader<TcpStream>>,
) -> Result<()> {
    let mut stream = match kept.take() {
        Some(stream) => stream,
        None => BufReader::new(TcpStream::connect(node).await?),
    };
    let head = match habit {
        Habit::KeepAlive(path, _) => {
            format!("GET {} HTTP/1.1", path.replace("{id}", &id.to_string()))
        }
        Habit::NewConnection => format!("GET /users/{id} HTTP/1.1\r\nConnection: close"),
        Habit::SlowBody => "POST /upload HTTP/1.1\r\nContent-Length: 20".into(),
    };
    stream
        .write_all(format!("{head}\r\nHost: shop\r\n\r\n").as_bytes())
        .await?;
    if matches!(habit, Habit::SlowBody) {
        for _ in 0..5 {
            tokio::time::sleep(Duration::from_millis(20)).await;
            stream.write_all(b"data").await?;
        }
    }
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(
            stream.read_line(&mut head).await? > 0,
            "the connection ended"
        );
    }
    let head = head.to_ascii_lowercase();
    let length = head
        .lines()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = vec![0; length.context("an answer without a length")?.parse()?];
    stream.read_exact(&mut body).await?;
    if !head.contains("connection: close") && !matches!(habit, Habit::NewConnection) {
        *kept = Some(stream);
    }
    ensure!(
        head.starts_with("http/1.1 200"),
        "{}",
        head.lines().next().unwrap_or_default()
    );
    Ok(())
}
