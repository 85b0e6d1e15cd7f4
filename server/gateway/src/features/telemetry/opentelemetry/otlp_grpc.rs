//! Connects to a collector that speaks OTLP over gRPC.

use std::time::Duration;

use http::Uri;
use http::uri::Scheme;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::options::CollectorTarget;
use crate::upstream::client::BackendConnector;

/// Opens the channel at its first use. With TLS, connections are opened like those to backends, so
/// the same proxies and rules for certificates apply.
pub fn channel(
    target: &CollectorTarget,
    timeout: Duration,
) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(target.url.clone())?;
    let uri: Uri = endpoint.uri().clone();
    if uri.scheme() != Some(&Scheme::HTTPS) {
        return Ok(endpoint.timeout(timeout).connect_lazy());
    }
    // For an `https` endpoint tonic would add its own TLS, so only the origin has that scheme.
    let endpoint = Endpoint::from_static("http://collector").origin(uri.clone());
    let connector = BackendConnector::for_http2(&target.transport);
    let connect = service_fn(move |_| {
        let connector = connector.clone();
        let uri = uri.clone();
        async move { connector.connect(&uri, None).await }
    });
    Ok(endpoint
        .timeout(timeout)
        .connect_with_connector_lazy(connect))
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
    use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
    use tonic::Code;
    use tonic::service::Routes;
    use tonic::transport::server::TcpIncoming;
    use tonic::transport::{Certificate, Identity, Server, ServerTlsConfig};

    use super::super::environment::{OtelEnvironment, Signal};
    use super::super::options::CollectorOptions;
    use super::*;

    #[tokio::test]
    async fn a_collector_is_reached_only_with_the_certificates_that_the_variables_name() {
        let dir = tempfile::tempdir().unwrap();
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let certificate = own.cert.pem();
        let key = own.signing_key.serialize_pem();
        std::fs::write(dir.path().join("cert"), &certificate).unwrap();
        std::fs::write(dir.path().join("key"), &key).unwrap();
        let tls = ServerTlsConfig::new()
            .identity(Identity::from_pem(&certificate, key))
            .client_ca_root(Certificate::from_pem(certificate));
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let endpoint = format!(
            "OTEL_EXPORTER_OTLP_ENDPOINT={}",
            incoming.local_addr().unwrap()
        );
        let mut server = Server::builder().tls_config(tls).unwrap();
        tokio::spawn(
            server
                .add_routes(Routes::default())
                .serve_with_incoming(incoming),
        );

        let dir = dir.path().display();
        let authority = format!("OTEL_EXPORTER_OTLP_CERTIFICATE={dir}/cert");
        let identity = format!(
            "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE={dir}/cert OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY={dir}/key"
        );
        for (variables, is_reached) in [
            (format!("{authority} {identity}"), true),
            (authority, false),
            (identity, false),
        ] {
            let environment = OtelEnvironment::from_assignments(&format!("{endpoint} {variables}"));
            let target = CollectorOptions::default().target(Signal::Traces, &environment);
            let channel = channel(&target, Duration::from_secs(30)).unwrap();
            let request = ExportTraceServiceRequest::default();
            let result = TraceServiceClient::new(channel).export(request).await;
            // The server has no services, so this code shows that it has read the request.
            let status = result.unwrap_err();
            assert_eq!(
                status.code() == Code::Unimplemented,
                is_reached,
                "{status:?}"
            );
        }
    }
}
