//! Bundled certificates age with their version, so a rollback can bring back an expired one.

use krakend_alerting::version_before;
use krakend_domain::{ClusterState, FleetName, Millis};
use krakend_publishing::certificates::read_validity;

/// Like [`version_before`], but `None` if that version has an overdue certificate that the serving one has replaced.
pub fn safe_version_before(
    state: &ClusterState,
    fleet: &FleetName,
    number: u64,
    now: Millis,
) -> Option<u64> {
    let target = version_before(state, fleet, number)?;
    let files_of = |number| state.files_of(fleet, number).unwrap_or_default();
    let serving = files_of(state.serving_version(fleet));
    let restored = files_of(target)
        .iter()
        .filter(|it| serving.binary_search(it).is_err());
    let mut certificates = restored.filter_map(|it| read_validity(state, fleet, it));
    certificates
        .all(|it| now < it.overdue_from_ms())
        .then_some(target)
}

#[cfg(test)]
mod tests {
    use krakend_bundle::FileRef;
    use krakend_domain::{Command, Digest, GatewayKind, VersionPublication};
    use krakend_gateway::ConfigReport;
    use krakend_publishing::certificates::warn_of_invalid_certificates;
    use serde_json::json;

    use super::*;
    use crate::document::{compress, file_digests};
    use crate::test_support::TestGroup;

    /// Publishes a version that bundles a certificate, and returns its document.
    fn publish(group: &mut TestGroup, number: u8, expiry_year: i32) -> Vec<u8> {
        let fleet = FleetName::default_fleet();
        let mut params = rcgen::CertificateParams::default();
        params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
        let key = rcgen::KeyPair::generate().expect("a key");
        let pem = params.self_signed(&key).expect("a certificate").pem();
        let file = FileRef::from_content(pem.as_bytes());
        group.apply(Command::StoreFile {
            fleet: fleet.clone(),
            sha256: file.sha256.parse().expect("a digest"),
            body: compress(pem.as_bytes()).expect("compressed").into(),
            upload: None,
        });
        let document =
            json!({"tls": {"public_key": "cert.pem"}, "@bundle": {"files": {"cert.pem": file}}});
        let document = document.to_string().into_bytes();
        group.apply(Command::PublishWith {
            publication: VersionPublication {
                parent: group.state.newest_version(&fleet).map(|it| it.digest),
                digest: Digest([number; 32]),
                fleet,
                body: "{}".into(),
                size_bytes: 2,
                author: "admin".into(),
                message: String::new(),
            },
            upload: None,
            options: Box::default(),
            files: file_digests(&document).expect("a manifest"),
        });
        group.acknowledge(number, None);
        document
    }

    #[test]
    fn a_version_with_an_expired_certificate_gets_a_warning_and_is_no_remedy() {
        for (expiry_year, warnings, remedy) in [(2020, 1, None), (2120, 0, Some(1))] {
            let (mut group, fleet) = (
                TestGroup::bootstrapped(GatewayKind::Embedded),
                FleetName::default_fleet(),
            );
            let document = publish(&mut group, 1, expiry_year);
            publish(&mut group, 2, 2121);
            assert_eq!(
                safe_version_before(&group.state, &fleet, 2, group.now),
                remedy
            );
            let mut report = ConfigReport::default();
            warn_of_invalid_certificates(&mut report, &group.state, &fleet, &document, group.now);
            assert_eq!(report.warnings().count(), warnings, "{report}");
        }
    }
}
