//! Tokens of a statement's text. They are split into statements, which a cursor reads. Errors name a token's position
//! in the text.

mod escapes;
mod operators;
mod builder;

use std::sync::OnceLock;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::checkpoint_before;
use meridian_proto::sqlstate::{STATEMENT_TOO_COMPLEX, SYNTAX_ERROR};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Word};

use self::builder::build_tokens;
pub(crate) use self::operators::DOT_DOT;
use crate::current_database::check_database;
use crate::keywords::WordClass;
use crate::leniency::SyntaxExtension;

/// Maximum number of operators and brackets on one path into an expression. Each of them may add a level to the tree,
/// which later passes traverse recursively.
const DEPTH_MAX: usize = 4096;
/// Levels that a join or a set operation in parentheses counts as. Its operators take far more stack than a value's.
const JOIN_DEPTH: usize = 32;
/// Levels that a SELECT in parentheses counts as. A deep nest of them is planned in pieces.
const SELECT_DEPTH: usize = 2;
/// Most queries within one another.
const QUERIES_MAX: usize = 1024;

const NAME_BYTES_MAX: usize = 63;

/// Tells whether the catalog has a longer name. Release 0.1.0 did not cut names, and its names stay whole.
pub type IsStoredName = Box<dyn Fn(&str) -> bool + Send + Sync>;
pub static IS_STORED_NAME: OnceLock<IsStoredName> = OnceLock::new();

/// The tokens of a text, without white space and comments.
pub fn tokenize(text: &str) -> Result<Vec<TokenWithSpan>, SqlError> {
    let mut tokens = build_tokens(text)?;
    tokens.shrink_to_fit();
    for token in &mut tokens {
        if let Token::Word(word) = &mut token.token {
            cut_name(word);
        }
    }

    check_depth(&tokens)?;

    // The parser copies the words and the constants into its tree.
    checkpoint_before(3 * size_of_val(tokens.as_slice()));
    Ok(tokens)
}

fn cut_name(word: &mut Word) {
    if word.value.len() <= NAME_BYTES_MAX {
        return;
    }
    let name = if word.quote_style.is_some() { word.value.clone() } else { word.value.to_lowercase() };
    if !IS_STORED_NAME.get().is_some_and(|is_stored| is_stored(&name)) {
        word.value = name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
    }
}

/// Splits tokens at semicolons, except within BEGIN ATOMIC. Empty statements are dropped.
pub(crate) fn split(mut tokens: &[TokenWithSpan]) -> Vec<&[TokenWithSpan]> {
    let mut statements = Vec::new();
    while !tokens.is_empty() {
        let (statement, rest) = tokens.split_at(statement_length(tokens));
        if !statement.is_empty() {
            statements.push(statement);
        }
        tokens = rest.get(1..).unwrap_or_default();
    }
    statements
}

/// The number of tokens of the first statement, without its semicolon.
fn statement_length(tokens: &[TokenWithSpan]) -> usize {
    let semicolon_from =
        |start: usize| start + tokens[start..].iter().take_while(|token| token.token != Token::SemiColon).count();
    let first = semicolon_from(0);
    end_of_atomic_body(tokens, first).map_or(first, semicolon_from)
}

/// The position of the END of a routine whose BEGIN ATOMIC stands before `semicolon`.
fn end_of_atomic_body(tokens: &[TokenWithSpan], semicolon: usize) -> Option<usize> {
    let words = TokenCursor::new("", tokens);
    let noun = if words.is_word_at(1, "or") { 3 } else { 1 };
    if !words.is_word("create") || !(words.is_word_at(noun, "function") || words.is_word_at(noun, "procedure")) {
        return None;
    }

    let begin = (noun..semicolon).find(|at| words.is_word_at(*at, "begin") && words.is_word_at(*at + 1, "atomic"))?;
    let start = begin + 2;
    // The END of a CASE never stands where a statement would begin.
    let begins_statement = |at: usize| at == start || tokens[at - 1].token == Token::SemiColon;
    (start..tokens.len()).find(|at| begins_statement(*at) && words.is_word_at(*at, "end"))
}

fn check_depth(tokens: &[TokenWithSpan]) -> Result<(), SqlError> {
    let (mut level, mut outer) = (DepthBound::default(), Vec::new());
    for token in tokens {
        match &token.token {
            Token::LParen | Token::LBracket => outer.push(std::mem::take(&mut level)),
            Token::RParen | Token::RBracket if let Some(around) = outer.pop() => {
                level = DepthBound {
                    bracket: around.bracket.max(level.deepest + level.weight()),
                    queries: around.queries.max(level.queries + usize::from(level.has_select)),
                    ..around
                };
                level.operators += usize::from(token.token == Token::RBracket);
            }
            token => level.count(token),
        }
        level.term = level.term.max(level.operators + level.bracket);
        level.deepest = level.deepest.max(level.junctions + level.term);
        if level.queries > QUERIES_MAX {
            return Err(SqlError::new(STATEMENT_TOO_COMPLEX, "statement is too complex")
                .with_detail(format!("Queries nest at most {QUERIES_MAX} levels deep.")));
        }
        if level.deepest + outer.len() > DEPTH_MAX {
            return Err(SqlError::new(STATEMENT_TOO_COMPLEX, "statement is too complex")
                .with_detail(format!("An expression chains or nests more than {DEPTH_MAX} operators.")));
        }
    }
    Ok(())
}

/// Bounds the depth of the trees within one pair of brackets. A term lies between ANDs, ORs or the like.
#[derive(Clone, Copy, Default)]
struct DepthBound {
    deepest: usize,
    has_query: bool,
    has_select: bool,
    /// Levels of the queries within the brackets.
    queries: usize,
    /// Number of ANDs, ORs and the like since the last comma.
    junctions: usize,
    /// Depth of the deepest term since the last comma.
    term: usize,
    /// Number of operators in the current term.
    operators: usize,
    /// Depth of the deepest brackets in the current term.
    bracket: usize,
}

impl DepthBound {
    fn weight(&self) -> usize {
        match (self.has_select, self.has_query) {
            (true, _) => SELECT_DEPTH,
            (false, true) => JOIN_DEPTH,
            (false, false) => 1,
        }
    }

    fn count(&mut self, token: &Token) {
        use sqlparser::keywords::Keyword::{
            AND, AT, COLLATE, EXCEPT, FETCH, INTERSECT, IS, JOIN, LIMIT, NOT, OFFSET, OR, SELECT, UNION, VALUES,
        };
        match token {
            Token::Comma | Token::SemiColon => {
                *self = Self { junctions: 0, term: 0, operators: 0, bracket: 0, ..*self }
            }
            Token::Word(word) => match word.keyword {
                SELECT => self.has_select = true,
                VALUES | LIMIT | OFFSET | FETCH => self.has_query = true,
                UNION | EXCEPT | INTERSECT | JOIN => {
                    *self = Self { junctions: self.junctions + 2, operators: 0, bracket: 0, has_query: true, ..*self };
                }
                AND | OR => {
                    *self = Self { junctions: self.junctions + 1, operators: 0, bracket: 0, ..*self };
                }
                NOT | IS | AT | COLLATE => self.operators += 1,
                _ => {}
            },
            token => self.operators += usize::from(is_operator(token)),
        }
    }
}

fn is_operator(token: &Token) -> bool {
    use Token::{Arrow, Caret, CustomBinaryOperator, Div, DoubleColon, LongArrow, Minus, Mod, Mul, Plus, StringConcat};
    matches!(token, Plus | Minus | Mul | Div | Mod | Caret | StringConcat | DoubleColon)
        || matches!(token, Arrow | LongArrow | CustomBinaryOperator(_))
        || matches!(token, Token::Eq | Token::Neq | Token::Lt | Token::Gt | Token::LtEq | Token::GtEq)
        || matches!(token, Token::Pipe | Token::Ampersand | Token::Sharp | Token::ShiftLeft | Token::ShiftRight)
}

/// The byte offset of a location; the length of the text if the location is unknown or after the end.
pub fn offset_of(text: &str, location: Location) -> usize {
    if location.line == 0 {
        return text.len();
    }
    let mut line_start = 0;
    for _ in 1..location.line {
        match text[line_start..].find('\n') {
            Some(end) => line_start += end + 1,
            None => return text.len(),
        }
    }
    let column = usize::try_from(location.column.saturating_sub(1)).unwrap_or(usize::MAX);
    let line = &text[line_start..];
    line_start + line.char_indices().nth(column).map_or(line.len(), |(offset, _)| offset)
}

/// The position in PostgreSQL's errors, in characters from 1.
pub(crate) fn position_of(text: &str, location: Location) -> usize {
    text[..offset_of(text, location)].chars().count() + 1
}

/// The text from the first token to the last, both included.
pub(crate) fn slice<'a>(text: &'a str, first: &TokenWithSpan, last: &TokenWithSpan) -> &'a str {
    let (start, end) = (offset_of(text, first.span.start), offset_of(text, last.span.end));
    text.get(start..end).unwrap_or("").trim()
}

/// A syntax error with PostgreSQL's message: `syntax error at or near "x"`, or `at end of input`.
pub(crate) fn syntax_error(text: &str, token: Option<&TokenWithSpan>) -> SqlError {
    match token.filter(|token| token.token != Token::EOF) {
        Some(token) => {
            let near = slice(text, token, token);
            SqlError::new(SYNTAX_ERROR, format!("syntax error at or near \"{near}\""))
                .with_position(position_of(text, token.span.start))
        }
        None => SqlError::new(SYNTAX_ERROR, "syntax error at end of input")
            .with_position(text.trim_end().chars().count() + 1),
    }
}

/// A location with its byte offset. Searching on from the last one keeps a text of many statements linear.
#[derive(Clone, Copy)]
pub(crate) struct TextPosition {
    location: Location,
    offset: usize,
}

impl TextPosition {
    pub(crate) const START: Self = Self { location: Location { line: 1, column: 1 }, offset: 0 };

    pub(crate) fn advanced(self, text: &str, location: Location) -> Self {
        if location < self.location || self.location.line == 0 {
            return Self { location, offset: offset_of(text, location) };
        }
        let line = location.line - self.location.line + 1;
        let column = if line == 1 { location.column - self.location.column + 1 } else { location.column };
        Self { location, offset: self.offset + offset_of(&text[self.offset..], Location { line, column }) }
    }
}

/// Reads the tokens of one statement in order.
#[derive(Clone)]
pub struct TokenCursor<'a> {
    pub text: &'a str,
    tokens: &'a [TokenWithSpan],
    next: usize,
    start: TextPosition,
}

impl<'a> TokenCursor<'a> {
    pub fn new(text: &'a str, tokens: &'a [TokenWithSpan]) -> Self {
        Self { text, tokens, next: 0, start: TextPosition::START }
    }

    pub(crate) fn starting_at(self, start: TextPosition) -> Self {
        Self { start, ..self }
    }

    /// The text of the remaining tokens, if there are several.
    pub(crate) fn rest_text(&self) -> &'a str {
        self.text_of(self.rest())
    }

    pub(crate) fn text_of(&self, tokens: &[TokenWithSpan]) -> &'a str {
        let [first, .., last] = tokens else { return "" };
        let start = self.start.advanced(self.text, first.span.start);
        self.text.get(start.offset..start.advanced(self.text, last.span.end).offset).unwrap_or("").trim()
    }

    pub(crate) fn peek(&self) -> Option<&'a Token> {
        self.tokens.get(self.next).map(|token| &token.token)
    }

    pub(crate) fn rest(&self) -> &'a [TokenWithSpan] {
        &self.tokens[self.next.min(self.tokens.len())..]
    }

    pub(crate) fn advance(&mut self) -> Option<&'a Token> {
        let token = self.tokens.get(self.next).map(|token| &token.token);
        self.next += 1;
        token
    }

    pub(crate) fn skip(&mut self, count: usize) {
        self.next += count;
    }

    /// The number of tokens that have been read.
    pub(crate) fn position(&self) -> usize {
        self.next
    }

    pub(crate) fn move_to(&mut self, position: usize) {
        self.next = position;
    }

    pub(crate) fn all_tokens(&self) -> &'a [TokenWithSpan] {
        self.tokens
    }

    pub(crate) fn is_end(&self) -> bool {
        self.next >= self.tokens.len()
    }

    /// A syntax error at the next token.
    pub(crate) fn error(&self) -> SqlError {
        syntax_error(self.text, self.tokens.get(self.next))
    }

    pub(crate) fn is_word(&self, word: &str) -> bool {
        self.is_word_at(0, word)
    }

    pub(crate) fn is_word_at(&self, ahead: usize, word: &str) -> bool {
        matches!(self.tokens.get(self.next + ahead).map(|token| &token.token),
            Some(Token::Word(w)) if w.quote_style.is_none() && w.value.eq_ignore_ascii_case(word))
    }

    pub(crate) fn eat_word(&mut self, word: &str) -> bool {
        let found = self.is_word(word);
        self.next += usize::from(found);
        found
    }

    /// Skips the words if all of them follow in this order; else skips none.
    pub(crate) fn eat_words(&mut self, words: &[&str]) -> bool {
        let found = words.iter().enumerate().all(|(ahead, word)| self.is_word_at(ahead, word));
        self.next += if found { words.len() } else { 0 };
        found
    }

    pub(crate) fn expect_word(&mut self, word: &str) -> Result<(), SqlError> {
        if self.eat_word(word) { Ok(()) } else { Err(self.error()) }
    }

    pub fn eat(&mut self, token: &Token) -> bool {
        let found = self.peek() == Some(token);
        self.next += usize::from(found);
        found
    }

    pub(crate) fn expect(&mut self, token: &Token) -> Result<(), SqlError> {
        if self.eat(token) { Ok(()) } else { Err(self.error()) }
    }

    pub fn expect_end(&self) -> Result<(), SqlError> {
        if self.is_end() { Ok(()) } else { Err(self.error()) }
    }

    /// Reads an identifier, in lower case unless quoted.
    pub fn identifier(&mut self) -> Result<String, SqlError> {
        if matches!(self.peek(), Some(Token::Word(word)) if !WordClass::of(word).names_column()) {
            SyntaxExtension::ReservedName.note();
        }
        self.any_word()
    }

    /// Like [`Self::identifier`], in a place where PostgreSQL too takes any keyword.
    pub(crate) fn any_word(&mut self) -> Result<String, SqlError> {
        match self.peek() {
            Some(Token::Word(word)) => {
                self.next += 1;
                Ok(if word.quote_style.is_some() { word.value.clone() } else { word.value.to_lowercase() })
            }
            _ => Err(self.error()),
        }
    }

    /// Reads a string literal.
    pub(crate) fn string(&mut self) -> Option<String> {
        let text = match self.peek() {
            Some(
                Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) | Token::UnicodeStringLiteral(text),
            ) => text.clone(),
            Some(Token::DollarQuotedString(text)) => text.value.clone(),
            _ => return None,
        };
        self.next += 1;
        Some(text)
    }

    /// Reads `name`, `schema.name` or `database.schema.name`.
    pub(crate) fn qualified(&mut self) -> Result<(Option<String>, String), SqlError> {
        let first = self.identifier()?;
        if !self.eat(&Token::Period) {
            return Ok((None, first));
        }
        let second = self.any_word()?;
        if self.eat(&Token::Period) {
            check_database(&first)?;
            return Ok((Some(second), self.any_word()?));
        }
        Ok((Some(first), second))
    }

    /// Returns the tokens up to the parenthesis that closes the last one read, and skips that parenthesis, too.
    pub(crate) fn up_to_close(&mut self) -> Result<&'a [TokenWithSpan], SqlError> {
        let (start, mut depth) = (self.next, 1);
        while let Some(token) = self.advance() {
            match token {
                Token::LParen => depth += 1,
                Token::RParen => depth -= 1,
                _ => {}
            }
            if depth == 0 {
                return Ok(&self.tokens[start..self.next - 1]);
            }
        }
        Err(self.error())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_split_at_unquoted_semicolons() {
        let tokens = tokenize("select ';' -- ;\n; ; select $$;$$;").unwrap();
        assert_eq!(split(&tokens).len(), 2);
    }

    #[test]
    fn a_sign_is_no_part_of_the_operator_before_it() {
        let shown = |text: &str| {
            let tokens = tokenize(text).unwrap();
            tokens.iter().map(|token| token.token.to_string()).collect::<Vec<_>>().join(" ")
        };
        for (text, expected) in [
            ("v>-5", "v > - 5"),
            ("v>=-5", "v >= - 5"),
            ("v<>+5", "v <> + 5"),
            ("v*-+-5", "v * - + - 5"),
            ("v|-5", "v |- 5"),
            ("v->-5", "v -> - 5"),
            ("v!=-5^-1", "v <> - 5 ^ - 1"),
        ] {
            assert_eq!(shown(text), expected);
        }
        let tokens = tokenize("select 1>-x").unwrap();
        assert_eq!((tokens[2].span.end.column, tokens[3].span.start.column), (10, 10));
    }

    #[test]
    fn strings_have_postgresqls_values() {
        let value = |text: &str| {
            let tokens = tokenize(text).map_err(|error| error.sqlstate)?;
            assert_eq!(tokens.len(), 1, "{text}");
            Ok::<_, String>(TokenCursor::new(text, &tokens).string().unwrap())
        };
        for (text, expected) in [
            ("E'a\\n'\n'b\\'''c'", "a\nb''c"),
            (r"E'\303\251\xC3\xa9\é\xg\501'", "éééxgA"),
            ("E'\\303'\n'\\251'", "é"),
            (r"E'\u00e9\uD83D\uDE00\U0001F600'", "é😀😀"),
            ("U&'\\00e9\\\\''\\D83D'\n'\\DE00\\+01F600'", "é\\'😀😀"),
            (r"u&'!0061!!\' UESCAPE '!'", r"a!\"),
            ("'a' -- b\r'c'", "ac"),
            ("$é$a$$b$é$", "a$$b"),
        ] {
            assert_eq!(value(text).as_deref(), Ok(expected), "{text}");
        }
        for (text, sqlstate) in [
            (r"E'\303'", "22021"),
            (r"E'\0'", "22021"),
            (r"E'\u00'", "22025"),
            (r"E'\u0000'", "42601"),
            (r"E'\uD83Dx'", "42601"),
            (r"U&'\DE00'", "42601"),
            (r"U&'\+110000'", "42601"),
            (r"U&'\0'", "42601"),
            ("U&'a' UESCAPE 'a'", "42601"),
            ("U&'a' UESCAPE", "42601"),
        ] {
            assert_eq!(value(text), Err(sqlstate.to_owned()), "{text}");
        }
    }

    #[test]
    fn numbers_of_another_radix_are_rejected() {
        for text in ["0x1F", "0X1f", "0b101", "0o17", "1_", "1__0", "1._5", "1e_5"] {
            assert_eq!(tokenize(text).unwrap_err().sqlstate, "42601", "{text}");
        }
        assert_eq!(tokenize("1_000 1L 0as").unwrap().len(), 4);
    }

    #[test]
    fn an_error_names_the_token_and_its_place() {
        let text = "select é,\n  frmo t";
        let tokens = tokenize(text).unwrap();
        let error = syntax_error(text, tokens.get(3));
        assert_eq!(error.message, "syntax error at or near \"frmo\"");
        assert_eq!(error.position, Some(13));
        let error = tokenize("select 'abc").unwrap_err();
        assert_eq!(error.message, "unterminated quoted string at or near \"'abc\"");
        assert_eq!(error.position, Some(8));
    }

    #[test]
    fn an_unterminated_token_is_named() {
        let cases = [
            ("select $$a", "unterminated dollar-quoted string"),
            ("select $q$a", "unterminated dollar-quoted string"),
            ("select \"a", "unterminated quoted identifier"),
            ("select /* a", "unterminated /* comment"),
            ("select E'a", "unterminated quoted string"),
        ];
        for (text, start) in cases {
            let message = tokenize(text).unwrap_err().message;
            assert!(message.starts_with(start), "{text}: {message}");
        }
    }

    #[test]
    fn endless_expressions_are_rejected() {
        let text = format!("select 1{}", " + 1".repeat(DEPTH_MAX + 1));
        assert_eq!(tokenize(&text).unwrap_err().sqlstate, "54001");
        let text = |conditions: usize| format!("select true{}", " and a + 1 > 0".repeat(conditions));
        assert_eq!(tokenize(&text(DEPTH_MAX)).unwrap_err().sqlstate, "54001");
        assert!(tokenize(&text(DEPTH_MAX / 2)).is_ok());
        assert!(tokenize(&format!("select {}1", "1 + 1, ".repeat(5000))).is_ok());
        assert_eq!(tokenize(&"(".repeat(5000)).unwrap_err().sqlstate, "54001");
    }

    #[test]
    fn long_names_are_cut_unless_the_catalog_has_them() {
        let stored = "s".repeat(70);
        IS_STORED_NAME.get_or_init(|| Box::new(|name| name == "s".repeat(70)));
        let word = |text: &str| tokenize(text).unwrap()[0].token.to_string();
        assert_eq!(word(&stored.to_uppercase()).to_lowercase(), stored);
        assert_eq!(word(&"s".repeat(71)), "s".repeat(63));
    }
}
