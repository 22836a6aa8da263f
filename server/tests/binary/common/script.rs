//! Runs a file of SQL statements, and compares the answers with PostgreSQL's or with those that the file states.
//!
//! A statement ends with `;` at the end of a line. It must succeed, unless `-->` lines after it state another answer:
//! rows such as `a|b; c|d`, `error 42883`, or `error` alone for any error. A statement that starts with `--!` is never
//! sent to PostgreSQL. `COPY t FROM STDIN <- SELECT ...` gets the rows of that query.
//!
//! After SET ROLE or SET SESSION AUTHORIZATION, a query or a write runs three times, so that the caches take part. Each
//! run must give the answer, and only the last one stays. A line `-- once` exempts the next statement, for example one
//! that shows the value of a sequence.

use futures::future::try_join_all;
use serde_json::json;

use super::rehearsal::{REHEARSAL_COUNT, SessionState, can_rehearse, rehearse};
use super::session_pair::{SqlAnswer, answer, compress_all};
use super::{SessionPair, SqlClient, error_of, sqlstate_of};

/// The source of right answers, beside those that the file states.
#[derive(Clone, Copy)]
pub enum AnswerOracle<'a> {
    Nobody(&'a SqlClient),
    /// With `compresses`, the hypertable `m` is compressed after each transaction that wrote to it.
    Postgres {
        sessions: &'a SessionPair,
        compresses: bool,
    },
    /// Like `Postgres`, with the answers that [`record_script`] got from it.
    Recorded {
        ours: &'a SqlClient,
        answers: &'a str,
        compresses: bool,
    },
}

#[derive(Debug, PartialEq)]
struct Step {
    line: usize,
    sql: String,
    is_ours_alone: bool,
    runs_once: bool,
    stated: Option<String>,
}

/// The statements with a wrong answer, each after the number of its line.
pub async fn run_script(judge: AnswerOracle<'_>, text: &str) -> Vec<String> {
    let (ours, answers, compresses) = match judge {
        AnswerOracle::Nobody(ours) => (ours, "", false),
        AnswerOracle::Postgres { sessions, compresses } => (&sessions.ours, "", compresses),
        AnswerOracle::Recorded { ours, answers, compresses } => (ours, answers, compresses),
    };
    let mut recorded = answers.lines();
    let mut differences = Vec::new();
    let mut session = SessionState::default();
    for step in steps(text) {
        let sql = step.sql.as_str();
        let expected = match judge {
            _ if step.is_ours_alone => None,
            AnswerOracle::Nobody(_) => None,
            AnswerOracle::Postgres { sessions, .. } => Some(step.record(&answer(&sessions.theirs, sql).await)),
            AnswerOracle::Recorded { .. } => Some(recorded.next().unwrap_or("no answer is recorded").to_owned()),
        };

        let was_in_block = session.is_in_block;
        if session.follow(sql) && can_rehearse(sql) && !step.runs_once {
            for run in 1..=REHEARSAL_COUNT {
                let wrong = rehearse(ours, was_in_block, step.judge(ours, expected.as_deref())).await.flatten();
                differences.extend(wrong.map(|answer| format!("{}, rehearsal {run}: {sql}\n  {answer}", step.line)));
            }
        }
        let wrong = step.judge(ours, expected.as_deref()).await;
        differences.extend(wrong.map(|answer| format!("{}: {sql}\n  {answer}", step.line)));

        let has_written = sql == "COMMIT;" || sql.contains(" m ") && !sql.starts_with("SELECT");
        if compresses && expected.is_some() && has_written && !session.is_in_block && !step.fails() {
            compress_all(ours).await;
        }
    }
    differences.extend(recorded.next().map(|answer| format!("a recorded answer without a statement: {answer}")));
    differences
}

/// A way to send consecutive writes, other than one by one in autocommit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum WriteMode {
    Transaction,
    /// Prepared statements that are all sent before the first answer is read.
    Batch,
    Routine,
}

/// Runs a script with its consecutive writes in one transaction each. They must succeed or fail as recorded, and all
/// other statements must give their recorded answers. Returns the differences.
pub async fn run_writes_together(ours: &SqlClient, mode: WriteMode, text: &str, answers: &str) -> Vec<String> {
    let mut recorded = answers.lines();
    let mut steps =
        steps(text).into_iter().map(|step| ((!step.is_ours_alone).then(|| recorded.next()).flatten(), step)).peekable();
    let mut differences = Vec::new();
    let mut is_in_block = false;
    while let Some((expected, step)) = steps.next() {
        is_in_block =
            step.sql.starts_with("BEGIN") || is_in_block && !["COMMIT;", "ROLLBACK;"].contains(&step.sql.as_str());
        let wrong = match expected {
            None => step.ask(ours).await,
            Some(_) if step.is_write() && !is_in_block => {
                let mut writes = vec![step.sql.clone()];
                while let Some((_, next)) = steps.next_if(|(_, next)| next.is_write() && !step.fails() && !next.fails())
                {
                    writes.push(next.sql);
                }
                match send_together(ours, mode, &writes).await {
                    Ok(()) => step.fails().then(|| "no error".to_owned()),
                    Err(error) => (!step.accepts(Err(&sqlstate_of(&error)))).then(|| error_of(&error)),
                }
            }
            Some(expected) => Some(step.record(&answer(ours, &step.sql).await)).filter(|actual| actual != expected),
        };
        differences.extend(wrong.map(|answer| format!("{}: {mode:?}: {}\n  {answer}", step.line, step.sql)));
    }
    differences
}

async fn send_together(ours: &SqlClient, mode: WriteMode, writes: &[String]) -> Result<(), tokio_postgres::Error> {
    let client = &ours.client;
    let prepared = try_join_all(writes.iter().map(|write| client.prepare(write))).await?;
    if mode == WriteMode::Routine {
        let lines = writes.iter().zip(&prepared).map(|(write, prepared)| match prepared.columns() {
            [] => write.clone(),
            _ => format!("FOR returned_row IN {} LOOP END LOOP;", write.trim_end_matches(';')),
        });
        let body = lines.collect::<Vec<_>>().join("\n");
        return client.batch_execute(&format!("DO $all$ DECLARE returned_row record; BEGIN {body} END $all$")).await;
    }
    client.batch_execute("BEGIN").await?;
    let sent = match mode {
        WriteMode::Batch => try_join_all(prepared.iter().map(|write| client.execute(write, &[]))).await.map(drop),
        _ => client.batch_execute(&writes.join("\n")).await,
    };
    sent.and(client.batch_execute("COMMIT").await)
}

/// PostgreSQL's answers to a script, one line for each statement.
pub async fn record_script(postgres: &SqlClient, text: &str) -> String {
    let mut answers = String::new();
    for step in steps(text).iter().filter(|step| !step.is_ours_alone) {
        answers += &(step.record(&answer(postgres, &step.sql).await) + "\n");
    }
    answers
}

/// The statements of a script, each with its semicolon.
pub fn statements_of(text: &str) -> Vec<String> {
    steps(text).into_iter().map(|step| step.sql).collect()
}

impl Step {
    /// Whether the step is one statement that writes.
    fn is_write(&self) -> bool {
        let is_verb = |word: &str| ["INSERT", "UPDATE", "DELETE", "MERGE"].contains(&word);
        let mut words = self.sql.split([' ', '(', '\n']);
        words.next().is_some_and(|first| is_verb(first) || first == "WITH" && words.any(is_verb))
            && self.sql.matches(';').count() == 1
    }

    fn fails(&self) -> bool {
        self.stated.as_ref().is_some_and(|stated| stated.starts_with("error"))
    }

    /// The start of the statement, by which a reader finds it, and its answer.
    fn record(&self, answer: &SqlAnswer) -> String {
        let statement = self.sql.lines().next().unwrap_or_default();
        // JSON's escapes, unlike those of `Debug`, do not change with the compiler's version of Unicode.
        match answer {
            SqlAnswer::Done(count, rows) => format!("{statement:.40} => {count} {}", json!(rows)),
            SqlAnswer::Failed(sqlstate, None) => format!("{statement:.40} => error {sqlstate}"),
            SqlAnswer::Failed(sqlstate, Some(detail)) => {
                format!("{statement:.40} => error {sqlstate} {}", json!(detail))
            }
        }
    }

    /// Meridian's answer, if that is not the stated one or not PostgreSQL's.
    async fn judge(&self, ours: &SqlClient, expected: Option<&str>) -> Option<String> {
        let Some(expected) = expected else { return self.ask(ours).await };
        let actual = answer(ours, &self.sql).await;
        let is_stated = match &actual {
            SqlAnswer::Done(_, rows) => self.accepts(Ok(rows)),
            SqlAnswer::Failed(sqlstate, _) => self.accepts(Err(sqlstate)),
        };

        let actual = self.record(&actual);
        (actual != expected || !is_stated).then(|| format!("Meridian:   {actual}\n  PostgreSQL: {expected}"))
    }

    /// Meridian's answer, if that is not the stated one.
    async fn ask(&self, ours: &SqlClient) -> Option<String> {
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
    let mut runs_once = false;
    while let Some((line, first)) = lines.next() {
        runs_once |= first == "-- once";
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
        steps.push(Step {
            line,
            sql,
            is_ours_alone: alone.is_some(),
            runs_once: std::mem::take(&mut runs_once),
            stated,
        });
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
