//! A random expression has one value, whether it is selected or stored in the catalog first.
//! `RANDOM_DEFINITIONS=500 RANDOM_SEED=7` runs more rounds, and others.

use crate::common::{ServerNode, SqlClient};
use crate::random_queries::choices::RandomChoices;

const ROUNDS: u64 = 4;
/// Expressions in a round, each a column of the same view or table.
const WIDTH: usize = 12;

/// Pieces of strings and names that a printer must escape, or that would end or begin another token.
const PIECES: [&str; 16] = ["'", "'", "''", "\\", "\\", "\"", "\"\"", "a", "n", " ", "\n", "$$", "--", "/*", ";", "é"];

/// In a form, `<t>` stands for a string, `<i>` for an integer, `<b>` for a condition and `<l>` for a quoted literal.
const STRING_FORMS: &[&str] = &[
    "<t> || <t>",
    "text <l>",
    "CAST(<t> AS varchar(5))",
    "replace(<t>, <l>, <t>)",
    "trim(BOTH <l> FROM <t>)",
    "trim(LEADING FROM <t>)",
    "substring(<t> FROM <i> FOR 4)",
    "overlay(<t> PLACING <t> FROM 2)",
    "CASE WHEN <b> THEN <t> ELSE <l> END",
    "CASE <t> WHEN <l> THEN <l> ELSE <t> END",
    "coalesce(nullif(<t>, <l>), <t>)",
    "(ARRAY[<t>, <l>])[2]",
    "quote_literal(<t>)",
    "(ROW(<t>, <i>)).f1",
    "(<t> COLLATE \"C\")",
    "(<i>)::text",
    "(<b>)::text",
];
const INTEGER_FORMS: &[&str] =
    &["- <i>", "+ <i>", "(~ <i>)", "(@ <i>)", "<i> - <i>", "<i> * (<i> + <i>)", "length(<t>)", "position(<l> IN <t>)"];
const CONDITION_FORMS: &[&str] = &[
    "<t> < <t>",
    "NOT <b>",
    "(<b> OR <b>) AND <b>",
    "<t> IN (<l>, <l>)",
    "<t> LIKE <l> ESCAPE '!'",
    "<t> = ANY (ARRAY[<l>, <t>])",
    "<t> IS DISTINCT FROM <l>",
    "<i> BETWEEN SYMMETRIC <i> AND <i>",
    "<t> ISNULL",
];

#[tokio::test]
async fn an_expression_has_one_value_wherever_it_is_stored() {
    let number = |name| std::env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    let node = ServerNode::start();
    let sql = SqlClient::connect(node.sql_port()).await;
    let mut choices = RandomChoices::random(number("RANDOM_SEED").unwrap_or(1));
    for _ in 0..number("RANDOM_DEFINITIONS").unwrap_or(ROUNDS) {
        let column = |place| {
            let name = format!("\"{place}{}\"", string(&mut choices).replace('"', "\"\""));
            (name, expression('t', place % 4, &mut choices))
        };
        check_round(&sql, &(0..WIDTH).map(column).collect::<Vec<_>>()).await;
    }
}

async fn check_round(sql: &SqlClient, columns: &[(String, String)]) {
    let list = |form: &str| {
        let items = columns.iter().map(|(name, value)| form.replace("<name>", name).replace("<value>", value));
        items.collect::<Vec<_>>().join(", ")
    };
    let expected = sql.rows(&format!("SELECT {}", list("<value>"))).await;
    let definitions = [
        // A rename prints the stored SQL again.
        format!(
            "CREATE TABLE t AS SELECT 1 id; CREATE VIEW stored AS SELECT {} FROM t; ALTER TABLE t RENAME TO u",
            list("<value> AS <name>")
        ),
        format!(
            "CREATE TABLE stored ({}); INSERT INTO stored DEFAULT VALUES",
            list("<name> text DEFAULT (<value>) CHECK (<name> = (<value>))")
        ),
        format!(
            "CREATE TABLE stored (id int, {}); ALTER TABLE stored RENAME id TO n; INSERT INTO stored VALUES (1)",
            list("<name> text GENERATED ALWAYS AS (<value>) STORED")
        ),
        format!(
            "CREATE TABLE stored AS SELECT {}; ALTER TABLE stored {}",
            list("0 AS <name>"),
            list("ALTER <name> TYPE text USING <value>")
        ),
    ];
    for definition in definitions {
        sql.run(&format!("BEGIN; {definition}")).await;
        assert_eq!(sql.rows(&format!("SELECT {} FROM stored", list("<name>"))).await, expected, "{definition}");
        sql.run("ROLLBACK").await;
    }
}

fn expression(kind: char, depth: usize, choices: &mut RandomChoices) -> String {
    let forms = match (kind, depth) {
        ('l', _) => return literal(choices),
        ('t', 0) => &["<l>::text"],
        ('i', 0) => &["1", "-2", "3"][..],
        (_, 0) => &["true", "false"],
        ('t', _) => STRING_FORMS,
        ('i', _) => INTEGER_FORMS,
        _ => CONDITION_FORMS,
    };
    let mut text = String::new();
    let mut rest = *choices.one_of(forms);
    while let Some(end) = rest.find('>') {
        text += &rest[..end - 2];
        text += &expression(rest.as_bytes()[end - 1].into(), depth.saturating_sub(1), choices);
        rest = &rest[end + 1..];
    }
    text + rest
}

fn literal(choices: &mut RandomChoices) -> String {
    let content = string(choices);
    match choices.pick(6) {
        0 => format!("E'{}'", content.replace('\\', "\\\\").replace('\'', "\\'")),
        1 => format!("U&'{}'", content.replace('\\', "\\\\").replace('\'', "''")),
        2 => format!("$q${content}$q$"),
        _ => format!("'{}'", content.replace('\'', "''")),
    }
}

fn string(choices: &mut RandomChoices) -> String {
    (0..choices.pick(6)).map(|_| *choices.one_of(&PIECES)).collect()
}
