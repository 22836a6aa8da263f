//! Puts the layers of the configuration over one another, key by key: flags, environment, file, defaults. Each value
//! keeps its origin.

use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::keys::{self, ConfigKey, ConfigValueForm, KEYS};
use crate::failure::CommandFailure;

/// Variables of Meridian that are not configuration keys.
const OTHER_VARIABLES: &[&str] =
    &["MERIDIAN_CONFIG", "MERIDIAN_BIN", "MERIDIAN_CLUSTER", "MERIDIAN_CERTS", "MERIDIAN_FROM", "MERIDIAN_TO"];

/// Stands for a secret wherever values are shown.
const HIDDEN: &str = "<hidden>";

/// All keys with their values.
#[derive(Clone, Debug)]
pub struct LayeredConfig {
    values: BTreeMap<&'static str, (ConfigValue, ConfigOrigin)>,
}

/// A value whose form was checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigValue {
    Text(String),
    Count(u64),
    List(Vec<String>),
    Flag(bool),
    Secret(ConfigSecret),
}

/// A string that only [`LayeredConfig::secret`] reveals.
#[derive(Clone, PartialEq, Eq)]
pub struct ConfigSecret(String);

/// The layer from which a value comes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigOrigin {
    Default,
    File { path: PathBuf, line: usize },
    Variable(String),
    Flag(String),
}

/// The layers above the defaults, the lowest first.
#[derive(Clone, Debug, Default)]
pub struct ConfigSources {
    pub file: Option<PathBuf>,
    pub variables: Vec<(String, String)>,
    /// Key, value as text, and the flag as the user wrote it.
    pub flags: Vec<(String, String, String)>,
}

impl ConfigSources {
    /// The environment of the process, and the file that it names, if any.
    pub fn from_environment() -> Self {
        let variables: Vec<_> = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .filter(|(name, _)| name.starts_with("MERIDIAN_"))
            .collect();
        let file = variables.iter().find(|(name, _)| name == "MERIDIAN_CONFIG").map(|(_, path)| path.into());
        Self { file, variables, flags: Vec::new() }
    }
}

impl LayeredConfig {
    /// Combines the layers. Every key of every layer is checked, even if a higher layer overrides it.
    pub fn load(sources: &ConfigSources) -> Result<Self, CommandFailure> {
        let mut settings = Self::defaults()?;
        if let Some(path) = &sources.file {
            let text = std::fs::read_to_string(path).map_err(|error| {
                CommandFailure::usage(format!("could not read config file {}: {error}", path.display()))
            })?;
            settings.add_file(path, &text)?;
        }
        settings.add_variables(&sources.variables)?;
        for (name, text, flag) in &sources.flags {
            settings.add_text(name, text, ConfigOrigin::Flag(flag.clone()))?;
        }
        Ok(settings)
    }

    fn defaults() -> Result<Self, CommandFailure> {
        let mut settings = Self { values: BTreeMap::new() };
        for key in KEYS {
            settings.add_text(key.name, key.default, ConfigOrigin::Default)?;
        }
        Ok(settings)
    }

    fn add_file(&mut self, path: &Path, text: &str) -> Result<(), CommandFailure> {
        let document = DeTable::parse(text).map_err(|error| {
            let line = error.span().map_or(1, |span| line_of(text, span.start));
            CommandFailure::usage(format!("{}:{line}: {}", path.display(), error.message()))
        })?;
        for (section, entries) in document.get_ref() {
            let at = |key: &Spanned<_>| line_of(text, Spanned::span(key).start);
            let DeValue::Table(entries) = entries.get_ref() else {
                return Err(unknown(section.get_ref(), &format!("{}:{}", path.display(), at(section))));
            };
            for (name, value) in entries {
                let line = at(name);
                let name = format!("{}.{}", section.get_ref(), name.get_ref());
                let origin = ConfigOrigin::File { path: path.to_owned(), line };
                let Some(key) = keys::find(&name) else { return Err(unknown(&name, &origin.to_string())) };
                let value = from_toml(key, value.get_ref()).map_err(|reason| wrong(key, &origin, &reason))?;
                self.values.insert(key.name, (value, origin));
            }
        }
        Ok(())
    }

    fn add_variables(&mut self, variables: &[(String, String)]) -> Result<(), CommandFailure> {
        for (variable, text) in variables {
            if OTHER_VARIABLES.contains(&variable.as_str()) {
                continue;
            }
            let bare = variable.trim_start_matches("MERIDIAN_").to_lowercase();
            let first = bare.split('_').next().unwrap_or_default();
            let is_section = KEYS.iter().any(|key| key.name.split('.').next() == Some(first));
            if !bare.contains("__") && !is_section {
                // Not a variable of Meridian, but perhaps of a test or a script.
                continue;
            }
            let name = bare.replacen("__", ".", 1);
            let Some(key) = keys::find(&name) else {
                let meant = keys::nearest(&name.replace('_', ".")).or_else(|| keys::nearest(&name));
                let hint = meant.and_then(keys::find).map(|key| format!("; did you mean {}?", key.variable()));
                let hint = hint.unwrap_or_default();
                return Err(CommandFailure::usage(format!("environment variable {variable} matches no key{hint}")));
            };
            self.add_text(key.name, text, ConfigOrigin::Variable(variable.clone()))?;
        }
        Ok(())
    }

    fn add_text(&mut self, name: &str, text: &str, origin: ConfigOrigin) -> Result<(), CommandFailure> {
        let Some(key) = keys::find(name) else { return Err(unknown(name, &origin.to_string())) };
        if key.form == ConfigValueForm::Secret && matches!(origin, ConfigOrigin::Flag(_)) {
            let reason = format!("would show in the list of processes; put it in the file or in {}", key.variable());
            return Err(wrong(key, &origin, &reason));
        }
        let value = from_text(key, text).map_err(|reason| wrong(key, &origin, &reason))?;
        self.values.insert(key.name, (value, origin));
        Ok(())
    }

    /// All keys, in the order of the list.
    pub fn iter(&self) -> impl Iterator<Item = (&'static ConfigKey, &ConfigValue, &ConfigOrigin)> {
        KEYS.iter().filter_map(|key| self.values.get(key.name).map(|(value, origin)| (key, value, origin)))
    }

    /// The failure for a value that has the right form, but cannot be used.
    pub fn reject(&self, name: &str, reason: &str) -> CommandFailure {
        match self.origin(name) {
            ConfigOrigin::Default => CommandFailure::usage(format!("`{name}` {reason}")),
            origin => CommandFailure::usage(format!("{origin}: `{name}` {reason}")),
        }
    }

    /// The origin of a key's value.
    pub fn origin(&self, name: &str) -> ConfigOrigin {
        self.values.get(name).map_or(ConfigOrigin::Default, |(_, origin)| origin.clone())
    }

    pub fn text(&self, name: &str) -> String {
        match self.values.get(name) {
            Some((ConfigValue::Text(text), _)) => text.clone(),
            Some((ConfigValue::Count(count), _)) => count.to_string(),
            Some((ConfigValue::List(list), _)) => list.join(","),
            Some((ConfigValue::Flag(flag), _)) => flag.to_string(),
            Some((ConfigValue::Secret(_), _)) => HIDDEN.to_owned(),
            None => String::new(),
        }
    }

    /// The configuration file, if it supplies any value.
    pub(super) fn file(&self) -> Option<&Path> {
        self.values.values().find_map(|(_, origin)| match origin {
            ConfigOrigin::File { path, .. } => Some(path.as_path()),
            _ => None,
        })
    }

    /// The configuration file, if it supplies a secret and every user of the machine may read it.
    pub fn exposed_file(&self) -> Option<&Path> {
        let file = self.values.values().find_map(|entry| match entry {
            (ConfigValue::Secret(_), ConfigOrigin::File { path, .. }) => Some(path.as_path()),
            _ => None,
        });
        file.filter(|path| path.metadata().is_ok_and(|file| file.mode() & libc::S_IROTH != 0))
    }

    pub fn secret(&self, name: &str) -> Option<String> {
        match self.values.get(name) {
            Some((ConfigValue::Secret(ConfigSecret(text)), _)) => Some(text.clone()),
            _ => None,
        }
    }

    pub fn is_on(&self, name: &str) -> bool {
        matches!(self.values.get(name), Some((ConfigValue::Flag(true), _)))
    }

    pub fn count(&self, name: &str) -> u64 {
        match self.values.get(name) {
            Some((ConfigValue::Count(count), _)) => *count,
            _ => 0,
        }
    }

    pub fn list(&self, name: &str) -> Vec<String> {
        match self.values.get(name) {
            Some((ConfigValue::List(list), _)) => list.clone(),
            _ => Vec::new(),
        }
    }
}

impl fmt::Display for ConfigOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::Flag(flag) => f.write_str(flag),
        }
    }
}

impl fmt::Debug for ConfigSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

impl ConfigValue {
    /// The value as in a file. Numbers get the largest unit in which they are whole.
    pub fn written(&self, form: ConfigValueForm) -> String {
        match (self, form) {
            (Self::Count(count), ConfigValueForm::Bytes) => with_unit(*count, BYTE_UNITS),
            (Self::Count(count), ConfigValueForm::Duration) => with_unit(*count, TIME_UNITS),
            (value, _) => value.to_string(),
        }
    }
}

impl fmt::Display for ConfigValue {
    /// Writes the value as in a file.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write!(f, "{}", toml::Value::String(text.clone())),
            Self::Count(count) => write!(f, "{count}"),
            Self::Flag(flag) => write!(f, "{flag}"),
            Self::Secret(_) => write!(f, "\"{HIDDEN}\""),
            Self::List(list) => {
                let list = list.iter().cloned().map(toml::Value::String).collect();
                write!(f, "{}", toml::Value::Array(list))
            }
        }
    }
}

fn unknown(name: &str, place: &str) -> CommandFailure {
    let hint = match keys::nearest(name) {
        Some(meant) => format!("did you mean `{meant}`?"),
        None => "`meridian config show` lists all".to_owned(),
    };
    CommandFailure::usage(format!("{place}: unknown key `{name}`; {hint}"))
}

fn wrong(key: &ConfigKey, origin: &ConfigOrigin, reason: &str) -> CommandFailure {
    CommandFailure::usage(format!("{origin}: `{}` {reason}", key.name))
}

fn line_of(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

fn from_toml(key: &ConfigKey, value: &DeValue<'_>) -> Result<ConfigValue, String> {
    match (key.form, value) {
        (ConfigValueForm::Addresses, DeValue::Array(items)) => {
            let texts = items.iter().map(|item| match item.get_ref() {
                DeValue::String(text) => check_address(text).map(|()| text.to_string()),
                other => Err(format!("wants a list of addresses, not of {}", with_article(other.type_str()))),
            });
            texts.collect::<Result<_, _>>().map(ConfigValue::List)
        }
        (ConfigValueForm::Urls, DeValue::Array(items)) => {
            let urls: Option<Vec<_>> = items.iter().map(|item| item.get_ref().as_str()).collect();
            from_text(key, &urls.ok_or("wants a list of URLs")?.join(","))
        }
        (ConfigValueForm::Count | ConfigValueForm::Bytes | ConfigValueForm::Duration, DeValue::Integer(number)) => {
            u64::from_str_radix(number.as_str(), number.radix())
                .map(ConfigValue::Count)
                .map_err(|_| format!("wants a whole number, not {number}"))
        }
        (ConfigValueForm::Flag, DeValue::Boolean(flag)) => Ok(ConfigValue::Flag(*flag)),
        (form, DeValue::String(text)) if form != ConfigValueForm::Count => from_text(key, text),
        (form, other) => Err(format!("wants {}, not {}", wanted(form), with_article(other.type_str()))),
    }
}

/// The expected form, for the error about a value of another type.
fn wanted(form: ConfigValueForm) -> &'static str {
    match form {
        ConfigValueForm::Text
        | ConfigValueForm::Address
        | ConfigValueForm::Path
        | ConfigValueForm::Choice(_)
        | ConfigValueForm::Url
        | ConfigValueForm::Secret => "a text",
        ConfigValueForm::Flag => "true or false",
        ConfigValueForm::Addresses => "a list of addresses",
        ConfigValueForm::Urls => "a list of URLs",
        ConfigValueForm::Count => "a whole number",
        ConfigValueForm::Bytes => BYTES_WANTED,
        ConfigValueForm::Duration => DURATION_WANTED,
    }
}

const BYTES_WANTED: &str = "a number of bytes, or one with a unit such as 512MiB";
const DURATION_WANTED: &str = "a time such as 500ms or 2s";

fn with_article(noun: &str) -> String {
    let article = if noun.starts_with(['a', 'e', 'i', 'o', 'u']) { "an" } else { "a" };
    format!("{article} {noun}")
}

fn from_text(key: &ConfigKey, text: &str) -> Result<ConfigValue, String> {
    let text = text.trim();
    match key.form {
        ConfigValueForm::Text => Ok(ConfigValue::Text(text.to_owned())),
        // Some files are optional. Their default is no path.
        ConfigValueForm::Path if text.is_empty() && !key.default.is_empty() => Err("wants a path".to_owned()),
        ConfigValueForm::Path => Ok(ConfigValue::Text(text.to_owned())),
        // Only an optional key has an empty default.
        ConfigValueForm::Address if text.is_empty() && key.default.is_empty() => Ok(ConfigValue::Text(String::new())),
        ConfigValueForm::Address => check_address(text).map(|()| ConfigValue::Text(text.to_owned())),
        ConfigValueForm::Addresses => {
            let list: Vec<_> = text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
            list.iter().try_for_each(|item| check_address(item))?;
            Ok(ConfigValue::List(list.into_iter().map(str::to_owned).collect()))
        }
        ConfigValueForm::Count => {
            text.parse().map(ConfigValue::Count).map_err(|_| format!("wants a whole number, not \"{text}\""))
        }
        ConfigValueForm::Bytes => {
            parse_bytes(text).map(ConfigValue::Count).ok_or_else(|| format!("wants {BYTES_WANTED}, not \"{text}\""))
        }
        ConfigValueForm::Duration => parse_duration(text)
            .map(ConfigValue::Count)
            .ok_or_else(|| format!("wants {DURATION_WANTED}, not \"{text}\"")),
        ConfigValueForm::Flag => {
            text.parse().map(ConfigValue::Flag).map_err(|_| format!("wants true or false, not \"{text}\""))
        }
        // The error must not repeat the text, and `config show` must not get to it.
        ConfigValueForm::Url if text.contains(['@', '?']) && !text.starts_with("file:///") => {
            Err("wants a URL without credentials or parameters".to_owned())
        }
        ConfigValueForm::Urls => {
            let urls = text.split(',').map(str::trim).filter(|url| !url.is_empty());
            let check =
                |url: &str| from_text(&ConfigKey { form: ConfigValueForm::Url, ..*key }, url).map(|_| url.to_owned());
            urls.map(check).collect::<Result<_, _>>().map(ConfigValue::List)
        }
        ConfigValueForm::Url => Ok(ConfigValue::Text(text.to_owned())),
        ConfigValueForm::Secret if text.is_empty() => Ok(ConfigValue::Text(String::new())),
        ConfigValueForm::Secret if text == HIDDEN => {
            Err("wants the secret, which `meridian config show` leaves out".to_owned())
        }
        ConfigValueForm::Secret if !text.chars().all(|letter| letter.is_ascii_graphic()) => {
            Err("wants only visible ASCII characters".to_owned())
        }
        ConfigValueForm::Secret => Ok(ConfigValue::Secret(ConfigSecret(text.to_owned()))),
        ConfigValueForm::Choice(choices) if choices.contains(&text) => Ok(ConfigValue::Text(text.to_owned())),
        ConfigValueForm::Choice(choices) => Err(format!("wants one of {}, not \"{text}\"", choices.join(", "))),
    }
}

const BYTE_UNITS: &[(&str, u64)] =
    &[("", 1), ("B", 1), ("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30), ("TiB", 1 << 40)];

/// Units of time and their lengths in milliseconds.
const TIME_UNITS: &[(&str, u64)] = &[("", 1), ("ms", 1), ("s", 1000), ("min", 60_000), ("h", 3_600_000)];

fn with_unit(count: u64, units: &[(&str, u64)]) -> String {
    let fits = |(_, factor): &&(&str, u64)| count > 0 && count.is_multiple_of(*factor);
    match units.iter().rev().find(fits) {
        Some((unit, factor)) if !unit.is_empty() => format!("\"{}{unit}\"", count / factor),
        _ => count.to_string(),
    }
}

fn parse_bytes(text: &str) -> Option<u64> {
    parse_with_unit(text, BYTE_UNITS)
}

fn parse_duration(text: &str) -> Option<u64> {
    parse_with_unit(text, TIME_UNITS)
}

fn parse_with_unit(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    let digits = text.len() - text.trim_start_matches(|c: char| c.is_ascii_digit()).len();
    let (number, unit) = text.split_at(digits);
    let unit = unit.trim();
    let factor = units.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit))?.1;
    number.parse::<u64>().ok()?.checked_mul(factor)
}

/// Checks `host:port` or `[v6]:port`. Host names are resolved only when they are used.
pub fn check_address(text: &str) -> Result<(), String> {
    let bad = || format!("wants an address such as 127.0.0.1:5433, not \"{text}\"");
    let (host, port) = text.rsplit_once(':').ok_or_else(bad)?;
    let bracketed = host.starts_with('[') && host.ends_with(']');
    if host.is_empty() || port.parse::<u16>().is_err() || (host.contains(':') && !bracketed) {
        return Err(bad());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_error(text: &str) -> String {
        let mut settings = LayeredConfig::defaults().unwrap();
        settings.add_file(Path::new("m.toml"), text).unwrap_err().to_string()
    }

    #[test]
    fn unknown_key_error_has_line_and_suggestion() {
        assert_eq!(
            file_error("[sql]\nlisen = \"127.0.0.1:1\"\n"),
            "m.toml:2: unknown key `sql.lisen`; did you mean `sql.listen`?"
        );
        assert_eq!(file_error("listen = \"a:1\"\n"), "m.toml:1: unknown key `listen`; did you mean `sql.listen`?");
        assert_eq!(file_error("zebra = 1\n"), "m.toml:1: unknown key `zebra`; `meridian config show` lists all");
    }

    #[test]
    fn invalid_value_error_names_expected_form() {
        assert_eq!(
            file_error("[data]\nshards = \"many\"\n"),
            "m.toml:2: `data.shards` wants a whole number, not a string"
        );
        assert_eq!(file_error("[sql]\nlisten = 5433\n"), "m.toml:2: `sql.listen` wants a text, not an integer");
        assert_eq!(
            file_error("[data]\nmemtable = 0.5\n"),
            "m.toml:2: `data.memtable` wants a number of bytes, or one with a unit such as 512MiB, not a float"
        );
        assert_eq!(
            file_error("[log]\n\nformat = \"xml\"\n"),
            "m.toml:3: `log.format` wants one of pretty, json, not \"xml\""
        );
        assert_eq!(
            file_error("[sql]\nlisten = \"5433\"\n"),
            "m.toml:2: `sql.listen` wants an address such as 127.0.0.1:5433, not \"5433\""
        );
        assert!(file_error("[sql\n").starts_with("m.toml:1: "));
    }

    #[test]
    fn only_misspelt_meridian_variables_are_rejected() {
        let mut settings = LayeredConfig::defaults().unwrap();
        let mut add = |name: &str| settings.add_variables(&[(name.to_owned(), "127.0.0.1:1".to_owned())]);
        assert_eq!(
            add("MERIDIAN_SQL__LISEN").unwrap_err().to_string(),
            "environment variable MERIDIAN_SQL__LISEN matches no key; did you mean MERIDIAN_SQL__LISTEN?"
        );
        assert_eq!(
            add("MERIDIAN_SQL_LISTEN").unwrap_err().to_string(),
            "environment variable MERIDIAN_SQL_LISTEN matches no key; did you mean MERIDIAN_SQL__LISTEN?"
        );
        assert!(add("MERIDIAN_DATA_DIR").is_err());
        assert!(add("MERIDIAN_SQL_LISTN").is_err());
        assert!(add("MERIDIAN_BIN").is_ok());
        assert!(add("MERIDIAN_TEST_SEED").is_ok());
        assert!(add("MERIDIAN_SQL__LISTEN").is_ok());
    }

    #[test]
    fn the_higher_layer_wins() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("m.toml");
        std::fs::write(
            &file,
            "[sql]\nlisten = \"127.0.0.1:1\"\n[data]\nshards = 3\n[cluster]\njoin = [\"a:1\", \"b:2\"]\n",
        )
        .unwrap();
        let sources = ConfigSources {
            file: Some(file.clone()),
            variables: vec![
                ("MERIDIAN_SQL__LISTEN".to_owned(), "127.0.0.1:2".to_owned()),
                ("MERIDIAN_ADMIN__LISTEN".to_owned(), "127.0.0.1:3".to_owned()),
            ],
            flags: vec![("admin.listen".to_owned(), "127.0.0.1:4".to_owned(), "--admin-listen".to_owned())],
        };
        let settings = LayeredConfig::load(&sources).unwrap();
        assert_eq!(settings.text("sql.listen"), "127.0.0.1:2");
        assert_eq!(settings.text("admin.listen"), "127.0.0.1:4");
        assert_eq!(settings.origin("admin.listen"), ConfigOrigin::Flag("--admin-listen".to_owned()));
        assert_eq!(settings.count("data.shards"), 3);
        assert_eq!(settings.origin("data.shards"), ConfigOrigin::File { path: file, line: 4 });
        assert_eq!(settings.list("cluster.join"), ["a:1", "b:2"]);
        assert_eq!(settings.origin("log.format"), ConfigOrigin::Default);
    }

    #[test]
    fn units_are_understood() {
        assert_eq!(parse_bytes("512MiB"), Some(512 << 20));
        assert_eq!(parse_bytes("17"), Some(17));
        assert_eq!(parse_bytes("2 GiB"), Some(2 << 30));
        assert_eq!(parse_bytes("2GB"), None);
        assert_eq!(parse_bytes(""), None);
        assert_eq!(parse_bytes("99999999999999999999TiB"), None);
        assert_eq!(parse_duration("500ms"), Some(500));
        assert_eq!(parse_duration("2 s"), Some(2000));
        assert_eq!(parse_duration("250"), Some(250));
        assert_eq!(parse_duration("1.5s"), None);
        assert_eq!(parse_duration("2 days"), None);
    }
}
