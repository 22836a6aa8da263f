//! Runs a statement three times: with a new plan, with one that is made for the cache, and with one that is found
//! there. The first two runs are rehearsals, which are rolled back.

use std::fmt::Debug;

use super::{SqlClient, sqlstate_of};

pub const REHEARSAL_COUNT: usize = 2;

/// First words of the statements that can have a cached plan or binding, or run those that have.
const CACHED: [&str; 11] =
    ["SELECT", "TABLE", "WITH", "VALUES", "INSERT", "UPDATE", "DELETE", "MERGE", "EXECUTE", "EXPLAIN", "DO"];

/// The state of a session, as far as its messages tell it.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct SessionState {
    pub is_in_block: bool,
    /// Whether the session has left the role that it logged in with.
    pub has_other_role: bool,
}

impl SessionState {
    /// Follows a message. Returns whether any of its statements has run under another role.
    pub fn follow(&mut self, message: &str) -> bool {
        let mut has_run_as_other = false;
        for statement in statements(message) {
            let words: Vec<_> =
                statement.split_whitespace().filter(|word| !["LOCAL", "SESSION"].contains(word)).collect();
            match words[..] {
                ["ROLLBACK", "TO", ..] => {}
                ["BEGIN" | "START", ..] => self.is_in_block = true,
                ["COMMIT" | "END" | "ROLLBACK" | "ABORT", ..] => self.is_in_block = words.ends_with(&["AND", "CHAIN"]),
                ["RESET", "ROLE" | "AUTHORIZATION"] | ["SET", "ROLE" | "AUTHORIZATION", "NONE" | "DEFAULT"] => {
                    self.has_other_role = false;
                }
                ["SET", "ROLE" | "AUTHORIZATION", ..] => self.has_other_role = true,
                _ => has_run_as_other |= self.has_other_role,
            }
        }
        has_run_as_other
    }
}

/// Whether a message can use a cache, and a rollback undoes all of it except the values of sequences.
pub fn can_rehearse(message: &str) -> bool {
    let statements = statements(message);
    let first_words: Vec<_> = statements.iter().filter_map(|statement| statement.split_whitespace().next()).collect();
    first_words.iter().any(|word| CACHED.contains(word))
        && first_words.iter().all(|word| CACHED.contains(word) || ["SET", "RESET"].contains(word))
}

/// The result of `run`, whose effects are undone. `None` in a transaction that has failed.
pub async fn rehearse<T>(sql: &SqlClient, is_in_block: bool, run: impl Future<Output = T>) -> Option<T> {
    if !is_in_block {
        sql.run("BEGIN").await;
    } else if let Err(error) = sql.try_rows("SAVEPOINT rehearsal").await {
        assert_eq!(sqlstate_of(&error), "25P02", "{error:?}");
        return None;
    }

    let result = run.await;
    sql.run(if is_in_block { "ROLLBACK TO rehearsal; RELEASE rehearsal" } else { "ROLLBACK" }).await;
    Some(result)
}

/// The answer that `ask` gets for a message outside of a transaction. The rehearsals must get the same.
pub async fn ask_three_times<T: Debug + PartialEq>(sql: &SqlClient, message: &str, ask: impl AsyncFn() -> T) -> T {
    let mut rehearsed = Vec::new();
    if can_rehearse(message) {
        for _ in 0..REHEARSAL_COUNT {
            rehearsed.extend(rehearse(sql, false, ask()).await);
        }
    }

    let answer = ask().await;
    assert!(rehearsed.iter().all(|earlier| *earlier == answer), "{message}: {rehearsed:?}, and then {answer:?}");
    answer
}

/// The rows or the SQLSTATE of a message, by [`ask_three_times`].
pub async fn rows_three_times(sql: &SqlClient, message: &str) -> Result<Vec<String>, String> {
    ask_three_times(sql, message, async || sql.try_rows(message).await.map_err(|error| sqlstate_of(&error))).await
}

/// The statements of a message in capitals, without their strings and the bodies of routines.
fn statements(message: &str) -> Vec<String> {
    let mut bare = String::new();
    let mut rest = message;
    while let Some(start) = rest.find(['\'', '$']) {
        bare += &rest[..start];
        rest = &rest[start..];
        rest = match opening_quote(rest) {
            Some(quote) => rest[quote.len()..].split_once(quote).map_or("", |(_, after)| after),
            None => &rest[1..],
        };
    }
    bare += rest;
    bare.to_ascii_uppercase().split(';').map(str::to_owned).collect()
}

/// The apostrophe or the `$tag$` with which a text begins; `None` for a parameter.
fn opening_quote(text: &str) -> Option<&str> {
    let Some(after) = text.strip_prefix('$') else { return Some("'") };
    let (tag, _) = after.split_once('$')?;
    tag.bytes().all(|byte| byte.is_ascii_alphabetic()).then(|| &text[..tag.len() + 2])
}

#[test]
fn the_state_follows_statements_and_not_the_bodies_of_routines() {
    let mut state = SessionState::default();
    assert!(!state.follow("SELECT 1; SET SESSION AUTHORIZATION guest"));
    assert!(state.follow("DO $a$ BEGIN RESET ROLE; END $a$; SELECT $1, '; BEGIN', $2"));
    assert_eq!(state, SessionState { is_in_block: false, has_other_role: true });

    assert!(!state.follow("BEGIN; ROLLBACK TO s; RESET ROLE; SELECT 1"));
    assert_eq!(state, SessionState { is_in_block: true, has_other_role: false });
    assert!(
        can_rehearse("SET ROLE a; DELETE FROM t") && !can_rehearse("SET ROLE a") && !can_rehearse("TABLE t; COMMIT")
    );
}
