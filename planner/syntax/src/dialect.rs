//! PostgreSQL's dialect for sqlparser. sqlparser tries some forms in several ways and backtracks, so the work doubles
//! with each level of nesting, above all for `f(f(f(...)))`. Here the arguments of functions are parsed once. The
//! remaining cases have a limit of steps that no sensible statement reaches.

use std::any::TypeId;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};

use meridian_planner_base::supervision::checkpoint;
use sqlparser::ast::{BinaryOperator, CastKind, ColumnOption, DataType, Expr, TimezoneInfo, UnaryOperator, Value};
use sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use sqlparser::keywords::{Keyword, RESERVED_FOR_TABLE_ALIAS};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::ambiguous_words::{TextOrigin, begins_expression, column_named_as_type, is_bare_label, is_table_alias};
use crate::column_options::column_option;
use crate::keywords::keyword;

/// Number of expressions that the parser may begin per token of a statement. No sensible statement needs that many; a
/// parser that exceeds it keeps backtracking. `STEPS_MIN` is the limit of short statements.
const STEPS_PER_TOKEN: usize = 16;
const STEPS_MIN: usize = 50_000;
/// Constants after IN from which the fast path is worth a copy of the left side.
const LONG_LIST_MIN: usize = 8;
const USUAL_OPERAND: u8 = u8::MAX;
/// The prefix of the first bound of BETWEEN SYMMETRIC.
pub const SYMMETRIC: &str = "SYMMETRIC";

#[derive(Debug)]
pub(crate) struct PgDialect {
    like: PostgreSqlDialect,
    origin: TextOrigin,
    steps_left: AtomicUsize,
    /// How the next operand is read: a precedence, or `USUAL_OPERAND`.
    next_operand: AtomicU8,
}

impl PgDialect {
    /// The dialect for a text of `tokens` tokens, which set its limit of steps.
    pub(crate) fn for_tokens(tokens: usize) -> Self {
        let steps = STEPS_MIN.max(tokens.saturating_mul(STEPS_PER_TOKEN));
        Self {
            like: PostgreSqlDialect {},
            origin: TextOrigin::Client,
            steps_left: AtomicUsize::new(steps),
            next_operand: AtomicU8::new(USUAL_OPERAND),
        }
    }

    pub(crate) fn with_origin(self, origin: TextOrigin) -> Self {
        Self { origin, ..self }
    }
}

impl PgDialect {
    /// Parses an operator before a value. A sign binds more tightly than any operator between two values. The other
    /// prefixes bind as loosely as `||` (<https://www.postgresql.org/docs/15/sql-syntax-lexical.html#SQL-PRECEDENCE>).
    fn prefix_operator(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        let (op, precedence) = match parser.peek_token_ref().token {
            Token::Minus => (UnaryOperator::Minus, Precedence::AtTz),
            Token::Plus => (UnaryOperator::Plus, Precedence::AtTz),
            Token::Tilde => (UnaryOperator::BitwiseNot, Precedence::PgOther),
            Token::AtSign => (UnaryOperator::PGAbs, Precedence::PgOther),
            Token::PGSquareRoot => (UnaryOperator::PGSquareRoot, Precedence::PgOther),
            Token::PGCubeRoot => (UnaryOperator::PGCubeRoot, Precedence::PgOther),
            _ => return None,
        };
        parser.advance_token();
        let operand = parser.parse_subexpr(self.prec_value(precedence));
        Some(operand.map(|expr| Expr::UnaryOp { op, expr: Box::new(expr) }))
    }

    /// Leaves an operator to sqlparser, which need not copy its left side. Only the right side is read here.
    fn delegate(&self, operand_precedence: u8) -> Option<Result<Expr, ParserError>> {
        self.next_operand.store(operand_precedence, Ordering::Relaxed);
        None
    }

    fn take_step(&self) -> bool {
        self.steps_left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
    }

    /// Parses SYMMETRIC or ASYMMETRIC with the bound after it. sqlparser knows neither, so the first becomes a prefix.
    fn first_bound(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        if keyword(parser.get_current_token()) != Keyword::BETWEEN {
            return None;
        }
        let order = parser.parse_one_of_keywords(&[Keyword::SYMMETRIC, Keyword::ASYMMETRIC])?;
        Some(parser.parse_subexpr(self.prec_value(Precedence::Between)).map(|bound| match order {
            Keyword::SYMMETRIC => Expr::Prefixed { prefix: SYMMETRIC.into(), value: Box::new(bound) },
            _ => bound,
        }))
    }
}

/// Reads `IN` with plain numbers and strings, of which programs send thousands. sqlparser tries many forms for each.
fn list_of_constants(parser: &mut Parser, left: &Expr) -> Option<Expr> {
    let (start, token) = (parser.index(), |at: usize| &parser.token_at(at).token);
    let negated = keyword(parser.token_at(start)) == Keyword::NOT;
    let open = start + usize::from(negated) + 1;
    if keyword(parser.token_at(open - 1)) != Keyword::IN || *token(open) != Token::LParen {
        return None;
    }
    let (mut list, mut at) = (Vec::new(), open);
    while at == open || *token(at) == Token::Comma {
        let value = match token(at + 1) {
            Token::Number(digits, is_long) => Value::Number(digits.parse().ok()?, *is_long),
            Token::SingleQuotedString(text) => Value::SingleQuotedString(text.clone()),
            _ => return None,
        };
        list.push(Expr::Value(value.with_span(parser.token_at(at + 1).span)));
        at += 2;
    }
    if *token(at) != Token::RParen || list.len() < LONG_LIST_MIN {
        return None;
    }
    (start..=at).for_each(|_| parser.advance_token());
    Some(Expr::InList { expr: Box::new(left.clone()), list, negated })
}

/// Reads `IN (` if a list follows whose first value begins with a subquery. sqlparser would take that for the whole.
/// Returns whether NOT was read.
fn eat_list_after_subquery(parser: &mut Parser) -> Option<bool> {
    let negated = keyword_at(parser, 0) == Keyword::NOT;
    let open = usize::from(negated) + 1;
    if keyword_at(parser, open - 1) != Keyword::IN {
        return None;
    }
    let after = &parser.token_at(after_first_query(parser, parser.index() + open)?);
    if after.token == Token::RParen || continues_query(after) {
        return None;
    }
    (0..=open).for_each(|_| parser.advance_token());
    Some(negated)
}

/// Whether an operator for patterns comes next. sqlparser lets it bind as loosely as `=`.
fn is_match_operator(parser: &Parser) -> bool {
    matches!(
        parser.peek_token_ref().token,
        Token::Tilde
            | Token::TildeAsterisk
            | Token::ExclamationMarkTilde
            | Token::ExclamationMarkTildeAsterisk
            | Token::DoubleTilde
            | Token::DoubleTildeAsterisk
            | Token::ExclamationMarkDoubleTilde
            | Token::ExclamationMarkDoubleTildeAsterisk
    )
}

/// Methods that are delegated to sqlparser's dialect for PostgreSQL.
macro_rules! like {
    ($($method:ident($($arg:ident: $arg_type:ty),*) -> $result:ty;)*) => {
        $(fn $method(&self $(, $arg: $arg_type)*) -> $result {
            self.like.$method($($arg),*)
        })*
    };
}

impl Dialect for PgDialect {
    fn dialect(&self) -> TypeId {
        self.like.dialect()
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        checkpoint();
        if !self.take_step() {
            return Some(Err(ParserError::RecursionLimitExceeded));
        }
        let precedence = self.next_operand.swap(USUAL_OPERAND, Ordering::Relaxed);
        if precedence != USUAL_OPERAND {
            return Some(parser.parse_subexpr(precedence));
        }
        if let Some(bound) = self.first_bound(parser) {
            return Some(bound);
        }
        if is_values(parser) || is_compound_query(parser) {
            return Some(subquery(parser));
        }
        if parser.parse_keywords(&[Keyword::COLLATION, Keyword::FOR]) {
            if parser.peek_token_ref().token == Token::LParen {
                return Some(parser.parse_function(vec![sqlparser::ast::Ident::new("pg_collation_for")].into()));
            }
            parser.prev_token();
            parser.prev_token();
        }
        if let Some(column) = column_named_as_type(parser, self.origin) {
            return Some(Ok(column));
        }
        interval_of_digits(parser).or_else(|| typed_literal(parser)).map(Ok).or_else(|| self.prefix_operator(parser))
    }

    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        if is_isnull(parser) {
            Some(Ok(self.prec_value(Precedence::Is)))
        } else if is_bare_label(parser, parser.index()) {
            Some(Ok(self.prec_unknown()))
        } else if is_match_operator(parser) {
            Some(Ok(self.prec_value(Precedence::PgOther)))
        } else {
            self.like.get_next_precedence(parser)
        }
    }

    /// Parses the operators that sqlparser lacks. Each copies its left side, unless it is delegated.
    fn parse_infix(&self, parser: &mut Parser, left: &Expr, _precedence: u8) -> Option<Result<Expr, ParserError>> {
        if let Some(list) = list_of_constants(parser, left) {
            return Some(Ok(list));
        }
        if is_isnull(parser) {
            parser.advance_token();
            return Some(Ok(Expr::IsNull(Box::new(left.clone()))));
        }
        if parser.parse_keyword(Keyword::COLLATE) {
            let collated = |collation| Expr::Collate { expr: Box::new(left.clone()), collation };
            return Some(parser.parse_object_name(false).map(collated));
        }
        if is_comparison_with_array(parser) {
            return self.delegate(self.prec_unknown());
        }
        if let Some(operator) = quantified_operator(parser) {
            return Some(quantified(parser, left, operator));
        }
        if is_match_operator(parser) {
            // Released versions take `s ~ a || b` for a match with both parts, which PostgreSQL rejects as a condition.
            return self.delegate(self.prec_value(Precedence::Like));
        }
        if let Some(negated) = eat_list_after_subquery(parser) {
            let list = parser.parse_comma_separated(Parser::parse_expr);
            let list = list.and_then(|list| parser.expect_token(&Token::RParen).map(|_| list));
            return Some(list.map(|list| Expr::InList { expr: Box::new(left.clone()), list, negated }));
        }
        None
    }

    fn parse_column_option(
        &self,
        parser: &mut Parser,
    ) -> Result<Option<Result<Option<ColumnOption>, ParserError>>, ParserError> {
        Ok(column_option(parser)?.map(|option| Ok(Some(option))))
    }

    /// ON is reserved: it begins the ON CONFLICT of an INSERT whose SELECT has no FROM.
    fn is_column_alias(&self, keyword: &Keyword, parser: &mut Parser) -> bool {
        !matches!(keyword, Keyword::ON | Keyword::FOR)
            && (self.like.is_column_alias(keyword, parser) || is_bare_label(parser, parser.index() - 1))
    }

    fn is_table_alias(&self, keyword: &Keyword, parser: &mut Parser) -> bool {
        is_table_alias(parser, self.origin).unwrap_or_else(|| !RESERVED_FOR_TABLE_ALIAS.contains(keyword))
    }

    /// The name of a named argument is a word, never an expression.
    fn supports_named_fn_args_with_expr_name(&self) -> bool {
        false
    }

    like! {
        identifier_quote_style(identifier: &str) -> Option<char>;
        is_delimited_identifier_start(ch: char) -> bool;
        is_identifier_start(ch: char) -> bool;
        is_identifier_part(ch: char) -> bool;
        supports_unicode_string_literal() -> bool;
        is_reserved_for_identifier(keyword: Keyword) -> bool;
        is_custom_operator_part(ch: char) -> bool;
        supports_filter_during_aggregation() -> bool;
        supports_group_by_expr() -> bool;
        supports_order_by_using_operator() -> bool;
        prec_value(prec: Precedence) -> u8;
        allow_extract_custom() -> bool;
        allow_extract_single_quotes() -> bool;
        supports_create_index_with_clause() -> bool;
        supports_explain_with_utility_options() -> bool;
        supports_listen_notify() -> bool;
        supports_factorial_operator() -> bool;
        supports_bitwise_shift_operators() -> bool;
        supports_comment_on() -> bool;
        supports_exclude_constraint() -> bool;
        supports_load_extension() -> bool;
        supports_named_fn_args_with_colon_operator() -> bool;
        supports_empty_projections() -> bool;
        supports_nested_comments() -> bool;
        supports_string_escape_constant() -> bool;
        supports_numeric_literal_underscores() -> bool;
        supports_array_typedef_with_brackets() -> bool;
        supports_geometric_types() -> bool;
        supports_set_names() -> bool;
        supports_alter_column_type_using() -> bool;
        supports_notnull_operator() -> bool;
        supports_interval_options() -> bool;
        supports_insert_table_alias() -> bool;
        supports_create_table_like_parenthesized() -> bool;
        supports_select_wildcard_with_alias() -> bool;
        supports_comma_separated_trim() -> bool;
        supports_xml_expressions() -> bool;
        supports_left_associative_joins_without_parens() -> bool;
        supports_comment_optimizer_hint() -> bool;
    }
}

/// Whether a form such as `= ANY (array)` comes next.
fn is_comparison_with_array(parser: &Parser) -> bool {
    use Token::{Eq, Gt, GtEq, LParen, Lt, LtEq, Neq};
    matches!(parser.peek_token_ref().token, Eq | Neq | Lt | LtEq | Gt | GtEq)
        && matches!(keyword_at(parser, 1), Keyword::ANY | Keyword::SOME | Keyword::ALL)
        && parser.peek_nth_token_ref(2).token == LParen
        && !matches!(keyword_at(parser, 3), Keyword::SELECT | Keyword::WITH | Keyword::VALUES)
}

/// The operator that comes next, if ANY, SOME or ALL follows it. sqlparser allows only a few operators there.
fn quantified_operator(parser: &mut Parser) -> Option<BinaryOperator> {
    // pg_dump and psql write `OPERATOR(pg_catalog.=)`, and `OPERATOR(public.=)` for citext.
    let has_operators = |schema: &str| matches!(schema, "pg_catalog" | "public");
    let is_qualified = keyword_at(parser, 0) == Keyword::OPERATOR
        && matches!(&parser.peek_nth_token_ref(2).token, Token::Word(schema) if has_operators(&schema.value))
        && [(1, Token::LParen), (3, Token::Period), (5, Token::RParen)]
            .iter()
            .all(|(ahead, token)| parser.peek_nth_token_ref(*ahead).token == *token);
    let (at, length) = if is_qualified { (4, 6) } else { (0, 1) };
    let [operator, word, open] = [at, length, length + 1].map(|ahead| parser.peek_nth_token_ref(ahead));
    let (Token::Word(word), Token::LParen) = (&word.token, &open.token) else { return None };
    if !matches!(word.keyword, Keyword::ANY | Keyword::SOME | Keyword::ALL) {
        return None;
    }
    let operator = match &operator.token {
        Token::Eq => BinaryOperator::Eq,
        Token::Neq => BinaryOperator::NotEq,
        Token::Lt => BinaryOperator::Lt,
        Token::LtEq => BinaryOperator::LtEq,
        Token::Gt => BinaryOperator::Gt,
        Token::GtEq => BinaryOperator::GtEq,
        other => {
            let is_operator = |symbol: &String| symbol.chars().all(|c| PostgreSqlDialect {}.is_custom_operator_part(c));
            BinaryOperator::Custom(Some(other.to_string()).filter(is_operator)?)
        }
    };
    (0..length).for_each(|_| parser.advance_token());
    Some(operator)
}

/// Parses `ANY (array or query)` after its operator.
fn quantified(parser: &mut Parser, left: &Expr, compare_op: BinaryOperator) -> Result<Expr, ParserError> {
    let word = parser.expect_one_of_keywords(&[Keyword::ANY, Keyword::SOME, Keyword::ALL])?;
    let is_select = matches!(keyword_at(parser, 1), Keyword::SELECT | Keyword::WITH);
    let right = if is_select || is_values(parser) {
        subquery(parser)?
    } else {
        parser.expect_token(&Token::LParen)?;
        let array = parser.parse_expr()?;
        parser.expect_token(&Token::RParen)?;
        array
    };
    let (left, right) = (Box::new(left.clone()), Box::new(right));
    Ok(match word {
        Keyword::ALL => Expr::AllOp { left, compare_op, right },
        _ => Expr::AnyOp { left, compare_op, right, is_some: word == Keyword::SOME },
    })
}

/// Whether `(VALUES (` comes next, which sqlparser would take for the call of a function.
fn is_values(parser: &Parser) -> bool {
    let is_open = |ahead| parser.peek_nth_token_ref(ahead).token == Token::LParen;
    is_open(0) && keyword_at(parser, 1) == Keyword::VALUES && is_open(2)
}

/// Whether a query such as `((SELECT 1) UNION SELECT 2)` comes next, whose first part sqlparser would take for a value.
fn is_compound_query(parser: &Parser) -> bool {
    after_first_query(parser, parser.index()).is_some_and(|after| continues_query(parser.token_at(after)))
}

fn continues_query(token: &TokenWithSpan) -> bool {
    use Keyword::{EXCEPT, FETCH, INTERSECT, LIMIT, OFFSET, ORDER, UNION};
    [UNION, INTERSECT, EXCEPT, ORDER, LIMIT, OFFSET, FETCH].contains(&keyword(token))
}

/// For `((SELECT 1) ...` at `start`, the position of the token after the inner parentheses.
fn after_first_query(parser: &Parser, start: usize) -> Option<usize> {
    let token = |at: usize| &parser.token_at(at).token;
    let opened = (start..).take_while(|at| *token(*at) == Token::LParen).count();
    let is_query =
        matches!(keyword(parser.token_at(start + opened)), Keyword::SELECT | Keyword::VALUES | Keyword::WITH);
    if opened < 2 || !is_query {
        return None;
    }
    let mut depth = 0;
    let close = (start + 1..).find(|at| {
        depth += i32::from(*token(*at) == Token::LParen) - i32::from(*token(*at) == Token::RParen);
        depth == 0 || *token(*at) == Token::EOF
    });
    close.map(|close| close + 1)
}

fn keyword_at(parser: &Parser, ahead: usize) -> Keyword {
    match &parser.peek_nth_token_ref(ahead).token {
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

fn subquery(parser: &mut Parser) -> Result<Expr, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let query = parser.parse_query()?;
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Subquery(query))
}

/// Reads `INTERVAL(2) '1.239 seconds'`, where sqlparser ignores the number of digits.
fn interval_of_digits(parser: &mut Parser) -> Option<Expr> {
    let [word, open, digits, close, text] = parser.peek_tokens();
    let (Token::Word(word), Token::LParen, Token::Number(digits, _)) = (word, open, digits) else { return None };
    let (Token::RParen, Token::SingleQuotedString(text)) = (close, text) else { return None };
    if word.keyword != Keyword::INTERVAL {
        return None;
    }
    let digits = digits.parse().ok()?;
    (0..5).for_each(|_| parser.advance_token());
    Some(Expr::Cast {
        kind: CastKind::Cast,
        expr: Box::new(Expr::Value(Value::SingleQuotedString(text).with_span(parser.get_current_token().span))),
        data_type: DataType::Interval { fields: None, precision: Some(digits) },
        format: None,
    })
}

/// Reads a literal such as `inet '10.0.0.1'` or `app.mood 'sad'`, for the types that sqlparser does not know.
fn typed_literal(parser: &mut Parser) -> Option<Expr> {
    let Token::Word(name) = &parser.peek_token_ref().token else { return None };
    let is_qualified = parser.peek_nth_token_ref(1).token == Token::Period
        && matches!(parser.peek_nth_token_ref(2).token, Token::Word(_));
    let text = parser.peek_nth_token_ref(if is_qualified { 3 } else { 1 });
    let Token::SingleQuotedString(literal) = &text.token else { return None };
    if begins_expression(name.keyword) || name.keyword == Keyword::SELECT {
        return None;
    }
    let expr = Box::new(Expr::Value(Value::SingleQuotedString(literal.clone()).with_span(text.span)));
    let data_type = parser.try_parse(|parser| parser.parse_data_type()).ok()?;
    if !matches!(data_type, DataType::Custom(..) | DataType::Time(_, TimezoneInfo::Tz)) {
        parser.prev_token();
        return None;
    }
    parser.advance_token();
    Some(Expr::Cast { kind: CastKind::Cast, expr, data_type, format: None })
}

/// Whether the postfix operator ISNULL comes next. sqlparser would take it for the name of the column.
fn is_isnull(parser: &Parser) -> bool {
    is_isnull_word(parser.peek_token_ref())
}

pub(crate) fn is_isnull_word(token: &TokenWithSpan) -> bool {
    let Token::Word(word) = &token.token else { return false };
    word.quote_style.is_none() && word.value.eq_ignore_ascii_case("isnull")
}

/// Parses a deep nest on a stack of its own. Unoptimised, one level can take more than sqlparser's guard keeps free.
pub(crate) fn with_parser_stack<T>(tokens: &[TokenWithSpan], parse: impl FnOnce() -> T) -> T {
    const SHALLOW_LEVELS_MAX: usize = 128;
    // About 3,000 recursions x 160 KiB. Unused stack takes no memory.
    const STACK_BYTES: usize = 512 << 20;
    let mut depth = 0_usize;
    let is_deep = tokens.iter().any(|token| {
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth > SHALLOW_LEVELS_MAX
    });
    if is_deep { stacker::grow(STACK_BYTES, parse) } else { parse() }
}
