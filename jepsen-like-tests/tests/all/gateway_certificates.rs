//! The incidents about a certificate on the gateways' public port.

use anyhow::{Result, ensure};
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};

use crate::group::TIMEOUT;
use crate::test_fleet::TestFleet;

const CERTIFICATE_KIND: &str = "gateway-certificate-expiring";

async fn wait_for_incident(
    fleet: &TestFleet,
    kind: &str,
    matches: impl Fn(&Value) -> bool,
) -> Result<()> {
    until("the incident is as expected", TIMEOUT, || async {
        let incidents = fleet.get("/v1/incidents").await?["incidents"].take();
        let mut all = incidents.as_array().into_iter().flatten();
        let found = all.find(|it| it["kind"] == kind);
        Ok(PollResult::ready_if(
            found.is_some_and(&matches),
            &incidents,
        ))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_is_critical_until_its_file_is_renewed() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (certificate_file, key_file) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    let key = rcgen::KeyPair::generate()?;
    std::fs::write(&key_file, key.serialize_pem())?;
    let issue = |expiry_year| {
        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()])?;
        params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
        let pem = params.self_signed(&key)?.pem();
        anyhow::Ok(std::fs::write(&certificate_file, pem)?)
    };
    issue(2020)?;
    let fleet = TestFleet::start(1).await?;
    let mut document = fleet.document("tls");
    document["tls"] = json!({"public_key": certificate_file, "private_key": key_file});
    fleet.publish(&document, "--wait --yes", 0).await?;
    let title = "A TLS certificate of fleet default has expired or is not yet valid";
    wait_for_incident(&fleet, CERTIFICATE_KIND, |it| {
        it["severity"] == "critical" && it["title"] == title
    })
    .await?;
    issue(2120)?;
    wait_for_incident(&fleet, CERTIFICATE_KIND, |it| it["status"] == "recovering").await?;
    // A relative path bundles the certificate, and the diff that precedes a rollback then warns of it.
    issue(2020)?;
    document["tls"]["public_key"] = "cert.pem".into();
    std::fs::write(dir.path().join("krakend.json"), document.to_string())?;
    fleet
        .run(&format!("config publish {} --yes", dir.path().display()), 0)
        .await?;
    let diff = fleet.get("/v1/fleets/default/diff").await?;
    let warnings = diff["certificate_warnings"].to_string();
    ensure!(
        warnings.contains("cert.pem expired at 2020-01-01"),
        "{diff}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_without_its_certificate_serves_once_the_file_is_back() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (certificate_file, key_file) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    std::fs::write(&key_file, issued.signing_key.serialize_pem())?;
    std::fs::write(&certificate_file, issued.cert.pem())?;
    let mut fleet =
        TestFleet::start_with_each_settings(1, |_| "gateway: embedded".to_owned()).await?;
    let mut document = fleet.document("tls");
    document["tls"] = json!({"public_key": certificate_file, "private_key": key_file});
    fleet.publish(&document, "--wait --yes", 0).await?;
    std::fs::remove_file(&certificate_file)?;
    fleet.pool.restart_with_env(0, &[]).await?;
    wait_for_incident(&fleet, "node-not-serving", |it| it["id"].is_u64()).await?;
    std::fs::write(&certificate_file, issued.cert.pem())?;
    wait_for_incident(&fleet, "node-not-serving", |it| {
        it["status"] == "recovering"
    })
    .await
}
