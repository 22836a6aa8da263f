//! The registry of functions and operators as a whole: PostgreSQL's with edge values beside PostgreSQL, and our
//! extensions with the answers that released versions gave.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::common::{AnswerOracle, PostgresServer, ServerNode, SqlClient, run_script, sqlstate_of};

/// Values of each type. The first is an ordinary one.
const EDGES: [(&str, &[&str]); 20] = [
    ("boolean", &["true", "false"]),
    ("smallint", &["3", "0", "-1", "32767", "-32768"]),
    ("integer", &["2", "0", "-1", "70", "-2147483648"]),
    ("bigint", &["5", "0", "-1", "9223372036854775807", "-9223372036854775808"]),
    ("real", &["1.5", "0", "-2.5", "3e38", "NaN", "-Infinity"]),
    ("double precision", &["0.5", "0", "-2.5", "1e308", "NaN", "Infinity"]),
    ("numeric", &["2.50", "0", "-0.5", "12345678901234567890.5", "NaN", "Infinity"]),
    ("text", &["ab c", "", "b", " ,'%_", "day"]),
    ("character", &["ab ", "", "b"]),
    ("bytea", &["abc", "", "b"]),
    ("date", &["2024-03-31", "2024-02-29", "0001-01-01 BC", "infinity"]),
    ("time without time zone", &["02:30:00.5", "00:00", "24:00"]),
    ("timestamp without time zone", &["2024-03-31 02:30", "1969-12-31 23:59:59.999999", "-infinity"]),
    ("timestamp with time zone", &["2024-10-27 00:30+00", "1969-12-31 23:59:59.999999+00", "infinity"]),
    ("interval", &["1 day", "0", "-1 mon 2 days -00:00:00.5", "25 hours"]),
    ("uuid", &["0a000000-0000-4000-8000-00000000000b", "ffffffff-ffff-ffff-ffff-ffffffffffff"]),
    ("jsonb", &[r#"{"b": [1, null]}"#, "[]", r#"["b", 1.0, {}]"#, "null"]),
    ("json", &[r#"{"b" : [1, null]}"#, "[]", r#"["b", 1.0]"#, "null"]),
    ("text[]", &["{b,0}", "{}", "{NULL}"]),
    ("integer[]", &["{2,1}", "{}", "{NULL}"]),
];

/// PostgreSQL's functions and operators without effects, each as its name and its types. A series between two edge
/// values would not end, and `_pg_expandarray` is not on the search path.
const SIGNATURES: &str = "
    WITH called (name, types) AS (
        SELECT proname, proargtypes::oid[] FROM pg_proc WHERE prokind = 'f' AND provolatile <> 'v' AND provariadic = 0
        UNION SELECT oprname, array_remove(ARRAY[oprleft, oprright], 0) FROM pg_operator)
    SELECT name || ' ' || regexp_replace(regexp_replace(array_to_string(types::regtype[], ','),
        'any(compatible)?array', 'integer[]', 'g'), 'any(compatible|element|nonarray)', 'integer', 'g')
    FROM called WHERE cardinality(types) > 0 AND name NOT IN ('generate_series', '_pg_expandarray') ORDER BY 1";

/// The rows in order, or the SQLSTATE.
type Answer = Result<Vec<String>, String>;

/// `registry/differences.txt` names the signatures that still differ, and may only shrink.
#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn functions_and_operators_answer_edge_values_as_postgresql_does() {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    let (ours, theirs) = (SqlClient::connect(node.sql_port()).await, postgres.connect().await);
    for sql in [&ours, &theirs] {
        // The last digits of a float depend on the system's library.
        sql.run("SET timezone = 'Europe/Berlin'; SET extra_float_digits = -1").await;
    }
    let names = names_in(&["operators", "numbers", "texts", "times", "containers", "json"]);
    let (mut differences, mut count) = (BTreeMap::new(), 0);
    for signature in theirs.rows(SIGNATURES).await {
        let (name, types) = signature.split_once(' ').unwrap();
        let types: Option<Vec<_>> =
            types.split(',').map(|type_name| EDGES.into_iter().find(|edges| edges.0 == type_name)).collect();
        if let Some(types) = types.filter(|_| names.contains(name)) {
            count += 1;
            let found = difference(&ours, &theirs, name, &types).await;
            differences.extend(found.map(|found| (signature.clone(), found)));
        }
    }
    assert!(count > 600, "only {count} signatures were tried");
    let lines = include_str!("registry/differences.txt").lines();
    let known: BTreeSet<&str> = lines.filter(|line| !line.is_empty() && !line.starts_with("# ")).collect();
    let mended =
        known.iter().filter(|known| !differences.contains_key(**known)).map(|known| format!("{known}: mended"));
    let new = differences.iter().filter(|(signature, _)| !known.contains(signature.as_str()));
    let wrong: Vec<_> = new.map(|(signature, found)| format!("{signature}: {found}")).chain(mended).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn each_extension_keeps_its_answer() {
    let (node, script) = (ServerNode::start(), include_str!("registry/extensions.sql"));
    let is_called = |name: &String| script.contains(&format!(" {name}(")) || script.contains(&format!(" {name} "));
    let uncalled: Vec<_> = names_in(&["extensions"]).into_iter().filter(|name| !is_called(name)).collect();
    assert!(uncalled.is_empty(), "registry/extensions.sql lacks {uncalled:?}");
    let wrong = run_script(AnswerOracle::Nobody(&SqlClient::connect(node.sql_port()).await), script).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn names_in(tables: &[&str]) -> BTreeSet<String> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../planner/binder/src/registry");
    let text: String =
        tables.iter().map(|file| std::fs::read_to_string(directory.join(format!("{file}.txt"))).unwrap()).collect();
    let heads = text.lines().filter(|line| !line.starts_with(' ') && !line.starts_with("# "));
    heads.filter_map(|head| head.split_once(": ")).flat_map(|(names, _)| names.split(' ')).map(str::to_owned).collect()
}

/// The first call of a signature that is answered otherwise. The calls that PostgreSQL answers are the rows of one
/// query. Of those that it rejects, one for each SQLSTATE is tried.
async fn difference(ours: &SqlClient, theirs: &SqlClient, name: &str, types: &[(&str, &[&str])]) -> Option<String> {
    let (mut answered, mut rejected) = (Vec::new(), BTreeMap::new());
    for row in rows_of(types) {
        match ask(theirs, &query(name, types.len(), std::slice::from_ref(&row))).await {
            Ok(_) => answered.push(row),
            Err(sqlstate) => drop(rejected.entry(sqlstate).or_insert(row)),
        }
    }
    let differs = async |rows: &[String]| {
        let query = query(name, types.len(), rows);
        let (found, wanted) = tokio::join!(ask(ours, &query), ask(theirs, &query));
        (found != wanted).then(|| format!("{} gives {found:?}, not {wanted:?}", rows.join(", ")))
    };
    let together = if answered.is_empty() { None } else { differs(&answered).await };
    for row in answered.iter().filter(|_| together.is_some()).chain(rejected.values()) {
        if let Some(found) = differs(std::slice::from_ref(row)).await {
            return Some(found);
        }
    }
    together
}

/// Each edge value and NULL beside ordinary values, and the edge values beside one another.
fn rows_of(types: &[(&str, &[&str])]) -> BTreeSet<String> {
    let row = |choose: &dyn Fn(usize) -> usize| {
        let cell = |(at, (type_name, values)): (usize, &(&str, &[&str]))| {
            let value = values.get(choose(at)).map_or("NULL".to_owned(), |value| format!("$${value}$$"));
            format!("{value}::{}", if *type_name == "character" { "char(4)" } else { type_name })
        };
        format!("({})", types.iter().enumerate().map(cell).collect::<Vec<_>>().join(", "))
    };
    let edges = 0..=types.iter().map(|(_, values)| values.len()).max().unwrap();
    let pairs = edges.flat_map(|edge| (0..=types.len()).map(move |place| (edge, place)));
    pairs.map(|(edge, place)| row(&|at| if place == at || place == types.len() { edge } else { 0 })).collect()
}

fn query(name: &str, count: usize, rows: &[String]) -> String {
    let columns: Vec<_> = (1..=count).map(|number| format!("column{number}")).collect();
    let call = match columns.as_slice() {
        _ if name.contains(char::is_alphabetic) => format!("\"{name}\"({})", columns.join(", ")),
        [only] => format!("{name} {only}"),
        both => both.join(&format!(" {name} ")),
    };
    format!("SELECT *, pg_typeof(result) FROM (SELECT *, {call} AS result FROM (VALUES {}) v) r", rows.join(", "))
}

async fn ask(sql: &SqlClient, query: &str) -> Answer {
    let mut rows = sql.try_rows(query).await.map_err(|error| sqlstate_of(&error))?;
    rows.sort();
    Ok(rows)
}
