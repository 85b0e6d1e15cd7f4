//! Starts the two fleets: three nodes with their managers, and three proxies with their Redis.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::{CLIENT_HEADER, LIMITS, LimitsArguments, OPEN_ENDPOINT, load};
use crate::gateway::{process_spec, wait_for_port};
use crate::group::await_leader;
use crate::managers::{ManagerGroup, write_private};
use crate::nodes::{create_join_token, real_node::RealNodeFactory};
use crate::process::{MemberProcesses, ProcessSpec, free_ports, loopback};
use crate::system_under_test::{GROUP_SIZE, SystemUnderTest, ready};

const GATEWAYS: usize = 3;
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The time that new nodes get to find each other.
const SETTLING_TIME: Duration = Duration::from_secs(5);

/// Three gateways that share their limits. Its processes are killed on drop.
pub struct LimitedFleet {
    pub gateways: Vec<SocketAddr>,
    _processes: MemberProcesses,
    _managers: Option<ManagerGroup>,
}

/// Serves an empty JSON object from this process.
pub async fn start_backend() -> Result<SocketAddr> {
    let listener = TcpListener::bind(loopback(0)).await?;
    let address = listener.local_addr()?;
    let router = axum::Router::new().fallback(async || "{}");
    tokio::spawn(axum::serve(listener, router).into_future());
    Ok(address)
}

fn document(backend: SocketAddr) -> Value {
    let endpoint = |name: &str, extra: Value| json!({"endpoint": format!("/{name}"), "output_encoding": "no-op", "backend": [{"url_pattern": "/"}], "extra_config": extra});
    let limited = LIMITS.iter().map(|it| {
        let limit = json!({"client_max_rate": it.requests, "client_capacity": it.requests, "every": format!("{}s", it.every_s), "strategy": "header", "key": CLIENT_HEADER});
        endpoint(it.endpoint, json!({"qos/ratelimit/router/redis": limit}))
    });
    let endpoints: Vec<_> = limited
        .chain([endpoint(OPEN_ENDPOINT, json!({}))])
        .collect();
    json!({"version": 3, "host": [format!("http://{backend}")], "extra_config": {"router": {"disable_access_log": true}}, "endpoints": endpoints})
}

impl LimitedFleet {
    pub async fn start_nodes(
        arguments: &LimitsArguments,
        dir: &Path,
        backend: SocketAddr,
    ) -> Result<Self> {
        let mut managers = ManagerGroup::new(dir, &arguments.run.manager)?;
        managers.members_mut().start_all()?;
        await_leader(&mut managers).await?;
        managers.create_fleets(GROUP_SIZE).await?;
        ready(&mut managers).await?;
        let newest =
            managers.send_to_leader(Method::GET, "/v1/fleets/default/rollout", Bytes::new());
        let newest: Value = serde_json::from_slice(&newest.await?)?;
        let parent = newest["digest"].as_str().context("no version")?;
        managers
            .publish(parent, document(backend).to_string().into())
            .await?;
        let token = dir.join("join-token");
        write_private(
            &token,
            &create_join_token(&managers, "default", GATEWAYS).await?,
        )?;
        let factory = RealNodeFactory {
            managers: &managers,
            program: &arguments.node,
            dir,
            join_token_file: token,
        };
        let (mut specs, mut gateways) = (Vec::new(), Vec::new());
        for (index, ports) in free_ports(3 * GATEWAYS)?.chunks(3).enumerate() {
            let node = factory.prepare(&format!("node-{}", index + 1), ports)?;
            gateways.push(node.gateway);
            specs.push(node.spec);
        }
        let mut processes = MemberProcesses::new(specs);
        processes.start_all()?;
        let fleet = Self::when_serving(gateways, processes, Some(managers)).await?;
        tokio::time::sleep(SETTLING_TIME).await;
        Ok(fleet)
    }

    pub async fn start_redis(program: &Path, dir: &Path, backend: SocketAddr) -> Result<Self> {
        let ports = free_ports(1 + GATEWAYS)?;
        let (redis, gateways) = (
            loopback(ports[0]),
            Vec::from_iter(ports[1..].iter().map(|it| loopback(*it))),
        );
        let flags = [
            "--bind",
            "127.0.0.1",
            "--port",
            &ports[0].to_string(),
            "--save",
            "",
        ]
        .map(String::from);
        let mut specs = vec![process_spec(
            "redis",
            program,
            flags.into(),
            dir.join("redis.log"),
        )];
        for (index, listen) in gateways.iter().enumerate() {
            let line = format!("redis-proxy --listen {listen} --backend {backend} --redis {redis}");
            specs.push(ProcessSpec {
                name: format!("proxy-{}", index + 1),
                program: std::env::current_exe()?,
                arguments: line.split(' ').map(Into::into).collect(),
                log: dir.join(format!("proxy-{}.log", index + 1)),
            });
        }
        let mut processes = MemberProcesses::new(specs);
        processes.start(0)?;
        wait_for_port(redis).await?;
        (1..=GATEWAYS).try_for_each(|it| processes.start(it))?;
        Self::when_serving(gateways, processes, None).await
    }

    async fn when_serving(
        gateways: Vec<SocketAddr>,
        mut processes: MemberProcesses,
        managers: Option<ManagerGroup>,
    ) -> Result<Self> {
        let waiting = async {
            for gateway in &gateways {
                while !load::is_serving(*gateway).await {
                    processes.expect_running()?;
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
            anyhow::Ok(())
        };
        let waited = tokio::time::timeout(START_TIMEOUT, waiting).await;
        waited.context("the gateways do not serve")??;
        Ok(Self {
            gateways,
            _processes: processes,
            _managers: managers,
        })
    }
}
