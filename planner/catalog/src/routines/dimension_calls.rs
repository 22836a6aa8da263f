//! `create_hypertable` and its kin within a larger query. They are DDL, which only a session can run. So each is a
//! routine that runs the call again as a statement of its own, with its arguments as constants.

pub(super) const NAMES: [&str; 4] =
    ["create_hypertable", "create_distributed_hypertable", "add_dimension", "set_number_partitions"];

/// The parameter that takes an interval or an integer.
pub(super) const WIDTH: &str = "chunk_time_interval";

const CLASSIC: &str = "relation regclass, time_column_name text, partitioning_column text = NULL, \
    number_partitions int = NULL, associated_schema_name text = NULL, associated_table_prefix text = NULL, \
    chunk_time_interval text = NULL, create_default_indexes bool = true, if_not_exists bool = false, \
    partitioning_func text = NULL, migrate_data bool = false, chunk_target_size text = NULL, \
    chunk_sizing_func text = NULL, time_partitioning_func text = NULL, replication_factor int = NULL, \
    data_nodes text[] = NULL, distributed bool = NULL";
const GENERALIZED: &str = "relation regclass, dimension text[], create_default_indexes bool = true, \
    if_not_exists bool = false, migrate_data bool = false";
const NEW_DIMENSION: &str = "hypertable regclass, column_name text, number_partitions int = NULL, \
    chunk_time_interval text = NULL, partitioning_func text = NULL, if_not_exists bool = false";
const GENERALIZED_DIMENSION: &str = "hypertable regclass, dimension text[], if_not_exists bool = false";
const PARTITIONS: &str = "hypertable regclass, number_partitions int, dimension_name text = NULL";

/// The overloads of one of [`NAMES`].
pub(super) fn definitions(name: &str) -> Vec<String> {
    let forms: &[(&str, &str)] = match name {
        "set_number_partitions" => &[(PARTITIONS, "")],
        "add_dimension" => &[
            (NEW_DIMENSION, "dimension_id int, schema_name text, table_name text, column_name text, created bool"),
            (GENERALIZED_DIMENSION, "dimension_id int, created bool"),
        ],
        _ => &[
            (CLASSIC, "hypertable_id int, schema_name text, table_name text, created bool"),
            (GENERALIZED, "hypertable_id int, created bool"),
        ],
    };
    let definition = |(parameters, columns): &(&str, &str)| {
        let arguments = parameters.split(", ").zip(1..).map(argument).collect::<Vec<_>>().join(" || ', ' || ");
        let call = format!("'SELECT * FROM {name}(' || {arguments} || ')'");
        let (result, run) = match *columns {
            "" => ("void".to_owned(), "EXECUTE"),
            columns => (format!("TABLE({columns})"), "RETURN QUERY EXECUTE"),
        };
        format!("FUNCTION {name}({parameters}) RETURNS {result} LANGUAGE plpgsql AS $$ BEGIN {run} {call}; END $$")
    };
    forms.iter().map(definition).collect()
}

/// The expression that spells the argument for a parameter. A column of the result may have the same name.
fn argument((parameter, number): (&str, usize)) -> String {
    let number_or_text = |of: &str| format!("CASE WHEN {of} ~ '^-?[0-9]+$' THEN {of} ELSE quote_nullable({of}) END");
    let (name, given) = (parameter.split(' ').next().unwrap_or_default(), format!("(${number})"));
    let value = match name {
        "dimension" => {
            let width = number_or_text(&format!("{given}[3]"));
            format!("quote_ident({given}[1]) || '(' || quote_nullable({given}[2]) || ', ' || {width} || ')'")
        }
        _ if parameter.contains(" int") || parameter.contains(" bool") => format!("coalesce({given}::text, 'NULL')"),
        WIDTH => number_or_text(&given),
        _ => format!("quote_nullable({given}::text)"),
    };
    format!("'{name} => ' || {value}")
}
