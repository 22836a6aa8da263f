//! Generates the pages of functions, settings and metrics in `docs/reference`, and fails when one is out of date.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::{
    ServerCluster, ServerNode, SqlClient, TestCerts, assert_generated, meridian, read_document, until,
};

const REGISTRY: &str = "planner/binder/src/registry";

/// The tables of the registry with their headings, in the order of the page. The operators are left out.
const TOPICS: [(&str, &str); 17] = [
    ("timescale", "Time series and administration"),
    ("toolkit", "The toolkit"),
    ("aggregates", "Aggregates and windows"),
    ("operator_functions", "Steps for CREATE AGGREGATE"),
    ("times", "Dates and times"),
    ("numbers", "Numbers"),
    ("texts", "Strings and bytes"),
    ("containers", "Arrays and jsonb"),
    ("json", "json"),
    ("packed", "Networks and ranges"),
    ("multiranges", "Multiranges"),
    ("bits", "Bit strings"),
    ("system", "Sessions and catalogs"),
    ("descriptions", "Counters and properties of objects"),
    ("contrib", "pg_stat_statements, pgcrypto, tablefunc and uuid-ossp"),
    ("citext", "citext"),
    ("extensions", "Functions of DataFusion"),
];

/// The registry's flags that change how a function is called, with their words on the page.
const FLAGS: [(&str, &str); 5] = [
    ("aggregate", ", aggregate"),
    ("ordered", ", aggregate WITHIN GROUP"),
    ("window", ", window"),
    ("procedure", ", by CALL"),
    ("extension", " †"),
];

#[test]
fn the_page_of_functions_is_current() {
    let tables = read_document(format!("{REGISTRY}.rs")).matches("    include_str!(\"registry/").count();
    assert_eq!(tables, TOPICS.len() + 1, "a table of the registry has no topic");
    let section = |(file, heading): (&str, &str)| {
        let rows = function_rows(&read_document(format!("{REGISTRY}/{file}.txt")));
        format!("\n## {heading}\n\n| function | arguments and result | meaning |\n|---|---|---|\n{rows}")
    };
    assert_generated("docs/reference/functions.md", "reference", &TOPICS.map(section).concat());
}

#[tokio::test]
async fn the_page_of_settings_is_current() {
    let node = ServerNode::start();
    let text = configuration_keys() + &session_settings(&node.connect().await).await;
    assert_generated("docs/reference/settings.md", "reference", &text);
}

#[tokio::test]
async fn the_page_of_metrics_is_current() {
    let backups = tempfile::tempdir().unwrap();
    let cluster =
        ServerCluster::start_with(1, 1, &["--set", &format!("backup.url=file://{}", backups.path().display())]);
    // Some metrics appear only with a job, a backup or a certificate.
    cluster.connect().await.run("SELECT add_backup_policy(every => '1 hour')").await;
    let (_certs, certified) = TestCerts::with_node(&[]);
    let scrape = || [&cluster.access[0], &cluster.data[0], &certified].map(metrics_of);
    let source = read_document("server/src/admin/metrics.rs");
    let is_name = |text: &&str| text.starts_with("meridian_") || text.starts_with("process_");
    for name in source.split('"').skip(1).step_by(2).filter(is_name) {
        until(name, || scrape().iter().any(|metrics| metrics.contains_key(name))).await;
    }
    let [access, data, mut all] = scrape();
    all.extend(access.clone().into_iter().chain(data.clone()));
    let section = |(heading, is_on): (&str, fn(bool, bool) -> bool)| {
        let metrics = all.iter().filter(|(name, _)| is_on(access.contains_key(*name), data.contains_key(*name)));
        let rows = metrics.map(|(name, [kind, labels, help])| row(&[&code(name), kind, labels, help]));
        format!(
            "\n## {heading}\n\n| metric | type | labels | meaning |\n|---|---|---|---|\n{}",
            String::from_iter(rows)
        )
    };
    let sections = [
        section(("All nodes", |access, data| access == data)),
        section(("Access nodes", |access, data| access && !data)),
        section(("Data nodes", |access, data| data && !access)),
    ];
    assert_generated("docs/reference/metrics.md", "reference", &sections.concat());
}

/// One row for each head of a table. `registry/notation.rs` describes the lines.
fn function_rows(table: &str) -> String {
    let mut lines = table.lines().filter(|line| !line.is_empty() && !line.starts_with("# ")).peekable();
    let mut rows = String::new();
    while let Some(head) = lines.next() {
        let (names, meaning) = head.split_once(": ").expect("a head");
        let overloads = std::iter::from_fn(|| lines.next_if(|line| line.starts_with(' ')));
        let signatures: Vec<String> = overloads.map(signature).collect();
        // The other names are operators, or parts of other functions.
        let names = names.split(' ').filter(|name| name.starts_with(char::is_alphabetic));
        let names: Vec<String> = names.map(|name| format!("`{name}`")).collect();
        if !names.is_empty() {
            rows += &row(&[&names.join(", "), &signatures.join("<br>"), meaning]);
        }
    }
    rows
}

fn signature(overload: &str) -> String {
    let declared = overload.trim().split(" = ").next().expect("a first part");
    let mut clauses = declared.split(" for ");
    let (parameters, rest) = clauses.next().and_then(|call| call.split_once(" -> ")).expect("a result");
    let start = if rest.starts_with("setof ") { "setof ".len() } else { 0 };
    let length = rest[start..].find(')').map(|at| at + 1).or_else(|| rest[start..].find(' '));
    let (result, flags) = rest.split_at(length.map_or(rest.len(), |length| start + length));
    let flags = FLAGS.iter().filter(|(flag, _)| flags.split(' ').any(|word| word == *flag)).map(|(_, words)| *words);
    let choices = clauses.filter_map(|clause| clause.split_once(" in "));
    let choices: String = choices.map(|(name, types)| format!(" ({name}: {})", types.replace(' ', ", "))).collect();
    let (parameters, result) = (parameters.replace(":=NULL", "?").replace(":=", " = "), result.replace(':', " "));
    format!("`{parameters} → {result}`{choices}{}", flags.collect::<String>())
}

fn configuration_keys() -> String {
    let mut text = "\n## Configuration keys\n\n| key | default | meaning |\n|---|---|---|\n".to_owned();
    let shown = meridian(&["config", "show"]);
    assert_eq!(shown.code, Some(0), "{shown:?}");
    for section in shown.stdout.split("\n\n") {
        let mut lines = section.lines();
        let section = lines.next().expect("a section's name").trim_matches(['[', ']']);
        for line in lines {
            let (assignment, meaning) = line.split_once("  # ").expect("a meaning");
            let (key, default) = assignment.split_once(" = ").expect("a value");
            text += &row(&[&format!("`{section}.{key}`"), &code(default.trim_matches(['"', '[', ']'])), meaning]);
        }
    }
    text
}

async fn session_settings(sql: &SqlClient) -> String {
    const OWN: &str = "
        SELECT name, boot_val, coalesce(unit, ''), coalesce(array_to_string(enumvals, ', '), ''), context, short_desc
        FROM pg_settings WHERE extra_desc IS NULL AND context <> 'internal' ORDER BY lower(name)";
    let mut text = "\n## Session settings\n\n| setting | default | meaning |\n|---|---|---|\n".to_owned();
    for setting in sql.rows(OWN).await {
        let fields: Vec<&str> = setting.split('|').collect();
        let [name, default, unit, choices, context, meaning] = fields[..] else { panic!("{setting}") };
        let unit = if unit.is_empty() { String::new() } else { format!(" In {unit}.") };
        let choices = if choices.is_empty() { String::new() } else { format!(" One of: {choices}.") };
        let who = if context == "superuser" { " Only a superuser may set it." } else { "" };
        text += &row(&[&code(name), &code(default), &format!("{meaning}{unit}{choices}{who}")]);
    }
    let lists = [
        ("Settings that describe the server or the session", "context = 'internal'"),
        ("Settings that are accepted and have no effect", "context <> 'internal' AND extra_desc IS NOT NULL"),
    ];
    for (heading, condition) in lists {
        let names = sql.rows(&format!("SELECT name FROM pg_settings WHERE {condition} ORDER BY lower(name)")).await;
        let names: Vec<String> = names.iter().map(|name| code(name)).collect();
        let lines: Vec<String> = names.chunks(4).map(|line| line.join(", ")).collect();
        text += &format!("\n### {heading}\n\n{}\n", lines.join(",\n"));
    }
    text
}

/// The type, the labels and the help of each metric of a node, by its name.
fn metrics_of(node: &ServerNode) -> BTreeMap<String, [String; 3]> {
    let (_, page) = node.get("/metrics").expect("the metrics");
    let metric = |family: &str| {
        let mut lines = family.lines();
        let (name, help) = lines.next()?.split_once(' ')?;
        let kind = lines.next()?.rsplit(' ').next()?;
        let pairs = lines.filter_map(|line| line.split_once('{')).flat_map(|(_, pairs)| pairs.split(','));
        let labels = pairs.filter_map(|pair| Some(pair.split_once('=')?.0)).filter(|label| *label != "le");
        let labels: BTreeSet<String> = labels.map(code).collect();
        Some((name.to_owned(), [kind.to_owned(), Vec::from_iter(labels).join(", "), help.to_owned()]))
    };
    page.split("# HELP ").skip(1).map(|family| metric(family).expect("a metric with help and type")).collect()
}

fn row(cells: &[&str]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
    format!("| {} |\n", cells.join(" | "))
}

fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}
