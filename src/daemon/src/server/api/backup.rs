//! `GET /v1/backup`: a backup of all keys at one revision. The cluster continues to run.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use leasehold_stores::backup::{WriteError, export};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use crate::server::app::{App, ShutdownSignal};
use crate::server::auth::Permission;
use crate::server::connections::ConnectionSlot;
use crate::server::extract::{ApiError, NoParameters, Query};

/// Maximum number of blocks of a backup that wait to be sent to the client.
const MAX_QUEUED_BLOCKS: usize = 4;

/// Maximum time for which a backup protects its revision from history compaction. A slower backup
/// goes on, but fails if the revision is then compacted.
const MAX_PIN_DURATION: Duration = Duration::from_secs(15 * 60);

/// `GET /v1/backup`. An interrupted backup lacks its end marker, by which readers detect it.
pub(crate) async fn backup(
    State(app): State<App>,
    Extension(slot): Extension<ConnectionSlot>,
    Extension(permission): Extension<Permission>,
    Query(NoParameters {}): Query<NoParameters>,
) -> Result<Response, ApiError> {
    let Ok(permit) = Arc::clone(&app.backup_permits).try_acquire_owned() else {
        let detail = "too many backups are in progress: try again when one has ended";
        return Err(ApiError::unavailable(detail));
    };
    let pin = app
        .run_blocking(Box::new(|view| {
            Ok(view.history_pins().pin(&**view.store())?)
        }))
        .await?;
    let (sender, mut blocks) = mpsc::channel(MAX_QUEUED_BLOCKS);
    let writer = ChannelWriter {
        sender: sender.clone(),
        runtime: Handle::current(),
        shutdown: app.shutdown,
    };
    let task = tokio::task::spawn_blocking(move || {
        if let Err(error) = export(&**app.view.store(), writer, |_, _| ()) {
            tracing::warn!("backup interrupted: {error}");
            let _ = sender.try_send(Err(error));
        }
    });
    tokio::spawn(async move {
        let _ = timeout(MAX_PIN_DURATION, task).await;
        drop((permit, pin));
    });
    // Wait for the first block before the response begins, so that an early store error can still
    // be reported with an error status.
    let first = match blocks.recv().await {
        Some(Err(WriteError::Store(error))) => return Err(error.into()),
        Some(first) => first,
        None => return Err(ApiError::panicked()),
    };
    let blocks = permission.limit(tokio_stream::once(first).chain(ReceiverStream::new(blocks)));
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (
            CONTENT_DISPOSITION,
            "attachment; filename=\"leasehold.backup\"",
        ),
    ];
    Ok((headers, slot.release(), Body::from_stream(blocks)).into_response())
}

/// Sends written blocks to a connection. Fails when the client disconnects or the server shuts
/// down.
struct ChannelWriter {
    sender: mpsc::Sender<Result<Bytes, WriteError>>,
    runtime: Handle,
    shutdown: ShutdownSignal,
}

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.sender.send(Ok(Bytes::copy_from_slice(bytes)));
        let sent = self.runtime.block_on(async {
            tokio::select! {
                sent = sent => sent.map_err(|_| "the client disconnected or stopped reading"),
                () = self.shutdown.wait() => Err("the server is shutting down"),
            }
        });
        match sent {
            Ok(()) => Ok(bytes.len()),
            Err(reason) => Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason)),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
