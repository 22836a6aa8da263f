//! The options of EXPLAIN.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::settings::parse_bool;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, SYNTAX_ERROR};

use crate::ignored_clauses::note_ignored;
pub use crate::parts::queries::{ExplainFormat, ExplainOptions};

impl ExplainOptions {
    /// Reads the options as written, each with its value if it has one. The last duplicate wins.
    pub fn try_new(written: &[(String, Option<String>)]) -> Result<Self, SqlError> {
        let (mut analyze, mut verbose, mut buffers, mut settings) = (false, false, false, false);
        let (mut costs, mut timing, mut summary, mut format) = (true, true, None, ExplainFormat::Text);
        for (name, value) in written {
            let no_flag = || SqlError::new(SYNTAX_ERROR, format!("{name} requires a Boolean value"));
            let flag = || value.as_deref().map_or(Some(true), parse_bool).ok_or_else(no_flag);
            match name.as_str() {
                "analyze" | "analyse" => analyze = flag()?,
                "verbose" => verbose = flag()?,
                "costs" => costs = flag()?,
                "timing" => timing = flag()?,
                "summary" => summary = Some(flag()?),
                "buffers" => buffers = flag()?,
                "settings" => settings = flag()?,
                "format" => format = ExplainFormat::try_new(value.as_deref().unwrap_or_default())?,
                // Tools send these along with the others. There is nothing to show for them.
                "wal" | "generic_plan" | "memory" | "serialize" => {
                    note_ignored("WAL, GENERIC_PLAN, MEMORY or SERIALIZE")
                }
                _ => return Err(SqlError::new(SYNTAX_ERROR, format!("unrecognized EXPLAIN option \"{name}\""))),
            }
        }
        Ok(Self { analyze, verbose, costs, timing, summary: summary.unwrap_or(analyze), buffers, settings, format })
    }
}

impl ExplainFormat {
    fn try_new(name: &str) -> Result<Self, SqlError> {
        Ok(match name {
            "text" => Self::Text,
            "json" => Self::Json,
            "yaml" => Self::Yaml,
            "xml" => Self::Xml,
            _ => {
                let message = format!("unrecognized value for EXPLAIN option \"format\": \"{name}\"");
                return Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
            }
        })
    }
}
