//! The bytes of a file, decompressed and as UTF-8. Its bytes decide, and never its name alone.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use flate2::read::MultiGzDecoder;
use meridian_planner_base::error::SqlError;
use xxhash_rust::xxh3::Xxh3;

use super::brotli_reader::BrotliReader;
use super::encodings::find_east_asian;
use super::options::{LoadOptions, bad_file};
use crate::path_keys::PathKey;

pub(super) const BLOCK_BYTES: usize = 256 << 10;

pub(super) type TextReader = BufReader<Box<dyn Read + Send>>;

#[derive(Clone)]
pub struct InputFile {
    pub name: String,
    path: std::path::PathBuf,
    /// The copy of a pipe. It has no name, so it ends with the process.
    spool: Option<Arc<File>>,
    /// Size when the file was hashed. Rows that are appended later are not read.
    pub size_bytes: u64,
    /// The name by which a second run knows the file. It begins with the hash of the contents.
    pub identity: String,
    /// The keys of its path, which become columns.
    pub keys: Vec<PathKey>,
    /// The keys that all files of the run share, which a table need not have.
    pub common_keys: Vec<PathKey>,
    /// Whether the bytes are valid UTF-8 as they are, without any decompression.
    is_utf8: bool,
    is_brotli: bool,
    /// Offset of the current pass over the file.
    pub position: Arc<AtomicU64>,
}

/// The bytes within a compressed file.
pub struct FileContents {
    pub hash: String,
    pub size_bytes: u64,
}

/// The start of a file, which an earlier run may have loaded.
pub struct FilePrefix {
    /// Whether its last line goes on after it.
    pub is_cut: bool,
}

/// Decodes strictly: a replacement character would change a value silently.
struct Transcoder {
    input: TextReader,
    decoder: Decoder,
    is_finished: bool,
    line: usize,
}

/// Validates UTF-8 that arrives in blocks.
#[derive(Default)]
struct Utf8Check {
    /// The first bytes of a character at the end of the last block.
    unfinished: Vec<u8>,
    has_failed: bool,
}

struct RawReader {
    file: io::Take<File>,
    position: Arc<AtomicU64>,
}

impl InputFile {
    /// Hashes the file. `name` stands for it in messages.
    pub fn open(path: &std::path::Path, name: String, position: Arc<AtomicU64>) -> Result<Self, SqlError> {
        let mut input = Self {
            name,
            path: path.to_owned(),
            spool: None,
            size_bytes: 0,
            identity: String::new(),
            keys: Vec::new(),
            common_keys: Vec::new(),
            is_utf8: false,
            is_brotli: false,
            position,
        };
        input.size_bytes = input.find_size().map_err(|error| input.unreadable(&error))?;
        let (mut hash, mut check) = (Xxh3::new(), Utf8Check::default());
        let read = |block: &[u8]| {
            hash.update(block);
            check.push(block);
        };
        input.raw().and_then(|raw| for_blocks(raw, read)).map_err(|error| input.unreadable(&error))?;
        let is_utf8 = !check.has_failed && check.unfinished.is_empty();
        let is_brotli = input.detect_brotli(is_utf8).map_err(|error| input.unreadable(&error))?;
        Ok(Self { identity: format!("{:032x}", hash.digest128()), is_utf8: is_utf8 && !is_brotli, is_brotli, ..input })
    }

    /// Brotli has no magic number, so all of the file must decode. With the extension, a start that decodes is enough,
    /// and later damage is reported as such.
    fn detect_brotli(&self, is_utf8: bool) -> io::Result<bool> {
        let has_extension = self.name.to_lowercase().ends_with(".br");
        if is_utf8 && !has_extension {
            return Ok(false);
        }

        let mut contents = buffered(BrotliReader::new(self.raw()?));
        if !contents.fill_buf().is_ok_and(|start| !start.is_empty()) {
            return Ok(false);
        }
        Ok(has_extension && !is_utf8 || for_blocks(contents, |_| ()).is_ok())
    }

    #[must_use]
    pub fn is_pipe(&self) -> bool {
        self.spool.is_some()
    }

    /// Hashes the decompressed bytes. `None` for a file without compression.
    pub fn hash_contents(&self) -> Result<Option<FileContents>, SqlError> {
        let read = || -> io::Result<_> {
            if !self.is_compressed()? {
                return Ok(None);
            }

            let mut hash = Xxh3::new();
            let mut size_bytes = 0;
            for_blocks(self.decompressed()?, |block| {
                hash.update(block);
                size_bytes += block.len() as u64;
            })?;
            Ok(Some(FileContents { hash: format!("{:032x}", hash.digest128()), size_bytes }))
        };
        read().map_err(|error| self.unreadable(&error))
    }

    /// The starts of the file that have these sizes, by their hashes. A compressed file also has those of its contents,
    /// since logs are compressed after they were loaded.
    pub fn prefixes(&self, sizes: &BTreeSet<u64>) -> Result<BTreeMap<String, FilePrefix>, SqlError> {
        let read = || -> io::Result<_> {
            let mut prefixes = hash_prefixes(self.raw()?, sizes.range(..=self.size_bytes).copied())?;
            if self.is_compressed()? {
                prefixes.values_mut().for_each(|prefix| prefix.is_cut = false);
                prefixes.extend(hash_prefixes(self.decompressed()?, sizes.iter().copied())?);
            }
            Ok(prefixes)
        };
        read().map_err(|error| self.unreadable(&error))
    }

    /// Whether the file has InfluxDB's line protocol, which `--delimiter` denies.
    #[must_use]
    pub fn has_line_protocol(&self, options: &LoadOptions) -> bool {
        let Ok(mut contents) = self.decompressed() else { return false };
        options.delimiter.is_none() && contents.fill_buf().is_ok_and(is_line_protocol)
    }

    fn is_compressed(&self) -> io::Result<bool> {
        let mut raw = self.raw()?;
        let has_magic = matches!(
            raw.fill_buf()?,
            [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..]
        );
        Ok(has_magic || self.is_brotli)
    }

    /// Copies a pipe first, since a load reads its file several times.
    fn find_size(&mut self) -> io::Result<u64> {
        let metadata = self.path.metadata()?;
        if metadata.is_file() {
            return Ok(metadata.len());
        }
        let mut spool = tempfile::tempfile()?;
        let size_bytes = if self.path == std::path::Path::new("/dev/stdin") {
            // It may be a socket, which cannot be opened by that path.
            io::copy(&mut io::stdin(), &mut spool)?
        } else {
            io::copy(&mut File::open(&self.path)?, &mut spool)?
        };
        self.path = format!("/proc/self/fd/{}", spool.as_raw_fd()).into();
        self.spool = Some(Arc::new(spool));
        Ok(size_bytes)
    }

    #[must_use]
    pub fn unreadable(&self, error: &io::Error) -> SqlError {
        bad_file(format!("could not read {}: {error}", self.name))
    }

    pub fn decompressed(&self) -> io::Result<BufReader<Box<dyn Read + Send>>> {
        let mut raw = self.raw()?;
        if self.is_brotli {
            return Ok(buffered(BrotliReader::new(raw)));
        }

        match raw.fill_buf()? {
            [0x1f, 0x8b, ..] => Ok(buffered(MultiGzDecoder::new(raw))),
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => zstd::Decoder::new(raw).map(buffered),
            [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => Err(io::Error::other(
                "it is a ZIP archive or a spreadsheet: pipe it through `unzip -p`, or save it as CSV",
            )),
            [0xfd, b'7', b'z', b'X', b'Z', ..] | [b'B', b'Z', b'h', _, b'1', b'A', ..] => {
                Err(io::Error::other("it is compressed with xz or bzip2: pipe it through xzcat or bzcat"))
            }
            head if head.starts_with(b"PGCOPY\n\xff") => Err(io::Error::other(
                "it has COPY's binary format, which names no types: use \\copy with FORMAT binary",
            )),
            _ => Ok(raw),
        }
    }

    /// The file for random access, if it is Parquet.
    pub(super) fn parquet(&self) -> io::Result<Option<File>> {
        let mut contents = self.decompressed()?;
        if !contents.fill_buf()?.starts_with(b"PAR1\x15") {
            return Ok(None);
        }
        if self.is_brotli {
            return Err(io::Error::other("it is a Parquet file within Brotli: decompress it first"));
        }

        let (file, mut magic) = (File::open(&self.path)?, [0; 4]);
        file.read_exact_at(&mut magic, 0)?;
        if magic == *b"PAR1" {
            return Ok(Some(file));
        }
        let mut copy = tempfile::tempfile()?;
        io::copy(&mut contents, &mut copy).map(|_| Some(copy))
    }

    pub(super) fn text(&self, encoding: &'static Encoding) -> io::Result<TextReader> {
        if self.is_utf8 && encoding == UTF_8 {
            let mut text = self.raw()?;
            let mark_length = Encoding::for_bom(text.fill_buf()?).map_or(0, |(_, length)| length);
            text.consume(mark_length);
            return Ok(text);
        }
        let decoder = encoding.new_decoder_with_bom_removal();
        Ok(buffered(Transcoder { input: self.decompressed()?, decoder, is_finished: false, line: 1 }))
    }

    pub(super) fn find_encoding(&self, options: &LoadOptions) -> io::Result<&'static Encoding> {
        if let Some(label) = &options.encoding {
            let unknown = || io::Error::other(format!("--encoding {label} is unknown: use a name like windows-1251"));
            return Encoding::for_label(label.as_bytes()).ok_or_else(unknown);
        }
        let mut contents = self.decompressed()?;
        let head = contents.fill_buf()?;
        let has_zeros = |at: usize| head.iter().skip(at).step_by(2).filter(|byte| **byte == 0).count() > head.len() / 4;
        match (Encoding::for_bom(head), has_zeros(0), has_zeros(1)) {
            (_, true, true) => Err(io::Error::other("it is binary or UTF-32: save it as UTF-8")),
            (Some((encoding, _)), ..) => Ok(encoding),
            (None, true, _) => Ok(UTF_16BE),
            (None, _, true) => Ok(UTF_16LE),
            _ if self.is_utf8 => Ok(UTF_8),
            _ => match for_blocks(self.text(UTF_8)?, |_| ()) {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => match check_western(contents) {
                    Ok(()) => Ok(WINDOWS_1252),
                    Err(error) => find_east_asian(self.decompressed()?)?.ok_or(error),
                },
                checked => checked.map(|()| UTF_8),
            },
        }
    }

    fn raw(&self) -> io::Result<TextReader> {
        self.position.store(0, Ordering::Relaxed);
        Ok(buffered(RawReader {
            file: File::open(&self.path)?.take(self.size_bytes),
            position: Arc::clone(&self.position),
        }))
    }
}

impl Utf8Check {
    fn push(&mut self, block: &[u8]) {
        let joined;
        let bytes = match (self.has_failed, self.unfinished.as_slice()) {
            (true, _) => return,
            (_, []) => block,
            (_, start) => {
                joined = [start, block].concat();
                &joined
            }
        };
        let rest = &bytes[Encoding::utf8_valid_up_to(bytes)..];
        self.has_failed = rest.len() >= char::MAX.len_utf8();
        self.unfinished = if self.has_failed { Vec::new() } else { rest.to_vec() };
    }
}

impl Read for RawReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(out)?;
        if count == 0 && !out.is_empty() && self.file.limit() > 0 {
            return Err(io::Error::other("it has changed since the load began"));
        }
        self.position.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

impl Read for Transcoder {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while !self.is_finished {
            let block = self.input.fill_buf()?;
            self.is_finished = block.is_empty();
            let (result, read, written) = self.decoder.decode_to_utf8_without_replacement(block, out, self.is_finished);
            self.input.consume(read);
            self.line += memchr::memchr_iter(b'\n', &out[..written]).count();
            if let DecoderResult::Malformed(..) = result {
                let (line, encoding) = (self.line, self.decoder.encoding().name());
                let message = format!("line {line} is not valid {encoding}: check --encoding");
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            if written > 0 {
                return Ok(written);
            }
        }
        Ok(0)
    }
}

/// All bytes are valid Windows-1252. But its accents stand among ASCII letters, unlike the letters of other scripts.
fn check_western(contents: TextReader) -> io::Result<()> {
    let (mut line, mut run, mut previous, mut suspect) = (1u64, 0, 0, None);
    for_blocks(contents, |block| {
        for byte in block {
            line += u64::from(*byte == b'\n');
            run = if byte.is_ascii() { 0 } else { (run + 1).min(4) };
            let is_utf8 = matches!((previous, *byte), (0xc2..=0xc5, 0x80..=0xbf) | (0xe2, 0x80));
            if run == 4 || is_utf8 || matches!(byte, 0x81 | 0x8d | 0x8f | 0x90 | 0x9d) {
                suspect.get_or_insert(line);
            }
            previous = *byte;
        }
    })?;
    suspect.map_or(Ok(()), |line| {
        let cause = format!("it is not all UTF-8, and line {line} does not look like Windows-1252");
        Err(io::Error::other(format!("{cause}: name its encoding with --encoding")))
    })
}

/// `sizes` ascend. Those beyond the end of the bytes are left out.
fn hash_prefixes(mut bytes: TextReader, sizes: impl Iterator<Item = u64>) -> io::Result<BTreeMap<String, FilePrefix>> {
    let mut prefixes = BTreeMap::new();
    let mut hash = Xxh3::new();
    let mut hashed_bytes = 0;
    let mut last = b'\n';
    for size in sizes {
        for_blocks(bytes.by_ref().take(size - hashed_bytes), |block| {
            hash.update(block);
            hashed_bytes += block.len() as u64;
            last = block[block.len() - 1];
        })?;
        if hashed_bytes < size {
            break;
        }

        // A line of UTF-16 ends with a zero byte, and JSON lines need no line end at all.
        let has_ended = b"\n\r\0}".contains(&last) || matches!(bytes.fill_buf()?, [] | [b'\n' | b'\r', ..]);
        prefixes.insert(format!("{:032x}", hash.digest128()), FilePrefix { is_cut: !has_ended });
    }
    Ok(prefixes)
}

fn buffered(reader: impl Read + Send + 'static) -> TextReader {
    BufReader::with_capacity(BLOCK_BYTES, Box::new(reader))
}

fn for_blocks(mut reader: impl BufRead, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
    loop {
        let block = reader.fill_buf()?;
        let length = block.len();
        if length == 0 {
            return Ok(());
        }
        visit(block);
        reader.consume(length);
    }
}

/// Whether a file begins like an export of InfluxDB, or its first line like `cpu,host=a usage=1`.
fn is_line_protocol(head: &[u8]) -> bool {
    let head = head.strip_prefix(b"\xef\xbb\xbf").unwrap_or(head);
    let is_heading = |line: &[u8]| line.starts_with(b"# INFLUXDB EXPORT") || line == b"# DDL" || line == b"# DML";
    let mut lines = head.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let Some(line) = lines.find(|line| is_heading(line) || !line.is_empty() && !line.starts_with(b"#")) else {
        return false;
    };
    if is_heading(line) {
        return true;
    }

    let line = String::from_utf8_lossy(line).replace("\\ ", "_").replace("\\,", "_").replace("\\=", "_");
    let line = line.replace("\\\"", "_");
    let Some((series, fields)) = line.split_once(' ') else { return false };
    let Some((key, value)) = fields.trim_start().split_once('=') else { return false };
    let is_name = |name: &str| !name.is_empty() && !name.contains([' ', ',', '=', '"', '\t', ';', '|']);
    let mut parts = series.split(',');
    let has_series = parts.next().is_some_and(is_name) && parts.all(|tag| tag.contains('='));
    has_series && is_name(key) && value.starts_with(|first: char| first.is_ascii_digit() || "\"-.tTfF".contains(first))
}
