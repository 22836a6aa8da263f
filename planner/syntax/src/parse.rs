//! Parses SQL into statements. The first words of a statement choose the parser of its family.

use std::sync::Arc;

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::habits::{instead_of_backslash, instead_of_show, instead_of_statement};
use meridian_planner_base::supervision::{checkpoint, interruptible};
use meridian_proto::SqlType;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::calls::{PROCEDURES, function_name, procedure_call};
use crate::current_database::written_databases;
use crate::grammar::is_legacy;
use crate::ignored_clauses::{clear_ignored, has_ignored, ignore, note_ignored};
use crate::leniency::SyntaxExtension;
use crate::name::{QualifiedName, object_name, placed};
use crate::parser::{Parser, TextOrigin, read, read_all, remove_only};
use crate::parts::objects::{DropObjects, SchemaObjectKind};
use crate::parts::queries::{DeclareCursor, ExplainOptions, PreparedBody, QueryStatement};
use crate::parts::routines::CallStatement;
use crate::parts::tables::{CreateTableAs, OnCommit};
use crate::relation_names::visit_named_relations;
use crate::routines::statement::ROUTINE_WORDS;
use crate::statement::{RoutineStatement, Statement};
use crate::statements::collations::create_collation;
use crate::statements::columns::user_type;
use crate::statements::compression_settings::alter_table;
use crate::statements::continuous::{is_about_aggregate, materialized_view};
use crate::statements::copy::parse_copy;
use crate::statements::cursors::{close, fetch};
use crate::statements::definitions::{alter_object, changes_owner, comment_on, create_type};
use crate::statements::discard::discard;
use crate::statements::domains::create_domain;
use crate::statements::execute::parse_execute;
use crate::statements::extensions::{create_extension, drop_extensions};
use crate::statements::indexes::create_index;
use crate::statements::lock_table::lock;
use crate::statements::notifications::{listen, notify, unlisten};
use crate::statements::policies::parse_policy;
use crate::statements::repeated::{ShapeLookup, read_directly, with_shape};
use crate::statements::savepoints::{release, rollback_to, savepoint};
use crate::statements::schemas::create_schema;
use crate::statements::set::{parameter_name, set, single_value, transaction_modes};
use crate::statements::vacuum::{cluster, reindex, vacuum};
use crate::statements::views::{alter_as_table, create_view};
use crate::statements::{create_table, databases, roles, sequences, tuning, update_delete, writes};
use crate::tokens::{TextPosition, TokenCursor, split, syntax_error, tokenize};
use crate::trees::{parse_client_query, parse_query, parse_sql};
use crate::types::sql_type;
use crate::unbuilt::{TEXT_SEARCH, is_about_text_search, unbuilt, unbuilt_object};

/// The cursor of `pg_dump --inserts`. Its ONLY is ignored, since a dump has no chunks and would lack their rows.
const DUMP_CURSOR: &str = "_pg_dump_cursor";

/// The words that may stand between CREATE and TABLE, in PostgreSQL or in another database.
const CREATE_MODIFIERS: [&str; 10] =
    ["or", "replace", "alter", "local", "global", "temp", "temporary", "unlogged", "transient", "volatile"];

/// Parses a text with any number of statements.
pub fn parse(text: &str) -> Result<Vec<Statement>, SqlError> {
    parse_repeated(text, &|_| None)
}

/// Like [`parse`], but a write is not parsed if `earlier` knows its shape.
pub fn parse_repeated(text: &str, earlier: ShapeLookup<'_>) -> Result<Vec<Statement>, SqlError> {
    clear_ignored();
    interruptible(|| {
        if let Some(statement) = read_directly(text, earlier) {
            return Ok(vec![statement]);
        }

        let all_tokens = tokenize(text)?;
        let mut start = TextPosition::START;
        let statements = split(&all_tokens).into_iter().map(|tokens| {
            start = tokens.first().map_or(start, |first| start.advanced(text, first.span.start));
            Ok(with_shape(parse_tokens(text, tokens, start)?, &TokenCursor::new(text, tokens).starting_at(start)))
        });
        statements.collect()
    })
}

impl QueryStatement {
    /// The query's syntax tree, parsed when it is first needed.
    pub fn tree(&self) -> Result<Arc<ast::Query>, SqlError> {
        if let Some(tree) = self.tree.get() {
            return Ok(Arc::clone(tree));
        }
        let tree =
            interruptible(|| parse_client_query(self.fingerprint().map_or("", |fingerprint| fingerprint.text())))?;
        Ok(Arc::clone(self.tree.get_or_init(|| tree)))
    }
}

/// Turns an error into a statement that fails when it is executed. Only syntax errors fail the whole text before
/// anything runs.
fn defer_error(result: Result<Statement, SqlError>) -> Result<Statement, SqlError> {
    match result {
        Err(error) if error.sqlstate != SYNTAX_ERROR => Ok(Statement::Rejected(error)),
        result => result,
    }
}

fn is_dumped_rule(cursor: &TokenCursor) -> bool {
    let names = [
        "integer_now",
        "policy_retention",
        "policy_compression",
        "policy_reorder",
        "policy_tiering",
        crate::calls::REFRESH_POLICY,
    ];
    let place = if cursor.is_word_at(2, "if") { 4 } else { 2 };
    cursor.is_word_at(1, "rule") && names.iter().any(|name| cursor.is_word_at(place, name))
}

fn parse_tokens(text: &str, tokens: &[TokenWithSpan], start: TextPosition) -> Result<Statement, SqlError> {
    checkpoint();
    let parsed = parse_statement(&mut TokenCursor::new(text, tokens).starting_at(start));
    defer_error(parsed.map_err(|error| with_habit_hint(error, tokens)))
}

/// Tells what to write in the place of a command of another database, or of psql.
fn with_habit_hint(error: SqlError, tokens: &[TokenWithSpan]) -> SqlError {
    let word = |at: usize| match tokens.get(at).map(|token| &token.token) {
        Some(Token::Word(word)) => word.value.as_str(),
        _ => "",
    };
    if tokens.first().is_some_and(|first| first.token == Token::Backslash) {
        return error.with_hint(instead_of_backslash(word(1)));
    }

    let is_show = word(0).eq_ignore_ascii_case("show");
    match if is_show { instead_of_show(word(1)) } else { instead_of_statement(word(0)) } {
        Some(hint) => error.with_hint(hint),
        None => error,
    }
}

fn parse_statement(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    let word = match cursor.peek() {
        Some(Token::Word(word)) if word.quote_style.is_none() => word.value.to_ascii_lowercase(),
        Some(Token::LParen) => return query_statement(cursor),
        _ => return Err(cursor.error()),
    };

    if is_about_text_search(cursor) {
        return Err(unbuilt(TEXT_SEARCH));
    }
    if let Some(code) = RoutineStatement::read(cursor, &word)? {
        return Ok(Statement::Routine(code.into()));
    }

    match word.as_str() {
        "select" | "values" | "with" | "table" => query_statement(cursor),
        "insert" | "update" | "delete" | "merge" => writes::parse_write(cursor),
        "create" | "alter" | "drop" if cursor.is_word_at(1, "database") => databases::database(cursor, &word),
        "create" | "alter" | "drop" if cursor.is_word_at(1, "policy") => parse_policy(cursor, &word),
        "drop" if cursor.is_word_at(1, "extension") => drop_extensions(cursor),
        "create" | "alter" | "drop" if cursor.is_word_at(1, "statistics") => tuning::statistics(cursor, &word),
        // Every acknowledged write is durable already.
        "checkpoint" if cursor.rest().len() == 1 => Ok(Statement::Nothing { tag: "CHECKPOINT" }),
        "create" | "alter" | "drop" | "refresh" if is_about_aggregate(cursor) => materialized_view(cursor, &word),
        "create" | "drop" if cursor.is_word_at(1, "tablespace") => tuning::tablespace(cursor, &word),
        "alter" if cursor.eat_words(&["alter", "extension", "timescaledb", "update"]) => Ok(ignored("ALTER EXTENSION")),
        "alter" if cursor.eat_words(&["alter", "foreign", "data", "wrapper", "timescaledb_fdw", "options"]) => {
            cursor.expect(&Token::LParen)?;
            cursor.up_to_close()?;
            cursor.expect_end().map(|()| Statement::AlterWrapper)
        }
        "comment" => comment_on(cursor),
        "truncate" => read_all(TextOrigin::Client, cursor, update_delete::truncate),
        "create" if cursor.is_word_at(1, "collation") => create_collation(cursor),
        // No stored order depends on the version of a collation.
        "alter" if cursor.is_word_at(1, "collation") && refreshes_version(cursor) => Ok(ignored("ALTER COLLATION")),
        "create" => create_view(cursor)?.map_or_else(|| create(cursor), Ok),
        "copy" => {
            cursor.skip(1);
            parse_copy(cursor)
        }
        "drop" if cursor.is_word_at(1, "table") => drop_table(cursor),
        "drop" if is_role_at(cursor, 1) => roles::drop_roles(cursor),
        // A dump shows policies as rules. `--clean` drops their tables next, and the policies with them.
        "drop" if is_dumped_rule(cursor) => Ok(Statement::Nothing { tag: "DROP RULE" }),
        "drop" if cursor.is_word_at(1, "owned") => roles::drop_owned(cursor),
        "grant" | "revoke" => roles::grant(cursor),
        "reassign" => roles::reassign_owned(cursor),
        "drop" if let Some(kind) = dropped(cursor) => drop_objects(cursor, kind),
        "alter" if cursor.is_word_at(1, "table") => match alter_as_table(cursor)? {
            Some(statement) => Ok(statement),
            None => {
                cursor.skip(2);
                alter_table(cursor)
            }
        },
        "alter"
            if let Some(kind) = dropped(cursor).filter(|kind| {
                matches!(kind, SchemaObjectKind::Type | SchemaObjectKind::Domain | SchemaObjectKind::Collation)
                    || !changes_owner(cursor)
            }) =>
        {
            alter_object(cursor, kind)
        }
        "alter" if is_role_at(cursor, 1) || has_owner(cursor) => roles::alter(cursor),
        "call" => call(cursor),
        "savepoint" => savepoint(cursor),
        "release" => release(cursor),
        "declare" => declare(cursor),
        "fetch" | "move" => fetch(cursor, word == "move"),
        "close" => close(cursor),
        "lock" => lock(cursor),
        "listen" => listen(cursor),
        "notify" => notify(cursor),
        "unlisten" => unlisten(cursor),
        "begin" | "start" | "commit" | "end" | "rollback" | "abort" => transaction(cursor, &word),
        "set" | "reset" | "show" | "discard" => parameter(cursor, &word),
        "prepare" | "execute" | "deallocate" => prepared(cursor, &word),
        "explain" => explain(cursor),
        "vacuum" | "analyze" | "analyse" => vacuum(cursor),
        "cluster" => cluster(cursor),
        "reindex" => reindex(cursor),
        _ => Err(unknown_statement(cursor, &word)),
    }
}

fn ignored(tag: &'static str) -> Statement {
    note_ignored(tag);
    Statement::Nothing { tag }
}

fn refreshes_version(cursor: &TokenCursor) -> bool {
    let last = cursor.rest().len() - 1;
    cursor.is_word_at(last - 1, "refresh") && cursor.is_word_at(last, "version")
}

fn is_role_at(cursor: &TokenCursor, place: usize) -> bool {
    ["role", "user", "group"].iter().any(|word| cursor.is_word_at(place, word))
}

/// Whether ALTER is about privileges, or about an object that only its owner can be changed of.
fn has_owner(cursor: &TokenCursor) -> bool {
    ["default", "view", "sequence", "schema"].iter().chain(&ROUTINE_WORDS).any(|word| cursor.is_word_at(1, word))
}

fn dropped(cursor: &TokenCursor) -> Option<SchemaObjectKind> {
    match cursor.rest().get(1).map(|token| &token.token) {
        Some(Token::Word(word)) => SchemaObjectKind::parse(&word.value.to_ascii_lowercase()),
        _ => None,
    }
}

/// Parses a query within another statement, up to its end.
fn parse_query_statement(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    match cursor.peek() {
        Some(Token::LParen) => query_statement(cursor),
        _ if ["select", "values", "with", "table"].iter().any(|word| cursor.is_word(word)) => query_statement(cursor),
        _ => Err(cursor.error()),
    }
}

/// The error for a statement that cannot be parsed. PostgreSQL's statements that are not supported are named; anything
/// else is a syntax error.
fn unknown_statement(cursor: &TokenCursor, word: &str) -> SqlError {
    let unsupported = |what: String| SqlError::unsupported(format!("{what} is not supported"));
    let second = match cursor.rest().get(1).map(|token| &token.token) {
        Some(Token::Word(word)) => word.value.to_ascii_uppercase(),
        _ => String::new(),
    };
    match word {
        "alter" if second == "SYSTEM" => unsupported("ALTER SYSTEM".to_owned()).with_hint(
            "Give sessions a default with ALTER DATABASE ... SET or ALTER ROLE ... SET. \
             The settings of a node are in its configuration file.",
        ),
        "drop" | "alter" | "refresh" | "security" => unsupported(format!("{} {second}", word.to_ascii_uppercase())),
        "load" | "import" => unsupported(word.to_ascii_uppercase()),
        _ => cursor.error(),
    }
}

fn query_statement(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    let query = match parse_sql(cursor.text, cursor.rest())? {
        ast::Statement::Query(query) => query,
        _ => return Err(cursor.error()),
    };

    if let ast::SetExpr::Select(select) = query.body.as_ref()
        && let Some(ast::SelectInto { temporary, unlogged, table: _, targets }) = &select.into
    {
        let parts = match targets.as_slice() {
            [ast::Expr::Identifier(name)] => vec![name.clone()],
            [ast::Expr::CompoundIdentifier(parts)] => parts.clone(),
            _ => return Err(cursor.error()),
        };
        ignore(&[(*unlogged, "UNLOGGED")]);

        let table = placed(object_name(&parts.into())?, *temporary)?;
        let mut query = *query;
        if let ast::SetExpr::Select(select) = query.body.as_mut() {
            select.into = None;
        }
        let create = CreateTableAs {
            table,
            columns: Vec::new(),
            query: Arc::new(query),
            has_rows: true,
            on_commit: OnCommit::default(),
            if_not_exists: false,
        };
        return Ok(Statement::CreateTableAs(create.into()));
    }

    if writes::writes_or_locks(&query) {
        return writes::classify(ast::Statement::Query(query), cursor);
    }
    // A query with a cached plan is not parsed, so it would get no notice, and no error in another database.
    if has_ignored() || !written_databases(&*query, cursor.rest()).is_empty() {
        return Ok(Statement::Query(QueryStatement::of_tree(query.into())));
    }
    Ok(Statement::Query(QueryStatement::read(cursor, query.into())))
}

/// Plans `CALL f(...)` as `SELECT f(...)`.
fn call(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let name = cursor.rest().first();
    let query: Arc<ast::Query> = read(cursor, Parser::procedure_call)?.into();
    // The routines of the first releases go on ignoring the clauses of a query after the call.
    if !is_legacy() {
        cursor.expect_end()?;
    }

    let invalid = || syntax_error(cursor.text, name);
    let written = CallStatement::of_query(&query).ok_or_else(invalid)?;
    Ok(match written.name.name.as_str() {
        "run_job" if written.arguments.len() == 1 => Statement::Routine(RoutineStatement::RunJob(written).into()),
        name if PROCEDURES.contains(&name) && function_name(&written.name.to_tree()).is_some() => {
            Statement::Call(procedure_call(&query).ok_or_else(invalid)?.into(), written.into())
        }
        _ => Statement::Routine(RoutineStatement::Call(written).into()),
    })
}

fn create(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    if let Some(error) = unbuilt_object(cursor) {
        return Err(error);
    }
    if cursor.is_word_at(1, "extension") {
        return create_extension(cursor);
    }
    if is_role_at(cursor, 1) {
        return roles::create(cursor);
    }
    if cursor.is_word_at(1, "type") {
        return create_type(cursor);
    }
    if cursor.is_word_at(1, "domain") {
        return create_domain(cursor);
    }
    let has_persistence = ["temp", "temporary", "unlogged"].iter().any(|word| cursor.is_word_at(1, word));
    if cursor.is_word_at(1 + usize::from(has_persistence), "sequence") {
        return sequences::create_sequence(cursor);
    }

    let is_modifier = |ahead: &usize| CREATE_MODIFIERS.iter().any(|word| cursor.is_word_at(*ahead, word));
    let modifier_count = (1..cursor.rest().len()).take_while(is_modifier).count();
    if cursor.is_word_at(1 + modifier_count, "table") {
        return create_table::parse_create_table(cursor);
    }
    cursor.skip(1);
    read_all(TextOrigin::Client, cursor, |parser| create_index_or_schema(parser, modifier_count))
}

/// Released versions take the modifiers of a table before both.
fn create_index_or_schema(parser: &mut Parser, modifier_count: usize) -> Result<Statement, SqlError> {
    let is_schema = parser.is_word_at(modifier_count, "schema");
    let only_replaces = modifier_count == 2 && parser.is_word("or") && parser.is_word_at(1, "replace");
    if modifier_count > 0 {
        parser.require(SyntaxExtension::IdleClause)?;
        parser.skip(modifier_count);
        match is_schema {
            // An existing schema is an error in spite of OR REPLACE.
            true if only_replaces => parser.ignore("OR REPLACE of a schema"),
            true => parser.reject_unless_legacy("a modifier of CREATE SCHEMA")?,
            false if parser.is_word("unique") => parser.reject_unless_legacy("this modifier of CREATE UNIQUE INDEX")?,
            false => parser.ignore("a modifier of CREATE INDEX"),
        }
    }

    if is_schema {
        create_schema(parser)
    } else {
        create_index(parser).map(|change| Statement::AlterTable(change.into()))
    }
}

/// Parses `DROP VIEW [IF EXISTS] a, b [CASCADE]` and similar statements.
fn drop_objects(cursor: &mut TokenCursor, kind: SchemaObjectKind) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let is_concurrent = cursor.eat_word("concurrently");
    ignore(&[(is_concurrent && kind != SchemaObjectKind::Index, "CONCURRENTLY")]);

    let if_exists = cursor.eat_words(&["if", "exists"]);
    let names = names(cursor)?;
    let cascade = eat_drop_behavior(cursor);
    cursor.expect_end()?;
    Ok(Statement::DropObjects(DropObjects { kind, names, if_exists, cascade, is_concurrent }.into()))
}

/// Reads CASCADE or RESTRICT, and returns whether it was CASCADE. Earlier releases also took one after the other.
fn eat_drop_behavior(cursor: &mut TokenCursor) -> bool {
    let cascade = cursor.eat_word("cascade");
    if !cascade || is_legacy() {
        cursor.eat_word("restrict");
    }
    cascade
}

fn names(cursor: &mut TokenCursor) -> Result<Vec<QualifiedName>, SqlError> {
    let mut names = Vec::new();
    loop {
        let (schema, name) = cursor.qualified()?;
        names.push(QualifiedName { schema, name });
        if !cursor.eat(&Token::Comma) {
            return Ok(names);
        }
    }
}

fn drop_table(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let if_exists = cursor.eat_words(&["if", "exists"]);
    let names = names(cursor)?;
    let cascade = eat_drop_behavior(cursor);
    cursor.expect_end()?;
    Ok(Statement::DropTable { names, if_exists, cascade })
}

fn transaction(cursor: &mut TokenCursor, word: &str) -> Result<Statement, SqlError> {
    cursor.skip(1);
    match word {
        "start" => {
            cursor.expect_word("transaction")?;
            Ok(Statement::Begin { modes: transaction_modes(cursor)?, start: true })
        }
        "begin" => {
            let _ = cursor.eat_word("work") || cursor.eat_word("transaction");
            Ok(Statement::Begin { modes: transaction_modes(cursor)?, start: false })
        }
        _ => {
            if cursor.is_word("prepared") {
                return Err(SqlError::unsupported("two-phase commit is not supported"));
            }
            let _ = cursor.eat_word("work") || cursor.eat_word("transaction");
            if matches!(word, "rollback" | "abort") && cursor.eat_word("to") {
                return rollback_to(cursor);
            }

            let chain = if cursor.eat_word("and") {
                let no = cursor.eat_word("no");
                cursor.expect_word("chain")?;
                !no
            } else {
                false
            };
            cursor.expect_end()?;
            Ok(if matches!(word, "commit" | "end") {
                Statement::Commit { chain }
            } else {
                Statement::Rollback { chain }
            })
        }
    }
}

fn parameter(cursor: &mut TokenCursor, word: &str) -> Result<Statement, SqlError> {
    cursor.skip(1);
    match word {
        "set" => set(cursor),
        "show" => {
            if cursor.eat_word("all") {
                cursor.expect_end()?;
                return Ok(Statement::ShowAll);
            }
            let name = parameter_name(cursor)?;
            cursor.expect_end()?;
            Ok(Statement::Show { name })
        }
        "reset" => {
            let name = if cursor.eat_word("all") { None } else { Some(parameter_name(cursor)?) };
            cursor.expect_end()?;
            Ok(Statement::Reset { name })
        }
        _ => discard(cursor),
    }
}

fn prepared(cursor: &mut TokenCursor, word: &str) -> Result<Statement, SqlError> {
    cursor.skip(1);
    match word {
        "prepare" => {
            if cursor.is_word("transaction") && cursor.rest().len() == 2 {
                return Err(SqlError::unsupported("two-phase commit is not supported"));
            }

            let name = cursor.identifier()?;
            let declared = if cursor.peek() == Some(&Token::LParen) {
                read(cursor, |parser| parser.parenthesized_list(Parser::data_type))?
            } else {
                vec![]
            };
            let types = declared.iter().map(parameter_type).collect::<Result<_, _>>()?;

            cursor.expect_word("as")?;
            let statement = Box::new(parse_tokens(cursor.text, cursor.rest(), TextPosition::START)?);
            match *statement {
                Statement::Query(_)
                | Statement::LockingQuery(_)
                | Statement::Change(_)
                | Statement::Merge(_)
                | Statement::Steps(_)
                | Statement::Insert(_) => {
                    Ok(Statement::Prepare { name, types, statement, body: prepared_body(cursor, declared)? })
                }
                Statement::Rejected(_) => Ok(Statement::Prepare { name, types, statement, body: None }),
                _ => Err(cursor.error()),
            }
        }
        "execute" => parse_execute(cursor, None),
        _ => {
            if cursor.rest().len() > 1 {
                cursor.eat_word("prepare");
            }
            let name = if cursor.eat_word("all") { None } else { Some(cursor.identifier()?) };
            cursor.expect_end()?;
            Ok(Statement::Deallocate { name })
        }
    }
}

fn parameter_type(declared: &ast::DataType) -> Result<SqlType, SqlError> {
    match CatalogType::of_cast(declared) {
        Some(CatalogType::Oid) => Ok(SqlType::Int8),
        Some(named) if named.is_named() => Ok(SqlType::Text),
        _ if user_type(declared).is_some() => Ok(SqlType::Text),
        _ => Ok(sql_type(declared)?.without_bit_length()),
    }
}

fn prepared_body(cursor: &TokenCursor, declared: Vec<ast::DataType>) -> Result<Option<Arc<PreparedBody>>, SqlError> {
    let needs_cast =
        |name: &ast::DataType| sql_type(name).is_err() && matches!(parameter_type(name), Ok(SqlType::Text));
    if !declared.iter().any(needs_cast) {
        return Ok(None);
    }
    let user_types = declared.into_iter().map(|name| Some(name).filter(needs_cast)).collect();
    let tree = parse_sql(cursor.text, cursor.rest())?;
    Ok(Some(Arc::new(PreparedBody { user_types, tree })))
}

/// `DECLARE name [BINARY] [[NO] SCROLL] CURSOR [{WITH | WITHOUT} HOLD] FOR query`
fn declare(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let name = cursor.identifier()?;
    let mut scrolls = None;
    loop {
        if cursor.eat_word("insensitive") || cursor.eat_word("asensitive") {
        } else if cursor.eat_words(&["no", "scroll"]) {
            scrolls = scrolls.or(Some(false));
        } else if cursor.eat_word("scroll") {
            scrolls = Some(true);
        } else if cursor.is_word("binary") {
            return Err(SqlError::unsupported("DECLARE ... BINARY CURSOR is not supported")
                .with_hint("Ask for binary values in the extended protocol."));
        } else {
            break;
        }
    }

    cursor.expect_word("cursor")?;
    let holds = cursor.eat_words(&["with", "hold"]);
    if !holds {
        cursor.eat_words(&["without", "hold"]);
    }
    cursor.expect_word("for")?;

    if name == DUMP_CURSOR {
        let mut tree = Arc::unwrap_or_clone(parse_query(cursor.text, cursor.rest())?);
        visit_named_relations(&mut tree, &mut |_, table| {
            remove_only(table);
            Ok(())
        })?;
        let query = QueryStatement::of_tree(tree.into());
        return Ok(Statement::Declare(DeclareCursor { name, scrolls, holds, query }.into()));
    }

    match parse_query_statement(cursor)? {
        Statement::Query(query) => Ok(Statement::Declare(DeclareCursor { name, scrolls, holds, query }.into())),
        Statement::LockingQuery(ref locking) | Statement::Steps(ref locking)
            if let ast::Statement::Query(tree) = locking.tree()?
                && !writes::has_write(tree) =>
        {
            if (holds || scrolls == Some(true)) && !tree.locks.is_empty() {
                return Err(SqlError::unsupported("a cursor with FOR UPDATE cannot have SCROLL or WITH HOLD"));
            }
            let query = QueryStatement::of_tree(tree.clone().into());
            Ok(Statement::Declare(DeclareCursor { name, scrolls, holds, query }.into()))
        }
        Statement::Rejected(error) => Err(error),
        _ => Err(SqlError::unsupported("DECLARE CURSOR for this statement is not supported")),
    }
}

fn explain(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let is_list = cursor.peek() == Some(&Token::LParen)
        && !["select", "values", "with", "table"].iter().any(|word| cursor.is_word_at(1, word))
        && cursor.rest().get(1).is_some_and(|token| token.token != Token::LParen);

    let written = if is_list {
        explain_options(cursor)?
    } else {
        let words = ["analyze", "analyse", "verbose"].into_iter().filter(|word| cursor.eat_word(word));
        words.map(|word| (word.to_owned(), None)).collect()
    };
    let options = ExplainOptions::try_new(&written)?;

    let statement = Box::new(parse_statement(cursor)?);
    match *statement {
        Statement::Change(_)
        | Statement::Query(_)
        | Statement::LockingQuery(_)
        | Statement::Insert(_)
        | Statement::Merge(_)
        | Statement::Steps(_)
        | Statement::Rejected(_) => Ok(Statement::Explain { options, statement }),
        Statement::Execute(ref execute) if execute.new_table.is_none() => Ok(Statement::Explain { options, statement }),
        _ => Err(SqlError::unsupported("EXPLAIN of this statement is not supported")),
    }
}

fn explain_options(cursor: &mut TokenCursor) -> Result<Vec<(String, Option<String>)>, SqlError> {
    let mut options = Vec::new();
    cursor.skip(1);
    loop {
        let name = cursor.any_word()?;
        let value = match cursor.peek() {
            Some(Token::Comma | Token::RParen) | None => None,
            _ => Some(single_value(cursor)?),
        };
        options.push((name, value));
        if cursor.eat(&Token::RParen) {
            return Ok(options);
        }
        cursor.expect(&Token::Comma)?;
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use meridian_pgtypes::copy::{CopyFormat, CopyHeader};

    use super::*;
    use crate::statement::{SetValue, SqlIsolation, TransactionModes};
    use crate::statements::explain::ExplainFormat;
    use crate::statements::insert::InsertSource;
    use crate::trees::parse_expression;

    fn one(sql: &str) -> Statement {
        parse(sql).unwrap().remove(0)
    }

    fn rejection(sql: &str) -> (String, String) {
        let error = match parse(sql) {
            Err(error) => error,
            Ok(mut statements) => match statements.remove(0) {
                Statement::Rejected(error) => error,
                other => panic!("{sql}: {other:?}"),
            },
        };
        (error.sqlstate, error.message)
    }

    #[test]
    fn a_text_holds_any_number_of_statements() {
        assert_eq!(parse("select 1; select 2;").unwrap().len(), 2);
        assert_eq!(parse(" ; -- nothing\n").unwrap().len(), 0);
        let error = parse("select 1; frobnicate").unwrap_err();
        assert_eq!((error.message.as_str(), error.position), ("syntax error at or near \"frobnicate\"", Some(11)));
        assert_eq!(parse("select 1 from").unwrap_err().message, "syntax error at end of input");
        assert_eq!(parse("select 1 x y").unwrap_err().message, "syntax error at or near \"y\"");
    }

    #[test]
    fn is_distinct_from_binds_tighter_than_and_or() {
        let check = |text: &str, expected: &str| {
            let ast::Expr::BinaryOp { left, op, .. } = parse_expression(text).unwrap() else { panic!("{text}") };
            assert_eq!(format!("{left} | {op}"), expected);
        };
        check("a IS DISTINCT FROM b OR c", "a IS DISTINCT FROM b | OR");
        check("a IS NOT DISTINCT FROM true AND c", "a IS NOT DISTINCT FROM true | AND");
        check("a IS NOT DISTINCT FROM b + 1 AND c", "a IS NOT DISTINCT FROM b + 1 | AND");
    }

    #[test]
    fn nesting_is_read_in_little_time() {
        let nested = |open: &str, close: &str| format!("select {}1{}", open.repeat(40), close.repeat(40));
        assert!(parse(&nested("abs(", ")")).is_ok());
        assert!(parse(&nested("greatest(1, ", ", 2)")).is_ok());
        let deep = format!("select {}true", "not (".repeat(5000));
        assert_eq!(rejection(&deep).0, "54001");
    }

    #[test]
    fn copy_options_come_in_both_forms() {
        let options = |sql: &str| match one(sql) {
            Statement::CopyFrom(copy) => copy.options.clone(),
            Statement::CopyTo(copy) => copy.options.clone(),
            other => panic!("{other:?}"),
        };
        for sql in ["COPY t FROM STDIN WITH CSV HEADER", "copy t from stdin (format csv, header true)"] {
            let options = options(sql);
            assert_eq!(
                (options.format, options.header, options.delimiter),
                (CopyFormat::Csv, CopyHeader::Present, b',')
            );
        }
        assert_eq!(options("COPY t (a, b) FROM STDIN").delimiter, b'\t');
        assert_eq!(options("COPY (SELECT 1) TO STDOUT BINARY").format, CopyFormat::Binary);
        assert_eq!(options("COPY t TO STDOUT WITH DELIMITER ';' NULL ''").null, "");
        assert_eq!(rejection("COPY t FROM '/etc/passwd'").0, "0A000");
        assert_eq!(rejection("COPY t FROM STDIN (format xml)").0, "22023");
        assert_eq!(rejection("COPY t FROM STDIN (quote 'x')").0, "0A000");
    }

    #[test]
    fn parameters_are_set_in_every_form() {
        let set = |sql: &str| match one(sql) {
            Statement::Set { name, value: SetValue::Value(value), local } => (name, value, local),
            other => panic!("{other:?}"),
        };
        let expect = |sql: &str, name: &str, value: &str, local: bool| {
            assert_eq!(set(sql), (name.to_owned(), value.to_owned(), local));
        };
        expect("SET statement_timeout = '5s'", "statement_timeout", "5s", false);
        expect("SET LOCAL work_mem TO 64", "work_mem", "64", true);
        expect("SET SESSION search_path TO public, \"A\"", "search_path", "public, \"A\"", false);
        expect("SET TIME ZONE 'Europe/Berlin'", "timezone", "Europe/Berlin", false);
        expect("SET extra_float_digits = -3", "extra_float_digits", "-3", false);
        expect("SET my.name = on", "my.name", "on", false);
        assert_matches!(one("SHOW TIME ZONE"), Statement::Show { name } if name == "timezone");
        assert_matches!(one("RESET ALL"), Statement::Reset { name: None });
        let modes =
            TransactionModes { isolation: Some(SqlIsolation::Serializable), read_only: Some(true), as_of: None };
        assert!(
            matches!(one("BEGIN ISOLATION LEVEL SERIALIZABLE, READ ONLY"), Statement::Begin { modes: m, start: false } if m == modes)
        );
        assert_matches!(one("START TRANSACTION READ ONLY"), Statement::Begin { start: true, .. });
    }

    #[test]
    fn errors_name_the_unsupported_feature() {
        let check = |sql: &str, message: &str| assert_eq!(rejection(sql), ("0A000".to_owned(), message.to_owned()));
        check("ALTER TABLE t DISABLE RULE a", "ALTER TABLE ... DISABLE RULE a is not supported");
    }

    #[test]
    fn values_keep_their_defaults() {
        let Statement::Insert(insert) = one("INSERT INTO s.t (a, \"B\") VALUES (1, DEFAULT)") else { panic!() };
        assert!(insert.columns.listed.iter().map(|column| &column.name).eq(["a", "B"]));
        let InsertSource::Values(rows, _) = &insert.source else { panic!() };
        assert!(rows.expression(0, 0).unwrap().is_some() && rows.expression(0, 1).unwrap().is_none());
        assert!(matches!(one("INSERT INTO t DEFAULT VALUES"),
            Statement::Insert(insert) if matches!(&insert.source, InsertSource::Values(rows, _) if rows.width == 0)));
    }

    #[test]
    fn explain_takes_lists_of_options() {
        let Statement::Explain { options, .. } = one("EXPLAIN (ANALYZE, BUFFERS off, FORMAT JSON) SELECT 1") else {
            panic!()
        };
        assert!(options.analyze && options.summary && options.format == ExplainFormat::Json);
        assert_matches!(one("EXPLAIN (SELECT 1)"), Statement::Explain { .. });
    }
}
