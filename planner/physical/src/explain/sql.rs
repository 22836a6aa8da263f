//! Writes the expressions of a physical plan as SQL. Kernels get the spelling of their operators and casts back, and
//! whatever only serves the executor is left out: keys for comparisons, and the guards of AND and OR.

use std::sync::Arc;

use arrow::compute::SortOptions;
use arrow::datatypes::{DataType, Field, Schema};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::{
    BinaryExpr, CaseExpr, CastExpr, Column, InListExpr, IsNotNullExpr, IsNullExpr, LikeExpr, Literal, NegativeExpr,
    NotExpr, TryCastExpr,
};
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr, ScalarFunctionExpr};
use datafusion::scalar::ScalarValue;
use meridian_fragment::neighbour;
use meridian_fragment::{KeyFilter, RangeSections};
use meridian_proto::SqlType;
use meridian_proto::packed::PackedType;
use meridian_proto::time::US_PER_DAY;

use super::node::{ColumnLabel, identifier};

type Expr = Arc<dyn PhysicalExpr>;

/// Gives the text of a value of a type in the session's formats; `None` for a value that has none.
pub type ValueFormatter<'a> = &'a dyn Fn(&ScalarValue, &SqlType) -> Option<String>;

/// Most items of an IN list, and most characters of a constant, that are written out.
const ITEMS_MAX: usize = 32;
const CONSTANT_CHARS_MAX: usize = 256;

/// The mark of a hidden constant. It has no number, which would tell equal values from different ones.
const HIDDEN_CONSTANT: &str = "$?";

/// The character between a column's name and the number that makes it unique within its statement.
const HIDDEN: char = '\u{1}';

/// Writes expressions over the rows of an operator's inputs.
#[derive(Clone, Copy)]
pub(super) struct ExprPrinter<'a> {
    pub inputs: &'a [&'a [ColumnLabel]],
    /// `None` if constants are hidden.
    text_of: Option<ValueFormatter<'a>>,
    /// The type of constants that are held as bytes. Only the operand beside them tells it.
    packed: Option<PackedType>,
}

impl<'a> ExprPrinter<'a> {
    pub fn new(inputs: &'a [&'a [ColumnLabel]], text_of: Option<ValueFormatter<'a>>) -> Self {
        Self { inputs, text_of, packed: None }
    }

    pub fn hides_constants(&self) -> bool {
        self.text_of.is_none()
    }

    /// For the constants that are compared with values of a field.
    pub fn beside_field(&self, field: &Field) -> Self {
        let packed = if let Some(SqlType::Packed(packed)) = SqlType::of_field(field) { Some(packed) } else { None };
        // An address may be compared with a network.
        Self {
            packed: packed
                .map(|packed| if packed == PackedType::Cidr { PackedType::Inet } else { packed.with_length(None) }),
            ..*self
        }
    }

    /// For the constants among these operands.
    fn beside<'e>(&self, operands: impl IntoIterator<Item = &'e Expr>) -> Self {
        let of_operand = |operand: &Expr| match operand.downcast_ref::<Column>() {
            Some(column) => self.beside_field(&self.label_of(column)?.field).packed,
            None => self.beside(operand.children()).packed,
        };
        let is_bytes = |operand: &&Expr| {
            operand.downcast_ref::<ScalarFunctionExpr>().is_none_or(|call| *call.return_type() == DataType::Binary)
        };
        Self { packed: operands.into_iter().filter(is_bytes).find_map(of_operand), ..*self }
    }

    /// Writes an expression over other columns.
    pub fn over(&self, columns: &[ColumnLabel], expr: &Expr) -> String {
        ExprPrinter::new(&[columns], self.text_of).expr(expr)
    }

    pub fn expr(&self, expr: &Expr) -> String {
        if let Some(column) = expr.downcast_ref::<Column>() {
            self.label_of(column).map_or_else(|| name_of(column.name()), |label| label.sql.clone())
        } else if let Some(literal) = expr.downcast_ref::<Literal>() {
            self.constant(literal.value())
        } else if let Some(binary) = expr.downcast_ref::<BinaryExpr>() {
            self.beside([binary.left(), binary.right()].into_iter().filter(|_| !binary.op().is_logic_operator()))
                .binary(binary)
        } else if let Some(key) = KeyFilter::key_of(expr) {
            format!("({} IN (keys of the join))", self.expr(key))
        } else if let Some(value) = RangeSections::argument_of(expr) {
            format!("range_section({})", self.expr(value))
        } else if let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() {
            self.beside(call.args()).call(call)
        } else if let Some(case) = expr.downcast_ref::<CaseExpr>() {
            self.case(case)
        } else if let Some(list) = expr.downcast_ref::<InListExpr>() {
            self.beside([list.expr()]).in_list(list)
        } else if let Some(cast) = expr.downcast_ref::<CastExpr>() {
            format!("{}::{}", self.expr(cast.expr()), type_name(cast.cast_type()))
        } else if let Some(cast) = expr.downcast_ref::<TryCastExpr>() {
            format!("{}::{}", self.expr(cast.expr()), type_name(cast.cast_type()))
        } else if let Some(like) = expr.downcast_ref::<LikeExpr>() {
            let not = if like.negated() { "NOT " } else { "" };
            let word = if like.case_insensitive() { "ILIKE" } else { "LIKE" };
            format!("({} {not}{word} {})", self.expr(like.expr()), self.expr(like.pattern()))
        } else {
            self.other(expr)
        }
    }

    pub fn list<'e>(&self, exprs: impl IntoIterator<Item = &'e Expr>) -> Vec<String> {
        exprs.into_iter().map(|expr| self.expr(expr)).collect()
    }

    pub fn order<'e>(&self, keys: impl IntoIterator<Item = &'e PhysicalSortExpr>) -> Vec<String> {
        keys.into_iter().map(|key| sorted(self.expr(&key.expr), key.options)).collect()
    }

    /// An operator of two inputs does not tell which one a column belongs to. Its place and its name do.
    fn label_of(&self, column: &Column) -> Option<&'a ColumnLabel> {
        let has_name = |label: &&ColumnLabel| label.field.name() == column.name();
        let in_place = || self.inputs.iter().filter_map(|input| input.get(column.index()));
        let together = || self.inputs.iter().copied().flatten();
        let by_name = || together().nth(column.index()).filter(has_name).or_else(|| together().find(has_name));
        in_place().find(has_name).or_else(by_name)
    }

    pub fn constant(&self, value: &ScalarValue) -> String {
        let Some(text_of) = self.text_of else { return HIDDEN_CONSTANT.to_owned() };
        let data_type = value.data_type();
        if let ScalarValue::Struct(row) = value
            && !value.is_null()
        {
            let fields = row.columns().iter().filter_map(|field| ScalarValue::try_from_array(field, 0).ok());
            return format!("ROW({})", fields.map(|field| self.constant(&field)).collect::<Vec<_>>().join(", "));
        }
        let packed = self.packed.filter(|_| data_type == DataType::Binary).map(SqlType::Packed);
        let mut types = packed.into_iter().chain(SqlType::of_arrow(&data_type)).filter(|_| !value.is_null());
        let Some((text, sql_type)) = types.find_map(|sql_type| Some((text_of(value, &sql_type)?, sql_type))) else {
            return if value.is_null() { "NULL".to_owned() } else { value.to_string() };
        };
        let text = shortened(text, CONSTANT_CHARS_MAX);
        let is_number = data_type.is_numeric() || data_type == DataType::LargeBinary;
        match value {
            ScalarValue::Boolean(Some(flag)) => flag.to_string(),
            _ if is_number && text.ends_with(|last: char| last.is_ascii_digit()) => text,
            _ if data_type.is_string() => format!("'{}'", text.replace('\'', "''")),
            _ => format!("'{}'::{sql_type}", text.replace('\'', "''")),
        }
    }

    /// Plans make the ends of ranges inclusive. An end is written as an exclusive one again where that is shorter.
    pub fn comparison(&self, left: &str, op: Operator, value: &ScalarValue) -> String {
        let (step, strict) = match op {
            Operator::GtEq => (-1, ">"),
            Operator::LtEq => (1, "<"),
            _ => return format!("({left} {} {})", symbol_of(op), self.constant(value)),
        };
        let next = match value {
            ScalarValue::TimestampMicrosecond(Some(us), _) if *us != i64::MIN && *us != i64::MAX => {
                neighbour(value, step)
            }
            ScalarValue::Float64(Some(end)) => Some(if step > 0 { end.next_up() } else { end.next_down() }.into()),
            ScalarValue::Float32(Some(end)) => Some(if step > 0 { end.next_up() } else { end.next_down() }.into()),
            _ => None,
        };
        let text = self.constant(value);
        match next.map(|next| self.constant(&next)).filter(|next| next.len() < text.len()) {
            Some(next) => format!("({left} {strict} {next})"),
            None => format!("({left} {op} {text})"),
        }
    }

    fn binary(&self, binary: &BinaryExpr) -> String {
        let (left, op, right) = (binary.left(), *binary.op(), binary.right());
        if matches!(op, Operator::And | Operator::Or) {
            return format!("({})", self.list(operands(binary)).join(&format!(" {op} ")));
        }
        match right.downcast_ref::<Literal>().map(Literal::value) {
            // Floats are added by a kernel. This sum only turns minus zero into zero.
            Some(ScalarValue::Float64(Some(0.0)) | ScalarValue::Float32(Some(0.0))) if op == Operator::Plus => {
                self.expr(left)
            }
            // The key of a jsonb does not tell its value.
            Some(key @ ScalarValue::Binary(_)) if kernel_of(left) == Some("jsonb_order") => {
                self.comparison(&format!("jsonb_order({})", self.expr(left)), op, key)
            }
            Some(value) => self.comparison(&self.expr(left), op, &value_of_key(left, value)),
            None => format!("({} {} {})", self.expr(left), symbol_of(op), self.expr(right)),
        }
    }

    fn in_list(&self, list: &InListExpr) -> String {
        let item = |item: &Expr| match item.downcast_ref::<Literal>() {
            Some(literal) => self.constant(&value_of_key(list.expr(), literal.value())),
            None => self.expr(item),
        };
        let mut items: Vec<String> = list.list().iter().take(ITEMS_MAX).map(item).collect();
        if list.list().len() > ITEMS_MAX {
            items.push(format!("and {} more", list.list().len() - ITEMS_MAX));
        }
        format!("({} {}IN ({}))", self.expr(list.expr()), if list.negated() { "NOT " } else { "" }, items.join(", "))
    }

    fn case(&self, case: &CaseExpr) -> String {
        let mut words = vec!["CASE".to_owned()];
        words.extend(case.expr().map(|operand| self.expr(operand)));
        let branch = |(when, then): &(Expr, Expr)| format!("WHEN {} THEN {}", self.expr(when), self.expr(then));
        words.extend(case.when_then_expr().iter().map(branch));
        words.extend(case.else_expr().map(|otherwise| format!("ELSE {}", self.expr(otherwise))));
        words.join(" ") + " END"
    }

    fn call(&self, call: &ScalarFunctionExpr) -> String {
        let (name, arguments) = (call.fun().name(), self.list(call.args()));
        let is_path =
            |step: &Expr| step.downcast_ref::<Literal>().is_some_and(|literal| literal.value().data_type().is_nested());
        match (name, arguments.as_slice()) {
            (
                "interval_order" | "jsonb_order" | "numeric_key" | "numeric_keys" | "numeric_value" | "range_key"
                | "spread" | "typed" | "only_one",
                [value],
            ) => value.clone(),
            (
                "date_to_timestamp" | "double_of" | "double_to_real" | "from_text" | "numeric_to_double"
                | "timestamp_to_date" | "to_text",
                [value],
            ) => {
                let field = call.return_field(&Schema::empty());
                format!("{value}::{}", field.map_or_else(|_| type_name(call.return_type()), |field| type_of(&field)))
            }
            (_, [value]) if call.fun().inner().is::<meridian_fragment::TextInput>() => {
                format!("{value}::{}", type_name(call.return_type()))
            }
            ("fit_numeric", [value, _]) => format!("{value}::{}", type_name(call.return_type())),
            ("numeric_absolute", [value]) => format!("abs({value})"),
            ("row_of" | "row_key", [_, fields @ ..]) => format!("ROW({})", fields.join(", ")),
            ("record_out", [_, fields @ ..]) => format!("ROW({})::text", fields.join(", ")),
            ("field_of", [row, place]) if let Ok(place) = place.parse::<usize>() => {
                let made = call.args()[0].downcast_ref::<ScalarFunctionExpr>().filter(|inner| inner.name() == "row_of");
                match made.and_then(|made| made.args().get(place + 1)) {
                    Some(field) => self.expr(field),
                    None => format!("({row}).f{}", place + 1),
                }
            }
            ("numeric_negate" | "float_negate", [value]) => format!("(- {value})"),
            ("timezone", [zone, time]) => format!("({time} AT TIME ZONE {zone})"),
            ("extract", [unit, time]) => format!("EXTRACT({} FROM {time})", unit.trim_matches('\'')),
            ("json_get", [json, path]) if is_path(&call.args()[1]) => format!("({json} #> {path})"),
            ("json_get_text", [json, path]) if is_path(&call.args()[1]) => format!("({json} #>> {path})"),
            // A third argument is the session's time zone.
            (_, [left, right, ..]) if let Some(symbol) = operator_of(name) => format!("({left} {symbol} {right})"),
            _ => format!("{}({})", without_numbers(function_of(name)), arguments.join(", ")),
        }
    }

    fn other(&self, expr: &Expr) -> String {
        match expr.children().as_slice() {
            [operand] if expr.is::<IsNullExpr>() => format!("({} IS NULL)", self.expr(operand)),
            [operand] if expr.is::<IsNotNullExpr>() => format!("({} IS NOT NULL)", self.expr(operand)),
            [operand] if expr.is::<NotExpr>() => format!("(NOT {})", self.expr(operand)),
            [operand] if expr.is::<NegativeExpr>() => format!("(- {})", self.expr(operand)),
            operands => self.rewritten(&expr.to_string(), operands.iter().copied()),
        }
    }

    /// DataFusion's text of an operator or an expression, with SQL in place of the expressions within it.
    pub fn rewritten<'e>(&self, text: &str, parts: impl IntoIterator<Item = &'e Expr>) -> String {
        let mut parts: Vec<(String, &Expr)> = parts.into_iter().map(|part| (part.to_string(), part)).collect();
        parts.retain(|(written, _)| !written.is_empty());
        parts.sort_by_key(|(written, _)| std::cmp::Reverse(written.len()));
        let (mut done, mut between, mut rest) = (String::new(), String::new(), text);
        while let Some(next) = rest.chars().next() {
            let is_within_word = between.ends_with(|last: char| last.is_alphanumeric() || "_@".contains(last));
            match parts.iter().find(|(written, _)| !is_within_word && rest.starts_with(written)) {
                Some((written, part)) => {
                    done = done + &without_numbers(&std::mem::take(&mut between)) + &self.expr(part);
                    rest = &rest[written.len()..];
                }
                None => {
                    between.push(next);
                    rest = &rest[next.len_utf8()..];
                }
            }
        }
        done + &without_numbers(&between)
    }

    pub fn aggregate(&self, function: &AggregateFunctionExpr, filter: Option<&Expr>) -> String {
        let (name, arguments) = (function.fun().name(), function.expressions());
        let is_constant =
            |operand: &Expr| operand.downcast_ref::<Literal>().is_some_and(|literal| !literal.value().is_null());
        let mut inner = match (name, arguments.as_slice()) {
            ("count", [counted]) if is_constant(counted) && !function.is_distinct() => "*".to_owned(),
            ("sum" | "avg", [summed]) => self.expr(self.before_widening(summed)),
            _ => self.list(&arguments).join(", "),
        };
        if function.is_distinct() {
            inner.insert_str(0, "DISTINCT ");
        }
        let order = self.order(function.order_bys()).join(", ");
        if !order.is_empty() && function.fun().supports_within_group_clause() {
            // DataFusion has the sorted value as the first argument.
            inner = format!("{}) WITHIN GROUP (ORDER BY {order}", self.list(arguments.iter().skip(1)).join(", "));
        } else if !order.is_empty() {
            inner = format!("{inner} ORDER BY {order}");
        }
        let filter = filter.map(|filter| format!(" FILTER (WHERE {})", self.expr(filter))).unwrap_or_default();
        format!("{}({inner}){filter}", function_of(name))
    }

    /// The column below the cast that gives a sum of integers its room.
    fn before_widening<'e>(&self, summed: &'e Expr) -> &'e Expr {
        let cast = summed.downcast_ref::<CastExpr>().filter(|cast| !cast.cast_type().is_floating());
        let is_integer = |inner: &&Expr| {
            let label = inner.downcast_ref::<Column>().and_then(|column| self.label_of(column));
            label.is_some_and(|label| label.field.data_type().is_integer())
        };
        cast.map(CastExpr::expr).filter(is_integer).unwrap_or(summed)
    }
}

/// The operands of a chain of ANDs, or of ORs. One that a CASE guards is taken out of it.
fn operands(chain: &BinaryExpr) -> Vec<&Expr> {
    let (mut found, mut rest) = (Vec::new(), vec![unguarded(chain), chain.left()]);
    while let Some(expr) = rest.pop() {
        match expr.downcast_ref::<BinaryExpr>().filter(|inner| inner.op() == chain.op()) {
            Some(inner) => rest.extend([unguarded(inner), inner.left()]),
            None => found.push(expr),
        }
    }
    found
}

/// The `right` of `left AND CASE WHEN left IS NOT FALSE THEN right ELSE false END`, also with IS TRUE.
/// Any other right side is returned as it is.
fn unguarded(binary: &BinaryExpr) -> &Expr {
    let decides = ScalarValue::from(*binary.op() == Operator::Or);
    let is_decided = |expr: &Expr| expr.downcast_ref::<Literal>().is_some_and(|literal| *literal.value() == decides);
    let is_guard = |when: &Expr| {
        let Some(when) = when.downcast_ref::<BinaryExpr>().filter(|when| when.left() == binary.left()) else {
            return false;
        };
        let test = if is_decided(when.right()) { Operator::IsDistinctFrom } else { Operator::IsNotDistinctFrom };
        *when.op() == test && when.right().is::<Literal>()
    };
    let case = binary.right().downcast_ref::<CaseExpr>().filter(|case| case.else_expr().is_some_and(is_decided));
    match case.map(CaseExpr::when_then_expr) {
        Some([(when, then)]) if is_guard(when) => then,
        _ => binary.right(),
    }
}

/// The value that a constant stands for if it is compared with the key of a numeric or an interval.
fn value_of_key(compared: &Expr, key: &ScalarValue) -> ScalarValue {
    const NS_PER_DAY: i128 = US_PER_DAY as i128 * 1000;
    match (kernel_of(compared), key) {
        (Some("numeric_key"), ScalarValue::Binary(bytes)) => ScalarValue::LargeBinary(bytes.clone()),
        (Some("interval_order"), ScalarValue::Decimal128(Some(ns), ..))
            if let Ok(days) = i32::try_from(ns / NS_PER_DAY) =>
        {
            ScalarValue::new_interval_mdn(0, days, (ns % NS_PER_DAY) as i64)
        }
        _ => key.clone(),
    }
}

fn kernel_of(expr: &Expr) -> Option<&str> {
    expr.downcast_ref::<ScalarFunctionExpr>().map(|call| call.fun().name())
}

fn symbol_of(op: Operator) -> String {
    match op {
        Operator::NotEq => "<>".to_owned(),
        Operator::BitwiseXor => "#".to_owned(),
        op => op.to_string(),
    }
}

/// The function that a kernel computes.
fn function_of(kernel: &str) -> &str {
    match kernel.split_once('_') {
        Some(("inet", "merge" | "same_family")) | Some(("range", "merge")) => kernel,
        Some(("range", "of")) => "range",
        Some(("up", "to_two")) => "only_value",
        Some(("numeric", function @ ("greatest" | "least"))) => function,
        Some(("bits" | "decimal" | "inet" | "range" | "numrange", function)) => function,
        _ => kernel,
    }
}

/// The operator that a kernel computes.
fn operator_of(kernel: &str) -> Option<&'static str> {
    Some(match kernel.split_once('_')? {
        ("int" | "float" | "numeric" | "decimal" | "time" | "date" | "interval" | "timetz", operation) => {
            match operation {
                "add" => "+",
                "subtract" | "difference" => "-",
                "multiply" => "*",
                "divide" => "/",
                "modulo" => "%",
                _ => return None,
            }
        }
        ("text" | "jsonb" | "array" | "bits", "concat") => "||",
        ("bits", "and") => "&",
        ("bits", "or") => "|",
        ("bits", "xor") => "#",
        ("bits", "shift_left") => "<<",
        ("bits", "shift_right") => ">>",
        ("jsonb" | "array", "contains") => "@>",
        ("range", "contains" | "has") => "@>",
        ("array" | "inet" | "range", "overlaps") => "&&",
        ("inet", "contains") => ">>",
        ("inet", "covers") => ">>=",
        ("inet", "and") => "&",
        ("inet", "or") => "|",
        ("inet", "add") | ("range", "union") => "+",
        ("inet", "subtract") | ("range", "minus") => "-",
        ("range", "intersect") => "*",
        ("range", "before") => "<<",
        ("range", "overleft") => "&<",
        ("range", "overright") => "&>",
        ("range", "adjacent") => "-|-",
        ("json", "get") => "->",
        ("json", "get_text") => "->>",
        ("jsonb", "delete") => "-",
        ("jsonb", "delete_path") => "#-",
        ("jsonb", "exists") => "?",
        ("jsonb", "exists_any") => "?|",
        ("jsonb", "exists_all") => "?&",
        _ => return None,
    })
}

/// A sort key without the words that are SQL's defaults.
pub(super) fn sorted(key: String, options: SortOptions) -> String {
    key + match (options.descending, options.nulls_first) {
        (false, false) => "",
        (false, true) => " NULLS FIRST",
        (true, true) => " DESC",
        (true, false) => " DESC NULLS LAST",
    }
}

pub(super) fn shortened(mut text: String, chars_max: usize) -> String {
    if let Some((end, _)) = text.char_indices().nth(chars_max) {
        text.replace_range(end.., "...");
    }
    text
}

fn type_name(data_type: &DataType) -> String {
    type_of(&Field::new("", data_type.clone(), true))
}

fn type_of(field: &Field) -> String {
    SqlType::of_field(field).map_or_else(|| "record".to_owned(), |sql_type| sql_type.to_string())
}

/// The name of a column that no input explains.
pub(super) fn name_of(column: &str) -> String {
    let shown = column.split(HIDDEN).next().unwrap_or(column);
    // DataFusion names a computed column after its expression, which is no identifier.
    if shown.contains('(') { without_numbers(column) } else { identifier(shown) }
}

/// A text without the positions of columns, as in `time@0`, and without the numbers that make names unique.
fn without_numbers(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        if letter == HIDDEN || (letter == '@' && letters.peek().is_some_and(char::is_ascii_digit)) {
            while letters.next_if(char::is_ascii_digit).is_some() {}
        } else {
            plain.push(letter);
        }
    }
    plain
}
