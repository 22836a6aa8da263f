//! `meridian config`: shows the configuration with which the node would run, and the source of each value.

use clap::Subcommand;
use serde_json::json;

use super::start::ConfigArgs;
use super::table::TextTable;
use super::{OutputArgs, print_json, print_line};
use crate::config::{LayeredConfig, NodeConfig};
use crate::failure::CommandFailure;

#[derive(Debug, Subcommand)]
pub enum ConfigVerb {
    /// Print every key with its value
    #[command(after_help = "Example: meridian config show --origin --config an1.toml")]
    Show {
        #[command(flatten)]
        config: Box<ConfigArgs>,
        #[command(flatten)]
        output: OutputArgs,
        /// Also print which layer each value came from
        #[arg(long)]
        origin: bool,
    },
    /// Check the configuration as `start` would, without starting anything
    #[command(after_help = "Example: meridian config check --config an1.toml")]
    Check {
        #[command(flatten)]
        config: Box<ConfigArgs>,
        #[command(flatten)]
        output: OutputArgs,
    },
}

pub fn run(verb: ConfigVerb) -> Result<(), CommandFailure> {
    match verb {
        ConfigVerb::Show { config, output, origin } => show(&config.settings()?, output, origin),
        ConfigVerb::Check { config, output } => check(&config, output),
    }
}

fn show(settings: &LayeredConfig, output: OutputArgs, origin: bool) -> Result<(), CommandFailure> {
    if output.json {
        let keys = settings.iter().map(|(key, _, origin)| {
            json!({
                "key": key.name,
                "value": settings.text(key.name),
                "origin": origin.to_string(),
                "meaning": key.meaning,
                "variable": key.variable(),
            })
        });
        return print_json(&json!({ "keys": keys.collect::<Vec<_>>() }));
    }
    if origin {
        let mut table = TextTable::new(&["key", "value", "origin"]);
        for (key, value, origin) in settings.iter() {
            table.push(vec![key.name.to_owned(), value.written(key.form), origin.to_string()]);
        }
        return print_line(table.to_string().trim_end());
    }
    print_line(&as_file(settings))
}

/// The settings in the form of an equivalent configuration file.
fn as_file(settings: &LayeredConfig) -> String {
    let mut text = String::new();
    let mut section_before = "";
    for (key, value, _) in settings.iter() {
        let (section, name) = key.name.split_once('.').unwrap_or(("", key.name));
        if section != section_before {
            let gap = if text.is_empty() { "" } else { "\n" };
            text.push_str(&format!("{gap}[{section}]\n"));
            section_before = section;
        }
        text.push_str(&format!("{name} = {}  # {}\n", value.written(key.form), key.meaning));
    }
    text.trim_end().to_owned()
}

fn check(args: &ConfigArgs, output: OutputArgs) -> Result<(), CommandFailure> {
    let config = NodeConfig::from_settings(&args.settings()?)?;
    if output.json {
        return print_json(&json!({ "ok": true, "role": config.role.name() }));
    }
    print_line(&format!("configuration is fine: role {}, data in {}", config.role.name(), config.data_dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigSources;

    #[test]
    fn config_show_round_trips() {
        let flags = vec![("cluster.join".to_owned(), "a:1,b:2".to_owned(), "--join".to_owned())];
        let settings = LayeredConfig::load(&ConfigSources { flags, ..ConfigSources::default() }).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("m.toml");
        std::fs::write(&file, as_file(&settings)).unwrap();
        let again = LayeredConfig::load(&ConfigSources { file: Some(file), ..ConfigSources::default() }).unwrap();
        assert!(as_file(&settings).contains("memtable = \"256MiB\"  # "), "{}", as_file(&settings));
        for (key, value, _) in settings.iter() {
            assert_eq!(value, again.iter().find(|(other, ..)| other.name == key.name).unwrap().1, "{}", key.name);
        }
    }
}
