//! Checks the arguments of `create_hypertable`, `create_distributed_hypertable`, `add_dimension` and
//! `set_number_partitions`, whose signatures are in the binder's registry.

use arrow::array::Array;
use meridian_pgtypes::{FormatSettings, from_text};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statement::{DimensionMethod, HypertableCall, SpaceCall, Statement};
use meridian_planner_syntax::statements::hypertable::{FUNCTIONS, chunk_interval, partition_count};
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{INTERNAL_ERROR, INVALID_PARAMETER_VALUE, UNDEFINED_FUNCTION};

use super::callee::ResolvedRoutine;
use super::datum::Datum;

struct NamedArguments<'a> {
    function: &'static str,
    /// Whether the call has the form with `by_range` or `by_hash`.
    generalized: bool,
    /// The arguments that are not NULL, and have not been read yet.
    unread: Vec<(&'a str, Datum)>,
}

/// The DDL statement of a call with a value for each parameter.
pub fn hypertable_statement(callee: &ResolvedRoutine, values: Vec<Datum>) -> Result<Statement, SqlError> {
    let function = FUNCTIONS.into_iter().find(|name| *name == callee.routine.name.name);
    let function = function.ok_or_else(|| SqlError::new(INTERNAL_ERROR, "the session lacks a built-in function"))?;
    let names = callee.routine.parameters.iter().filter_map(|parameter| parameter.name.as_deref());
    let has_parameter = |wanted: &str| names.clone().any(|name| name == wanted);
    let unread = names.clone().zip(values).filter(|(_, value)| !value.is_null()).collect();
    let mut arguments = NamedArguments { function, generalized: has_parameter("dimension"), unread };
    let statement = match has_parameter("relation") {
        true => Statement::CreateHypertable(arguments.new_hypertable()?.into()),
        false => Statement::ChangeSpace(arguments.space_change(!has_parameter("dimension_name"))?.into()),
    };
    match arguments.unread.first() {
        Some((name, _)) => Err(SqlError::unsupported(format!("argument {name} of {function} is not supported"))),
        None => Ok(statement),
    }
}

impl NamedArguments<'_> {
    fn new_hypertable(&mut self) -> Result<HypertableCall, SqlError> {
        let table = QualifiedName::parse(&self.text("relation").ok_or_else(|| invalid("relation cannot be NULL"))?)?;
        if self.spread_dimension("time_column_name")? {
            return Err(SqlError::unsupported("cannot use hash partitioning as the first dimension").with_hint(
                "Use by_range for the time column, and a space key by create_hypertable's partitioning_column.",
            ));
        }
        if self.flag("distributed")? == Some(false) {
            return Err(SqlError::unsupported("every hypertable is distributed").with_hint("Leave out distributed."));
        }
        Ok(HypertableCall {
            function: self.function,
            generalized: self.generalized,
            table,
            time_column: self.text("time_column_name").ok_or_else(|| invalid("time column cannot be NULL"))?,
            space: self.first_space()?.into_iter().collect(),
            interval: self.text("chunk_time_interval").as_deref().map(chunk_interval).transpose()?,
            replication_factor: self.integer("replication_factor")?,
            data_nodes: self.list("data_nodes")?.iter().filter_map(shown).collect(),
            if_not_exists: self.flag("if_not_exists")?.unwrap_or(false),
            migrate_data: self.flag("migrate_data")?.unwrap_or(false),
            create_default_indexes: self.flag("create_default_indexes")?.unwrap_or(true),
        })
    }

    fn first_space(&mut self) -> Result<Option<(String, Option<u32>)>, SqlError> {
        let partitions = self.integer("number_partitions")?;
        let Some(column) = self.text("partitioning_column") else { return Ok(None) };
        if partitions.is_none() && self.function == "create_hypertable" {
            return Err(invalid("invalid number of partitions for dimension")
                .with_detail(format!("The dimension \"{column}\" needs a number of partitions."))
                .with_hint("Set number_partitions, or use create_distributed_hypertable."));
        }
        Ok(Some((column, partitions.map(partition_count).transpose()?)))
    }

    fn space_change(&mut self, adds: bool) -> Result<SpaceCall, SqlError> {
        let table =
            QualifiedName::parse(&self.text("hypertable").ok_or_else(|| invalid("hypertable cannot be NULL"))?)?;
        self.spread_dimension("column_name")?;
        let added = self.text("column_name");
        if adds && added.is_none() {
            return Err(invalid("column_name cannot be NULL"));
        }
        let partitioning = match (self.integer("number_partitions")?, self.text("chunk_time_interval")) {
            (Some(count), None) => DimensionMethod::Hash(partition_count(count)?),
            (None, Some(interval)) => DimensionMethod::Range(chunk_interval(&interval)?),
            (None, None) => return Err(invalid("cannot omit both the number of partitions and the interval")),
            _ => return Err(invalid("cannot specify both the number of partitions and an interval")),
        };
        Ok(SpaceCall {
            function: self.function,
            generalized: self.generalized,
            table,
            added,
            dimension: self.text("dimension_name"),
            partitioning,
            if_not_exists: self.flag("if_not_exists")?.unwrap_or(false),
        })
    }

    /// Turns the result of `by_range` or `by_hash` into arguments of the classic form. Returns whether it hashes.
    fn spread_dimension(&mut self, column_parameter: &'static str) -> Result<bool, SqlError> {
        if !self.generalized {
            return Ok(false);
        }
        let malformed = || invalid("dimension must be a result of by_range or by_hash");
        let [kind, column, width] = <[_; 3]>::try_from(self.list("dimension")?).map_err(|_| malformed())?;
        let (is_hash, width_parameter) = match shown(&kind).as_deref() {
            Some("by_hash") => (true, "number_partitions"),
            Some("by_range") => (false, "chunk_time_interval"),
            _ => return Err(malformed()),
        };
        self.unread.extend([(column_parameter, column), (width_parameter, width)]);
        Ok(is_hash)
    }

    fn text(&mut self, name: &str) -> Option<String> {
        let position = self.unread.iter().position(|(own, _)| *own == name)?;
        shown(&self.unread.remove(position).1)
    }

    /// Drivers send these arguments as strings, so any value counts whose text form has the type.
    fn read_as(&mut self, name: &str, wanted: SqlType) -> Result<Option<Datum>, SqlError> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let wrong = |_| {
            SqlError::new(UNDEFINED_FUNCTION, format!("argument {name} of {} must be of type {wanted}", self.function))
        };
        let values = from_text(&wanted, text.as_bytes(), &FormatSettings::default()).map_err(wrong)?;
        Ok(Some(Datum { values, value_type: wanted.into() }))
    }

    fn integer(&mut self, name: &str) -> Result<Option<i64>, SqlError> {
        Ok(self.read_as(name, SqlType::Int4)?.and_then(|number| number.as_integer()).map(i64::from))
    }

    fn flag(&mut self, name: &str) -> Result<Option<bool>, SqlError> {
        Ok(self.read_as(name, SqlType::Bool)?.map(|flag| flag.is_true()))
    }

    fn list(&mut self, name: &str) -> Result<Vec<Datum>, SqlError> {
        let elements = self.read_as(name, SqlType::Array(Box::new(SqlType::Text)))?.and_then(|array| array.elements());
        Ok(elements.iter().flat_map(|all| (0..all.values.len()).map(|row| all.row(row))).collect())
    }
}

fn shown(value: &Datum) -> Option<String> {
    value.shown(&FormatSettings::default())
}

fn invalid(message: &str) -> SqlError {
    SqlError::new(INVALID_PARAMETER_VALUE, message)
}
