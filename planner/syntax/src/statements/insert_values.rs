//! The rows of INSERT ... VALUES. Drivers send thousands of constants in one statement, so these are read straight from
//! the lexemes, without tokens and without a syntax tree.

use std::ops::Range;
use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::lexer::{LexemeKind, Lexer};
use meridian_planner_base::supervision::checkpoint;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast::{self, UnaryOperator, Value};

use super::assignments::is_default;
use super::update_delete::{has_query, parameter_number};
pub use crate::parts::writes::{ValuesCell, ValuesList};
use crate::routines::names::parameter_name;
use crate::trees::parse_expression;

/// Longest name of a type in a cast that is read without the parser: `timestamp without time zone`.
const CAST_BYTES_MAX: usize = 27;
/// Number of cells between two checkpoints.
const CHECKPOINT_CELLS: usize = 1024;

/// A cell that is a variable of a routine.
pub struct VariableCell {
    /// Position among the statement's parameters.
    pub index: usize,
    /// The type of the columns that take the parameter's value as it is.
    pub sql_type: Option<SqlType>,
}

/// Rows whose expressions are not parsed yet.
pub(crate) struct ScannedRows<'a> {
    values: ValuesList,
    columns: Vec<ScannedColumn<'a>>,
    /// The text after the rows.
    pub rest: &'a str,
}

#[derive(Default)]
struct ScannedColumn<'a> {
    /// The cast of the first value that is not NULL.
    cast: Option<&'a str>,
    /// The expression that all rows have.
    expression: Option<&'a str>,
}

impl ScannedRows<'_> {
    pub fn row_count(&self) -> usize {
        self.values.rows
    }

    pub fn has_expressions(&self) -> bool {
        self.columns.iter().any(|column| column.expression.is_some())
    }

    /// The SQL of the first row's cells; empty for constants and parameters.
    pub fn columns(&self) -> impl Iterator<Item = &str> {
        let cells = self.columns.iter().zip(&self.values.cells);
        cells.map(|(column, cell)| column.expression.unwrap_or(if cell.is_computed() { "DEFAULT" } else { "" }))
    }

    /// The rows with the trees of the first row of `parsed`; `None` if the parser has seen other cells.
    pub fn with_expressions_of(self, parsed: &ValuesList) -> Option<ValuesList> {
        let mut values = ValuesList { has_query: parsed.has_query, ..self.values };
        for (index, _) in self.columns.iter().enumerate().filter(|(_, column)| column.expression.is_some()) {
            let tree = parsed
                .cells
                .get(index)
                .filter(|cell| matches!(cell, ValuesCell::Expression(_)) && parsed.width == values.width)?;
            values.cells[index..].iter_mut().step_by(values.width).for_each(|cell| cell.clone_from(tree));
        }
        Some(values)
    }
}

impl ValuesList {
    /// Takes over parsed rows.
    pub(crate) fn try_new(rows: Vec<Vec<ast::Expr>>) -> Result<Self, SqlError> {
        let width = common_width(&rows)?;
        let mut values = Self { rows: rows.len(), width, casts: vec![None; width], ..Self::default() };
        for expr in rows.into_iter().flatten() {
            let cell = values.constant(&expr).unwrap_or_else(|| {
                values.has_query |= has_query(&expr);
                ValuesCell::Expression(Arc::new(expr))
            });
            values.cells.push(cell);
        }
        Ok(values)
    }

    /// Reads rows from the start of a text. A column has constants and parameters, or one expression in all rows.
    /// `None` for anything else, which is left to the parser.
    pub(crate) fn scan(text: &str) -> Option<ScannedRows<'_>> {
        u32::try_from(text.len()).ok()?;
        let cells = Vec::with_capacity((text.len() / 4).min(CHECKPOINT_CELLS));
        let mut values = Self { text: String::with_capacity(text.len()), cells, ..Self::default() };
        let (mut rest, mut columns) = (text, Vec::new());
        loop {
            rest = values.scan_row(rest.trim_ascii_start().strip_prefix('(')?, &mut columns)?.trim_ascii_start();
            (values.rows, values.width) = (values.rows + 1, columns.len());
            if values.cells.len() != values.rows * values.width {
                return None;
            }
            let Some(next) = rest.strip_prefix(',') else { break };
            rest = next;
        }
        values.casts = vec![None; values.width];
        for (column, cast) in columns.iter().zip(&mut values.casts) {
            if let Some(name) = column.cast.filter(|name| !name.is_empty()) {
                let sql_type = SqlType::parse(name)?;
                // A cast to `char` or `bit` cuts a value that the column would reject. `citext` may name a user's type.
                if matches!(sql_type.innermost(), SqlType::Char(_)) || sql_type.has_bits() || sql_type.has_citext() {
                    return None;
                }
                *cast = Some(sql_type);
            }
        }
        Some(ScannedRows { values, columns, rest })
    }

    /// Reads cells up to the closing parenthesis.
    fn scan_row<'a>(&mut self, mut rest: &'a str, columns: &mut Vec<ScannedColumn<'a>>) -> Option<&'a str> {
        for index in 0.. {
            let text = rest.trim_ascii_start();
            if self.rows == 0 {
                columns.push(ScannedColumn::default());
            }
            let column = columns.get_mut(index)?;
            let constant = if column.expression.is_none() { self.scan_constant(text, &mut column.cast) } else { None };
            if constant.is_none() && self.rows == 0 {
                *column = ScannedColumn { cast: None, expression: Some(expression_at(text)?) };
            }
            let (cell, behind) = constant
                .or_else(|| Some((ValuesCell::Null, text.strip_prefix(column.expression?)?.trim_ascii_start())))?;
            rest = behind;
            self.cells.push(cell);
            if self.cells.len().is_multiple_of(CHECKPOINT_CELLS) {
                checkpoint();
            }
            let Some(next) = rest.strip_prefix(',') else { break };
            rest = next;
        }
        rest.strip_prefix(')')
    }

    /// Reads a whole cell, which must have the cast of its column.
    fn scan_constant<'a>(&mut self, text: &'a str, known_cast: &mut Option<&'a str>) -> Option<(ValuesCell, &'a str)> {
        let (cell, behind) = self.scan_cell(text)?;
        let (mut cast, mut rest) = ("", behind.trim_ascii_start());
        if let Some(name) = rest.strip_prefix("::") {
            let end = name.bytes().take(CAST_BYTES_MAX + 1).position(|byte| matches!(byte, b',' | b')'));
            (cast, rest) = name.split_at(end.filter(|end| *end > 0)?);
        }
        let expected =
            if matches!(cell, ValuesCell::Null | ValuesCell::Default) { "" } else { *known_cast.get_or_insert(cast) };

        // Most cells have no cast. With AVX-512, comparing two empty strings takes longer than reading the cell.
        let has_same_cast = if cast.is_empty() { expected.is_empty() } else { cast == expected };
        (has_same_cast && matches!(rest.as_bytes(), [b',' | b')', ..])).then_some((cell, rest))
    }

    fn scan_cell<'a>(&mut self, text: &'a str) -> Option<(ValuesCell, &'a str)> {
        let mut lexer = Lexer::new(text);
        let mut lexeme = lexer.next()?;
        let written = lexeme.text(text);

        let cell = match lexeme.kind {
            LexemeKind::PlainString => ValuesCell::Text(self.keep_unquoted(&written[1..written.len() - 1])),
            LexemeKind::Number => ValuesCell::Number(self.keep(written)),
            LexemeKind::Parameter if !written.starts_with("$0") => {
                ValuesCell::Parameter(written[1..].parse::<u16>().ok()?.into())
            }
            LexemeKind::Operator if written == "-" => {
                lexeme = lexer.next()?;

                // A cast binds more tightly than the sign.
                if lexeme.kind != LexemeKind::Number || text[lexeme.end..].trim_ascii_start().starts_with(':') {
                    return None;
                }
                self.negative(lexeme.text(text))
            }
            _ if written.eq_ignore_ascii_case("null") => ValuesCell::Null,
            _ if written.eq_ignore_ascii_case("true") => ValuesCell::Bool(true),
            _ if written.eq_ignore_ascii_case("false") => ValuesCell::Bool(false),
            _ if written.eq_ignore_ascii_case("default") => ValuesCell::Default,
            _ => return None,
        };
        Some((cell, &text[lexeme.end..]))
    }

    /// Keeps the inside of a string, with one quote for each doubled one.
    fn keep_unquoted(&mut self, mut inside: &str) -> Range<u32> {
        let start = self.text.len() as u32;
        while let Some(quote) = inside.bytes().position(|byte| byte == b'\'') {
            self.keep(&inside[..=quote]);
            inside = &inside[quote + 2..];
        }
        start..self.keep(inside).end
    }

    fn constant(&mut self, expr: &ast::Expr) -> Option<ValuesCell> {
        Some(match expr {
            ast::Expr::Value(value) => match &value.value {
                Value::Null => ValuesCell::Null,
                Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => {
                    ValuesCell::Text(self.keep(text))
                }
                Value::DollarQuotedString(text) => ValuesCell::Text(self.keep(&text.value)),
                Value::Number(number, _) if !number.contains('_') => ValuesCell::Number(self.keep(number)),
                Value::Boolean(value) => ValuesCell::Bool(*value),
                _ => ValuesCell::Parameter(parameter_number(expr)?),
            },
            ast::Expr::UnaryOp { op: UnaryOperator::Minus, expr } => match expr.as_ref() {
                ast::Expr::Value(ast::ValueWithSpan { value: Value::Number(number, _), span: _ })
                    if !number.contains('_') =>
                {
                    self.negative(number)
                }
                _ => return None,
            },
            _ => is_default(expr).then_some(ValuesCell::Default)?,
        })
    }

    fn negative(&mut self, digits: &str) -> ValuesCell {
        // A number literal is a numeric, which has no negative zero.
        let is_zero =
            digits.bytes().take_while(|byte| !matches!(byte, b'e' | b'E')).all(|byte| matches!(byte, b'0' | b'.'));
        ValuesCell::Number(self.keep(if is_zero { "" } else { "-" }).start..self.keep(digits).end)
    }

    fn keep(&mut self, text: &str) -> Range<u32> {
        let start = self.text.len() as u32;
        self.text.push_str(text);
        start..self.text.len() as u32
    }

    /// The rows of several executions, each of which has `parameters` parameters. No cell may be an expression.
    pub fn repeated(&self, executions: usize, parameters: usize) -> Self {
        let of_execution = |execution: usize| {
            self.cells.iter().map(move |cell| match cell {
                ValuesCell::Parameter(number) => ValuesCell::Parameter(number + execution * parameters),
                other => other.clone(),
            })
        };
        Self { rows: self.rows * executions, cells: (0..executions).flat_map(of_execution).collect(), ..self.clone() }
    }

    pub(crate) fn without_constants(&self) -> Self {
        let cells = self.cells[..self.width]
            .iter()
            .map(|cell| if cell.is_computed() { cell.clone() } else { ValuesCell::Null });
        Self { rows: 1, width: self.width, cells: cells.collect(), casts: vec![None; self.width], ..Self::default() }
    }

    /// Appends the inputs to the parameters' types besides the shape: their places, the casts, and the kinds of the
    /// other cells. `None` for long lists.
    pub fn push_layout(&self, key: &mut Vec<u8>) -> Option<()> {
        key.extend(u16::try_from(self.cells.len()).ok()?.to_le_bytes());
        for cell in &self.cells {
            match cell {
                ValuesCell::Default => key.push(0),
                ValuesCell::Null => key.push(1),
                ValuesCell::Bool(_) => key.push(2),
                ValuesCell::Text(_) => key.push(3),
                ValuesCell::Number(_) => key.push(4),
                ValuesCell::Expression(_) => key.push(5),
                ValuesCell::Parameter(number) => {
                    key.extend([6].into_iter().chain(u16::try_from(*number).ok()?.to_le_bytes()))
                }
            }
        }
        key.extend(self.casts.iter().flat_map(|cast| cast.as_ref().map_or(0, SqlType::oid).to_le_bytes()));
        Some(())
    }

    pub fn has_cast(&self, column: usize) -> bool {
        self.casts[column].is_some()
    }

    pub fn has_variables(&self) -> bool {
        self.variable_types.is_some()
    }

    /// The rows with the parameters that `variables` returns for a cell in its place.
    pub fn with_variables(
        &self,
        variables: &dyn Fn(&ast::Expr) -> Option<Vec<VariableCell>>,
    ) -> Result<Self, SqlError> {
        let mut rows = vec![Vec::new(); self.rows];
        let mut types = Vec::new();
        for (row, column) in (0..self.rows).flat_map(|row| (0..self.width).map(move |column| (row, column))) {
            let cell = self.cell(row, column);
            let is_constant =
                !matches!(cell, ValuesCell::Parameter(_) | ValuesCell::Expression(_)) && self.casts[column].is_none();
            let written = if is_constant { None } else { self.expression(row, column)? };
            let Some(found) = written.as_ref().and_then(variables) else {
                rows[row].push(written.map_or_else(|| cell.clone(), |written| ValuesCell::Expression(written.into())));
                continue;
            };
            for VariableCell { index, sql_type } in found {
                types.resize(types.len().max(index + 1), None);
                types[index] = sql_type;
                rows[row].push(ValuesCell::Parameter(index + 1));
            }
        }
        let width = common_width(&rows)?;
        let cells = rows.into_iter().flatten().collect();
        Ok(Self {
            width,
            cells,
            casts: vec![None; width],
            variable_types: Some(types),
            text: self.text.clone(),
            ..*self
        })
    }

    pub fn cell(&self, row: usize, column: usize) -> &ValuesCell {
        &self.cells[row * self.width + column]
    }

    pub fn text(&self, range: &Range<u32>) -> &str {
        &self.text[range.start as usize..range.end as usize]
    }

    /// Whether a cell can be read as a value of the type without a plan.
    pub fn is_plain(&self, row: usize, column: usize, wanted: &SqlType) -> bool {
        let is_text = |sql_type: &SqlType| matches!(sql_type, SqlType::Text | SqlType::Varchar(_));
        let keeps_type =
            self.casts[column].as_ref().is_none_or(|cast| cast == wanted || is_text(cast) && is_text(wanted));
        match (self.cell(row, column), wanted) {
            (ValuesCell::Null, _) => true,
            (ValuesCell::Parameter(number), _) if let Some(types) = &self.variable_types => {
                types[number - 1].as_ref().is_some_and(|given| given == wanted || is_text(given) && is_text(wanted))
            }
            (ValuesCell::Text(_) | ValuesCell::Parameter(_), _)
            | (ValuesCell::Bool(_), SqlType::Bool)
            | (ValuesCell::Number(_), SqlType::Float4 | SqlType::Float8 | SqlType::Numeric(_)) => keeps_type,
            // A number such as `1.5` must be rounded by a cast.
            (ValuesCell::Number(number), SqlType::Int2 | SqlType::Int4 | SqlType::Int8) => {
                keeps_type && self.text(number).bytes().all(|byte| byte.is_ascii_digit() || byte == b'-')
            }
            _ => false,
        }
    }

    /// A cell as an expression; `None` for DEFAULT.
    pub fn expression(&self, row: usize, column: usize) -> Result<Option<ast::Expr>, SqlError> {
        let value = ast::Expr::value(match self.cell(row, column) {
            ValuesCell::Default => return Ok(None),
            ValuesCell::Expression(expr) => return Ok(Some(ast::Expr::clone(expr))),
            ValuesCell::Null => Value::Null,
            ValuesCell::Bool(value) => Value::Boolean(*value),
            ValuesCell::Text(text) => Value::SingleQuotedString(self.text(text).to_owned()),
            ValuesCell::Number(number) => Value::Number(self.text(number).to_owned(), false),
            ValuesCell::Parameter(number) if self.has_variables() => Value::Placeholder(parameter_name(number - 1)),
            ValuesCell::Parameter(number) => Value::Placeholder(format!("${number}")),
        });
        let Some(sql_type) = &self.casts[column] else { return Ok(Some(value)) };
        let mut cast = parse_expression(&format!("NULL::{sql_type}"))?;
        if let ast::Expr::Cast { expr, kind: _, data_type: _, format: _ } = &mut cast {
            **expr = value;
        }
        Ok(Some(cast))
    }
}

/// The text of the cell with which `text` begins. `None` if the cell is empty, or has no end.
fn expression_at(text: &str) -> Option<&str> {
    let mut depth = 0_usize;
    let mut end = 0;
    for lexeme in Lexer::new(text) {
        match lexeme.text(text) {
            "," | ")" if depth == 0 => return if end > 0 { Some(&text[..end]) } else { None },
            "(" | "[" => depth += 1,
            ")" | "]" => depth = depth.checked_sub(1)?,
            ";" => return None,
            _ => {}
        }
        end = lexeme.end;
    }
    None
}

fn common_width<T>(rows: &[Vec<T>]) -> Result<usize, SqlError> {
    let width = rows.first().map_or(0, Vec::len);
    if rows.iter().any(|row| row.len() != width) {
        return Err(SqlError::new(SYNTAX_ERROR, "VALUES lists must all be the same length"));
    }
    Ok(width)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constants_are_read_as_the_parser_reads_them() {
        let ScannedRows { values, rest, .. } =
            ValuesList::scan(" ('it''s)', -1.5e-3 ,NULL,$2::int),\n('', -0, true, $3::int) RETURNING a").unwrap();
        let shown = |at: usize| values.expression(at / 4, at % 4).unwrap().unwrap().to_string();
        let expected = ["'it''s)'", "-1.5e-3", "NULL", "$2::INTEGER", "''", "0", "true", "$3::INTEGER"];
        assert_eq!((0..8).map(shown).collect::<Vec<_>>(), expected);
        assert_eq!(rest, "RETURNING a");
    }

    #[test]
    fn everything_else_is_left_to_the_parser() {
        for text in [
            "(1+1)",
            "(1),(1,2)",
            "(1,2),(1)",
            "('a'\n'b')",
            "(1--c\n)",
            "('a",
            "()",
            "(1::)",
            "(1e)",
            "($0)",
            "(E'a')",
            "(1::int),(2)",
            "('a'::varchar(1))",
            "(é)",
            "(1),",
        ] {
            assert!(ValuesList::scan(text).is_none_or(|rows| rows.has_expressions()), "{text}");
        }
        for text in ["(f()),(g())", "(f()),(f()+1)", "(1),(f())", "(f()),(1)", "(f($$))", "(f(;))"] {
            assert!(ValuesList::scan(text).is_none(), "{text}");
        }
    }

    #[test]
    fn a_parenthesis_in_a_string_or_a_comment_ends_no_expression() {
        for cell in ["f($$)$$)", "f(E'\\')')", "f(/*)*/)", "\")\"()"] {
            let text = format!("({cell}, 1), ({cell}, 2)");
            let rows = ValuesList::scan(&text).unwrap();
            assert_eq!((rows.row_count(), rows.columns().collect::<Vec<_>>()), (2, vec![cell, ""]));
        }
    }
}
