//! A query that looks up rows by equal values, compiled for copies of those rows.

use std::sync::Arc;

use arrow::datatypes::{Field, Schema, SchemaRef};
use meridian_planner_binder::row_statements::{BoundLookup, BoundRowQuery};
use meridian_planner_binder::tree::{BoundExpr, ExprKind, SublinkKind};
use meridian_planner_catalog::routines::datum::{DatumFields, DatumType};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_proto::{SqlType, TableId};

use crate::expression::CompiledExpression;
use crate::scope::{StatementScope, ValueSource};

pub(crate) struct RowQuery {
    pub fields: DatumFields,
    pub form: RowQueryForm,
}

pub(crate) enum RowQueryForm {
    Table(Arc<Lookup>),
    /// An expression over the results of subqueries. One without targets is that of EXISTS.
    Value(Vec<Arc<Lookup>>, Box<CompiledExpression>),
}

pub(crate) struct Lookup {
    pub table: TableId,
    /// The query for `columns` of all rows.
    pub text: String,
    pub columns: Vec<LookupColumn>,
    pub keys: Vec<LookupKey>,
    pub conditions: Vec<CompiledExpression>,
    pub targets: Vec<CompiledExpression>,
}

pub(crate) struct LookupColumn {
    /// The name as SQL writes it.
    pub quoted: String,
    /// Position in the table.
    pub position: usize,
    pub value_type: DatumType,
    /// Whether the column stores exactly the value that a BEFORE trigger has left in it.
    pub is_stored_as_given: bool,
}

pub(crate) struct LookupKey {
    /// Index among the columns of the look-up.
    pub column: usize,
    pub value: CompiledExpression,
    /// The variable that is the whole value.
    pub source: Option<ValueSource>,
}

impl RowQuery {
    /// `None` if a relation is no table of a user, whose rows only writes change.
    pub(crate) fn compile(
        bound: &BoundRowQuery,
        scope: &StatementScope,
        catalog: &StatementCatalog,
        planning: &StatementPlanner<'_>,
    ) -> Option<Self> {
        let compile = |bound: &BoundLookup| Lookup::compile(bound, scope, catalog, planning).map(Arc::new);
        match bound {
            BoundRowQuery::Table(bound) => {
                let lookup = compile(bound)?;
                let field = |((name, _), target): (&(String, BoundExpr), &CompiledExpression)| {
                    (name.clone(), target.result.clone())
                };
                let fields = bound.targets.iter().zip(&lookup.targets).map(field).collect();
                if lookup.targets.is_empty() { None } else { Some(Self { fields, form: RowQueryForm::Table(lookup) }) }
            }
            BoundRowQuery::Value { subqueries, name, value } => {
                let mut lookups = Vec::with_capacity(subqueries.len());
                let mut types = Vec::with_capacity(subqueries.len());
                for (kind, bound) in subqueries {
                    let lookup = compile(bound)?;
                    let is_test = *kind == SublinkKind::Exists;
                    types.push(if is_test { SqlType::Bool } else { lookup.targets.first()?.result.sql.clone() });
                    lookups.push(lookup);
                }

                let value = CompiledExpression::of_value(value, &input_schema(scope, types.iter()), planning);
                let fields = [(name.clone(), value.result.clone())].into();
                Some(Self { fields, form: RowQueryForm::Value(lookups, Box::new(value)) })
            }
        }
    }
}

impl Lookup {
    fn compile(
        bound: &BoundLookup,
        scope: &StatementScope,
        catalog: &StatementCatalog,
        planning: &StatementPlanner<'_>,
    ) -> Option<Self> {
        let table = catalog.resolve(&bound.table)?;
        let mut columns = Vec::with_capacity(bound.columns.len());
        for (position, field) in &bound.columns {
            let stored = table.schema.columns.get(*position).filter(|stored| stored.name == field.name)?;
            columns.push(LookupColumn {
                quoted: quote(&field.name),
                position: *position,
                value_type: DatumType {
                    collation: field.collation.named().cloned(),
                    ..DatumType::of_bound(&field.value_type, field.typmod)
                },
                is_stored_as_given: stored.modifier.is_none() && table.generated(stored.id).is_none(),
            });
        }

        let variables = scope.schema();
        let key = |(column, value): &(usize, BoundExpr)| LookupKey {
            column: *column,
            value: CompiledExpression::of_value(value, &variables, planning),
            source: source_of(value, scope),
        };
        let input = input_schema(scope, columns.iter().map(|column| &column.value_type.sql));
        let over_row = |value: &BoundExpr| CompiledExpression::of_value(value, &input, planning);

        let names: Vec<_> = columns.iter().map(|column| column.quoted.as_str()).collect();
        let (schema, name) = (quote(bound.table.schema.as_deref()?), quote(&bound.table.name));
        Some(Self {
            table: table.id,
            text: format!("SELECT {} FROM {schema}.{name}", names.join(", ")),
            keys: bound.keys.iter().map(key).collect(),
            conditions: bound.conditions.iter().map(over_row).collect(),
            targets: bound.targets.iter().map(|(_, target)| over_row(target)).collect(),
            columns,
        })
    }
}

fn input_schema<'a>(scope: &StatementScope, further: impl Iterator<Item = &'a SqlType>) -> SchemaRef {
    let mut fields = scope.schema().fields().to_vec();
    for sql_type in further {
        fields.push(Arc::new(Field::new(format!("${}", fields.len() + 1), sql_type.arrow(), true)));
    }
    Arc::new(Schema::new(fields))
}

fn source_of(value: &BoundExpr, scope: &StatementScope) -> Option<ValueSource> {
    match &value.node {
        ExprKind::Column(column) => Some(scope.source(column.position)),
        ExprKind::Cast(inner, _) if value.value_type.is_string() && inner.value_type.is_string() => {
            source_of(inner, scope)
        }
        _ => None,
    }
}

fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
