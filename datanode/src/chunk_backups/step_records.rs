//! Packs the differences of chunks into the objects of an archived step.

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use meridian_engine::DeletedRows;
use meridian_proto::rows::{batch_bytes, encode_rows};
use meridian_proto::wire::{StepObject, StepRecord, StepRecords};
use meridian_proto::{ChunkId, Rejection, wire};
use meridian_store::ArchiveFiles;
use prost::Message;
use tokio::task::JoinSet;

/// Size up to which batches are joined. A memtable may have one batch for each row.
const RECORD_BYTES_MIN: usize = 1 << 20;
/// Size above which a batch or a tombstone is split. A replay sends each record as one write batch.
const RECORD_BYTES_MAX: usize = 4 << 20;
/// Size from which records are written as an object. Most objects then take one request.
const OBJECT_BYTES: usize = 4 << 20;
/// Objects that a shard writes at a time, while it reads the rows of the next. Each waits for a sync or a round trip.
const UPLOADS_MAX: usize = 4;
/// Finds repetitions but codes no entropy: a tenth more bytes than level 1, in at most a third of its time. The
/// archive is read seldom, and kept for days only.
const ZSTD_LEVEL: i32 = -1;

pub(super) struct RecordWriter {
    files: ArchiveFiles,
    number: u64,
    /// Small batches of one chunk, with their size.
    batches: Option<(ChunkId, Vec<RecordBatch>, usize)>,
    records: Vec<StepRecord>,
    record_bytes: usize,
    uploads: JoinSet<Result<StepObject, Rejection>>,
    objects: Vec<StepObject>,
}

impl RecordWriter {
    pub fn new(files: ArchiveFiles, number: u64) -> Self {
        Self {
            files,
            number,
            batches: None,
            records: Vec::new(),
            record_bytes: 0,
            uploads: JoinSet::new(),
            objects: Vec::new(),
        }
    }

    pub async fn add_tombstone(&mut self, chunk: ChunkId, tombstone: &DeletedRows) -> Result<(), Rejection> {
        let (time_min, time_max) = tombstone.time.unzip();
        let record = |all, hashes: &[u128]| {
            let hashes = hashes.iter().flat_map(|hash| hash.to_le_bytes()).collect();
            let tombstone = Some(wire::DeletedRows { time_min, time_max, all, hashes, ..wire::DeletedRows::default() });
            StepRecord { chunk: chunk.0, tombstone, ..StepRecord::default() }
        };
        let Some(hashes) = &tombstone.hashes else { return self.add_record(record(true, &[])).await };
        for part in hashes.chunks(RECORD_BYTES_MAX / size_of::<u128>()) {
            self.add_record(record(false, part)).await?;
        }
        Ok(())
    }

    pub async fn add_rows(&mut self, chunk: ChunkId, rows: RecordBatch) -> Result<(), Rejection> {
        if self.batches.as_ref().is_some_and(|(open, _, bytes)| *open != chunk || *bytes >= RECORD_BYTES_MIN) {
            self.encode_batches().await?;
        }
        let (_, batches, bytes) = self.batches.get_or_insert((chunk, Vec::new(), 0));
        *bytes += batch_bytes(&rows);
        batches.push(rows);
        Ok(())
    }

    /// Leaves only the records that do not fill an object.
    pub async fn end_shard(&mut self) -> Result<(), Rejection> {
        self.encode_batches().await?;
        self.wait_for_uploads(0).await
    }

    async fn encode_batches(&mut self) -> Result<(), Rejection> {
        let Some((chunk, batches, bytes)) = self.batches.take() else { return Ok(()) };
        let rows = concat_batches(batches[0].schema_ref(), &batches).map_err(unencodable)?;
        let record_rows = rows.num_rows().div_ceil(bytes / RECORD_BYTES_MAX + 1).max(1);
        for start in (0..rows.num_rows()).step_by(record_rows) {
            let plain = encode_rows(&rows.slice(start, record_rows.min(rows.num_rows() - start)))?;
            let rows = zstd::bulk::compress(&plain, ZSTD_LEVEL).map_err(unencodable)?.into();
            self.add_record(StepRecord { chunk: chunk.0, tombstone: None, rows, plain_bytes: plain.len() as u64 })
                .await?;
        }
        Ok(())
    }

    /// Takes over the work of another shard, after [`Self::end_shard`], so that a quiet node writes one object.
    pub async fn merge(&mut self, mut other: Self) -> Result<(), Rejection> {
        self.objects.append(&mut other.objects);
        for record in other.records {
            self.add_record(record).await?;
        }
        Ok(())
    }

    pub async fn finish(mut self) -> Result<Vec<StepObject>, Rejection> {
        self.write_object().await?;
        self.wait_for_uploads(0).await.map(|()| self.objects)
    }

    async fn add_record(&mut self, record: StepRecord) -> Result<(), Rejection> {
        self.record_bytes += record.encoded_len();
        self.records.push(record);
        if self.record_bytes >= OBJECT_BYTES { self.write_object().await } else { Ok(()) }
    }

    async fn write_object(&mut self) -> Result<(), Rejection> {
        if std::mem::take(&mut self.record_bytes) > 0 {
            let records = StepRecords { records: std::mem::take(&mut self.records) };
            let mut chunks: Vec<u64> = records.records.iter().map(|record| record.chunk).collect();
            chunks.dedup();
            self.wait_for_uploads(UPLOADS_MAX - 1).await?;
            let (files, number) = (self.files.clone(), self.number);
            self.uploads
                .spawn(async move { Ok(StepObject { object: Some(files.write(number, &records).await?), chunks }) });
        }
        Ok(())
    }

    async fn wait_for_uploads(&mut self, running_max: usize) -> Result<(), Rejection> {
        while self.uploads.len() > running_max
            && let Some(ended) = self.uploads.join_next().await
        {
            self.objects.push(ended.map_err(|error| Rejection::Unavailable(error.to_string()))??);
        }
        Ok(())
    }
}

fn unencodable(error: impl std::error::Error) -> Rejection {
    Rejection::Protocol(format!("could not encode rows for the archive: {error}"))
}
