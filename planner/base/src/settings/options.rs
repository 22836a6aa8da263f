//! The start-up parameter `options`, in which a client sets parameters as on a command line.

use meridian_proto::sqlstate::SYNTAX_ERROR;

use crate::error::SqlError;

/// Parses `-c name=value` and `--name=value`. A backslash escapes a space.
pub(super) fn parse_options(text: &str) -> Result<Vec<(String, String)>, SqlError> {
    let mut words = vec![String::new()];
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match (character, words.last_mut()) {
            ('\\', Some(word)) => word.extend(characters.next()),
            (c, _) if c.is_whitespace() => words.push(String::new()),
            (c, Some(word)) => word.push(c),
            (_, None) => {}
        }
    }
    let mut words = words.into_iter().filter(|word| !word.is_empty());
    let mut options = Vec::new();
    let malformed =
        |word: &str| SqlError::new(SYNTAX_ERROR, format!("invalid command-line argument for server process: {word}"));
    while let Some(word) = words.next() {
        let setting = match word.strip_prefix("--").or_else(|| word.strip_prefix("-c")) {
            Some("") => words.next().ok_or_else(|| malformed(&word))?,
            Some(setting) => setting.to_owned(),
            None => return Err(malformed(&word)),
        };
        let (name, value) = setting.split_once('=').ok_or_else(|| malformed(&word))?;
        options.push((name.replace('-', "_"), value.to_owned()));
    }
    Ok(options)
}
