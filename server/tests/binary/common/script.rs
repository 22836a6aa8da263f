//! Runs a file of SQL statements, and compares the answers with PostgreSQL's or with those that the file states.
//!
//! A statement ends with `;` at the end of a line. It must succeed, unless `-->` lines after it state another answer:
//! rows such as `a|b; c|d`, `error 42883`, or `error` alone for any error. A statement that starts with `--!` is never
//! sent to PostgreSQL.

use super::twins::Answer;
use super::{Sql, Twins, error_of, sqlstate_of};

/// The source of right answers, beside those that the file states.
#[derive(Clone, Copy)]
pub enum Judge<'a> {
    Nobody(&'a Sql),
    /// With `compresses`, the hypertable `m` is compressed after each transaction that wrote to it.
    Postgres {
        twins: &'a Twins,
        compresses: bool,
    },
}

#[derive(Debug, PartialEq)]
struct Step {
    line: usize,
    sql: String,
    is_ours_alone: bool,
    stated: Option<String>,
}

/// The statements with a wrong answer, each after the number of its line.
pub async fn run_script(judge: Judge<'_>, text: &str) -> Vec<String> {
    let (mut differences, mut is_in_block) = (Vec::new(), false);
    for step in steps(text) {
        let sql = step.sql.as_str();
        let wrong = match judge {
            Judge::Nobody(ours) => step.ask(ours).await,
            Judge::Postgres { twins, .. } if step.is_ours_alone => step.ask(&twins.ours).await,
            Judge::Postgres { twins, compresses } => {
                let (ours, theirs) = twins.ask(sql).await;
                is_in_block = sql.starts_with("BEGIN") || is_in_block && !["COMMIT;", "ROLLBACK;"].contains(&sql);
                let has_written = sql == "COMMIT;" || sql.contains(" m ") && !sql.starts_with("SELECT");
                if compresses && has_written && !is_in_block && ours.sqlstate().is_none() {
                    twins.compress().await;
                }
                let is_stated = match &ours {
                    Answer::Done(_, rows) => step.accepts(Ok(rows)),
                    Answer::Failed(sqlstate, _) => step.accepts(Err(sqlstate)),
                };
                (ours != theirs || !is_stated).then(|| format!("Meridian:   {ours:?}\n  PostgreSQL: {theirs:?}"))
            }
        };
        differences.extend(wrong.map(|answer| format!("{}: {sql}\n  {answer}", step.line)));
    }
    differences
}

impl Step {
    /// Meridian's answer, if that is not the stated one.
    async fn ask(&self, ours: &Sql) -> Option<String> {
        let wrong = match ours.try_rows(&self.sql).await {
            Ok(rows) => (!self.accepts(Ok(&rows))).then(|| rows.join("; ")),
            Err(error) => (!self.accepts(Err(&sqlstate_of(&error)))).then(|| error_of(&error)),
        };
        wrong.map(|answer| format!("{answer:?}, not {:?}", self.stated))
    }

    fn accepts(&self, answer: Result<&[String], &str>) -> bool {
        match (answer, self.stated.as_deref()) {
            (answer, None) => answer.is_ok(),
            (answer, Some("error")) => answer.is_err(),
            (Ok(rows), Some(stated)) => rows.join("; ") == stated,
            (Err(sqlstate), Some(stated)) => stated.strip_prefix("error ") == Some(sqlstate),
        }
    }
}

fn steps(text: &str) -> Vec<Step> {
    let (mut steps, mut lines) = (Vec::new(), (1..).zip(text.lines()).peekable());
    while let Some((line, first)) = lines.next() {
        assert!(!first.starts_with("-->"), "line {line}: an answer without a statement");
        let alone = first.strip_prefix("--! ");
        if alone.is_none() && (first.is_empty() || first.starts_with("--")) {
            continue;
        }
        let mut sql = alone.unwrap_or(first).to_owned();
        while !sql.ends_with(';') {
            let (_, next) = lines.next().unwrap_or_else(|| panic!("line {line}: the statement has no end"));
            sql = format!("{sql}\n{next}");
        }
        let answers = std::iter::from_fn(|| lines.next_if(|(_, next)| next.starts_with("-->")));
        let stated = answers.map(|(_, answer)| answer[3..].trim().to_owned()).reduce(|a, b| format!("{a}; {b}"));
        steps.push(Step { line, sql, is_ours_alone: alone.is_some(), stated });
    }
    steps
}

#[test]
fn a_script_accepts_only_the_stated_answers() {
    let script = "-- A note;\nSELECT\n  1;\n--> a|b\n--> c|d\n\n--! FAIL;\n--> error 42601\nSELECT 2;\n";
    let [rows, fails, plain] = &steps(script)[..] else { panic!("{:?}", steps(script)) };
    assert_eq!((rows.line, rows.sql.as_str(), rows.is_ours_alone), (2, "SELECT\n  1;", false));
    assert_eq!((fails.line, fails.sql.as_str(), fails.is_ours_alone), (7, "FAIL;", true));
    let both = ["a|b".to_owned(), "c|d".to_owned()];
    assert!(rows.accepts(Ok(&both)) && !rows.accepts(Ok(&both[..1])) && !rows.accepts(Err("42601")));
    assert!(fails.accepts(Err("42601")) && !fails.accepts(Err("42883")) && !fails.accepts(Ok(&[])));
    assert!(plain.accepts(Ok(&both)) && !plain.accepts(Err("42601")));
}
