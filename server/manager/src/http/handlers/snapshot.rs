//! Serves backups over HTTP. A backup is first written to an unlinked file and then streamed at the client's pace, so that the
//! state is not copied in memory and a slow client does not keep it alive.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufWriter, Seek, SeekFrom},
    os::unix::fs::OpenOptionsExt,
    sync::Arc,
};

use axum::{
    body::Body,
    extract::State,
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use futures::StreamExt;
use krakend_domain::{AuditTrail, Digest, ObservedRequest};
use krakend_raft::{BackupMeta, BackupSource, WrittenBackup};
use tokio::sync::Semaphore;
use tokio_util::io::ReaderStream;

use krakend_storage::{DiskHeadroom, SpaceCheckedWriter};

use crate::http::{
    ApiContext,
    auth::caller::ApiCaller,
    openapi::common,
    problem::ApiError,
    read::{ReadOptions, read_state},
};

/// Limits concurrent backups across all callers, because each needs a temporary file of its full size.
static BACKUP_PERMITS: Semaphore = Semaphore::const_new(2);
const CHUNK_BYTES: usize = 64 * 1024;

/// A backup in an unlinked file, which disappears when it is closed or the process exits.
struct SpooledBackup {
    file: File,
    meta: BackupMeta,
    written: WrittenBackup,
}

/// Download a backup of the group's entire state
///
/// The backup is streamed. Every manager produces the same file for the same log index. Read it with `krakend-cluster-manager
/// snapshot inspect`.
#[utoipa::path(
    get,
    path = "/v1/snapshot",
    operation_id = "get_snapshot",
    params(common::Consistency, common::IfNoneMatch),
    responses(
        (
            status = 200, body = String, content_type = "application/octet-stream",
            description = "The backup. ETag and Content-Digest are the file's SHA-256.",
            headers(("ETag" = String, description = "The file's SHA-256.")),
        ),
        (status = 507),
    ),
)]
pub async fn save(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let permit = BACKUP_PERMITS.try_acquire().map_err(|_| {
        ApiError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "busy",
            "this manager is already sending other backups: retry later, or ask another manager",
        )
    })?;
    read_state(&api, &read, &[]).await?;
    let source = api.group.backup_source();
    let Some(meta) = source.meta() else {
        return Err(ApiError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "not-formed",
            "the group has not formed yet, so there is nothing to back up",
        ));
    };
    let dir = api.settings.data_dir.clone();
    let reserve_bytes = api.settings.disk_reserve_bytes;
    // The snapshot's size is the better estimate: snapshots and backups are compressed, but the in-memory state is not.
    let snapshot = api.group.disk().snapshot;
    let estimated_bytes = snapshot.map_or_else(|| api.group.state_bytes(), |it| it.bytes);
    let spooled = tokio::task::spawn_blocking(move || {
        let headroom = DiskHeadroom::measure(dir, reserve_bytes)?;
        headroom.check(estimated_bytes)?;
        spool(headroom, &source, meta)
    });
    let spooled = spooled.await;
    let spooled = spooled.map_err(|error| backup_error(&error.to_string()))?;
    let spooled = spooled.map_err(|error| backup_error(&error.to_string()))?;
    tracing::info!(
        "{} is downloading a backup of {} bytes, index {}",
        caller.name,
        spooled.written.bytes,
        spooled.meta.index
    );
    api.shared.request_log.record(ObservedRequest {
        trail: AuditTrail::Access,
        time_ms: crate::clock::now_ms(),
        actor: caller.audit_actor(),
        action: "download-backup".into(),
        subject: krakend_raft::backup_file_name(&spooled.meta),
        fleet: None,
        detail: Some(format!("{} bytes", spooled.written.bytes)),
    });
    let headers = response_headers(&spooled, &api)?;
    let file = tokio::fs::File::from_std(spooled.file);
    let chunks = ReaderStream::with_capacity(file, CHUNK_BYTES).map(move |chunk| {
        // Hold the permit until the last chunk is sent or the client disconnects.
        let _permit = &permit;
        chunk
    });
    Ok((headers, Body::from_stream(chunks)).into_response())
}

fn spool(
    headroom: DiskHeadroom,
    source: &BackupSource,
    meta: BackupMeta,
) -> io::Result<SpooledBackup> {
    let path = headroom
        .dir()
        .join(format!("backup-{}.part", uuid::Uuid::new_v4().simple()));
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)?;
    fs::remove_file(&path)?;
    let writer = SpaceCheckedWriter::new(file, Some(headroom));
    let (out, written) = source.write(BufWriter::new(writer), &meta)?;
    let out = out.into_inner().map_err(io::IntoInnerError::into_error)?;
    let mut file = out.into_file();
    file.seek(SeekFrom::Start(0))?;
    Ok(SpooledBackup {
        file,
        meta,
        written,
    })
}

fn backup_error(reason: &str) -> ApiError {
    ApiError::new(
        StatusCode::INSUFFICIENT_STORAGE,
        "backup-not-written",
        format!(
            "the backup could not be written to this manager's data directory: {reason}. Make room there, or ask another manager"
        ),
    )
}

fn response_headers(spooled: &SpooledBackup, api: &ApiContext) -> Result<HeaderMap, ApiError> {
    let meta = &spooled.meta;
    let sha256 = Digest(spooled.written.sha256);
    let pairs: [(HeaderName, String); 7] = [
        (header::CONTENT_TYPE, "application/octet-stream".into()),
        (header::CONTENT_LENGTH, spooled.written.bytes.to_string()),
        (header::ETAG, format!("\"{sha256}\"")),
        (
            HeaderName::from_static("content-digest"),
            format!("sha-256=:{}:", STANDARD.encode(sha256.0)),
        ),
        (
            header::CONTENT_DISPOSITION,
            format!(
                "attachment; filename=\"{}\"",
                krakend_raft::backup_file_name(meta)
            ),
        ),
        (
            HeaderName::from_static("x-cluster-index"),
            meta.index.to_string(),
        ),
        (
            HeaderName::from_static("x-cluster-leader"),
            api.group
                .leadership()
                .borrow()
                .leader
                .map(|id| id.to_string())
                .unwrap_or_default(),
        ),
    ];
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        let value =
            HeaderValue::try_from(value).map_err(|error| backup_error(&error.to_string()))?;
        headers.insert(name, value);
    }
    Ok(headers)
}
