//! The incident for a certificate on the gateways' public port.

use anyhow::Result;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};

use crate::group::TIMEOUT;
use crate::test_fleet::TestFleet;

async fn wait_for_incident(fleet: &TestFleet, matches: impl Fn(&Value) -> bool) -> Result<()> {
    until("the certificate's incident is right", TIMEOUT, || async {
        let incidents = fleet.get("/v1/incidents").await?["incidents"].take();
        let mut all = incidents.as_array().into_iter().flatten();
        let found = all.find(|it| it["kind"] == "gateway-certificate-expiring");
        Ok(if found.is_some_and(&matches) {
            PollResult::Ready(())
        } else {
            PollResult::Pending(incidents.to_string())
        })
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
    wait_for_incident(&fleet, |it| {
        it["severity"] == "critical" && it["title"] == title
    })
    .await?;
    issue(2120)?;
    wait_for_incident(&fleet, |it| it["status"] == "recovering").await
}
