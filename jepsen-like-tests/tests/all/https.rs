//! Tests HTTPS on the port of the dashboard and API, using the real CLI as the client.

use std::{io::Write, process::Stdio, time::Duration};

use anyhow::{Result, ensure};
use jepsen_like_tests::{
    managers::{ManagerProcess, PORTS_PER_MANAGER, write_secret},
    options::sibling_bin_dir,
    ports,
    wait::{PollResult, until},
};
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(60);

async fn cli_status(server: &str, ca: &std::path::Path, token: &std::path::Path) -> Result<String> {
    let binary = sibling_bin_dir()?.join("krakend-cluster-manager");
    let mut command = Command::new(binary);
    command.arg("--server").arg(server).arg("--ca-file").arg(ca);
    command.arg("--token-file").arg(token).arg("status");
    command.stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, command.output()).await??;
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    ensure!(output.status.success(), "{text}");
    Ok(text)
}

/// Starts a single manager directly, because `ManagerGroup` sends its requests over plain HTTP.
async fn start_https_manager(settings: &str) -> Result<(tempfile::TempDir, ManagerProcess)> {
    let dir = tempfile::tempdir()?;
    let secret = dir.path().join("group-secret");
    write_secret(&secret)?;
    let binary = sibling_bin_dir()?.join("krakend-cluster-manager");
    let ports = ports::reserve_many(PORTS_PER_MANAGER)?;
    let mut manager = ManagerProcess::new(1, dir.path(), &binary, [ports[0], ports[1], ports[2]])?;
    manager.configure(&[manager.peer_address], &secret, 5)?;
    let mut file = std::fs::OpenOptions::new()
        .append(true)
        .open(manager.settings_path())?;
    file.write_all(
        settings
            .replace("DIR", &dir.path().display().to_string())
            .as_bytes(),
    )?;
    manager.start()?;
    let token = manager.admin_token_path();
    until("the admin token", TIMEOUT, || async {
        Ok(PollResult::ready_if(token.exists(), "it is not there yet"))
    })
    .await?;
    Ok((dir, manager))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn https_works_with_a_generated_certificate_and_with_a_replaceable_custom_one() -> Result<()>
{
    let (dir, manager) = start_https_manager("").await?;
    let (ca, token) = (
        manager.data_dir().join("https-ca.pem"),
        manager.admin_token_path(),
    );
    for host in ["127.0.0.1", "localhost"] {
        let server = format!("https://{host}:{}", manager.http.port());
        until("an answer over TLS", TIMEOUT, || async {
            Ok(match cli_status(&server, &ca, &token).await {
                Ok(text) => PollResult::Ready(text),
                Err(error) => PollResult::Pending(error.to_string()),
            })
        })
        .await?;
    }
    // The token's own CA is trusted whatever the file says. Another group's token and CA verify nothing.
    let (other, second) = start_https_manager("https: auto\n").await?;
    let other_ca = second.data_dir().join("https-ca.pem");
    let server = format!("https://127.0.0.1:{}", manager.http.port());
    cli_status(&server, &other_ca, &token).await?;
    let rejected = cli_status(&server, &other_ca, &second.admin_token_path())
        .await
        .expect_err("refused");
    ensure!(format!("{rejected:#}").contains("TLS"), "{rejected:#}");

    // Certificates from `openssl` stand in for the operator's own, and are replaced while the manager runs.
    let pair = tls_files(dir.path(), "one").await?;
    let next = tls_files(dir.path(), "two").await?;
    let Some(((cert, key, first_ca), (next_cert, next_key, next_ca))) = pair.zip(next) else {
        eprintln!("skipped: no openssl on the PATH, so the operator's certificate is not tried");
        return Ok(());
    };
    let settings = format!(
        "https_certificate_file: {}\nhttps_key_file: {}\n",
        cert.display(),
        key.display()
    );
    let (third, own) = start_https_manager(&settings).await?;
    let (server, token) = (
        format!("https://127.0.0.1:{}", own.http.port()),
        own.admin_token_path(),
    );
    until("the operator's certificate", TIMEOUT, || async {
        Ok(match cli_status(&server, &first_ca, &token).await {
            Ok(text) => PollResult::Ready(text),
            Err(error) => PollResult::Pending(error.to_string()),
        })
    })
    .await?;
    std::fs::copy(next_key, key)?;
    std::fs::copy(next_cert, cert)?;
    until(
        "the exchanged certificate",
        Duration::from_secs(90),
        || async {
            Ok(match cli_status(&server, &next_ca, &token).await {
                Ok(text) => PollResult::Ready(text),
                Err(error) => PollResult::Pending(error.to_string()),
            })
        },
    )
    .await?;
    drop((dir, other, third));
    Ok(())
}

/// Connects with strict X.509 verification, the default of Python 3.13, and prints the issuer's name.
const STRICT_CLIENT_SCRIPT: &str = r#"
import socket, ssl, sys
context = ssl.create_default_context(cafile=sys.argv[1])
context.verify_flags |= ssl.VERIFY_X509_STRICT
with socket.create_connection(("127.0.0.1", int(sys.argv[2])), timeout=20) as plain:
    with context.wrap_socket(plain, server_hostname="localhost") as secure:
        print(dict(part[0] for part in secure.getpeercert()["issuer"])["commonName"])
"#;

/// Connects with the strict Python client and returns the certificate's issuer, or `None` if Python is not installed.
async fn verify_strictly(ca: &std::path::Path, manager: &ManagerProcess) -> Result<Option<String>> {
    let port = manager.http.port().to_string();
    let mut command = Command::new("python3");
    command.args(["-c", STRICT_CLIENT_SCRIPT]).arg(ca).arg(port);
    let output = match command.stdin(Stdio::null()).output().await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        output => output?,
    };
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(output.status.success(), "{error}");
    Ok(Some(String::from_utf8(output.stdout)?.trim().to_owned()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strict_clients_trust_a_generated_certificate_also_with_two_cas_in_one_file() -> Result<()>
{
    let (dir, one) = start_https_manager("https: auto\n").await?;
    let (_other_dir, other) = start_https_manager("https: auto\n").await?;
    let ca = |manager: &ManagerProcess| manager.data_dir().join("https-ca.pem");
    let both = dir.path().join("both.pem");
    let ca_certificates = [std::fs::read(ca(&one))?, std::fs::read(ca(&other))?].concat();
    std::fs::write(&both, ca_certificates)?;
    let mut issuers = Vec::new();
    for manager in [&one, &other] {
        let verified = verify_strictly(&ca(manager), manager).await?;
        let Some(issuer) = verified else {
            eprintln!("skipped: no python3 on the PATH");
            return Ok(());
        };
        ensure!(verify_strictly(&both, manager).await? == Some(issuer.clone()));
        issuers.push(issuer);
    }
    ensure!(issuers[0] != issuers[1], "{issuers:?}");
    let rejected = verify_strictly(&ca(&one), &other).await;
    ensure!(rejected.is_err(), "another group's authority is believed");
    Ok(())
}

/// Generates a self-signed certificate for 127.0.0.1. Returns the paths of the certificate, key and CA file, or `None` without
/// `openssl`.
async fn tls_files(
    dir: &std::path::Path,
    name: &str,
) -> Result<Option<(std::path::PathBuf, std::path::PathBuf, std::path::PathBuf)>> {
    let path = |extension: &str| dir.join(format!("{name}.{extension}"));
    let (cert, key, ca) = (path("crt"), path("key"), path("ca"));
    let mut command = Command::new("openssl");
    command
        .args([
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-nodes",
        ])
        .args([
            "-days",
            "2",
            "-subj",
            "/CN=test",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
        ])
        .args(["-addext", "basicConstraints=critical,CA:FALSE"])
        .arg("-keyout")
        .arg(&key)
        .arg("-out")
        .arg(&cert)
        .stdin(Stdio::null())
        .stderr(Stdio::null());
    match command.status().await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        status => ensure!(status?.success(), "openssl failed"),
    }
    std::fs::copy(&cert, &ca)?;
    Ok(Some((cert, key, ca)))
}
