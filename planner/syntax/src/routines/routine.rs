//! The definition of a function, a procedure or an aggregate. The catalog stores it as the text that
//! `pg_get_functiondef` shows.

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{INVALID_FUNCTION_DEFINITION, INVALID_NAME};
use sqlparser::tokenizer::Token;

use super::aggregate::no_ordered_sets;
use super::atomic_body::read_atomic_body;
use super::reading::{ahead, enclosed, list, literal, name, qualified, string, text_until, until};
use super::written_parts::{check_expression, check_type};
use crate::grammar::SqlGrammar;
use crate::ignored_clauses::{ignore, note_ignored};
use crate::keywords::WordClass;
use crate::leniency::SyntaxExtension;
use crate::parts::routines::AggregateOptions;
pub use crate::parts::routines::{ParameterMode, RoutineDefinition, RoutineName, RoutineParameter};
use crate::tokens::{TokenCursor, tokenize};

/// The last lines of a stored definition name its grammar, in comments. Each marker ends with that of the grammar
/// before it, so that an earlier release reads a new definition by the latest grammar that it knows.
const GRAMMAR_MARKERS: [(SqlGrammar, &str); 2] =
    [(SqlGrammar::Current, "-- grammar 3\n-- grammar 2"), (SqlGrammar::Second, "-- grammar 2")];
const AGGREGATE_START: &str = "CREATE OR REPLACE AGGREGATE";

/// Words that begin an option, and so end the type of the result.
const OPTIONS: [&str; 22] = [
    "as",
    "begin",
    "called",
    "cost",
    "external",
    "immutable",
    "language",
    "leakproof",
    "not",
    "parallel",
    "reset",
    "return",
    "returns",
    "rows",
    "security",
    "set",
    "stable",
    "strict",
    "support",
    "transform",
    "volatile",
    "window",
];

impl RoutineParameter {
    pub fn is_input(&self) -> bool {
        matches!(self.mode, ParameterMode::In | ParameterMode::InOut | ParameterMode::Variadic)
    }

    pub fn is_output(&self) -> bool {
        !matches!(self.mode, ParameterMode::In | ParameterMode::Variadic)
    }

    fn read(cursor: &mut TokenCursor) -> Result<Self, SqlError> {
        let before = mode(cursor);
        let name = parameter_name(cursor)?;
        let mode = before.or(mode(cursor)).unwrap_or(ParameterMode::In);
        let type_name = text_until(cursor, &[",", ")", "default", "="])?.to_owned();
        let has_default = cursor.eat_word("default") || cursor.eat(&Token::Eq);
        let default = has_default.then(|| text_until(cursor, &[",", ")"]).map(str::to_owned)).transpose()?;
        ignore(&[(has_default && mode == ParameterMode::Out, "the default of an OUT parameter")]);
        Ok(Self { mode, name, type_name, default })
    }

    fn shown(&self, of_procedure: bool, with_default: bool) -> String {
        let mode = match self.mode {
            ParameterMode::In if of_procedure => "IN ",
            ParameterMode::In | ParameterMode::Table => "",
            ParameterMode::Out => "OUT ",
            ParameterMode::InOut => "INOUT ",
            ParameterMode::Variadic => "VARIADIC ",
        };
        let name = self.name.as_ref().map_or_default(|name| quote_identifier(name) + " ");
        let default = self.default.as_ref().filter(|_| with_default).map(|text| format!(" DEFAULT {text}"));
        format!("{mode}{name}{}{}", self.type_name, default.unwrap_or_default())
    }
}

/// A second word is the type, unless it continues a type's name or ends the parameter.
fn parameter_name(cursor: &mut TokenCursor) -> Result<Option<String>, SqlError> {
    let [first, second, ..] = cursor.rest() else { return Ok(None) };
    if !matches!(second.token, Token::Word(_)) {
        return Ok(None);
    }

    let continues_type = match ahead(cursor, 1).as_str() {
        "precision" | "varying" | "with" | "without" | "default" | "array" => true,
        "year" | "month" | "day" | "hour" | "minute" | "second" => cursor.is_word("interval"),
        "char" | "character" => cursor.is_word("national"),
        _ => false,
    };
    if continues_type {
        return Ok(None);
    }

    if matches!(&first.token, Token::Word(word) if !WordClass::of(word).names_function()) {
        SyntaxExtension::ReservedName.note();
    }
    cursor.any_word().map(Some)
}

fn mode(cursor: &mut TokenCursor) -> Option<ParameterMode> {
    let modes: [(&[&str], ParameterMode); 5] = [
        (&["in", "out"], ParameterMode::InOut),
        (&["inout"], ParameterMode::InOut),
        (&["in"], ParameterMode::In),
        (&["out"], ParameterMode::Out),
        (&["variadic"], ParameterMode::Variadic),
    ];
    modes.into_iter().find(|(words, _)| cursor.eat_words(words)).map(|(_, mode)| mode)
}

impl RoutineDefinition {
    /// Parses a text of [`Self::stored`].
    pub fn parse(definition: &str) -> Result<Self, SqlError> {
        let tokens = tokenize(definition)?;
        let mut cursor = TokenCursor::new(definition, &tokens);
        let _ = cursor.eat_words(&["create", "or", "replace"]);
        let marked = GRAMMAR_MARKERS.iter().find(|(_, marker)| definition.ends_with(marker));
        let grammar = marked.map_or(SqlGrammar::Legacy, |(grammar, _)| *grammar);
        let mut routine = Self::read(&mut cursor)?;
        if routine.aggregate.is_some() && cursor.eat_word("returns") {
            routine.returns = Some(text_until(&mut cursor, &[])?.to_owned());
        }
        Ok(Self { grammar, ..routine })
    }

    /// Whether a text of [`Self::stored`] is that of an aggregate. This spares most routines their parsing.
    pub fn is_aggregate(definition: &str) -> bool {
        definition.starts_with(AGGREGATE_START)
    }

    /// The text for the catalog.
    pub fn stored(&self) -> String {
        let result = self.aggregate.as_ref().and(self.returns.as_ref()).map(|result| format!(" RETURNS {result}\n"));
        let marked = GRAMMAR_MARKERS.iter().find(|(grammar, _)| *grammar == self.grammar);
        self.definition() + &result.unwrap_or_default() + marked.map_or("", |(_, marker)| marker)
    }

    /// Reads a definition from the word FUNCTION, PROCEDURE or AGGREGATE on.
    pub(crate) fn read(cursor: &mut TokenCursor) -> Result<Self, SqlError> {
        if cursor.eat_word("aggregate") {
            return Self::read_aggregate(cursor);
        }
        let is_procedure = cursor.identifier()? == "procedure";
        let (name, parameters) = (name(cursor)?, enclosed(cursor, RoutineParameter::read)?);
        let mut routine = Self { name, is_procedure, parameters, ..Self::default() };
        if !is_procedure && cursor.eat_words(&["returns", "table"]) {
            let columns = enclosed(cursor, RoutineParameter::read)?;
            if columns.is_empty() || columns.iter().any(|column| column.name.is_none()) {
                SyntaxExtension::MissingWord.note();
            }
            ignore(&[(
                columns.iter().any(|column| column.mode != ParameterMode::In),
                "the mode of a column of RETURNS TABLE",
            )]);
            routine
                .parameters
                .extend(columns.into_iter().map(|column| RoutineParameter { mode: ParameterMode::Table, ..column }));
            routine.returns_set = true;
        } else if !is_procedure && !cursor.is_word_at(1, "null") && cursor.eat_word("returns") {
            routine.returns_set = cursor.eat_word("setof");
            if cursor.is_word("setof") {
                return Err(cursor.error());
            }
            routine.returns = Some(text_until(cursor, &OPTIONS)?.to_owned());
        }
        let mut body = None;
        while !cursor.is_end() {
            if cursor.eat_word("as") {
                let mut bodies = list(cursor, string)?;
                ignore(&[(body.is_some() || bodies.len() > 1, "a body before the last one")]);
                body = bodies.pop();
            } else if cursor.eat_word("language") {
                routine.language = language(cursor)?;
            } else if cursor.eat_word("return") {
                let value = text_until(cursor, &[])?;
                check_expression(value)?;
                routine.language = "sql".to_owned();
                body = Some(format!("SELECT {value}"));
            } else if cursor.eat_word("begin") {
                let statements = read_atomic_body(cursor)?;
                routine.mark_atomic(body.is_some())?;
                body = Some(statements);
            } else {
                routine.read_option(cursor)?;
            }
        }
        routine.body = body.ok_or_else(|| SqlError::new(INVALID_FUNCTION_DEFINITION, "no function body specified"))?;
        Ok(routine)
    }

    /// Fails unless the definition may have a body of BEGIN ATOMIC.
    fn mark_atomic(&mut self, has_other_body: bool) -> Result<(), SqlError> {
        if has_other_body {
            return Err(SqlError::new(INVALID_FUNCTION_DEFINITION, "duplicate function body specified"));
        }
        if !self.language.is_empty() && !self.language.eq_ignore_ascii_case("sql") {
            let message = "inline SQL function body only valid for language SQL";
            return Err(SqlError::new(INVALID_FUNCTION_DEFINITION, message));
        }

        self.language = "sql".to_owned();
        self.has_atomic_body = true;
        Ok(())
    }

    fn read_aggregate(cursor: &mut TokenCursor) -> Result<Self, SqlError> {
        let name = name(cursor)?;
        // The old syntax has only the options, with the argument's type among them.
        let listed = (ahead(cursor, 2) != "=").then(|| aggregate_parameters(cursor)).transpose()?;
        let (options, base) = AggregateOptions::read(cursor)?;
        let parameters = match (listed, base) {
            (Some(parameters), None) => parameters,
            (None, Some(any)) if any.trim_matches('"').eq_ignore_ascii_case("any") => Vec::new(),
            (None, Some(type_name)) => {
                vec![RoutineParameter { mode: ParameterMode::In, name: None, type_name, default: None }]
            }
            _ => return Err(SqlError::new(INVALID_FUNCTION_DEFINITION, "aggregate input type must be specified once")),
        };
        if parameters.iter().any(|parameter| parameter.is_output() || parameter.default.is_some()) {
            return Err(SqlError::unsupported("aggregates cannot have output arguments or defaults"));
        }
        let (aggregate, language) = (Some(Box::new(options)), "internal".to_owned());
        Ok(Self { name, aggregate, parameters, language, stability: Some("IMMUTABLE"), ..Self::default() })
    }

    /// Applies the options of an ALTER.
    pub fn alter(&mut self, options: &str) -> Result<(), SqlError> {
        let tokens = tokenize(options)?;
        let mut cursor = TokenCursor::new(options, &tokens);
        while !cursor.is_end() && !cursor.eat_word("restrict") {
            self.read_option(&mut cursor)?;
        }
        cursor.expect_end()
    }

    fn read_option(&mut self, cursor: &mut TokenCursor) -> Result<(), SqlError> {
        let unknown = cursor.error();
        match cursor.any_word()?.as_str() {
            "volatile" => self.stability = None,
            "stable" => self.stability = Some("STABLE"),
            "immutable" => self.stability = Some("IMMUTABLE"),
            "strict" => self.is_strict = true,
            "returns" if cursor.eat_words(&["null", "on", "null", "input"]) => self.is_strict = true,
            "called" if cursor.eat_words(&["on", "null", "input"]) => self.is_strict = false,
            "security" if cursor.eat_word("definer") => self.is_definer = true,
            "security" if cursor.eat_word("invoker") => self.is_definer = false,
            "reset" if cursor.eat_word("all") => self.settings.clear(),
            word @ ("set" | "reset") => {
                let (prefix, name) = cursor.qualified()?;
                let name = prefix.map_or_default(|prefix| prefix + ".") + &name;
                self.settings.retain(|(other, _)| !other.eq_ignore_ascii_case(&name));
                self.settings_from_current.retain(|other| !other.eq_ignore_ascii_case(&name));
                if word == "set" && cursor.eat_words(&["from", "current"]) {
                    self.settings_from_current.push(name.clone());
                    self.settings.push((name, String::new()));
                } else if word == "set" {
                    self.settings.push((name, setting(cursor)?));
                }
            }
            // Hints for PostgreSQL's planner.
            "cost" | "rows" if constant(cursor)?.parse::<f64>().is_ok() => note_ignored("COST or ROWS of a routine"),
            "parallel" if ["safe", "restricted", "unsafe"].iter().any(|word| cursor.eat_word(word)) => {
                note_ignored("PARALLEL")
            }
            "leakproof" => note_ignored("LEAKPROOF"),
            "not" if cursor.eat_word("leakproof") => {}
            "not" if cursor.identifier().is_ok() => note_ignored("NOT before an option of a routine"),
            "external" => {}
            word @ ("window" | "transform" | "support" | "depends") => {
                return Err(SqlError::unsupported(format!("{} is not supported for functions", word.to_uppercase())));
            }
            _ => return Err(unknown),
        }
        Ok(())
    }

    pub fn word(&self) -> &'static str {
        match (self.is_procedure, &self.aggregate) {
            (true, _) => "procedure",
            (_, Some(_)) => "aggregate",
            _ => "function",
        }
    }

    /// The name with the types of the inputs, which is unique in a schema.
    pub fn signature(&self) -> String {
        let inputs = self
            .parameters
            .iter()
            .filter(|parameter| parameter.is_input())
            .map(|parameter| parameter.type_name.as_str());
        format!("{}({})", quote_identifier(&self.name.name), inputs.collect::<Vec<_>>().join(","))
    }

    pub fn type_names(&self) -> impl Iterator<Item = &String> {
        let state = self.aggregate.iter().map(|options| &options.state_type);
        self.parameters.iter().map(|parameter| &parameter.type_name).chain(&self.returns).chain(state)
    }

    pub fn type_names_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let state = self.aggregate.iter_mut().map(|options| &mut options.state_type);
        self.parameters.iter_mut().map(|parameter| &mut parameter.type_name).chain(&mut self.returns).chain(state)
    }

    pub fn path(&self) -> String {
        qualified(self.name.schema.as_deref().unwrap_or("public"), &self.name.name)
    }

    pub fn arguments(&self, with_defaults: bool) -> String {
        let listed = self.parameters.iter().filter(|parameter| parameter.mode != ParameterMode::Table);
        listed.map(|parameter| parameter.shown(self.is_procedure, with_defaults)).collect::<Vec<_>>().join(", ")
    }

    /// The text after RETURNS; `None` for a procedure.
    pub fn result(&self) -> Option<String> {
        let columns = self
            .parameters
            .iter()
            .filter(|parameter| parameter.mode == ParameterMode::Table)
            .map(|parameter| parameter.shown(false, false));
        match columns.collect::<Vec<_>>().join(", ") {
            _ if self.is_procedure => None,
            columns if !columns.is_empty() => Some(format!("TABLE({columns})")),
            _ => Some(format!("{}{}", if self.returns_set { "SETOF " } else { "" }, self.returns.as_ref()?)),
        }
    }

    pub fn definition(&self) -> String {
        if let Some(options) = &self.aggregate {
            let arguments = if self.parameters.is_empty() { "*".to_owned() } else { self.arguments(false) };
            return format!("{AGGREGATE_START} {}({arguments}) {}\n", self.path(), options.shown());
        }
        let mut lines =
            vec![format!("CREATE OR REPLACE {} {}({})", self.word().to_uppercase(), self.path(), self.arguments(true))];
        lines.extend(self.result().map(|result| format!(" RETURNS {result}")));
        lines.push(format!(" LANGUAGE {}", self.language));
        let flags = [self.stability, self.is_strict.then_some("STRICT"), self.is_definer.then_some("SECURITY DEFINER")];
        lines.push(flags.into_iter().flatten().flat_map(|flag| [" ", flag]).collect());
        lines.retain(|line| !line.is_empty());
        for (name, value) in &self.settings {
            let values: Vec<String> = value.split(", ").map(literal).collect();
            lines.push(format!(" SET {} TO {}", quote_identifier(name), values.join(", ")));
        }
        let mut quote = format!("${}", self.word());
        while self.body.contains(&quote) {
            quote.push('x');
        }
        format!("{}\nAS {quote}${}{quote}$\n", lines.join("\n"), self.body)
    }
}

/// `(*)` stands for no parameters.
fn aggregate_parameters(cursor: &mut TokenCursor) -> Result<Vec<RoutineParameter>, SqlError> {
    if ahead(cursor, 1) == "*" {
        return enclosed(cursor, |cursor| cursor.expect(&Token::Mul)).map(|_| Vec::new());
    }
    if ahead(cursor, 1) == ")" {
        SyntaxExtension::EmptyList.note();
    }
    let inside = &mut TokenCursor::new(cursor.text, cursor.rest().get(1..).unwrap_or_default());
    until(inside, &[")", "order"]);
    if inside.is_word("order") { Err(no_ordered_sets()) } else { enclosed(cursor, RoutineParameter::read) }
}

pub(crate) fn language(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    cursor.string().map_or_else(|| cursor.identifier(), Ok)
}

fn setting(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    if !cursor.eat(&Token::Eq) {
        cursor.expect_word("to")?;
    }
    Ok(list(cursor, constant)?.join(", "))
}

/// A string, a name or a number, as text.
pub(crate) fn constant(cursor: &mut TokenCursor) -> Result<String, SqlError> {
    let sign = if cursor.eat(&Token::Minus) { "-" } else { "" };
    if let Some(Token::Number(number, _)) = cursor.peek() {
        cursor.skip(1);
        return Ok(format!("{sign}{number}"));
    }
    cursor.string().map_or_else(|| cursor.identifier(), Ok)
}

impl RoutineName {
    /// `word` is `function`, `procedure`, `aggregate` or `routine`.
    pub(crate) fn read(cursor: &mut TokenCursor, word: &str) -> Result<Self, SqlError> {
        let name = name(cursor)?;
        let is_aggregate = word == "aggregate";
        let read = |cursor: &mut TokenCursor| {
            if is_aggregate { aggregate_parameters(cursor) } else { enclosed(cursor, RoutineParameter::read) }
        };
        let parameters = (cursor.peek() == Some(&Token::LParen)).then(|| read(cursor)).transpose()?;
        parameters.iter().flatten().try_for_each(|parameter| check_type(&parameter.type_name))?;
        let types = parameters.map(|all| {
            all.into_iter().filter(RoutineParameter::is_input).map(|parameter| parameter.type_name).collect()
        });
        Ok(Self { is_procedure: (word != "routine").then_some(word == "procedure"), is_aggregate, name, types })
    }

    /// Reads a `regproc` or a `regprocedure`.
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let tokens = tokenize(text)?;
        let mut cursor = TokenCursor::new(text, &tokens);
        let name = Self::read(&mut cursor, "routine").ok().filter(|_| cursor.is_end());
        name.ok_or_else(|| SqlError::new(INVALID_NAME, format!("invalid name syntax: \"{text}\"")))
    }

    pub fn word(&self) -> &'static str {
        match (self.is_procedure, self.is_aggregate) {
            (Some(true), _) => "procedure",
            (_, true) => "aggregate",
            _ => "function",
        }
    }
}
