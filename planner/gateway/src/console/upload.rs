//! The body of a request as a temporary file. The inference reads a file several times, so it cannot take a stream.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;

use axum::body::Body;
use datafusion::error::DataFusionError;
use datafusion::execution::SpillFile;
use flate2::read::MultiGzDecoder;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{BAD_COPY_FILE_FORMAT, INTERNAL_ERROR};

use crate::call::AuthenticatedCaller;
use crate::http::discard;

/// A file within `sql.temporary_files`. Dropping it deletes the file.
pub struct UploadedFile {
    file: Arc<dyn SpillFile>,
}

impl UploadedFile {
    pub async fn receive(caller: &AuthenticatedCaller, body: Body) -> Result<Self, SqlError> {
        let file = caller.front_end.context.runtime.disk_manager.create_tmp_file("upload")?;
        let (mut writer, mut pieces) = (file.open_writer()?, body.into_data_stream());
        while let Some(piece) = caller.receive(&mut pieces).await? {
            match start_blocking(move || writer.write_all(&piece).map(|()| writer).map_err(io_error)).await {
                Ok(returned) => writer = returned,
                Err(error) => {
                    discard(Body::from_stream(pieces)).await;
                    return Err(error);
                }
            }
        }
        start_blocking(move || Ok(writer.finish()?)).await?;
        Ok(Self { file })
    }

    pub fn path(&self) -> Result<&Path, SqlError> {
        self.file.path().ok_or_else(|| SqlError::new(INTERNAL_ERROR, "a temporary file has no path"))
    }
}

/// Opens the file if it is Parquet. A compressed one is rejected: its plain copy would escape `sql.temporary_files`.
pub fn open_parquet(path: &Path, name: &str) -> Result<Option<File>, SqlError> {
    let open = || File::open(path).map_err(io_error);
    if is_parquet(MultiGzDecoder::new(open()?)) || is_parquet(zstd::Decoder::new(open()?).map_err(io_error)?) {
        let error = SqlError::new(BAD_COPY_FILE_FORMAT, format!("{name} is a Parquet file within gzip or zstd"));
        return Err(error.with_hint("Decompress it first, or use `meridian load`."));
    }
    is_parquet(open()?).then(open).transpose()
}

/// The magic number is followed by the first byte of a page's header.
pub fn is_parquet(mut contents: impl Read) -> bool {
    let mut head = [0; 5];
    contents.read_exact(&mut head).is_ok() && head == *b"PAR1\x15"
}

/// The work begins before the future is polled.
pub fn start_blocking<T, W>(work: W) -> impl Future<Output = Result<T, SqlError>>
where
    T: Send + 'static,
    W: FnOnce() -> Result<T, SqlError> + Send + 'static,
{
    let task = tokio::task::spawn_blocking(work);
    async { task.await.map_err(|error| SqlError::new(INTERNAL_ERROR, format!("the load failed: {error}")))? }
}

fn io_error(error: std::io::Error) -> SqlError {
    DataFusionError::from(error).into()
}
