//! Cuts the text of `pg_hba.conf` into lines, fields and tokens: quotes, comments, lists, continued lines and `@file`.

use std::iter::Peekable;
use std::path::Path;
use std::str::Chars;

use meridian_cluster::reloaded::WatchedFiles;

/// Most files that include one another in a row. The limit ends a circle.
const INCLUDE_DEPTH_MAX: usize = 10;

/// A line that is not empty, with the lines that continue it.
pub(super) struct HbaLine {
    pub number: usize,
    pub fields: Vec<HbaField>,
}

/// The members of a list.
pub(super) type HbaField = Vec<HbaToken>;

pub(super) struct HbaToken {
    pub text: String,
    is_quoted: bool,
}

impl HbaToken {
    /// The text if it may have a special meaning, which a leading quote takes away.
    pub(super) fn keyword(&self) -> Option<&str> {
        (!self.is_quoted).then_some(&self.text)
    }
}

/// The lines of a file, with the tokens of each included file in place of its name.
pub(super) fn read(file: &Path, watched: &mut WatchedFiles, depth: usize) -> Result<Vec<HbaLine>, String> {
    if depth > INCLUDE_DEPTH_MAX {
        return Err(format!("files are included more than {INCLUDE_DEPTH_MAX} levels deep"));
    }
    watched.add(file);
    let text = std::fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    let mut lines = split(&text).map_err(|error| format!("{}: {error}", file.display()))?;
    for HbaLine { number, fields } in &mut lines {
        for field in fields {
            *field = expanded(std::mem::take(field), file, watched, depth)
                .map_err(|error| format!("{}: line {number}: {error}", file.display()))?;
        }
    }
    Ok(lines)
}

fn expanded(field: HbaField, file: &Path, watched: &mut WatchedFiles, depth: usize) -> Result<HbaField, String> {
    let mut tokens = Vec::new();
    for token in field {
        match token.keyword().and_then(|word| word.strip_prefix('@')).filter(|name| !name.is_empty()) {
            Some(name) => {
                let lines = read(&file.with_file_name(name), watched, depth + 1)?;
                tokens.extend(lines.into_iter().flat_map(|line| line.fields).flatten());
            }
            None => tokens.push(token),
        }
    }
    Ok(tokens)
}

pub(super) fn split(text: &str) -> Result<Vec<HbaLine>, String> {
    let mut numbered = (1..).zip(text.trim_start_matches('\u{feff}').lines());
    let mut lines = Vec::new();
    while let Some((number, mut last)) = numbered.next() {
        // A backslash continues a line also within quotes and comments.
        let mut whole = String::new();
        while let Some(start) = last.strip_suffix('\\') {
            whole.push_str(start);
            last = numbered.next().map_or("", |(_, next)| next);
        }
        let fields = fields_of(&(whole + last)).map_err(|error| format!("line {number}: {error}"))?;
        if !fields.is_empty() {
            lines.push(HbaLine { number, fields });
        }
    }
    Ok(lines)
}

/// Only a comma directly after a token continues its list.
fn fields_of(line: &str) -> Result<Vec<HbaField>, String> {
    let (mut letters, mut fields, mut is_in_list) = (line.chars().peekable(), Vec::<HbaField>::new(), false);
    while let Some(token) = next_token(&mut letters)? {
        match fields.last_mut().filter(|_| is_in_list) {
            Some(list) => list.push(token),
            None => fields.push(vec![token]),
        }
        is_in_list = letters.peek() == Some(&',');
    }
    Ok(fields)
}

fn next_token(letters: &mut Peekable<Chars<'_>>) -> Result<Option<HbaToken>, String> {
    let separates = |letter: &char| letter.is_whitespace() || *letter == ',';
    while letters.next_if(separates).is_some() {}
    let Some(&first) = letters.peek().filter(|first| **first != '#') else { return Ok(None) };
    let (mut text, mut is_in_quotes) = (String::new(), false);
    while let Some(letter) = letters.next_if(|letter| is_in_quotes || !(separates(letter) || *letter == '#')) {
        if letter != '"' || (is_in_quotes && letters.next_if_eq(&'"').is_some()) {
            text.push(letter);
        } else {
            is_in_quotes = !is_in_quotes;
        }
    }
    if is_in_quotes {
        return Err("a quote is not closed".to_owned());
    }
    Ok(Some(HbaToken { text, is_quoted: first == '"' }))
}
