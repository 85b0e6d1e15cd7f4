//! The RPC protocol of `auth/revoker`. Both KrakenD's server and the clients that revoke tokens use Go's `net/rpc`.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use krakend_gateway::Engine;
use krakend_gateway::gob::{GobDecoder, GobEncoder, read_value};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::RelayTarget;
use super::revocations::RevocationLog;

/// How long a call waits for its response, or for a gateway that is restarting.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

pub(super) const ADD: &str = "BloomfilterRPC.Add";
pub(super) const CHECK: &str = "BloomfilterRPC.Check";
pub(super) const UNION: &str = "BloomfilterRPC.Union";

/// The gob definitions of the request types, as Go encodes them. They declare the type ids used below.
const REQUEST_TYPE_DEFINITIONS: [&[u8]; 6] = [
    b"\x2e\x7f\x03\x01\x01\x07Request\x01\xff\x80\x00\x01\x02\x01\x0dServiceMethod\x01\x0c\x00\x01\x03Seq\x01\x06\x00\x00\x00",
    b"\x21\xff\x81\x03\x01\x01\x08AddInput\x01\xff\x82\x00\x01\x01\x01\x05Elems\x01\xff\x84\x00\x00\x00",
    b"\x17\xff\x83\x02\x01\x01\x09[][]uint8\x01\xff\x84\x00\x01\x0a\x00\x00",
    b"\x23\xff\x85\x03\x01\x01\x0aCheckInput\x01\xff\x86\x00\x01\x01\x01\x05Elems\x01\xff\x84\x00\x00\x00",
    b"\x20\xff\x87\x03\x01\x01\x0aUnionInput\x01\xff\x88\x00\x01\x01\x01\x02BF\x01\xff\x8a\x00\x00\x00",
    b"\x0a\xff\x89\x06\x01\x02\xff\x8c\x00\x00\x00",
];
const REQUEST_TYPE_ID: u64 = 64;
/// The gob definitions of the response types.
const RESPONSE_TYPE_DEFINITIONS: [&[u8]; 5] = [
    b"\x3a\xff\x99\x03\x01\x01\x08Response\x01\xff\x9a\x00\x01\x03\x01\x0dServiceMethod\x01\x0c\x00\x01\x03Seq\x01\x06\x00\x01\x05Error\x01\x0c\x00\x00\x00",
    b"\x21\xff\x9b\x03\x01\x01\x09AddOutput\x01\xff\x9c\x00\x01\x01\x01\x05Count\x01\x04\x00\x00\x00",
    b"\x25\xff\x9d\x03\x01\x01\x0bCheckOutput\x01\xff\x9e\x00\x01\x01\x01\x06Checks\x01\xff\xa0\x00\x00\x00",
    b"\x14\xff\x9f\x02\x01\x01\x06[]bool\x01\xff\xa0\x00\x01\x02\x00\x00",
    b"\x26\xff\xa1\x03\x01\x01\x0bUnionOutput\x01\xff\xa2\x00\x01\x01\x01\x08Capacity\x01\x08\x00\x00\x00",
];
const RESPONSE_TYPE_ID: u64 = 77;

/// Returns the gob type ids of a method's input and output.
fn type_ids(method: &str) -> Option<(u64, u64)> {
    match method {
        ADD => Some((65, 78)),
        CHECK => Some((67, 79)),
        UNION => Some((68, 81)),
        _ => None,
    }
}

/// The result of a call: the encoded fields of its output, or its error message.
pub(super) type RpcResult = Result<Vec<u8>, String>;

/// An RPC client for a gateway's revocation filter. It makes one call at a time.
pub(super) struct RevokerClient {
    stream: BufReader<TcpStream>,
    port: u16,
    seq: u64,
}

impl RevokerClient {
    pub(super) async fn connect(port: u16) -> io::Result<Self> {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        stream.write_all(&REQUEST_TYPE_DEFINITIONS.concat()).await?;
        Ok(Self {
            stream: BufReader::new(stream),
            port,
            seq: 0,
        })
    }

    /// Calls `method` with the encoded fields in `input`. After an I/O error the client must not be used again.
    pub(super) async fn call(&mut self, method: &str, input: &[u8]) -> io::Result<RpcResult> {
        let calling = tokio::time::timeout(CALL_TIMEOUT, self.exchange(method, input));
        calling.await.map_err(|_| io::ErrorKind::TimedOut)?
    }

    async fn exchange(&mut self, method: &str, input: &[u8]) -> io::Result<RpcResult> {
        let (input_type, _) = type_ids(method).ok_or(io::ErrorKind::InvalidInput)?;
        self.seq += 1;
        let header = GobEncoder::default().uint(1).bytes(method.as_bytes());
        let header = header
            .uint(1)
            .uint(self.seq)
            .uint(0)
            .message(REQUEST_TYPE_ID);
        let call = [header, GobEncoder(input.to_vec()).message(input_type)].concat();
        self.stream.write_all(&call).await?;
        let header = read_value(&mut self.stream).await?;
        let output = read_value(&mut self.stream).await?;
        Ok(match text_field(&header, 3) {
            Some(error) if !error.is_empty() => Err(error),
            _ => Ok(output),
        })
    }
}

/// The filter of revoked tokens to which RPC calls are dispatched.
pub(super) enum RevocationFilter {
    /// The filter of the KrakenD process that is currently serving. A client's connection can outlive several processes.
    Relayed {
        gateway: Option<RevokerClient>,
        target: watch::Receiver<RelayTarget>,
        revocations: Arc<RevocationLog>,
    },
    /// The filter of the embedded engine.
    Engine(Engine),
}

impl RevocationFilter {
    pub(super) fn relayed(
        target: watch::Receiver<RelayTarget>,
        revocations: Arc<RevocationLog>,
    ) -> Self {
        Self::Relayed {
            gateway: None,
            target,
            revocations,
        }
    }

    async fn call(&mut self, method: &str, input: &[u8]) -> RpcResult {
        match self {
            Self::Relayed {
                gateway,
                target,
                revocations,
            } => call_gateway(gateway, target, revocations, method, input).await,
            Self::Engine(engine) => {
                let (engine, method, input) = (engine.clone(), method.to_owned(), input.to_vec());
                let job = move || call_engine(&engine, &method, &input);
                let result = tokio::task::spawn_blocking(job).await;
                result.unwrap_or_else(|error| Err(error.to_string()))
            }
        }
    }
}

/// Executes a call on the embedded engine. It blocks on disk I/O.
fn call_engine(engine: &Engine, method: &str, input: &[u8]) -> RpcResult {
    let mut fields = GobDecoder(input);
    let has_field = fields.uint() == Some(1);
    if method == UNION {
        let filter = fields.bytes().filter(|_| has_field).unwrap_or_default();
        let fill_ratio = engine.revoke_filter(filter);
        let fill_ratio = fill_ratio.map_err(|error| error.to_string())?;
        // Gob reverses the bytes of a float, and omits zero-valued fields.
        let bits = fill_ratio.to_bits().swap_bytes();
        let output = match bits {
            0 => GobEncoder::default(),
            bits => GobEncoder::default().uint(1).uint(bits),
        };
        return Ok(output.uint(0).0);
    }
    let count = fields.uint().filter(|_| has_field).unwrap_or(0);
    let claims: Vec<_> = (0..count).map_while(|_| fields.bytes()).collect();
    let numbers: Vec<u64> = match method {
        ADD => {
            let added = engine.revoke_all(&claims);
            added.map_err(|error| error.to_string())?;
            // The count is a signed integer, whose lowest bit is the sign.
            vec![(claims.len() as u64) << 1]
        }
        _ => {
            let revoked = claims.iter().map(|it| u64::from(engine.is_revoked(it)));
            let revoked: Vec<_> = revoked.collect();
            [&[revoked.len() as u64], &revoked[..]].concat()
        }
    };
    // Gob omits zero-valued fields.
    let fields = match numbers[0] {
        0 => GobEncoder::default(),
        _ => numbers
            .into_iter()
            .fold(GobEncoder::default().uint(1), GobEncoder::uint),
    };
    Ok(fields.uint(0).0)
}

/// Serves one connection from a client that revokes tokens.
pub(super) async fn serve(
    client: impl AsyncRead + AsyncWrite + Unpin,
    mut filter: RevocationFilter,
) -> io::Result<()> {
    let mut client = BufReader::new(client);
    client
        .write_all(&RESPONSE_TYPE_DEFINITIONS.concat())
        .await?;
    loop {
        let header = read_value(&mut client).await?;
        let input = read_value(&mut client).await?;
        let method = text_field(&header, 1).unwrap_or_default();
        let response = match type_ids(&method) {
            Some(_) => filter.call(&method, &input).await,
            None => Err(format!("rpc: can't find method {method}")),
        };
        let (error, output) = match response {
            Ok(output) => (String::new(), output),
            Err(error) => (error, vec![0]),
        };
        let mut response = GobEncoder::default().uint(1).bytes(method.as_bytes());
        // Gob omits zero-valued fields.
        let (seq, mut field_delta) = (sequence(&header), 1);
        match seq {
            0 => field_delta += 1,
            seq => response = response.uint(1).uint(seq),
        }
        if !error.is_empty() {
            response = response.uint(field_delta).bytes(error.as_bytes());
        }
        // An error response may have a body of any type, so unknown methods use that of `Add`.
        let output_type = type_ids(&method)
            .or(type_ids(ADD))
            .map_or(0, |(_, output_type)| output_type);
        let response = [
            response.uint(0).message(RESPONSE_TYPE_ID),
            GobEncoder(output).message(output_type),
        ];
        client.write_all(&response.concat()).await?;
    }
}

async fn call_gateway(
    gateway: &mut Option<RevokerClient>,
    target: &watch::Receiver<RelayTarget>,
    revocations: &RevocationLog,
    method: &str,
    input: &[u8],
) -> RpcResult {
    let started = Instant::now();
    loop {
        {
            // The guard ensures that a revocation is either recorded before a handover and replayed, or sent to the new gateway
            // after it.
            let _guard = revocations.block_handover().await;
            revocations.record(method, input);
            let port = target.borrow().1;
            if gateway.as_ref().is_none_or(|gateway| gateway.port != port) {
                *gateway = RevokerClient::connect(port).await.ok();
            }
            if let Some(client) = gateway {
                match client.call(method, input).await {
                    Ok(response) => return response,
                    Err(_) => *gateway = None,
                }
            }
        }
        if started.elapsed() > CALL_TIMEOUT {
            return Err("the gateway is restarting".into());
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Reads a string field of an RPC header. The fields, numbered from one, are the method, the sequence number and, in responses,
/// the error.
fn text_field(header: &[u8], field: u64) -> Option<String> {
    let (mut fields, mut field_number) = (GobDecoder(header), 0);
    loop {
        match fields.uint()? {
            0 => return None,
            delta => field_number += delta,
        }
        match field_number {
            2 => drop(fields.uint()?),
            _ => {
                let text = fields.bytes()?;
                if field_number == field {
                    return Some(String::from_utf8_lossy(text).into_owned());
                }
            }
        }
    }
}

fn sequence(header: &[u8]) -> u64 {
    let mut fields = GobDecoder(header);
    let mut field_number = 0;
    while let Some(delta @ 1..) = fields.uint() {
        field_number += delta;
        match field_number {
            1 => drop(fields.bytes()),
            _ => return fields.uint().unwrap_or(0),
        }
    }
    0
}
