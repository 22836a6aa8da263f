//! Forms of PostgreSQL that Meridian lacks. An error at one of them names the form, and blames no user.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::missing::INSTEAD_OF_TEXT_SEARCH;
use sqlparser::tokenizer::Token;

use crate::tokens::TokenCursor;

/// The words after CREATE [OR REPLACE] for objects that Meridian lacks.
const OBJECTS: [&[&str]; 17] = [
    &["access", "method"],
    &["cast"],
    &["conversion"],
    &["default", "conversion"],
    &["event", "trigger"],
    &["foreign", "data", "wrapper"],
    &["foreign", "table"],
    &["language"],
    &["operator"],
    &["procedural", "language"],
    &["publication"],
    &["rule"],
    &["server"],
    &["subscription"],
    &["transform"],
    &["trusted"],
    &["user", "mapping", "for"],
];

pub(crate) const TEXT_SEARCH: &str = "text search";
pub(crate) const INHERITANCE: &str = "inheritance";
pub(crate) const PARTITIONING: &str = "declarative partitioning";

/// The hint for a statement that only a dump of TimescaleDB has.
pub const INSTEAD_OF_DUMP: &str = "A dump of TimescaleDB cannot be restored here, since its hypertables would stay empty. \
     Copy the running database with `meridian import --from URL`.";

/// The error for an unsupported form, with an alternative if there is one.
pub(crate) fn unbuilt(form: &str) -> SqlError {
    let error = SqlError::unsupported(format!("{form} is not supported"));
    match form {
        INHERITANCE => error
            .with_hint("Use create_hypertable to partition by time, LIKE to copy columns, or a view with UNION ALL."),
        PARTITIONING => error.with_hint("Use create_hypertable to partition by time."),
        TEXT_SEARCH => error.with_hint(INSTEAD_OF_TEXT_SEARCH),
        _ => error,
    }
}

/// Whether a statement is about text search, whatever follows its first words.
pub(crate) fn is_about_text_search(cursor: &TokenCursor) -> bool {
    let is_definition = ["create", "alter", "drop"].iter().any(|verb| cursor.is_word(verb));
    is_definition && cursor.is_word_at(1, "text") && cursor.is_word_at(2, "search")
}

/// The error for a CREATE of an object that Meridian lacks.
pub(crate) fn unbuilt_object(start: &TokenCursor) -> Option<SqlError> {
    let mut cursor = start.clone();
    cursor.skip(1);
    cursor.eat_words(&["or", "replace"]);
    let object = OBJECTS.into_iter().find(|words| cursor.eat_words(words))?;
    let error = unbuilt(&format!("CREATE {}", object.join(" ").to_ascii_uppercase()));

    // A dump of TimescaleDB multi-node begins with its data nodes.
    let is_wrapper = |token: &Token| matches!(token, Token::Word(word) if word.value == "timescaledb_fdw");
    let is_of_dump = object == ["server"] && cursor.rest().iter().any(|token| is_wrapper(&token.token));
    Some(if is_of_dump { error.with_hint(INSTEAD_OF_DUMP) } else { error })
}
