//! Verifies the unit files with systemd, and tests a real node's notifications (`sd_notify(3)`).

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use jepsen_like_tests::options::sibling_bin_dir;
use jepsen_like_tests::ports::{loopback, reserve_many};
use jepsen_like_tests::process::ChildProcess;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The node must send two watchdog notifications within this time.
const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads notifications until `expected` arrives.
fn wait_for_notification(socket: &UnixDatagram, expected: &str) -> Result<()> {
    let (started, mut buffer) = (Instant::now(), [0; 1_024]);
    while started.elapsed() < TIMEOUT {
        let length = socket.recv(&mut buffer)?;
        if &buffer[..length] == expected.as_bytes() {
            return Ok(());
        }
    }
    anyhow::bail!("{expected} was not said")
}

#[tokio::test]
async fn a_node_sends_ready_watchdog_and_stopping_notifications() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let ports = reserve_many(4)?;
    let [dead_seed, public, gossip, api] = [0, 1, 2, 3].map(|index| loopback(ports[index]));
    let settings = dir.path().join("service.yml");
    let text = format!(
        "seed: {dead_seed}\ndata_dir: {}\nlisten: {public}\ngossip_listen: {gossip}\napi_listen: {api}\ngateway: embedded\nshutdown_delay_s: 0\n",
        dir.path().join("data").display()
    );
    std::fs::write(&settings, text)?;
    let usec = WATCHDOG_TIMEOUT.as_micros().to_string();
    let environment = [
        ("NOTIFY_SOCKET", path.to_str().unwrap_or_default()),
        ("WATCHDOG_USEC", &usec),
    ];
    let binary = sibling_bin_dir()?.join("krakend-node");
    let arguments = ["--settings", settings.to_str().unwrap_or_default()];
    let log = dir.path().join("log");
    let mut node = ChildProcess::start_with_env("node", &binary, &arguments, &environment, &log)?;

    wait_for_notification(&socket, "READY=1")?;
    wait_for_notification(&socket, "WATCHDOG=1")?;
    let started = Instant::now();
    for _ in 0..4 {
        wait_for_notification(&socket, "WATCHDOG=1")?;
    }
    ensure!(
        started.elapsed() < WATCHDOG_TIMEOUT * 4,
        "{:?}",
        started.elapsed()
    );
    node.terminate()?;
    wait_for_notification(&socket, "STOPPING=1")?;
    ensure!(node.wait(TIMEOUT).await?.success());
    Ok(())
}

/// Skipped if `systemd-analyze` is not installed.
#[test]
fn systemd_knows_every_line_of_the_units() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let units = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/systemd");
    let mut verify = Command::new("systemd-analyze");
    verify.arg("verify");
    for name in ["krakend-cluster-manager", "krakend-node"] {
        let file = format!("{name}.service");
        let text = std::fs::read_to_string(units.join(&file))?;
        // `systemd-analyze` also checks that the unit's binary exists.
        let installed = format!("/usr/bin/{name}");
        ensure!(text.contains(&installed), "{text}");
        let binary = sibling_bin_dir()?.join(name).display().to_string();
        let copy = dir.path().join(&file);
        std::fs::write(&copy, text.replace(&installed, &binary))?;
        verify.arg(copy);
    }
    let Ok(verified) = verify.output() else {
        eprintln!("skipped: there is no systemd-analyze");
        return Ok(());
    };
    // systemd does not fail on an unknown line, but prints a warning with the file's name.
    let stderr = String::from_utf8_lossy(&verified.stderr);
    let mentions_our_units = stderr.contains(&dir.path().display().to_string());
    ensure!(verified.status.success() && !mentions_our_units, "{stderr}");
    Ok(())
}
