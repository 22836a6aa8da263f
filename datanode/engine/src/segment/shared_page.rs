//! A verified page that any thread can decode, one vector of rows at a time.
//!
//! Vectors have compact forms. Decimals that are stored as integers come as `Int64`. Strings that are stored with a
//! dictionary come as a dictionary array, whose keys are never NULL: NULL has an entry.

use std::borrow::Cow;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use arrow::array::{Array, ArrayRef, AsArray, DictionaryArray, UInt32Array, new_null_array};
use arrow::buffer::{BooleanBuffer, NullBuffer};
use arrow::compute::concat;
use arrow::datatypes::{DataType, UInt32Type};
use meridian_proto::schema::Column;
use meridian_proto::types::SqlType;

use super::decode::{DictionaryColumn, bytes_array, decode_rows, decode_terms};
use super::encoding::dictionary::entry_sizes;
use super::encoding::selection::PageSelection;
use super::encoding::{DECODED_BYTES_MAX, DecodeFailure, DecodeInput, PageEncoding, bytes, decimal};
use super::narrow_page::{NarrowPage, NarrowSlot, PageRows};
use super::page::{self, PageParts};
use super::page_cache::FilePages;
use super::reader::{PageKind, PagePlace, SegmentReader};
use super::zone::ArchivedZoneMap;
use crate::disk::DiskFile;
use crate::error::{EngineError, flaw};

/// A larger dictionary may have one long entry for most rows or for none, so only its codes tell the size of the rows.
const SMALL_DICTIONARY_BYTES: usize = 512;
/// Entries up to this length need not be weighted by their rows.
const SHORT_ENTRY_BYTES: usize = 64;
/// Rows for each entry from which the entries alone are much cheaper to decode than their codes.
const ROWS_PER_ENTRY_MIN: usize = 32;
/// Factor by which a narrow page may outgrow the stored one. Pages of runs or regular times decode fast as they are.
const NARROW_GROWTH_MAX: usize = 16;

pub struct SharedPage {
    column: Column,
    pub row_count: usize,
    /// The offset in the file and the bytes; `None` for a column that was added later.
    stored: Option<(u64, Arc<[u8]>)>,
    path: Arc<Path>,
    /// The least and the greatest value of a page of integers or decimals without NULLs.
    pub value_range: Option<(i64, i64)>,
    narrow_slot: Option<Arc<NarrowSlot>>,
    opened: OnceLock<Result<OpenPage, DecodeFailure>>,
}

/// The work that all vectors of a page share.
enum OpenPage {
    /// A page without zstd whose blocks are decoded alone, and the type as which they are.
    Blocks(Arc<[u8]>, SqlType),
    /// A page without zstd, or its decompressed values. Both end with the bytes of the strings.
    Strings { page: Box<dyn AsRef<[u8]> + Send + Sync>, offsets: Vec<i32>, nulls: Option<BooleanBuffer> },
    /// All rows that the reader may ask for.
    Decoded(ArrayRef),
}

impl<F: DiskFile> SegmentReader<F> {
    /// The pages of these columns, and the number of bytes that were read for them.
    pub async fn share_pages(
        &self,
        row_group: usize,
        columns: &[Column],
        pause: &impl AsyncFn(),
    ) -> Result<(Vec<SharedPage>, u64), EngineError> {
        let (group, positions) = (&self.footer().get().row_groups[row_group], self.positions(columns)?);
        let place = |(at, column): (&Option<usize>, &Column)| {
            Some(PagePlace::of_page(&group.pages[(*at)?], PageKind::Column { row_group, column: column.id }))
        };
        let stored = self.load(positions.iter().zip(columns).filter_map(place).collect(), true).await?;
        let path = Arc::from(self.path());
        let share = |(at, column): (&Option<usize>, &Column)| SharedPage {
            column: column.clone(),
            row_count: group.rows.to_native() as usize,
            stored: place((at, column)).map(|place| (place.offset, stored.share(place))),
            path: Arc::clone(&path),
            value_range: at
                .map(|at| &group.pages[at])
                .filter(|page| page.null_count == 0)
                .and_then(|page| range_of(&page.zone)),
            narrow_slot: None,
            opened: OnceLock::new(),
        };
        let mut pages: Vec<SharedPage> = positions.iter().zip(columns).map(share).collect();
        if let Some(cache) = &self.cache {
            cache.settle_reservations();
            for page in &mut pages {
                page.attach_narrow_slot(cache);
                pause().await;
            }
        }
        Ok((pages, stored.bytes_read))
    }
}

impl SharedPage {
    #[must_use]
    pub fn narrow(&self) -> Option<&NarrowPage> {
        self.narrow_slot.as_ref()?.page.get()
    }

    /// Whether the narrow form is missing and worth building. `is_dense`: the scan decodes most of the page anyway.
    #[must_use]
    pub fn wants_narrow(&self, is_dense: bool) -> bool {
        self.narrow_slot.as_ref().is_some_and(|slot| slot.page.get().is_none() && (is_dense || slot.is_hot))
    }

    /// Two threads may both build the page, so that neither waits for the other.
    pub fn build_narrow(&self) {
        if let Some(slot) = &self.narrow_slot
            && let Some(page) = self.narrow_form()
        {
            slot.page.get_or_init(|| page);
        }
    }

    /// Whether each row's bytes are stored, so that skipping any row saves work.
    #[must_use]
    pub fn has_plain_strings(&self) -> bool {
        self.stored.as_ref().is_some_and(|(_, page)| page.first() == Some(&PageEncoding::Bytes.code()))
    }

    /// The mean size of an encoded value.
    #[must_use]
    pub fn row_bytes(&self) -> usize {
        self.stored.as_ref().map_or(0, |(_, page)| page::value_bytes(page) / self.row_count.max(1))
    }

    /// The mean size of a decoded value of varying length among the rows `all`, or somewhat more.
    #[must_use]
    pub fn decoded_row_bytes(&self, all: &[Range<usize>]) -> usize {
        let Some((_, page)) = &self.stored else {
            let value = self.column.missing_values(1).ok();
            return value.and_then(|value| value.to_data().get_slice_memory_size().ok()).unwrap_or(0);
        };
        if let Some(narrow) = self.narrow() {
            let whole = || mean_bytes(&narrow.decode(&PageRows::Range(0..self.row_count)));
            let share = self.row_count.div_ceil(all.iter().map(Range::len).sum::<usize>().max(1));
            return narrow.entries().map_or(0, |entries| longest_if_short(entries).unwrap_or_else(|| whole() * share));
        }
        match page.first().copied().and_then(PageEncoding::from_code) {
            _ if self.column.sql_type.arrow().is_primitive() => 0,
            Some(PageEncoding::Constant) => page::value_bytes(page),
            // The decoder reports a damaged page.
            Some(PageEncoding::Terms) => {
                let parts = page::unframe(page, self.row_count, DECODED_BYTES_MAX);
                match parts.and_then(|parts| entry_sizes(&parts.values)) {
                    Ok((count, bytes)) if bytes <= SMALL_DICTIONARY_BYTES => bytes / count.max(1),
                    Ok((count, _))
                        if count * ROWS_PER_ENTRY_MIN <= self.row_count
                            && let Some(bytes) = self.longest_entry(page) =>
                    {
                        bytes
                    }
                    _ => self.decode_whole(all).ok().flatten().map_or(0, mean_bytes),
                }
            }
            _ => page::value_bytes(page) / all.iter().map(Range::len).sum::<usize>().max(1),
        }
    }

    /// The length of the longest string of a dictionary, if that is short. No code is decoded for it.
    fn longest_entry(&self, page: &[u8]) -> Option<usize> {
        let terms = decode_terms(page, &self.column.sql_type, &PageSelection::new(self.row_count, &[])).ok()?;
        (*terms.entries.data_type() == DataType::Utf8).then(|| longest_if_short(&terms.entries))?
    }

    /// The rows `all`, if the page cannot be decoded in parts. Each call for this page must name the same rows.
    pub fn decode_whole(&self, all: &[Range<usize>]) -> Result<Option<&ArrayRef>, EngineError> {
        let Some((_, page)) = &self.stored else { return Ok(None) };
        match self.opened.get_or_init(|| self.open(page, &PageSelection::new(self.row_count, all))) {
            Ok(OpenPage::Decoded(array)) => Ok(Some(array)),
            Ok(_) => Ok(None),
            Err(flaw) => Err(self.damage(flaw)),
        }
    }

    /// All rows, with the type of their column instead of a compact form.
    pub fn decode_all(&self) -> Result<ArrayRef, EngineError> {
        let rows = 0..self.row_count;
        if self.wants_narrow(false) {
            self.build_narrow();
        }
        match (self.narrow(), &self.stored) {
            (Some(narrow), _) if narrow.data_type == self.column.sql_type.arrow() => {
                Ok(narrow.decode(&PageRows::Range(rows)))
            }
            (_, Some((_, page))) => decode_rows(
                page,
                &self.column.sql_type,
                &PageSelection::new(self.row_count, std::slice::from_ref(&rows)),
            )
            .map_err(|flaw| self.damage(&flaw)),
            (_, None) => self.column.missing_values(self.row_count).map_err(flaw),
        }
    }

    /// Some rows, after [`Self::decode_whole`] has returned `None`.
    pub fn decode_part(&self, rows: &[Range<usize>]) -> Result<ArrayRef, EngineError> {
        let selection = PageSelection::new(self.row_count, rows);
        let decoded = match self.opened.get() {
            Some(Ok(OpenPage::Blocks(page, sql_type))) => decode_rows(page, sql_type, &selection),
            Some(Ok(OpenPage::Strings { page, offsets, nulls })) => {
                let page = (**page).as_ref();
                let strings = &page[page.len() - offsets[self.row_count] as usize..];
                let nulls = nulls.clone().map(|nulls| NullBuffer::new(selection.pick_bits(nulls)));
                bytes_array(bytes::pick(offsets, strings, &selection), &self.column.sql_type, nulls)
            }
            _ => {
                assert!(self.stored.is_none(), "a stored page is opened before its parts are decoded");
                return self.column.missing_values(selection.count()).map_err(flaw);
            }
        };
        decoded.map_err(|flaw| self.damage(&flaw))
    }

    fn attach_narrow_slot(&mut self, cache: &FilePages) {
        self.narrow_slot = self.reserve_narrow_slot(cache);
        // All vectors of a page share one dictionary, so its form must not change during the scan.
        if !self.column.sql_type.arrow().is_primitive() {
            if self.wants_narrow(false) {
                self.build_narrow();
            }
            self.narrow_slot.take_if(|slot| slot.page.get().is_none());
        }
    }

    fn reserve_narrow_slot(&self, cache: &FilePages) -> Option<Arc<NarrowSlot>> {
        use PageEncoding::{Binned, Ordered, Packed, Scaled, Split};
        let (offset, page) = self.stored.as_ref()?;
        let encoding = PageEncoding::from_code(*page.first()?)?;
        let parts = || page::unframe(page, self.row_count, DECODED_BYTES_MAX).ok();
        // The likely and the greatest size of an offset.
        let (width, width_max) = match (encoding, self.column.sql_type.arrow()) {
            (_, DataType::Time64(_)) => return None,
            (Packed | Binned, _) => {
                self.value_range.map(NarrowPage::width_bytes).map_or((4, 8), |width| (width, width))
            }
            (Scaled, _) => (2, 8),
            (Ordered | Split, _) => (8, 8),
            (PageEncoding::Terms, DataType::Utf8) => (1, 4),
            _ => return None,
        };
        if width * self.row_count > NARROW_GROWTH_MAX * page::value_bytes(page) {
            return None;
        }
        let (entries, entry_bytes) =
            if encoding == PageEncoding::Terms { entry_sizes(&parts()?.values).ok()? } else { (0, 0) };
        let value_bytes = width_max * self.row_count + self.row_count / 8 + 4 * entries + entry_bytes;
        cache.narrow(*offset, size_of::<NarrowSlot>() + value_bytes)
    }

    /// A damaged page has none, and its decoder reports the damage.
    fn narrow_form(&self) -> Option<NarrowPage> {
        let rows = 0..self.row_count;
        let all = PageSelection::new(self.row_count, std::slice::from_ref(&rows));
        match self.open(&self.stored.as_ref()?.1, &all).ok()? {
            OpenPage::Blocks(page, sql_type) => narrow_scaled_floats(&page, &sql_type, &all)
                .or_else(|| NarrowPage::of(&decode_rows(&page, &sql_type, &all).ok()?)),
            OpenPage::Decoded(values) => NarrowPage::of(&values),
            OpenPage::Strings { .. } => None,
        }
    }

    fn open(&self, page: &Arc<[u8]>, all: &PageSelection<'_>) -> Result<OpenPage, DecodeFailure> {
        use PageEncoding::{Binned, Bytes, Constant, Ordered, Packed, Plain, Runs, Scaled};
        let encoding = page.first().copied().and_then(PageEncoding::from_code);
        let sql_type = match (&self.column.sql_type, encoding) {
            (SqlType::Numeric(Some(_)), Some(Packed | Binned | Runs)) => &SqlType::Int8,
            (sql_type, _) => sql_type,
        };
        let is_string = sql_type.arrow() == DataType::Utf8;
        let plain =
            || if page::has_zstd(page) { page::decompressed(page, self.row_count) } else { Ok(Arc::clone(page)) };
        Ok(match encoding {
            Some(PageEncoding::Terms) if is_string => {
                OpenPage::Decoded(dictionary(decode_terms(page, sql_type, all)?)?)
            }
            Some(Constant) if is_string && page::unframe(page, self.row_count, DECODED_BYTES_MAX)?.mask.is_none() => {
                let entries =
                    decode_rows(page, sql_type, &PageSelection::new(self.row_count, std::slice::from_ref(&(0..1))))?;
                OpenPage::Decoded(dictionary(DictionaryColumn { entries, codes: vec![0; all.count()], nulls: None })?)
            }
            Some(Bytes) if is_string => open_strings(page, self.row_count)?,
            Some(Plain | Constant | Packed | Binned | Scaled | Ordered) => OpenPage::Blocks(plain()?, sql_type.clone()),
            _ => OpenPage::Decoded(decode_rows(page, sql_type, all)?),
        })
    }

    fn damage(&self, flaw: &DecodeFailure) -> EngineError {
        let offset = self.stored.as_ref().map_or(0, |(offset, _)| *offset);
        EngineError::corruption(&self.path, offset, format!("column {}: {}", self.column.id, flaw.0))
    }
}

/// `None` unless all values of the page are floats that are stored as integers.
fn narrow_scaled_floats(page: &[u8], sql_type: &SqlType, all: &PageSelection<'_>) -> Option<NarrowPage> {
    let data_type = Some(sql_type.arrow()).filter(DataType::is_floating)?;
    let parts = page::unframe(page, all.rows(), DECODED_BYTES_MAX).ok()?;
    let PageParts { encoding: PageEncoding::Scaled, mask, values } = parts else { return None };
    let (integers, power) = decimal::decode_integers(&values, all)?;
    let nulls = mask.map(|mask| BooleanBuffer::new(mask.into(), 0, all.rows()).into());
    Some(NarrowPage::scaled(&integers, power, nulls, data_type))
}

fn open_strings(page: &Arc<[u8]>, rows: usize) -> Result<OpenPage, DecodeFailure> {
    let PageParts { mask, values, .. } = page::unframe(page, rows, DECODED_BYTES_MAX)?;
    let mut input = DecodeInput::new(&values);
    let offsets = bytes::decode_offsets(&mut input, rows)?;
    input.take(offsets[rows] as usize)?;
    input.finish()?;

    let page: Box<dyn AsRef<[u8]> + Send + Sync> = match values {
        Cow::Owned(decompressed) => Box::new(decompressed),
        Cow::Borrowed(_) => Box::new(Arc::clone(page)),
    };
    Ok(OpenPage::Strings { offsets, nulls: mask.map(|mask| BooleanBuffer::new(mask.into(), 0, rows)), page })
}

fn dictionary(DictionaryColumn { mut entries, mut codes, nulls }: DictionaryColumn) -> Result<ArrayRef, DecodeFailure> {
    if let Some(nulls) = nulls.filter(|nulls| nulls.null_count() > 0) {
        (!nulls.inner()).set_indices().for_each(|row| codes[row] = entries.len() as u32);
        entries = concat(&[&entries, &new_null_array(entries.data_type(), 1)])
            .map_err(|_| DecodeFailure("a dictionary is too large"))?;
    }
    // SAFETY: `decode_terms` has checked that each code names an entry, and NULL's entry was just added.
    Ok(Arc::new(unsafe { DictionaryArray::new_unchecked(UInt32Array::from(codes), entries) }))
}

fn mean_bytes(values: &ArrayRef) -> usize {
    let rows = values.len().max(1);
    let Some(dictionary) = values.as_dictionary_opt::<UInt32Type>() else {
        return values.get_buffer_memory_size() / rows;
    };
    let offsets = dictionary.values().as_string::<i32>().value_offsets();
    let length = |code: &u32| (offsets[*code as usize + 1] - offsets[*code as usize]) as usize;
    longest_if_short(dictionary.values())
        .unwrap_or_else(|| dictionary.keys().values().iter().map(length).sum::<usize>() / rows)
}

fn longest_if_short(entries: &ArrayRef) -> Option<usize> {
    entries.as_string::<i32>().offsets().lengths().max().filter(|longest| *longest <= SHORT_ENTRY_BYTES)
}

fn range_of(zone: &ArchivedZoneMap) -> Option<(i64, i64)> {
    match zone {
        ArchivedZoneMap::Int { min, max } => Some((min.to_native(), max.to_native())),
        ArchivedZoneMap::Decimal { min, max } => {
            Some((min.to_native().try_into().ok()?, max.to_native().try_into().ok()?))
        }
        _ => None,
    }
}
