//! The flags that decide how a file is read. The list of loaded files keeps them, since a later run without one would
//! read its rows in another way, such as local times in UTC.

use serde::{Deserialize, Serialize};

/// The flags that say what values mean, and so are expected for all files of a table. Others describe a single file.
const VALUE_FLAGS: [&str; 7] =
    ["--timezone", "--datestyle", "--decimal", "--first-year", "--epoch", "--null", "--time-expression"];
/// The flags that decide which row of a file is the first.
const START_FLAGS: [&str; 4] = ["--rows", "--header", "--skip", "--skip-after-header"];
/// The zone of a load that names none.
const DEFAULT_ZONE: &str = "UTC";

/// The name and the value of each given flag. The value of a switch is empty.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct KeptFlags(Vec<(String, String)>);

impl KeptFlags {
    pub(super) fn add(&mut self, name: &str, value: Option<impl ToString>) {
        self.0.extend(value.map(|value| (name.to_owned(), value.to_string())));
    }

    /// The flags of an earlier load that these lack, as a shell spells them. Another file may have other values for
    /// them.
    pub(super) fn find_lacking(&self, earlier: &Self, is_same_file: bool) -> Vec<String> {
        let mut expected: Vec<(&str, &str)> =
            earlier.0.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        if !earlier.has("--timezone") {
            expected.push(("--timezone", DEFAULT_ZONE));
        }

        let mut lacking = Vec::new();
        for (name, value) in expected {
            let is_equal = self.0.iter().any(|given| given.0 == name && given.1 == value)
                || (name, value) == ("--timezone", DEFAULT_ZONE) && !self.has(name);
            let may_differ = !is_same_file && (self.has(name) || !VALUE_FLAGS.contains(&name));
            if !is_equal && !may_differ {
                lacking.push(spell(name, value));
            }
        }
        lacking
    }

    /// Whether a row has the same position in its file as it had with the earlier flags.
    pub(super) fn has_same_start(&self, earlier: &Self) -> bool {
        START_FLAGS.iter().all(|name| self.value(name) == earlier.value(name))
    }

    /// Whether these flags name another part of a JSON document.
    pub(super) fn names_other_rows(&self, earlier: &Self) -> bool {
        self.has("--rows") && self.value("--rows") != earlier.value("--rows")
    }

    pub(super) fn footer_rows(&self) -> u16 {
        self.value("--skip-footer").and_then(|count| count.parse().ok()).unwrap_or(0)
    }

    fn has(&self, name: &str) -> bool {
        self.value(name).is_some()
    }

    fn value(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }
}

fn spell(name: &str, value: &str) -> String {
    let is_plain = value.chars().all(|letter| letter.is_alphanumeric() || "/_-+:.".contains(letter));
    match value {
        "" if name != "--null" => name.to_owned(),
        _ if is_plain && !value.is_empty() => format!("{name} {value}"),
        _ => format!("{name} '{}'", value.replace('\'', r"'\''")),
    }
}
