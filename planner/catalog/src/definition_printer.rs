//! Writes the SQL that the catalog stores for a new view, default, check or index. The client's tree is bound first, so
//! the SQL names the same objects and constants under any search path, time zone and date style.
//!
//! A table's expression keeps its written form. ALTER COLUMN TYPE and ON CONFLICT read it without added casts.

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::{SourceLocation, SqlError};
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_binder::print::{qualified_names, relation_constants, time_constants};
use meridian_planner_binder::registry::{FunctionImpl, Volatility};
use meridian_planner_binder::tree::{BoundQuery, ExprKind};
use meridian_planner_logical::functions::identifiers::ObjectLookup;
use meridian_planner_logical::plan::{AssignmentContext, StatementPlanner, is_built_in};
use meridian_planner_logical::stored::{DefinitionBinder, ExpressionScope};
use meridian_planner_syntax::literals::{is_cast_to_text, relation_literals, starts_at};
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::open_matches::{enclose_matches, extend_patterns, extend_patterns_of_condition};
use meridian_planner_syntax::own_columns::unqualify_expression;
use meridian_planner_syntax::printing::sql_text;
use meridian_planner_syntax::qualifying::{SchemaLookup, qualify};
use meridian_planner_syntax::routines::expressions::parse_routine_expression;
use meridian_planner_syntax::routines::qualified;
use meridian_planner_syntax::statements::columns::ColumnValue;
use meridian_planner_syntax::statements::constraints::{ConstraintSpec, SpecKind, WrittenConstraint, columns_in};
use meridian_planner_syntax::statements::indexes::{IndexPart, IndexShape};
use meridian_proto::FIRST_OID;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{GeneratedColumn, GeneratedKind, KeyConstraint, KeyPartOptions};
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{INVALID_OBJECT_DEFINITION, UNDEFINED_COLUMN};
use sqlparser::ast;
use sqlparser::tokenizer::Span;

use crate::statement_catalog::{PUBLIC, StatementCatalog};
use crate::system::StatementObjects;

pub struct DefinitionPrinter<'a> {
    planning: &'a StatementPlanner<'a>,
    catalog: &'a StatementCatalog,
}

impl<'a> DefinitionPrinter<'a> {
    /// `planning` and `catalog` are those of the defining statement.
    pub fn new(planning: &'a StatementPlanner<'a>, catalog: &'a StatementCatalog) -> Self {
        Self { planning, catalog }
    }

    /// A view is printed from its bound query, which fixes the meaning of `*` and of bare columns. `reader` binds as
    /// the view's readers will. A query that has no such spelling keeps its written form.
    pub fn view(&self, written: &ast::Query, reader: &DefinitionBinder<'_>) -> Result<String, SqlError> {
        let query = self.qualified(written, &self.planning.bind(written)?, DefinitionOwner::View)?;
        let bound = self.planning.bind(&query)?;
        if let Some(printed) = reader.printed(&bound, None) {
            return Ok(printed);
        }
        check_written_slices(&bound)?;
        Ok(sql_text(&query))
    }

    /// A query in its written form, as a continuous aggregate needs it.
    pub fn query(&self, written: &ast::Query) -> Result<String, SqlError> {
        let bound = self.planning.bind(written)?;
        check_written_slices(&bound)?;
        Ok(sql_text(&self.qualified(written, &bound, DefinitionOwner::View)?))
    }

    /// An expression over the rows of a table. In a key or a generated column it must be immutable.
    pub fn expression(
        &self,
        written: &ast::Expr,
        table: &Table,
        to: AssignmentContext<'_>,
    ) -> Result<String, SqlError> {
        let bound = self.planning.bind_value(written, table, to)?;
        let is_immutable = bound.targets.iter().all(|value| value.volatility() == Volatility::Immutable);
        let message = match to.clause {
            ClauseKind::Generation if !is_immutable => "generation expression is not immutable",
            ClauseKind::IndexExpression if !is_immutable => "functions in index expression must be marked IMMUTABLE",
            _ => return self.bound_expression(written, &bound, table),
        };
        Err(SqlError::new(INVALID_OBJECT_DEFINITION, message))
    }

    /// The condition of a trigger or the default of a parameter. One that needs no change keeps its spelling.
    pub fn routine_expression(&self, text: &str, scope: &ExpressionScope) -> Result<String, SqlError> {
        let mut written = parse_routine_expression(text)?;
        if matches!(scope, ExpressionScope::Trigger(_)) {
            extend_patterns_of_condition(&mut written);
        }
        let bound = self.planning.bind_routine_expression(&written, scope);
        // Released versions let a default name an object that is created later.
        if let (Err(error), ExpressionScope::Parameter(_)) = (&bound, scope) {
            self.planning.environment().send_notice(
                "WARNING",
                format!("a parameter's default is not valid: {}", error.message),
                None,
            );
        }
        let tree = self.qualified(&written, &bound.unwrap_or_default(), DefinitionOwner::Routine)?;
        Ok(if tree == written { text.to_owned() } else { sql_text(&tree) })
    }

    /// Gives a column its default or its generation expression.
    pub fn set_value(&self, table: &mut Table, column: &str, value: &ColumnValue) -> Result<(), SqlError> {
        let position = position_of(table, column)?;
        let column = &table.schema.columns[position];
        match value {
            ColumnValue::Default(written) => {
                let text = self.expression(written, table, AssignmentContext::to(ClauseKind::Default, &[column]))?;
                table.schema.columns[position].default = Some(text);
            }
            ColumnValue::Generated(written) => {
                let text = self.expression(written, table, AssignmentContext::to(ClauseKind::Generation, &[column]))?;
                table.generated.push(GeneratedColumn { column: column.id, kind: GeneratedKind::Stored(text) });
            }
        }
        Ok(())
    }

    pub fn constraint(&self, written: &WrittenConstraint, table: &Table) -> Result<ConstraintSpec, SqlError> {
        match written {
            WrittenConstraint::OfColumns(spec) => Ok(spec.clone()),
            WrittenConstraint::Check { name, condition } => {
                let kind = SpecKind::Check(self.expression(
                    condition,
                    table,
                    AssignmentContext::to(ClauseKind::Check, &[]),
                )?);
                let columns = columns_in(condition).into_iter().filter(|name| table.schema.position(name).is_some());
                Ok(ConstraintSpec { name: name.clone(), columns: columns.collect(), kind })
            }
            WrittenConstraint::Index { name, shape, is_unique, nulls_equal } => {
                shape
                    .included
                    .iter()
                    .filter_map(|column| position_of(table, column).err())
                    .for_each(|error| self.note_invalid_part(&error));
                let kind = if *is_unique {
                    SpecKind::Key(self.key(shape, *nulls_equal, table)?)
                } else {
                    SpecKind::Index(shape.printed(&|value| self.unevaluated(value, table))?.stored())
                };
                let columns = shape.parts.iter().filter_map(|part| part.column.clone()).collect();
                Ok(ConstraintSpec { name: name.clone(), columns, kind })
            }
        }
    }

    fn key(&self, shape: &IndexShape<ast::Expr>, nulls_equal: bool, table: &Table) -> Result<KeyConstraint, SqlError> {
        let shape = shape
            .printed(&|value| self.expression(value, table, AssignmentContext::to(ClauseKind::IndexExpression, &[])))?;
        let is_computed = shape.parts.iter().any(|part| part.column.is_none());
        let mut key = KeyConstraint { nulls_equal, is_index: true, ..KeyConstraint::default() };

        // The last release accepts these clauses too, but its catalog cannot hold them (R43).
        if self.catalog.view.cluster_version() >= ClusterVersion::THIRD {
            key.options = options_of(&shape.parts);
            key.included = shape.included.into_iter().filter(|name| table.schema.position(name).is_some()).collect();
        }
        if is_computed {
            key.parts = shape.parts.into_iter().map(|part| part.value).collect();
        }
        Ok(KeyConstraint { condition: shape.condition, ..key })
    }

    /// An expression of an index that is not unique. It is never evaluated, so it may name objects that are missing.
    fn unevaluated(&self, written: &ast::Expr, table: &Table) -> Result<String, SqlError> {
        let bound = self.planning.bind_value(written, table, AssignmentContext::to(ClauseKind::IndexExpression, &[]));
        self.bound_expression(
            written,
            &bound.inspect_err(|error| self.note_invalid_part(error)).unwrap_or_default(),
            table,
        )
    }

    fn note_invalid_part(&self, error: &SqlError) {
        self.planning
            .environment()
            .send_notice_once(format!("{}, so a part of the index has no effect", error.message));
    }

    fn bound_expression(&self, written: &ast::Expr, bound: &BoundQuery, table: &Table) -> Result<String, SqlError> {
        let mut tree = self.qualified(written, bound, DefinitionOwner::Table(table))?;
        unqualify_expression(&mut tree, &table.name, &table.schema);
        Ok(sql_text(&tree))
    }

    fn qualified<T>(&self, written: &T, bound: &BoundQuery, owner: DefinitionOwner<'_>) -> Result<T, SqlError>
    where
        T: Clone + ast::Visit + ast::VisitMut,
    {
        let table = if let DefinitionOwner::Table(table) = owner { Some(table) } else { None };
        let mut literals = time_constants(bound);
        for (place, text) in relation_constants(bound) {
            // A view has its own search path, on which a late lookup would not find the relation.
            if matches!(owner, DefinitionOwner::View) || !is_cast_to_text(written, place) {
                literals.extend(self.relation_path(&text, table).map(|path| (place, path)));
            }
        }
        literals.extend(qualified_names(bound, |catalog_type, name| self.object_path(catalog_type, name)));

        let mut tree = written.clone();
        if bound.encloses_matches {
            enclose_matches(&mut tree);
        } else {
            extend_patterns(&mut tree);
        }
        qualify(&mut tree, &SessionSchemas { catalog: self.catalog, calls: routine_calls(bound) }, &literals)?;
        Ok(tree)
    }

    /// A name with its schema, so that no later search path changes its meaning. `None` for a built-in object.
    fn object_path(&self, catalog_type: CatalogType, name: &str) -> Option<String> {
        let catalog = self.catalog.untracked();
        let oid = StatementObjects::new(catalog.clone()).find(catalog_type, name).ok()?;

        let without_path = StatementCatalog { search_path: Vec::new(), is_in_view: false, ..catalog };
        let path = StatementObjects::new(without_path).name(catalog_type, oid).ok()??;
        (oid >= FIRST_OID).then_some(path)
    }

    /// The path for a literal such as that of `nextval('s')`; `None` if it has a schema or names nothing.
    fn relation_path(&self, literal: &str, table: Option<&Table>) -> Option<String> {
        let name = QualifiedName::parse(literal).ok().filter(|name| name.schema.is_none())?;
        if let Some(namespace) = self.catalog.namespace_of(&name) {
            return Some(qualified(namespace, &name.name));
        }
        // The catalog lacks a new table, and the sequences that its serial columns name.
        let table = table?;
        let path = qualified(&table.namespace, &name.name);
        let mut defaults = table.schema.columns.iter().filter_map(|column| column.default.as_deref());
        (name.name == table.name || defaults.any(|text| relation_literals(text).contains(&path))).then_some(path)
    }
}

fn options_of(parts: &[IndexPart]) -> Vec<KeyPartOptions> {
    let of_part = |part: &IndexPart| KeyPartOptions {
        operator_class: part.class.clone(),
        is_descending: part.is_descending,
        nulls_first: part.nulls_first,
    };
    let options: Vec<KeyPartOptions> = parts.iter().map(of_part).collect();
    if options.iter().all(|part| *part == KeyPartOptions::default()) { Vec::new() } else { options }
}

#[derive(Clone, Copy)]
enum DefinitionOwner<'a> {
    View,
    Table(&'a Table),
    Routine,
}

struct SessionSchemas<'a> {
    catalog: &'a StatementCatalog,
    calls: Vec<(SourceLocation, QualifiedName)>,
}

impl SchemaLookup for SessionSchemas<'_> {
    fn of_relation(&self, name: &QualifiedName) -> Option<String> {
        self.catalog.namespace_of(name).filter(|namespace| *namespace != PUBLIC).map(str::to_owned)
    }

    fn of_type(&self, name: &QualifiedName) -> Option<String> {
        self.catalog.namespace_of(name).map(str::to_owned)
    }

    fn of_function(&self, name: &QualifiedName, span: Span) -> Option<String> {
        let calls = || self.calls.iter().filter(|(_, called)| called.name == name.name);
        if let Some((_, called)) = calls().find(|(place, _)| starts_at(span, *place)) {
            return called.schema.clone();
        }
        // The binder keeps only the first of two equal aggregates or sort keys.
        let schema = calls().find_map(|(_, called)| called.schema.clone());
        schema
            .or_else(|| Some(self.catalog.routines(name).first()?.namespace.clone()))
            .filter(|_| !is_built_in(&name.name))
    }
}

/// The users' routines that the binder has chosen, with the places of their calls.
fn routine_calls(query: &BoundQuery) -> Vec<(SourceLocation, QualifiedName)> {
    let mut calls = Vec::new();
    query.any(&mut |part, _| {
        if let (ExprKind::Call(call), Some(place)) = (&part.node, part.place)
            && matches!(call.function.implementation, FunctionImpl::Routine(_))
        {
            calls.push((
                place,
                QualifiedName { schema: call.function.schema.clone(), name: call.function.name.clone() },
            ));
        }
        false
    });
    calls
}

fn position_of(table: &Table, column: &str) -> Result<usize, SqlError> {
    table
        .schema
        .position(column)
        .ok_or_else(|| SqlError::new(UNDEFINED_COLUMN, format!("column \"{column}\" does not exist")))
}

/// In the text of a view, `a[1:2][3]` is an element of a slice, as released versions have stored it.
fn check_written_slices(query: &BoundQuery) -> Result<(), SqlError> {
    let one = ExprKind::Constant(1_i32.into());
    let has_single_subscript = query.any(&mut |part, _| match &part.node {
        ExprKind::Slice(parts) => {
            parts.iter().skip(1).step_by(2).any(|first| first.place.is_none() && first.node == one)
        }
        _ => false,
    });
    if has_single_subscript {
        return Err(SqlError::unsupported("a single subscript within a slice is not supported in this view")
            .with_hint("Write both bounds, as in a[1:2][1:3]."));
    }
    Ok(())
}
