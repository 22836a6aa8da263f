//! CREATE, ALTER and DROP ROLE, GRANT and REVOKE, owners and default privileges.

use meridian_planner_base::error::SqlError;
use meridian_proto::role::{ObjectClass, Privileges};
use meridian_proto::sqlstate::{INVALID_GRANT_OPERATION, SYNTAX_ERROR};
use sqlparser::tokenizer::Token;

use super::set::{parameter_name, set};
use crate::grammar::is_legacy;
use crate::ignored_clauses::{ignore, note_ignored};
use crate::leniency::SyntaxExtension;
use crate::name::QualifiedName;
use crate::parser::{Parser, read};
pub use crate::parts::roles::{
    GrantTarget, GrantTargets, MemberChange, PrivilegeChange, RoleOptions, RoleSpec, RoleStatement, SettingChange,
};
use crate::parts::routines::RoutineName;
use crate::parts::settings::SetValue;
use crate::routines::statement::ROUTINE_WORDS;
use crate::statement::Statement;
use crate::tokens::TokenCursor;

fn statement(role: RoleStatement) -> Statement {
    Statement::Role(role.into())
}

/// A comma-separated list.
pub(super) fn list<T>(
    cursor: &mut TokenCursor,
    mut one: impl FnMut(&mut TokenCursor) -> Result<T, SqlError>,
) -> Result<Vec<T>, SqlError> {
    let mut all = vec![one(cursor)?];
    while cursor.eat(&Token::Comma) {
        all.push(one(cursor)?);
    }
    Ok(all)
}

pub(crate) fn role(cursor: &mut TokenCursor) -> Result<RoleSpec, SqlError> {
    let _ = cursor.is_word("group") && cursor.eat_word("group");
    let is_quoted = matches!(cursor.peek(), Some(Token::Word(word)) if word.quote_style.is_some());
    let name = cursor.identifier()?;
    Ok(match name.as_str() {
        "current_user" | "current_role" if !is_quoted => RoleSpec::Current,
        "session_user" if !is_quoted => RoleSpec::Session,
        "public" if !is_quoted => RoleSpec::Everybody,
        _ => RoleSpec::Name(name),
    })
}

fn name(cursor: &mut TokenCursor) -> Result<QualifiedName, SqlError> {
    let (schema, name) = cursor.qualified()?;
    Ok(QualifiedName { schema, name })
}

fn integer(cursor: &mut TokenCursor) -> Result<i64, SqlError> {
    let is_negative = cursor.eat(&Token::Minus);
    let Some(Token::Number(number, _)) = cursor.peek() else { return Err(cursor.error()) };
    let number: i64 = number.parse().map_err(|_| cursor.error())?;
    cursor.skip(1);
    Ok(if is_negative { -number } else { number })
}

/// `CREATE ROLE`, `CREATE USER` and `CREATE GROUP`.
pub(crate) fn create(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    let can_login = cursor.is_word_at(1, "user");
    cursor.skip(2);
    let name = cursor.identifier()?;
    let mut options = options(cursor)?;
    options.can_login = options.can_login.or(Some(can_login));
    Ok(statement(RoleStatement::Create { name, options }))
}

fn options(cursor: &mut TokenCursor) -> Result<RoleOptions, SqlError> {
    let mut options = RoleOptions::default();
    let _ = cursor.eat_word("with");
    while !cursor.is_end() {
        let word = cursor.any_word()?;
        let (is_on, flag) = word.strip_prefix("no").map_or((true, word.as_str()), |flag| (false, flag));
        match flag {
            "superuser" => options.is_superuser = Some(is_on),
            "inherit" => options.inherits = Some(is_on),
            "createrole" | "createuser" => options.creates_roles = Some(is_on),
            "createdb" => options.creates_databases = Some(is_on),
            "login" => options.can_login = Some(is_on),
            "bypassrls" => options.bypasses_row_security = Some(is_on),
            // There is no streaming replication.
            "replication" => ignore(&[(is_on, "REPLICATION")]),
            _ => other_option(cursor, &word, &mut options)?,
        }
    }
    Ok(options)
}

fn other_option(cursor: &mut TokenCursor, word: &str, options: &mut RoleOptions) -> Result<(), SqlError> {
    match word {
        "connection" => {
            cursor.expect_word("limit")?;
            options.connections_max = Some(integer(cursor)?);
        }
        "encrypted" | "password" => {
            if word == "encrypted" {
                cursor.expect_word("password")?;
            }
            let is_null = cursor.eat_word("null");
            let password = if is_null { None } else { Some(cursor.string().ok_or_else(|| cursor.error())?) };
            options.password = Some(password);
        }
        "valid" => {
            cursor.expect_word("until")?;
            options.valid_until = Some(cursor.string().ok_or_else(|| cursor.error())?);
        }
        "in" => {
            if !cursor.eat_word("role") && !cursor.eat_word("group") {
                SyntaxExtension::MissingWord.note();
            }
            options.groups.extend(list(cursor, role)?);
        }
        "role" | "user" | "admin" => {
            let members = list(cursor, role)?;
            options.members.extend(members.into_iter().map(|member| (member, word == "admin")));
        }
        "sysid" => {
            note_ignored("SYSID");
            integer(cursor)?;
        }
        _ => return Err(SqlError::new(SYNTAX_ERROR, format!("unrecognized role option \"{word}\""))),
    }
    Ok(())
}

/// `ALTER` of a role, of default privileges, or of the owner of a view, sequence, schema or routine.
pub(crate) fn alter(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    let kind = cursor.any_word()?;
    match kind.as_str() {
        "default" => defaults(cursor),
        "role" | "user" | "group" => alter_role(cursor, kind == "group"),
        _ => {
            let object = match kind.as_str() {
                "view" => GrantTarget::Relation(ObjectClass::Relation, name(cursor)?),
                "sequence" => GrantTarget::Relation(ObjectClass::Sequence, name(cursor)?),
                "schema" => GrantTarget::Schema(cursor.identifier()?),
                word => GrantTarget::Routine(RoutineName::read(cursor, word)?),
            };
            if !cursor.eat_words(&["owner", "to"]) {
                let kind = kind.to_uppercase();
                return Err(SqlError::unsupported(format!("ALTER {kind} is supported with OWNER TO only")));
            }
            let owner = role(cursor)?;
            cursor.expect_end()?;
            Ok(statement(RoleStatement::Own { object, owner }))
        }
    }
}

fn alter_role(cursor: &mut TokenCursor, is_group: bool) -> Result<Statement, SqlError> {
    let is_all = cursor.is_word("all");
    let altered = role(cursor)?;
    if is_group && (cursor.is_word("add") || cursor.is_word("drop")) {
        let is_grant = cursor.eat_word("add");
        let _ = is_grant || cursor.eat_word("drop");
        cursor.expect_word("user")?;
        let members = list(cursor, role)?;
        cursor.expect_end()?;
        let change = MemberChange { groups: vec![altered], members, is_grant, admin: false };
        return Ok(statement(RoleStatement::Members(change)));
    }
    if cursor.eat_words(&["rename", "to"]) {
        let to = cursor.identifier()?;
        cursor.expect_end()?;
        let RoleSpec::Name(from) = altered else { return Err(cursor.error()) };
        return Ok(statement(RoleStatement::Rename { from, to }));
    }
    let database = cursor.eat_words(&["in", "database"]).then(|| cursor.identifier()).transpose()?;
    if database.is_some() || cursor.is_word("set") || cursor.is_word("reset") {
        return configure(cursor, if is_all { None } else { Some(altered) }, database, "ALTER ROLE");
    }
    Ok(statement(RoleStatement::Alter { role: altered, options: options(cursor)? }))
}

/// Reads from the word SET or RESET on.
pub(crate) fn configure(
    cursor: &mut TokenCursor,
    role: Option<RoleSpec>,
    database: Option<String>,
    tag: &'static str,
) -> Result<Statement, SqlError> {
    let resets = cursor.eat_word("reset");
    if !resets {
        cursor.expect_word("set")?;
    }
    let is_current = cursor.rest().len().checked_sub(2).is_some_and(|at| cursor.is_word_at(at, "from"));
    let (parameter, value) = if resets {
        ((!cursor.eat_word("all")).then(|| parameter_name(cursor)).transpose()?, Some(SetValue::Default))
    } else if is_current {
        let name = parameter_name(cursor)?;
        cursor.expect_word("from")?;
        cursor.expect_word("current").map(|()| (Some(name), None))?
    } else {
        let unusual = cursor.error();
        let Statement::Set { name, value, local: false } = set(cursor)? else { return Err(unusual) };
        (Some(name), Some(value))
    };
    cursor.expect_end()?;
    Ok(statement(RoleStatement::Configure(SettingChange { role, database, parameter, value, tag })))
}

/// `DROP ROLE`, `DROP USER`, `DROP GROUP`.
pub(crate) fn drop_roles(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(2);
    let if_exists = cursor.eat_words(&["if", "exists"]);
    let roles = list(cursor, role)?;
    cursor.expect_end()?;
    Ok(statement(RoleStatement::Drop { roles, if_exists }))
}

pub(crate) fn drop_owned(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(2);
    cursor.expect_word("by")?;
    let roles = list(cursor, role)?;
    let cascade = !cursor.eat_word("restrict") && cursor.eat_word("cascade");
    cursor.expect_end()?;
    Ok(statement(RoleStatement::DropOwned { roles, cascade }))
}

pub(crate) fn reassign_owned(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.skip(1);
    cursor.expect_word("owned")?;
    cursor.expect_word("by")?;
    let from = list(cursor, role)?;
    cursor.expect_word("to")?;
    let to = role(cursor)?;
    cursor.expect_end()?;
    Ok(statement(RoleStatement::ReassignOwned { from, to }))
}

/// `GRANT` and `REVOKE`, of privileges on objects as of memberships.
pub(crate) fn grant(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    let is_grant = cursor.is_word("grant");
    cursor.skip(1);
    let admin = !is_grant && cursor.eat_words(&["admin", "option", "for"]);
    let is_privilege = cursor.rest().iter().any(|token| {
        matches!(&token.token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("on"))
    });
    if is_privilege {
        let change = privileges(cursor, is_grant, false)?;
        return Ok(statement(RoleStatement::Privileges(change)));
    }
    let groups = list(cursor, role)?;
    cursor.expect_word(if is_grant { "to" } else { "from" })?;
    let members = list(cursor, role)?;
    let admin = admin || cursor.eat_words(&["with", "admin", "option"]);
    ignore(&[(end_of_grant(cursor)?, "CASCADE")]);
    Ok(statement(RoleStatement::Members(MemberChange { groups, members, is_grant, admin })))
}

/// Returns whether the statement ends with CASCADE.
fn end_of_grant(cursor: &mut TokenCursor) -> Result<bool, SqlError> {
    if cursor.eat_words(&["granted", "by"]) {
        note_ignored("GRANTED BY");
        role(cursor)?;
    }
    let cascade = !cursor.eat_word("restrict") && cursor.eat_word("cascade");
    cursor.expect_end().map(|()| cascade)
}

fn defaults(cursor: &mut TokenCursor) -> Result<Statement, SqlError> {
    cursor.expect_word("privileges")?;
    let mut creators = Vec::new();
    if cursor.eat_word("for") {
        if !cursor.eat_word("role") && !cursor.eat_word("user") {
            SyntaxExtension::MissingWord.note();
        }
        creators = list(cursor, role)?;
    }
    let schemas =
        if cursor.eat_words(&["in", "schema"]) { list(cursor, |cursor| cursor.identifier())? } else { vec![] };
    let is_grant = cursor.is_word("grant");
    if !is_grant && !cursor.is_word("revoke") {
        return Err(cursor.error());
    }
    cursor.skip(1);
    let change = privileges(cursor, is_grant, true)?;
    Ok(statement(RoleStatement::Defaults { creators, schemas, change }))
}

/// `SELECT, INSERT ON ... TO ...`
fn privileges(cursor: &mut TokenCursor, is_grant: bool, of_default: bool) -> Result<PrivilegeChange, SqlError> {
    let mut option = !is_grant && cursor.eat_words(&["grant", "option", "for"]);
    let mut columns = Vec::new();
    let privileges = if cursor.eat_word("all") {
        let _ = cursor.eat_word("privileges");
        read_columns(cursor, Privileges::OF_COLUMN, &mut columns)?.then_some(Privileges::NONE)
    } else {
        let mut named = vec![privilege(cursor, &mut columns)?];
        while cursor.eat(&Token::Comma) {
            named.push(privilege(cursor, &mut columns)?);
        }
        Some(named.into_iter().fold(Privileges::NONE, Privileges::with))
    };
    cursor.expect_word("on")?;
    let targets = if of_default { default_class(cursor)? } else { targets(cursor)? };
    cursor.expect_word(if is_grant { "to" } else { "from" })?;
    let roles = list(cursor, role)?;
    option |= is_grant && cursor.eat_words(&["with", "grant", "option"]);
    let has_cascade = end_of_grant(cursor)?;
    let cascade = has_cascade && !is_grant && !of_default && !is_legacy();
    ignore(&[(has_cascade && !cascade, "CASCADE")]);
    check_kind(privileges, &targets)?;
    if of_default && !columns.is_empty() {
        return Err(SqlError::new(INVALID_GRANT_OPERATION, "default privileges cannot be set for columns"));
    }
    Ok(PrivilegeChange { privileges, columns, targets, roles, is_grant, option, cascade })
}

/// Returns a privilege on whole objects. One with a list of columns is added to `columns` instead.
fn privilege(cursor: &mut TokenCursor, columns: &mut Vec<(String, Privileges)>) -> Result<Privileges, SqlError> {
    let word = cursor.any_word()?;
    let unknown = || SqlError::new(SYNTAX_ERROR, format!("unrecognized privilege type \"{word}\""));
    let named = Privileges::named(&word.to_uppercase()).ok_or_else(unknown)?;
    if !read_columns(cursor, named, columns)? {
        return Ok(named);
    }
    if !Privileges::OF_COLUMN.has(named) {
        let message = format!("invalid privilege type {} for column", word.to_uppercase());
        return Err(SqlError::new(INVALID_GRANT_OPERATION, message));
    }
    Ok(Privileges::NONE)
}

/// Returns whether a list of columns has followed.
fn read_columns(
    cursor: &mut TokenCursor,
    privileges: Privileges,
    columns: &mut Vec<(String, Privileges)>,
) -> Result<bool, SqlError> {
    if !cursor.eat(&Token::LParen) {
        return Ok(false);
    }
    columns.extend(list(cursor, |cursor| cursor.identifier())?.into_iter().map(|name| (name, privileges)));
    cursor.expect(&Token::RParen).map(|()| true)
}

fn targets(cursor: &mut TokenCursor) -> Result<GrantTargets, SqlError> {
    if cursor.eat_word("all") {
        let (of_functions, of_procedures) = (cursor.is_word("functions"), cursor.is_word("procedures"));
        let class = default_class(cursor)?;
        cursor.expect_word("in")?;
        cursor.expect_word("schema")?;
        let schemas = list(cursor, |cursor| cursor.identifier())?;
        return Ok(match class {
            _ if of_functions || of_procedures => GrantTargets::RoutinesIn(of_procedures, schemas),
            GrantTargets::AllIn(class, _) => GrantTargets::AllIn(class, schemas),
            other => other,
        });
    }
    // A kind of object is followed by a name. Otherwise the word is the name of a table.
    let has_kind = cursor.rest().get(1).is_some_and(|next| matches!(next.token, Token::Word(_)))
        && !cursor.is_word_at(1, "to")
        && !cursor.is_word_at(1, "from");
    if has_kind && let Some(word) = ROUTINE_WORDS.iter().find(|word| cursor.eat_word(word)) {
        return list(cursor, |cursor| RoutineName::read(cursor, word).map(GrantTarget::Routine))
            .map(GrantTargets::Objects);
    }
    for word in ["type", "domain", "language"] {
        if has_kind && cursor.eat_word(word) {
            read(cursor, |parser| parser.list(Parser::data_type))?;
            return Ok(GrantTargets::Open);
        }
    }
    if has_kind && cursor.eat_word("schema") {
        return Ok(GrantTargets::Objects(list(cursor, |cursor| cursor.identifier().map(GrantTarget::Schema))?));
    }
    if has_kind && cursor.eat_word("database") {
        return Ok(GrantTargets::Objects(list(cursor, |cursor| cursor.identifier().map(GrantTarget::Database))?));
    }
    let class = if has_kind && cursor.eat_word("sequence") { ObjectClass::Sequence } else { ObjectClass::Relation };
    let _ = class == ObjectClass::Relation && cursor.eat_word("table");
    Ok(GrantTargets::Objects(list(cursor, |cursor| Ok(GrantTarget::Relation(class, name(cursor)?)))?))
}

/// `TABLES`, `SEQUENCES` and so on.
fn default_class(cursor: &mut TokenCursor) -> Result<GrantTargets, SqlError> {
    let word = cursor.any_word()?;
    Ok(match word.as_str() {
        "tables" => GrantTargets::AllIn(ObjectClass::Relation, vec![]),
        "sequences" => GrantTargets::AllIn(ObjectClass::Sequence, vec![]),
        "schemas" => GrantTargets::AllIn(ObjectClass::Schema, vec![]),
        "functions" | "procedures" | "routines" => GrantTargets::AllIn(ObjectClass::Routine, vec![]),
        "types" => GrantTargets::Open,
        _ => return Err(cursor.error()),
    })
}

/// A privilege must exist for the kind of object.
fn check_kind(privileges: Option<Privileges>, targets: &GrantTargets) -> Result<(), SqlError> {
    let class = match targets {
        GrantTargets::AllIn(class, _) => *class,
        GrantTargets::Objects(objects) => match objects.first() {
            Some(GrantTarget::Relation(class, _)) => *class,
            Some(GrantTarget::Schema(_)) => ObjectClass::Schema,
            Some(GrantTarget::Routine(_)) => ObjectClass::Routine,
            _ => ObjectClass::Database,
        },
        GrantTargets::RoutinesIn(..) => ObjectClass::Routine,
        GrantTargets::Open => return Ok(()),
    };
    // GRANT USAGE ON t is right if t turns out to be a sequence.
    let known = if class == ObjectClass::Relation { class.all().with(Privileges::USAGE) } else { class.all() };
    let Some(wrong) = privileges.and_then(|wanted| wanted.without(known).names().next()) else { return Ok(()) };
    let kind = match class {
        ObjectClass::Relation => "relation",
        ObjectClass::Sequence => "sequence",
        ObjectClass::Schema => "schema",
        ObjectClass::Database => "database",
        ObjectClass::Routine => "function",
    };
    Err(SqlError::new(INVALID_GRANT_OPERATION, format!("invalid privilege type {wrong} for {kind}")))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::parse::parse;

    fn one(sql: &str) -> RoleStatement {
        match parse(sql).unwrap().remove(0) {
            Statement::Role(role) => RoleStatement::clone(&role),
            other => panic!("{sql}: {other:?}"),
        }
    }

    fn rejection_sqlstate(sql: &str) -> String {
        match parse(sql) {
            Err(error) => error.sqlstate,
            Ok(mut statements) => match statements.remove(0) {
                Statement::Rejected(error) => error.sqlstate,
                other => panic!("{sql}: {other:?}"),
            },
        }
    }

    #[test]
    fn roles_are_created_with_their_options() {
        let RoleStatement::Create { name, options } = one(
            "CREATE USER \"App\" WITH NOSUPERUSER CREATEDB ENCRYPTED PASSWORD 'x' CONNECTION LIMIT -1 IN ROLE a, b",
        ) else {
            panic!()
        };
        assert_eq!((name.as_str(), options.can_login, options.creates_databases), ("App", Some(true), Some(true)));
        assert_eq!((options.password, options.connections_max), (Some(Some("x".to_owned())), Some(-1)));
        assert_eq!((options.groups.len(), options.is_superuser), (2, Some(false)));
        assert!(
            matches!(one("CREATE ROLE a"), RoleStatement::Create { options, .. } if options.can_login == Some(false))
        );
        assert_eq!(rejection_sqlstate("CREATE ROLE a FLYING"), "42601");
    }

    #[test]
    fn grants_name_objects_of_every_kind() {
        let targets = |sql: &str| match one(sql) {
            RoleStatement::Privileges(change) => (change.privileges, change.targets, change.option),
            other => panic!("{other:?}"),
        };
        let table = GrantTarget::Relation(
            ObjectClass::Relation,
            QualifiedName { schema: Some("s".to_owned()), name: "t".to_owned() },
        );
        let both = Privileges::SELECT.with(Privileges::INSERT);
        assert_eq!(
            targets("GRANT SELECT, INSERT ON s.t TO a, PUBLIC WITH GRANT OPTION"),
            (Some(both), GrantTargets::Objects(vec![table]), true)
        );
        let all = GrantTargets::AllIn(ObjectClass::Relation, vec!["public".to_owned()]);
        assert_eq!(targets("REVOKE ALL PRIVILEGES ON ALL TABLES IN SCHEMA public FROM a"), (None, all, false));
        assert_eq!(targets("GRANT USAGE ON TYPE t TO a").1, GrantTargets::Open);
        let schema = GrantTargets::Objects(vec![GrantTarget::Schema("s".to_owned())]);
        assert_eq!(targets("GRANT USAGE ON SCHEMA s TO a").1, schema);
        assert_eq!(rejection_sqlstate("GRANT CONNECT ON t TO a"), "0LP01");
        assert_eq!(rejection_sqlstate("GRANT DELETE (a) ON t TO a"), "0LP01");
    }

    #[test]
    fn a_grant_without_on_makes_members() {
        let RoleStatement::Members(change) = one("GRANT a, b TO c WITH ADMIN OPTION") else { panic!() };
        assert_eq!((change.groups.len(), change.members.len(), change.admin), (2, 1, true));
        assert!(
            matches!(one("REVOKE a FROM CURRENT_USER"), RoleStatement::Members(change) if change.members == [RoleSpec::Current])
        );
    }

    #[test]
    fn roles_change_and_own() {
        assert!(matches!(one("ALTER ROLE a SET search_path TO x, y"),
            RoleStatement::Configure(SettingChange { parameter: Some(name), value: Some(SetValue::Value(value)), .. })
            if name == "search_path" && value == "x, y"));
        assert_matches!(one("ALTER USER a RENAME TO b"), RoleStatement::Rename { .. });
        assert_matches!(one("ALTER VIEW v OWNER TO a"), RoleStatement::Own { .. });
        assert!(matches!(
            one("ALTER DEFAULT PRIVILEGES FOR ROLE a IN SCHEMA s GRANT SELECT ON TABLES TO b"),
            RoleStatement::Defaults { creators, schemas, .. } if creators.len() == 1 && schemas == ["s"]
        ));
        assert_matches!(one("DROP OWNED BY a CASCADE"), RoleStatement::DropOwned { .. });
        assert_matches!(one("REASSIGN OWNED BY a TO b"), RoleStatement::ReassignOwned { .. });
    }
}
