//! Drops, doubles or swaps a token of the scenarios' statements, and compares our parser's verdict with PostgreSQL's.
//!
//! `MUTATION_STRIDE=1 cargo test --test binary mutated_statements:: -- --ignored` tries every mutant, and `RANDOM_SEED`
//! chooses another sample.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use futures::future::join_all;
use meridian_planner_base::lexer::Lexer;
use meridian_planner_syntax::leniency::{SyntaxExtension, with_extensions};
use meridian_planner_syntax::parse::parse;
use meridian_planner_syntax::statement::Statement;

use crate::common::{PostgresServer, SqlClient, read_document, repository, sqlstate_of, statements_of};

/// One mutant in so many is tried. That is about 16,000 of 380,000.
const USUAL_STRIDE: u64 = 24;
/// Mutants that are sent before the first answer is read.
const BATCH_SIZE: usize = 500;

const SYNTAX_ERROR: &str = "42601";
const DIVISION_BY_ZERO: &str = "22012";

#[test]
fn the_manual_lists_each_extension() {
    let page = read_document("docs/reference/differences.md");
    for extension in SyntaxExtension::ALL {
        assert!(page.contains(&format!("\n| {} |", extension.heading())), "{extension:?}");
    }
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn mutants_are_syntax_errors_here_exactly_if_they_are_in_postgres() {
    let setting = |name: &str| std::env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    let stride = setting("MUTATION_STRIDE").unwrap_or(USUAL_STRIDE);
    let seed = setting("RANDOM_SEED").unwrap_or(1);
    let mutants: Vec<String> = scenario_statements().iter().flat_map(|sql| sample_mutants(sql, seed, stride)).collect();

    let server = PostgresServer::start_with(&["log_min_messages=panic"]);
    let postgres = server.connect().await;
    let mut differences = Vec::new();
    let mut rejected_count = 0;
    for batch in mutants.chunks(BATCH_SIZE) {
        let sqlstates = join_all(batch.iter().map(|sql| sqlstate_of_parsing(&postgres, sql))).await;
        for (sql, sqlstate) in batch.iter().zip(sqlstates) {
            rejected_count += usize::from(sqlstate == SYNTAX_ERROR);
            differences.extend(difference(sql, &sqlstate).map(|what| format!("{what}: {sql}")));
        }
    }

    println!("PostgreSQL rejects {rejected_count} of {} mutants", mutants.len());
    assert!(rejected_count > mutants.len() / 2 && rejected_count < mutants.len());
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn scenario_statements() -> BTreeSet<String> {
    let files = std::fs::read_dir(repository().join("server/tests/binary/scenarios")).unwrap();
    files.flat_map(|file| statements_of(&std::fs::read_to_string(file.unwrap().path()).unwrap())).collect()
}

/// The choice depends on no other statement, so a change of one scenario leaves the rest of the sample as it is.
fn sample_mutants(sql: &str, seed: u64, stride: u64) -> Vec<String> {
    let mut of_statement = DefaultHasher::new();
    (seed, sql).hash(&mut of_statement);
    let is_chosen = |position: usize, mutation: &str| {
        let mut hasher = of_statement.clone();
        (position, mutation).hash(&mut hasher);
        hasher.finish().is_multiple_of(stride)
    };

    let text = sql.trim_end_matches(';');
    let tokens: Vec<&str> = Lexer::new(text).map(|lexeme| lexeme.text(text)).collect();

    let mut mutants = Vec::new();
    for (at, token) in tokens.iter().copied().enumerate() {
        let (before, after) = (&tokens[..at], &tokens[at + 1..]);
        if is_chosen(at, "drop") {
            mutants.push([before, after].concat().join(" "));
        }
        if is_chosen(at, "double") {
            mutants.push([before, &[token, token], after].concat().join(" "));
        }
        if let [next, rest @ ..] = after
            && is_chosen(at, "swap")
        {
            mutants.push([before, &[*next, token], rest].concat().join(" "));
        }
    }
    mutants
}

/// PostgreSQL parses a whole text before it runs the first statement, whose error keeps the mutant from running.
async fn sqlstate_of_parsing(postgres: &SqlClient, sql: &str) -> String {
    sqlstate_of(&postgres.client.batch_execute(&format!("SELECT 1 / 0; {sql}")).await.unwrap_err())
}

fn difference(sql: &str, their_sqlstate: &str) -> Option<String> {
    let (parsed, extensions) = with_extensions(|| parse(sql));
    let is_rejected = |statement: &Statement| match statement {
        Statement::Prepare { statement, .. } | Statement::Explain { statement, .. } => {
            matches!(**statement, Statement::Rejected(_))
        }
        other => matches!(other, Statement::Rejected(_)),
    };

    match (their_sqlstate, parsed) {
        (SYNTAX_ERROR, Ok(statements)) if extensions.is_empty() && !statements.iter().any(is_rejected) => {
            Some("accepted without an extension".to_owned())
        }
        // Our parsers of other statements also judge options and bodies, which PostgreSQL does later.
        (DIVISION_BY_ZERO, _) if !is_query_or_write(sql) => None,
        (DIVISION_BY_ZERO, _) if has_call_as_type(sql) => None,
        (DIVISION_BY_ZERO, Err(error)) if error.position.is_some() => Some(error.message),
        (DIVISION_BY_ZERO, Ok(_)) if !extensions.is_empty() && !has_join_word(sql) => {
            Some(format!("read with {extensions:?}"))
        }
        _ => None,
    }
}

fn is_query_or_write(sql: &str) -> bool {
    let starts = ["SELECT ", "WITH ", "VALUES ", "TABLE ", "( ", "INSERT ", "UPDATE ", "DELETE ", "MERGE "];
    starts.iter().any(|start| sql.starts_with(start)) && !sql.contains(" ; ")
}

/// PostgreSQL's parser takes any expressions as the modifiers in `f(x) 'text'` and `::f(x)`, and rejects them later.
fn has_call_as_type(sql: &str) -> bool {
    let words: Vec<&str> = sql.split(' ').collect();
    words.windows(2).any(|pair| pair[0] == ")" && (pair[1].contains('\'') || pair[1].starts_with("$$")))
        || words.windows(3).any(|three| three[0] == "::" && three[2] == "(")
}

/// PostgreSQL's parser takes these words for aliases, and its binder then misses the table that they hide.
fn has_join_word(sql: &str) -> bool {
    sql.split(' ').any(|word| ["anti", "semi", "global"].iter().any(|known| word.eq_ignore_ascii_case(known)))
}
