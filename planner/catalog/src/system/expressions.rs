//! Defaults, checks and the expressions of indexes in PostgreSQL's spelling. The catalog keeps them as they were
//! written, and one that cannot be respelled is shown so.

use std::sync::Arc;

use meridian_pgtypes::{FormatSettings, to_text};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::{Binder, ClauseKind, QueryParameters, QueryPurpose, SuppliedRelation};
use meridian_planner_binder::catalog::{BinderCatalog, ResolvedRelation, TablePolicies};
use meridian_planner_binder::print::{ExprDeparser, calls_citext, print_value, relation_constants, time_constants};
use meridian_planner_binder::registry::{FunctionKind, FunctionOverload};
use meridian_planner_binder::tree::{BoundExpr, BoundQuery, ExprKind};
use meridian_planner_binder::types::{BoundField, CITEXT, DomainType, EnumTypes, ExprType};
use meridian_planner_logical::relations::RelationProvider;
use meridian_planner_syntax::literals::is_cast_to_text;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::catalog::Table;
use meridian_proto::collation::Collation;
use meridian_proto::schema::Column;

use crate::statement_catalog::{PUBLIC, StatementCatalog};

/// The columns that expressions may name.
pub struct ExpressionDeparser<'a> {
    catalog: &'a StatementCatalog,
    enums: EnumTypes,
    row: SuppliedRelation,
    is_pretty: bool,
}

impl<'a> ExpressionDeparser<'a> {
    pub fn of_table(catalog: &'a StatementCatalog, table: &Table, is_pretty: bool) -> Self {
        Self::new(catalog, &table.name, &table.schema.columns, is_pretty)
    }

    pub(super) fn new(catalog: &'a StatementCatalog, name: &str, columns: &[Column], is_pretty: bool) -> Self {
        let enums = catalog.enums();
        let row = SuppliedRelation {
            name: name.to_owned(),
            columns: columns.iter().map(|column| field(column, &enums)).collect(),
        };
        Self { catalog, enums, row, is_pretty }
    }

    /// The text of an expression. One that is shown as it was written gets parentheses.
    pub fn value(&self, text: &str) -> String {
        self.respelled(text, &[]).unwrap_or_else(|| format!("({})", self.catalog.with_short_type_names(text)))
    }

    /// The text of a value for a column; `None` for a text that is shown as it was written.
    pub(super) fn assigned(&self, text: &str, column: &Column) -> Option<String> {
        // A literal keeps its digits, but the fields of an interval decide what it means.
        let field = field(column, &self.enums);
        self.respelled(
            text,
            &[BoundField { typmod: field.typmod.filter(|_| field.value_type == ExprType::Interval), ..field }],
        )
    }

    pub(super) fn type_of(&self, text: &str) -> Option<ExprType> {
        Some(self.bind(text, &[])?.targets.pop()?.value_type)
    }

    /// `None` for that of the database.
    pub(super) fn collation_of(&self, text: &str) -> Option<Arc<Collation>> {
        self.bind(text, &[])?.targets.first()?.collation.named().cloned()
    }

    /// The text of an index's expression, and whether that is a call.
    pub(super) fn respelled_part(&self, text: &str) -> Option<(String, bool)> {
        let is_call = match &self.bind(text, &[])?.targets.first()?.node {
            ExprKind::Call(call) => !call.function.is_operator(),
            node => matches!(node, ExprKind::Choice(..)),
        };
        Some((self.respelled(text, &[])?, is_call))
    }

    pub(super) fn respelled(&self, text: &str, to: &[BoundField]) -> Option<String> {
        self.respelled_over(text, to, std::slice::from_ref(&self.row))
    }

    /// Dumps are made of these texts, so a text must be read back as the expression that it was printed from.
    fn respelled_over(&self, text: &str, to: &[BoundField], rows: &[SuppliedRelation]) -> Option<String> {
        let describe = |query: &BoundQuery, is_pretty| {
            ExprDeparser { query, is_pretty, is_searched: &|schema| self.catalog.searches(schema) }.describe()
        };
        // An older release has kept times as they were written, and each session reads them in its own way.
        let is_fixed = |query: &BoundQuery| time_constants(query).iter().all(|(_, time)| text.contains(time));
        let query = self.bind_over(text, to, rows).filter(is_fixed)?;
        if relation_constants(&query)
            .iter()
            .any(|(place, _)| parse_expression(text).is_ok_and(|tree| is_cast_to_text(&tree, *place)))
        {
            return None;
        }
        let is_read_back = |shown: &String| {
            shown == text
                || self.bind_over(shown, to, rows).and_then(|again| describe(&again, false)).as_ref() == Some(shown)
        };
        let Some(shown) = describe(&query, false).filter(is_read_back) else {
            return self.with_schema_of_citext(&query).map(|text| format!("({text})"));
        };
        self.of_session(&query).or_else(|| if self.is_pretty { describe(&query, true) } else { Some(shown) })
    }

    /// The condition of a trigger. One that cannot be respelled is shown as it was written.
    pub(super) fn trigger_condition(&self, text: &str) -> String {
        let rows = ["old", "new"].map(|name| SuppliedRelation { name: name.to_owned(), ..self.row.clone() });
        let of_citext = || self.with_schema_of_citext(&self.bind_over(text, &[], &rows)?);
        self.respelled_over(text, &[], &rows).or_else(of_citext).unwrap_or_else(|| text.to_owned())
    }

    /// `None` unless the expression calls citext, and the search path would not find that.
    fn with_schema_of_citext(&self, query: &BoundQuery) -> Option<String> {
        (!self.catalog.searches(PUBLIC) && calls_citext(query)).then(|| print_value(query))
    }

    /// A constant time or interval, in the session's styles. Rails reads such a default as it reads a value.
    fn of_session(&self, query: &BoundQuery) -> Option<String> {
        let BoundExpr {
            node: ExprKind::Constant(value),
            value_type: value_type @ (ExprType::Interval | ExprType::Timestamptz),
            ..
        } = query.targets.first()?
        else {
            return None;
        };
        let text =
            to_text(&value_type.sql_type(None), &value.to_array().ok()?, 0, &self.catalog.settings().format(None))?;
        Some(format!("'{text}'::{value_type}"))
    }

    fn bind(&self, text: &str, to: &[BoundField]) -> Option<BoundQuery> {
        self.bind_over(text, to, std::slice::from_ref(&self.row))
    }

    fn bind_over(&self, text: &str, to: &[BoundField], rows: &[SuppliedRelation]) -> Option<BoundQuery> {
        let (format, mut parameters) = (FormatSettings::default(), QueryParameters::default());
        let purpose = QueryPurpose { clause: ClauseKind::Argument, columns: to };
        let binder = Binder::new(self, &format, &mut parameters);
        binder.bind_values(&[&parse_expression(text).ok()?], rows, purpose).ok()
    }
}

/// An expression that names a relation, a domain or a composite type is not respelled.
impl BinderCatalog for ExpressionDeparser<'_> {
    fn relation(&self, name: &QualifiedName) -> Result<ResolvedRelation<'_>, SqlError> {
        Err(name.not_found())
    }

    fn policies(&self, _table: &QualifiedName) -> Result<Option<TablePolicies<'_>>, SqlError> {
        Ok(None)
    }

    fn user_type(&self, name: &QualifiedName) -> Option<ExprType> {
        match self.enums.by_name(name) {
            Some(enum_type) => Some(ExprType::Enum(Arc::clone(enum_type))),
            None if self.catalog.finds_citext(name) && self.catalog.object(name).is_none() => Some(CITEXT),
            None => None,
        }
    }

    fn domain(&self, _name: &QualifiedName) -> Option<(Arc<DomainType>, BoundField)> {
        None
    }

    fn domain_by_oid(&self, _oid: u32) -> Option<(Arc<DomainType>, BoundField)> {
        None
    }

    fn collation(&self, name: &QualifiedName) -> Result<Arc<Collation>, SqlError> {
        self.catalog.find_collation(name)
    }

    fn routines(&self, name: &QualifiedName) -> Result<Vec<Arc<FunctionOverload>>, SqlError> {
        self.catalog.user_functions(name)
    }

    fn derive(&self, _kernel: &str, _kind: FunctionKind, _arguments: &[BoundExpr]) -> Option<ExprType> {
        None
    }
}

/// A composite column gets a type that nothing is converted to or from, so that it is not taken for a text.
fn field(column: &Column, enums: &EnumTypes) -> BoundField {
    let composite = || ExprType::record(Vec::new());
    BoundField::of_arrow(&column.field(), |oid| Some(enums.by_oid(oid).cloned().map_or_else(composite, ExprType::Enum)))
}
