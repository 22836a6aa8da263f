//! Layouts that show only below the first rows of a file. Each counts only if it explains the whole file.

use std::io::{self, BufRead};

use super::input::InputFile;
use super::layout::{TextFormat, TextLayout};
use super::options::{LoadOptions, TextDialect};
use super::sections::SECTION_ERROR;

/// The layout of a file that could not be read by its first rows, if there is one.
pub(super) fn find_other_layout(input: &InputFile, options: &LoadOptions) -> io::Result<Option<TextLayout>> {
    let usual = TextLayout::detect(input, options).ok();
    if usual.as_ref().is_some_and(|layout| !matches!(layout.format, TextFormat::Delimited(_))) {
        return Ok(None);
    }
    if let Some(layout) = try_spark_escapes(input, options) {
        return Ok(Some(layout));
    }
    if let Some(mut layout) = usual.clone()
        && layout.omits_empty_columns(input, options).unwrap_or(false)
    {
        layout.has_short_rows = true;
        return Ok(Some(layout));
    }
    if let Some(mut layout) = usual
        && layout.footer_rows == 0
        && let Ok(Some(remark_count)) = layout.count_remarks(input, options)
    {
        layout.footer_rows = remark_count;
        return Ok(Some(layout));
    }
    find_sections(input, options)
}

/// The layout of a file with several headers. Fails if it has some, but they do not explain all rows.
pub(super) fn find_sections(input: &InputFile, options: &LoadOptions) -> io::Result<Option<TextLayout>> {
    let skips_rows = options.footer_rows > 0 || options.rows_after_header > 0;
    if options.has_header == Some(false) || options.unpivots || skips_rows {
        return Ok(None);
    }
    let Ok(Some(layout)) = TextLayout::detect_sections(input, options) else { return Ok(None) };
    // Rows that the usual layout reads must not become a title.
    if TextLayout::detect(input, options).is_ok_and(|usual| usual.skipped_lines < layout.skipped_lines) {
        return Ok(None);
    }
    match layout.for_rows(input, options, |_| true) {
        Ok(summary) => Ok((summary.header_count > 1).then_some(layout)),
        Err(error) if error.kind() == SECTION_ERROR => Err(error),
        Err(_) => Ok(None),
    }
}

fn try_spark_escapes(input: &InputFile, options: &LoadOptions) -> Option<TextLayout> {
    if options.dialect.is_some() || options.has_no_quotes {
        return None;
    }
    let options = LoadOptions { dialect: Some(TextDialect::Spark), ..options.clone() };
    let layout = TextLayout::detect(input, &options).ok()?;
    let mut text = input.text(layout.encoding).ok()?;
    while text.skip_until(b'\\').ok()? > 0 {
        if text.fill_buf().ok()?.starts_with(b"\"") {
            return layout.for_rows(input, &options, |_| true).is_ok().then_some(layout);
        }
    }
    None
}
