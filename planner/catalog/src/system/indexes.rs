//! Indexes, also those of keys, as `pg_index` and `pg_get_indexdef` show them.

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_binder::types::{ExprType, TypeCategory};
use meridian_planner_syntax::output_names::index_column_names;
use meridian_planner_syntax::printing::sql_text;
use meridian_planner_syntax::statements::indexes::{IndexPart, IndexShape};
use meridian_planner_syntax::trees::bare;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintKind};
use meridian_proto::schema::Column;
use sqlparser::ast;

use super::collations::{collation_oid, shown};
use super::expressions::ExpressionDeparser;
use super::fixed::{access_method, operator_class};
use super::types::type_row;
use super::values::{CatalogValue, NamedRow};
use crate::statement_catalog::StatementCatalog;

/// OIDs of the types for which operator classes stand in.
const ANY_ARRAY: u32 = 2277;
const ANY_ENUM: u32 = 3500;
const ANY_RANGE: u32 = 3831;
const INET: u32 = 869;
const RECORD: u32 = 2249;
const TEXT: u32 = 25;

pub(super) struct IndexDescription<'a> {
    catalog: &'a StatementCatalog,
    table: &'a Table,
    constraint: &'a Constraint,
    shape: IndexShape,
    spelling: ExpressionDeparser<'a>,
}

impl<'a> IndexDescription<'a> {
    /// `None` for a constraint without an index.
    pub(super) fn new(
        catalog: &'a StatementCatalog,
        table: &'a Table,
        constraint: &'a Constraint,
        is_pretty: bool,
    ) -> Option<Self> {
        let shape = shape_of(table, constraint)?;
        Some(Self {
            catalog,
            table,
            constraint,
            shape,
            spelling: ExpressionDeparser::of_table(catalog, table, is_pretty),
        })
    }

    /// The column or the expression at a place, counted from 0.
    pub(super) fn part(&self, place: usize) -> Option<String> {
        let included = self.shape.included.iter().map(|name| quote_identifier(name));
        self.shape.parts.iter().map(|part| self.value(part)).chain(included).nth(place)
    }

    /// `table` is the name of the table as it is to be shown.
    pub(super) fn definition(&self, table: &str) -> String {
        let key = self.constraint.key();
        let mut shape = IndexShape { condition: None, ..self.shape.clone() };
        for part in shape.parts.iter_mut().filter(|part| self.names_default_class(part)) {
            part.class = None;
        }

        let mut text = shape.text(|part| self.value(part) + &self.collate_clause(part), str::to_owned);
        text.extend(key.is_some_and(|key| key.nulls_equal).then_some(" NULLS NOT DISTINCT"));
        text.extend(self.condition().map(|condition| format!(" WHERE {condition}")));
        let (unique, name) = (if key.is_some() { "UNIQUE " } else { "" }, quote_identifier(&self.constraint.name));
        format!("CREATE {unique}INDEX {name} ON {table} USING {text}")
    }

    pub(super) fn row(&self) -> NamedRow {
        let (key, IndexShape { method, parts, included, .. }) = (self.constraint.key(), &self.shape);
        // An expression has the place 0.
        let place =
            |name: Option<&String>| name.and_then(|name| self.table.schema.position(name)).map_or(0, |at| at + 1);
        let places = parts.iter().map(|part| part.column.as_ref()).chain(included.iter().map(Some)).map(place);
        let types: Vec<ExprType> =
            parts.iter().map(|part| self.spelling.type_of(&part.value).unwrap_or(ExprType::Text)).collect();
        let class = |(part, value_type): (&IndexPart, &ExprType)| {
            operator_class(method, part.class.as_deref(), class_type(value_type))
        };
        let objects = self.catalog.objects();
        let collation = |(part, value_type): (&IndexPart, &ExprType)| {
            let Some(row) = type_row(value_type.sql_type(None).oid()).filter(|_| value_type.is_collatable()) else {
                return 0;
            };
            i64::from(collation_oid(self.spelling.collation_of(&part.value).as_ref(), row.collation, &objects))
        };
        let option = |part: &IndexPart| i64::from(part.is_descending) + 2 * i64::from(part.nulls_first);
        let computed = parts.iter().filter(|part| part.column.is_none());
        let computed: Vec<_> = computed.map(|part| self.spelling.value(&without_collate(&part.value))).collect();
        vec![
            ("indexrelid", self.constraint.oid.into()),
            ("indrelid", self.table.id.0.into()),
            ("indnatts", ((parts.len() + included.len()) as i64).into()),
            ("indnkeyatts", (parts.len() as i64).into()),
            ("indisunique", key.is_some().into()),
            ("indnullsnotdistinct", key.is_some_and(|key| key.nulls_equal).into()),
            ("indisprimary", key.is_some_and(|key| key.is_primary).into()),
            ("indimmediate", true.into()),
            ("indisvalid", true.into()),
            ("indisready", true.into()),
            ("indislive", true.into()),
            ("indkey", CatalogValue::Numbers(places.map(|place| place as i64).collect())),
            ("indexprs", (!computed.is_empty()).then(|| computed.join(", ")).into()),
            ("indpred", self.condition().into()),
            ("indcollation", CatalogValue::Numbers(parts.iter().zip(&types).map(collation).collect())),
            ("indclass", CatalogValue::Numbers(parts.iter().zip(&types).map(class).map(i64::from).collect())),
            ("indoption", CatalogValue::Numbers(parts.iter().map(option).collect())),
        ]
    }

    fn names_default_class(&self, part: &IndexPart) -> bool {
        let Some(name) = part.class.as_deref() else { return false };
        let Some(value_type) = self.spelling.type_of(&part.value) else { return false };
        let class = |name: Option<&str>| operator_class(&self.shape.method, name, class_type(&value_type));
        class(None) != 0 && class(None) == class(Some(name))
    }

    fn condition(&self) -> Option<String> {
        self.shape.condition.as_deref().map(|text| self.spelling.value(text))
    }

    /// An expression needs parentheses unless it is a call.
    fn value(&self, part: &IndexPart) -> String {
        let value = without_collate(&part.value);
        match (&part.column, self.spelling.respelled_part(&value)) {
            (Some(name), _) => quote_identifier(name),
            (None, Some((text, true))) => text,
            (None, Some((text, false))) => format!("({text})"),
            (None, None) => self.spelling.value(&value),
        }
    }

    /// Empty if the part has the collation that it would have without the clause.
    fn collate_clause(&self, part: &IndexPart) -> String {
        let own = self.spelling.collation_of(&part.value);
        let derived = self.spelling.collation_of(&without_collate(&part.value));
        match own {
            _ if own == derived => String::new(),
            Some(own) => format!(" COLLATE {}", shown(self.catalog, &own)),
            None => " COLLATE \"default\"".to_owned(),
        }
    }
}

fn without_collate(text: &str) -> String {
    match parse_expression(text).map(|value| bare(&value)) {
        Ok(ast::Expr::Collate { expr, collation: _ }) => sql_text(expr.as_ref()),
        _ => text.to_owned(),
    }
}

/// The columns of an index as a relation. An expression is named after its function.
pub(super) fn attributes(catalog: &StatementCatalog, table: &Table, constraint: &Constraint) -> Vec<Column> {
    // Most indexes have only columns, and need no parser.
    let is_plain = match &constraint.kind {
        ConstraintKind::Index(text) => text.matches('(').count() == 1,
        _ => constraint.key().is_none_or(|key| key.parts.is_empty() && key.included.is_empty()),
    };
    let Some(index) = (!is_plain).then(|| IndexDescription::new(catalog, table, constraint, false)).flatten() else {
        return constraint.columns.iter().filter_map(|id| table.schema.column(*id)).cloned().collect();
    };
    let named = |name: &String| table.schema.columns.iter().find(|column| column.name == *name).cloned();
    let part = |part: &IndexPart| {
        part.column.as_ref().and_then(named).or_else(|| {
            let sql_type = index.spelling.type_of(&part.value).unwrap_or(ExprType::Text).sql_type(None);
            let collation = index.spelling.collation_of(&part.value);
            Some(Column { sql_type, modifier: None, collation, ..table.schema.columns.first()?.clone() })
        })
    };
    let columns = index.shape.parts.iter().filter_map(part).chain(index.shape.included.iter().filter_map(named));

    let values: Vec<String> = index.shape.parts.iter().map(|part| part.value.clone()).collect();
    let names = index_column_names(&values, &index.shape.included);
    columns.zip(names).map(|(column, name)| Column { name, ..column }).collect()
}

/// The OID of an index's access method.
pub(super) fn method_of(constraint: &Constraint) -> u32 {
    let ConstraintKind::Index(text) = &constraint.kind else { return access_method("btree") };
    access_method(text.split(' ').next().unwrap_or_default())
}

fn shape_of(table: &Table, constraint: &Constraint) -> Option<IndexShape> {
    let columns = constraint.columns.iter().filter_map(|id| table.schema.column(*id));
    let part =
        |name: &str| IndexPart { value: quote_identifier(name), column: Some(name.to_owned()), ..<_>::default() };
    let parts = columns.map(|column| part(&column.name)).collect();
    let plain = IndexShape { method: "btree".to_owned(), parts, included: Vec::new(), condition: None };
    match &constraint.kind {
        ConstraintKind::Index(text) => Some(IndexShape::parse(text).unwrap_or(plain)),
        ConstraintKind::Key(key) => {
            let computed = (!key.parts.is_empty()).then(|| format!("btree ({})", key.parts.join(", ")));
            let mut shape = computed.and_then(|text| IndexShape::parse(&text)).unwrap_or(plain);
            for (part, options) in shape.parts.iter_mut().zip(&key.options) {
                part.class.clone_from(&options.operator_class);
                part.is_descending = options.is_descending;
                part.nulls_first = options.nulls_first;
            }
            Some(IndexShape { condition: key.condition.clone(), included: key.included.clone(), ..shape })
        }
        _ => None,
    }
}

/// The type whose default operator class serves this type.
fn class_type(value_type: &ExprType) -> u32 {
    match value_type.category() {
        TypeCategory::Array => ANY_ARRAY,
        TypeCategory::Enum => ANY_ENUM,
        TypeCategory::Range => ANY_RANGE,
        TypeCategory::Network => INET,
        TypeCategory::Composite => RECORD,
        _ if *value_type == ExprType::Varchar => TEXT,
        _ if *value_type == ExprType::Char => meridian_proto::SqlType::Char(1).oid(),
        _ => value_type.sql_type(None).oid(),
    }
}
