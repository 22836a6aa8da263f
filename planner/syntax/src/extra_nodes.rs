//! The forms of PostgreSQL for which sqlparser's tree has no field. Each takes a node or a field that the parser uses
//! for nothing else, so no name of a client can be mistaken for one. `printing` spells all of them as PostgreSQL does.

use sqlparser::ast::{
    AccessExpr, CastKind, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgOperator, Ident, ObjectName,
    ObjectNamePart, ObjectNamePartFunction, OrderByExpr, OrderByOptions, TableAliasColumnDef, TableSample, Value,
    ValueWithSpan,
};

use crate::name::identifier;

/// The field in `(record).*`, without quotes.
pub(crate) const ALL_FIELDS: &str = "*";

const VARIADIC: &str = "VARIADIC";

/// ROWS FROM has the node of a function in FROM with this name, without quotes.
pub(crate) const ROWS_FROM: &str = "ROWS FROM";

/// Words that stand before an expression.
#[derive(Clone, Copy)]
pub enum ExprPrefix {
    /// Before the first bound of BETWEEN.
    Symmetric,
    /// Before the first item of GROUP BY.
    Distinct,
    /// Before the name of a cursor, as the condition of an UPDATE or a DELETE.
    CurrentOf,
}

/// The rows that EXCLUDE takes out of a window's frame. The clause is the window's last sort key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FrameExclusion {
    CurrentRow,
    Group,
    Ties,
}

/// An item of a list of target columns. OVERRIDING is one too, since the INSERT of a MERGE has no field for it.
pub(crate) enum TargetItem<'a> {
    /// A column, with the fields and subscripts that lead to the assigned part.
    Column(&'a Ident, &'a [AccessExpr]),
    OverridingSystem,
    OverridingUser,
}

/// A call within ROWS FROM.
pub struct RowsFromItem<'a> {
    pub call: &'a Function,
    /// The columns of `AS (a int, b text)`, if the call has that clause.
    pub columns: Vec<TableAliasColumnDef>,
}

impl ExprPrefix {
    fn words(self) -> &'static str {
        match self {
            Self::Symmetric => "SYMMETRIC",
            Self::Distinct => "DISTINCT",
            Self::CurrentOf => "CURRENT OF",
        }
    }

    pub(crate) fn put_before(self, value: Expr) -> Expr {
        Expr::Prefixed { prefix: Ident::new(self.words()), value: Box::new(value) }
    }

    /// The expression behind the words; `None` if it does not begin with them.
    #[must_use]
    pub fn strip(self, expr: &Expr) -> Option<&Expr> {
        match expr {
            Expr::Prefixed { prefix, value } if prefix.value == self.words() => Some(value),
            _ => None,
        }
    }
}

impl FrameExclusion {
    pub(crate) const ALL: [Self; 3] = [Self::CurrentRow, Self::Group, Self::Ties];

    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            Self::CurrentRow => "CURRENT ROW",
            Self::Group => "GROUP",
            Self::Ties => "TIES",
        }
    }

    pub(crate) fn to_key(self) -> OrderByExpr {
        let expr = Expr::value(Value::DoubleQuotedString(self.words().to_owned()));
        OrderByExpr { expr, options: OrderByOptions { sort: None, nulls_first: None }, with_fill: None }
    }

    /// The real sort keys of a window, and its exclusion.
    #[must_use]
    pub fn split(order: &[OrderByExpr]) -> (&[OrderByExpr], Option<Self>) {
        if let [keys @ .., last] = order
            && let Expr::Value(ValueWithSpan { value: Value::DoubleQuotedString(words), span: _ }) = &last.expr
        {
            return (keys, Self::ALL.into_iter().find(|exclusion| exclusion.words() == words));
        }
        (order, None)
    }
}

impl<'a> TargetItem<'a> {
    const SYSTEM: &'static str = "OVERRIDING SYSTEM VALUE";
    const USER: &'static str = "OVERRIDING USER VALUE";

    pub(crate) fn column(name: Ident, access_chain: Vec<AccessExpr>) -> ObjectName {
        if access_chain.is_empty() {
            return name.into();
        }
        let path = Expr::CompoundFieldAccess { root: Box::new(Expr::value(Value::Null)), access_chain };
        let args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(path))];
        ObjectName(vec![ObjectNamePart::Function(ObjectNamePartFunction { name, args })])
    }

    pub(crate) fn overriding(is_system: bool) -> ObjectName {
        ObjectName(vec![extra_part(Ident::new(if is_system { Self::SYSTEM } else { Self::USER }))])
    }

    pub(crate) fn of(written: &'a ObjectName) -> Self {
        let ObjectNamePartFunction { name, args } = match &written.0[0] {
            ObjectNamePart::Identifier(name) => return Self::Column(name, &[]),
            ObjectNamePart::Function(part) => part,
        };
        match args.as_slice() {
            [FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::CompoundFieldAccess { access_chain, root: _ }))] => {
                Self::Column(name, access_chain)
            }
            _ if name.value == Self::SYSTEM => Self::OverridingSystem,
            _ => Self::OverridingUser,
        }
    }
}

impl<'a> RowsFromItem<'a> {
    /// Each column becomes a cast, so that a walk finds its type. `None` if a column lacks its type.
    pub(crate) fn argument(call: Function, columns: Vec<TableAliasColumnDef>) -> Option<FunctionArg> {
        let call = Expr::Function(call);
        if columns.is_empty() {
            return Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(call)));
        }

        let encode = |TableAliasColumnDef { name, data_type }: TableAliasColumnDef| {
            let expr = Box::new(Expr::value(Value::Null));
            let cast = Expr::Cast { kind: CastKind::Cast, expr, data_type: data_type?, format: None };
            Some(Expr::Prefixed { prefix: name, value: Box::new(cast) })
        };
        let casts = columns.into_iter().map(encode).collect::<Option<Vec<Expr>>>()?;
        let arg = FunctionArgExpr::Expr(Expr::Tuple(casts));
        Some(FunctionArg::ExprNamed { name: call, arg, operator: FunctionArgOperator::Space })
    }

    /// The reverse of [`Self::argument`].
    #[must_use]
    pub fn of(argument: &'a FunctionArg) -> Option<Self> {
        let decode = |column: &Expr| {
            let Expr::Prefixed { prefix, value } = column else { return None };
            let Expr::Cast { data_type, kind: _, expr: _, format: _ } = value.as_ref() else { return None };
            Some(TableAliasColumnDef { name: prefix.clone(), data_type: Some(data_type.clone()) })
        };
        match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Function(call))) => {
                Some(Self { call, columns: Vec::new() })
            }
            FunctionArg::ExprNamed {
                name: Expr::Function(call),
                arg: FunctionArgExpr::Expr(Expr::Tuple(casts)),
                operator: _,
            } => Some(Self { call, columns: casts.iter().map(decode).collect::<Option<_>>()? }),
            _ => None,
        }
    }
}

/// Whether the name of a function in FROM stands for ROWS FROM.
#[must_use]
pub fn is_rows_from(name: &ObjectName) -> bool {
    let [ObjectNamePart::Identifier(word)] = name.0.as_slice() else { return false };
    word.value == ROWS_FROM && word.quote_style.is_none()
}

/// Whether a field is the star of `(record).*`.
#[must_use]
pub fn is_star(field: &Ident) -> bool {
    field.value == ALL_FIELDS && field.quote_style.is_none()
}

/// `VARIADIC value` or `VARIADIC name => value`.
pub(crate) fn variadic_argument(name: Option<&Ident>, arg: FunctionArgExpr) -> FunctionArg {
    let prefix = Ident::new(VARIADIC);
    let Some(name) = name else {
        return FunctionArg::Named { name: prefix, arg, operator: FunctionArgOperator::Space };
    };
    // A walk would take an identifier for a column.
    let value = Box::new(Expr::value(Value::DoubleQuotedString(identifier(name))));
    FunctionArg::ExprNamed { name: Expr::Prefixed { prefix, value }, arg, operator: FunctionArgOperator::RightArrow }
}

/// The name of an argument that is written with VARIADIC, if it has one; `None` for any other argument.
#[must_use]
pub fn variadic_name(argument: &FunctionArg) -> Option<Option<&str>> {
    match argument {
        FunctionArg::Named { operator: FunctionArgOperator::Space, name: _, arg: _ } => Some(None),
        FunctionArg::ExprNamed { name: Expr::Prefixed { value, prefix: _ }, arg: _, operator: _ }
            if let Expr::Value(ValueWithSpan { value: Value::DoubleQuotedString(name), span: _ }) = &**value =>
        {
            Some(Some(name))
        }
        _ => None,
    }
}

/// A part of a name that is none of its dotted parts.
pub(crate) fn extra_part(name: Ident) -> ObjectNamePart {
    ObjectNamePart::Function(ObjectNamePartFunction { name, args: Vec::new() })
}

/// The expression after REPEATABLE. sqlparser's own field for it holds only a constant.
#[must_use]
pub fn seed_of(sample: &TableSample) -> Option<&Expr> {
    sample.offset.as_ref()
}

/// The target of ON CONFLICT, as the SQL of its parts and then of its condition. sqlparser has only names for the
/// parts. Its field for the condition stays empty, since a walk would take that for an expression of the statement.
pub(crate) fn conflict_names(parts: Vec<String>, condition: Option<String>) -> Vec<Ident> {
    parts.into_iter().chain([condition.unwrap_or_default()]).map(Ident::new).collect()
}

/// The reverse of [`conflict_names`].
pub(crate) fn conflict_texts(names: Vec<Ident>) -> (Vec<String>, Option<String>) {
    let mut parts: Vec<String> = names.into_iter().map(|name| name.value).collect();
    let condition = parts.pop().filter(|text| !text.is_empty());
    (parts, condition)
}
