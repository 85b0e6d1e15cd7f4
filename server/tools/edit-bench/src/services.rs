//! Runs a suite's services on loopback, and points documents at them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use axum::Router;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{StatusCode, request::Parts};
use serde_json::Value;
use tokio::net::{TcpListener, TcpSocket};
use tokio_util::task::AbortOnDropHandle;

use crate::suite::{ResponseRule, Suite};

const SCHEMES: [&str; 2] = ["http://", "https://"];
/// The keys whose values a gateway connects to.
const ADDRESS_KEYS: [&str; 2] = ["host", "jwk_url"];

pub struct Services {
    ports: BTreeMap<String, u16>,
    _servers: Vec<AbortOnDropHandle<std::io::Result<()>>>,
    /// A bound socket that does not listen refuses connections, and reserves its port.
    refusing: Vec<TcpSocket>,
}

impl Services {
    pub async fn start(suite: &Suite) -> Result<Self> {
        let mut ports = BTreeMap::new();
        let mut servers = Vec::new();
        for (name, rules) in &suite.services {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            ports.insert(name.clone(), listener.local_addr()?.port());
            let rules = Arc::<[ResponseRule]>::from(rules.clone());
            let handler = move |head: Parts, _: Bytes| respond(rules.clone(), head);
            let server = axum::serve(listener, Router::new().fallback(handler));
            servers.push(AbortOnDropHandle::new(tokio::spawn(server.into_future())));
        }
        Ok(Self {
            ports,
            _servers: servers,
            refusing: Vec::new(),
        })
    }

    /// Replaces every host with an address on loopback.
    pub fn localize(&mut self, value: &mut Value) -> Result<()> {
        match value {
            Value::Array(items) => items.iter_mut().try_for_each(|item| self.localize(item)),
            Value::Object(members) => members.iter_mut().try_for_each(|(key, member)| {
                if ADDRESS_KEYS.contains(&key.as_str()) {
                    return self.localize_addresses(member);
                }
                self.localize(member)
            }),
            _ => Ok(()),
        }
    }

    fn localize_addresses(&mut self, value: &mut Value) -> Result<()> {
        if let Value::Array(items) = value {
            return items
                .iter_mut()
                .try_for_each(|item| self.localize_addresses(item));
        }
        let Value::String(url) = value else {
            return Ok(());
        };
        let scheme = SCHEMES.into_iter().find(|scheme| url.starts_with(scheme));
        let scheme = scheme.unwrap_or_default();
        let rest = &url[scheme.len()..];
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        *url = format!("{scheme}127.0.0.1:{}{path}", self.port_of(host)?);
        Ok(())
    }

    fn port_of(&mut self, host: &str) -> Result<u16> {
        if let Some(port) = self.ports.get(host) {
            return Ok(*port);
        }
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, 1], 0).into())?;
        let port = socket.local_addr()?.port();
        self.refusing.push(socket);
        self.ports.insert(host.into(), port);
        Ok(port)
    }
}

async fn respond(rules: Arc<[ResponseRule]>, head: Parts) -> Response {
    let Some(rule) = rules.iter().find(|rule| matches(rule, &head)) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    if rule.delay_ms > 0 {
        tokio::time::sleep(Duration::from_millis(rule.delay_ms)).await;
    }
    let status = rule
        .status
        .and_then(|status| StatusCode::from_u16(status).ok());
    let content_type = rule.content_type.as_deref().unwrap_or("application/json");
    let body = match &rule.body {
        None => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(value) => value.to_string(),
    };
    (
        status.unwrap_or_default(),
        [(CONTENT_TYPE, content_type)],
        body,
    )
        .into_response()
}

fn matches(rule: &ResponseRule, head: &Parts) -> bool {
    let path = head.uri.path();
    let has_path = match rule.path.split_once('*') {
        Some((prefix, suffix)) => path
            .strip_prefix(prefix)
            .is_some_and(|rest| rest.ends_with(suffix)),
        None => path == rule.path,
    };
    let has_parameter = |name: &String| {
        let mut pairs = head.uri.query().unwrap_or_default().split('&');
        pairs.any(|pair| pair.split('=').next() == Some(name))
    };
    has_path
        && rule
            .method
            .as_ref()
            .is_none_or(|method| method == head.method.as_str())
        && rule
            .with_headers
            .iter()
            .all(|name| head.headers.contains_key(name))
        && rule.with_query.iter().all(has_parameter)
}
