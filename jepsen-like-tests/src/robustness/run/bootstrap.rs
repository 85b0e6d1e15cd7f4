//! Prepares the managers and forms their group.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::http::HttpRequest;
use crate::managers::write_secret;
use crate::robustness::FaultRunOptions;
use crate::robustness::fleet::LEASE_MS;
use crate::robustness::host::{BootstrapMode, FakeWallClock, ManagerMachine, NetworkLab};
use crate::robustness::nemesis::{FaultKind, manager_host_count};
use crate::robustness::workload::WorkloadKind;
use crate::wait;

/// Generous, because debug builds are slow to form a group on a busy machine.
pub const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(120);

/// Managers that are configured but not yet started.
pub struct PreparedManagers {
    pub machines: Vec<ManagerMachine>,
    /// The file with the group's secret.
    pub secret: PathBuf,
}

/// Creates the group secret and each manager's directory and settings. Mounts simulated disks if power loss is requested.
pub fn prepare(lab: &NetworkLab, options: &FaultRunOptions) -> Result<PreparedManagers> {
    let dir = &options.dir;
    std::fs::create_dir_all(dir).with_context(|| format!("make {}", dir.display()))?;
    if std::fs::read_dir(dir)?.next().is_some() {
        bail!("{} is not empty: name a new directory", dir.display());
    }
    // Use absolute paths, because processes in a namespace start in a different directory.
    let dir = std::fs::canonicalize(dir)?;
    let secret = dir.join("group-secret");
    write_secret(&secret)?;
    let mut machines = (0..manager_host_count(&options.nemeses, options.managers))
        .map(|host| {
            ManagerMachine::new(
                lab,
                host,
                &dir,
                &options.program,
                options.planted_bug.as_deref(),
            )
        })
        .collect::<Result<Vec<_>>>()?;
    let initial = machines.iter().take(options.managers);
    let peers = initial.map(|machine| machine.manager_address().to_string());
    let mode = BootstrapMode::Form {
        peers: peers.collect(),
        secret: secret.clone(),
    };
    for (host, machine) in machines.iter_mut().enumerate() {
        machine.deployed = host < options.managers;
        if options.nemeses.contains(&FaultKind::Clock) {
            machine.clock = Some(FakeWallClock::new(&machine.dir)?);
        }
        machine.lease_ms = options
            .workloads
            .contains(&WorkloadKind::Lease)
            .then_some(LEASE_MS);
        machine.frequent_snapshots = options.frequent_snapshots();
        machine.configure(&mode)?;
    }
    for machine in &mut machines {
        if options.nemeses.contains(&FaultKind::Power)
            && let Err(error) = machine.mount_disk()
        {
            eprintln!("no power loss in this run: {error:#}");
            break;
        }
    }
    Ok(PreparedManagers { machines, secret })
}

/// Starts the managers and waits until each is ready. Returns them with the admin token.
pub async fn form_group(
    mut machines: Vec<ManagerMachine>,
) -> Result<(Vec<ManagerMachine>, String)> {
    for machine in &mut machines {
        machine.start()?;
    }
    for machine in machines.iter().filter(|machine| machine.deployed) {
        wait_until_ready(machine, BOOTSTRAP_TIMEOUT).await?;
    }
    let file = machines[0].admin_token_path();
    // The control loop writes the token shortly after the group has formed.
    let token = wait::until(
        "the admin's token is written",
        BOOTSTRAP_TIMEOUT,
        async || {
            let read = std::fs::read_to_string(&file);
            let text = read.with_context(|| format!("read {}", file.display()))?;
            Ok(wait::PollResult::Ready(text))
        },
    )
    .await?;
    Ok((machines, token.trim().to_owned()))
}

async fn wait_until_ready(machine: &ManagerMachine, timeout: Duration) -> Result<()> {
    let description = format!("{} is ready", machine.name);
    let server = machine.http;
    wait::until(&description, timeout, async || {
        let response = HttpRequest::get("/readyz")
            .send(server, Duration::from_secs(2))
            .await?;
        Ok(wait::PollResult::ready_if(
            response.status.is_success(),
            response.excerpt(),
        ))
    })
    .await
    .with_context(|| format!("see {}", machine.log_path().display()))
}
