//! The parts of a COPY statement beyond PostgreSQL's: a URL in place of the client, and the Parquet format.

#[derive(Clone, Debug, Default)]
pub struct CopyFile {
    /// `None` for STDIN and STDOUT.
    pub url: Option<String>,
    /// `None` for PostgreSQL's formats.
    pub parquet: Option<ParquetOptions>,
}

#[derive(Clone, Copy, Debug)]
pub struct ParquetOptions {
    pub codec: ParquetCodec,
    pub group_rows_max: usize,
    pub numerics: ParquetNumerics,
}

/// The type in the file for a numeric without a precision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParquetNumerics {
    Decimal,
    Double,
    Text,
}

#[derive(Clone, Copy, Debug)]
pub enum ParquetCodec {
    Uncompressed,
    Snappy,
    Gzip,
    Zstd,
    Lz4,
    Brotli,
}

impl Default for ParquetOptions {
    fn default() -> Self {
        Self { codec: ParquetCodec::Snappy, group_rows_max: 1 << 20, numerics: ParquetNumerics::Decimal }
    }
}
