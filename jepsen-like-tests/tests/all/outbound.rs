//! Tests that the manager and the command line honour the proxy variables and `SSL_CERT_FILE`.

use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Result, ensure};
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::json;

use crate::destinations::WebhookReceiver;
use crate::group::{ManagerGroup, TIMEOUT};
use crate::operator::command;

/// The receiver stands in for the proxy. No resolver knows a name in `.invalid`, so only the proxy can get a request for one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_to_the_outside_go_through_the_proxy() -> Result<()> {
    let proxy = WebhookReceiver::start().await?;
    let proxy_url = proxy
        .url()
        .replace("//", "//me:password@")
        .replace(WebhookReceiver::SECRET_PATH, "");
    let group = ManagerGroup::start_wrapped(1, |dir, binary| {
        let wrapper = dir.join("with-proxy");
        std::fs::write(
            &wrapper,
            format!(
                "#!/bin/sh\nHTTP_PROXY={proxy_url} exec {} \"$@\"\n",
                binary.display()
            ),
        )?;
        std::fs::set_permissions(&wrapper, std::fs::Permissions::from_mode(0o755))?;
        Ok(wrapper)
    })
    .await?;
    group.wait_for_newest_level().await?;
    group
        .put(
            "/v1/notifications/team",
            &json!({"format": "slack", "url": "http://hooks.invalid/a"}),
        )
        .await?;
    let tested = group
        .post(0, "/v1/notifications/team/test", &json!({}))
        .await?;
    ensure!(tested["delivered"] == true, "{tested}");
    let mut status = tokio::process::Command::from(command(
        &group,
        &[
            "whoami",
            "--server",
            "http://manager.invalid",
            "--allow-http",
        ],
    )?);
    status.env("HTTP_PROXY", &proxy_url).output().await?;

    let requests = proxy.requests();
    for host in ["hooks.invalid", "manager.invalid"] {
        let mut to_host = requests
            .iter()
            .filter(|request| request.headers["host"] == host);
        ensure!(
            to_host.any(|request| request.headers.contains_key("proxy-authorization")),
            "{host}: {requests:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_trusts_the_authorities_in_ssl_cert_file() -> Result<()> {
    let group = ManagerGroup::start_https(1).await?;
    let whoami = |variable: &str| {
        let mut command = command(&group, &["whoami"])?;
        anyhow::Ok(
            command
                .env_remove("KRAKEND_CM_CA_FILE")
                .env("KRAKEND_CM_TOKEN", "one that pins no CA")
                .env(variable, group.ca_file())
                .output()?,
        )
    };
    until("the manager is trusted", TIMEOUT, || async {
        let output = whoami("SSL_CERT_FILE")?;
        Ok(PollResult::ready_if(
            String::from_utf8_lossy(&output.stderr).contains("sign in again"),
            format!("{output:?}"),
        ))
    })
    .await?;
    ensure!(
        String::from_utf8(whoami("UNRELATED")?.stderr)?.contains("--ca-file names the authority")
    );
    Ok(())
}
