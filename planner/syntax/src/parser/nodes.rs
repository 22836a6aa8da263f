//! Makes and examines sqlparser's nodes, most of whose fields belong to other dialects.

use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    CastKind, DataType, DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList,
    FunctionArguments, GroupByExpr, ObjectName, Query, Select, SelectFlavor, SetExpr, TableAlias, TableFactor,
    TableFunctionArgs, TableInheritance, TableSampleKind, With,
};

/// The parts of an item of FROM that has a name.
#[derive(Default)]
pub(super) struct NamedFactor {
    pub alias: Option<TableAlias>,
    pub is_only: bool,
    /// `None` for a table.
    pub arguments: Option<Vec<FunctionArg>>,
    pub with_ordinality: bool,
    pub sample: Option<TableSampleKind>,
}

impl NamedFactor {
    pub(super) fn into_node(self, name: ObjectName) -> TableFactor {
        TableFactor::Table {
            name,
            alias: self.alias,
            args: self.arguments.map(|args| TableFunctionArgs { args, settings: None }),
            with_hints: Vec::new(),
            version: None,
            with_ordinality: self.with_ordinality,
            partitions: Vec::new(),
            json_path: None,
            sample: self.sample,
            index_directives: Vec::new(),
            inheritance: self.is_only.then_some(TableInheritance::Only { parenthesized: false }),
        }
    }
}

/// Whether a table is written with ONLY.
#[must_use]
pub fn is_only(factor: &TableFactor) -> bool {
    let TableFactor::Table {
        inheritance,
        name: _,
        alias: _,
        args: _,
        with_hints: _,
        version: _,
        with_ordinality: _,
        partitions: _,
        json_path: _,
        sample: _,
        index_directives: _,
    } = factor
    else {
        return false;
    };
    matches!(inheritance, Some(TableInheritance::Only { parenthesized: _ }))
}

pub(crate) fn remove_only(factor: &mut TableFactor) {
    if let TableFactor::Table {
        inheritance,
        name: _,
        alias: _,
        args: _,
        with_hints: _,
        version: _,
        with_ordinality: _,
        partitions: _,
        json_path: _,
        sample: _,
        index_directives: _,
    } = factor
    {
        *inheritance = None;
    }
}

pub(super) fn new_query(with: Option<With>, body: Box<SetExpr>) -> Box<Query> {
    Box::new(Query {
        with,
        body,
        order_by: None,
        limit_clause: None,
        fetch: None,
        locks: Vec::new(),
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators: Vec::new(),
    })
}

/// A SELECT without any clause.
pub(super) fn new_select(select_token: AttachedToken) -> Box<Select> {
    Box::new(Select {
        select_token,
        optimizer_hints: Vec::new(),
        distinct: None,
        select_modifiers: None,
        top: None,
        top_before_distinct: false,
        projection: Vec::new(),
        exclude: None,
        into: None,
        from: Vec::new(),
        lateral_views: Vec::new(),
        prewhere: None,
        selection: None,
        connect_by: Vec::new(),
        group_by: GroupByExpr::Expressions(Vec::new(), Vec::new()),
        cluster_by: Vec::new(),
        distribute_by: Vec::new(),
        sort_by: Vec::new(),
        having: None,
        named_window: Vec::new(),
        qualify: None,
        window_before_qualify: true,
        value_table_mode: None,
        flavor: SelectFlavor::Standard,
    })
}

/// A call without the clauses that follow its arguments.
pub(super) fn new_call(name: ObjectName, args: FunctionArguments) -> Function {
    Function {
        name,
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args,
        within_group: Vec::new(),
        filter: None,
        null_treatment: None,
        over: None,
    }
}

pub(super) fn positional_arguments(values: Vec<Expr>) -> FunctionArguments {
    let args = values.into_iter().map(|value| FunctionArg::Unnamed(argument_value(value))).collect();
    FunctionArguments::List(FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() })
}

pub(super) fn argument_value(value: Expr) -> FunctionArgExpr {
    match value {
        Expr::QualifiedWildcard(name, _) => FunctionArgExpr::QualifiedWildcard(name),
        value => FunctionArgExpr::Expr(value),
    }
}

pub(super) fn new_cast(kind: CastKind, value: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind, expr: Box::new(value), data_type, format: None }
}

pub(super) fn enclose(value: Expr) -> Expr {
    Expr::Nested(Box::new(value))
}

/// The query of a subquery in any number of parentheses; `None` for another expression.
pub(super) fn into_query(mut value: Expr) -> Option<Box<Query>> {
    loop {
        match value {
            Expr::Nested(inner) => value = *inner,
            Expr::Subquery(query) => return Some(query),
            _ => return None,
        }
    }
}

pub(super) fn without_parentheses(mut value: &Expr) -> &Expr {
    while let Expr::Nested(inner) = value {
        value = inner;
    }
    value
}

/// Whether a call has DISTINCT, ORDER BY, FILTER, OVER or another clause of aggregates and window functions.
#[must_use]
pub fn has_aggregate_clause(call: &Function) -> bool {
    let Function { name: _, uses_odbc_syntax: _, parameters: _, args, within_group, filter, null_treatment: _, over } =
        call;
    let has_inner = match args {
        FunctionArguments::List(FunctionArgumentList { duplicate_treatment, args: _, clauses }) => {
            *duplicate_treatment == Some(DuplicateTreatment::Distinct) || !clauses.is_empty()
        }
        FunctionArguments::None | FunctionArguments::Subquery(_) => false,
    };
    has_inner || filter.is_some() || over.is_some() || !within_group.is_empty()
}
