//! Writes through views (<https://www.postgresql.org/docs/15/sql-createview.html#SQL-CREATEVIEW-UPDATABLE-VIEWS>). The
//! target's relation has the table's columns and then the view's, of which only the latter are in scope. Once a clause
//! is bound, each column of the view is replaced by its expression over the table.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::{OBJECT_NOT_IN_PREREQUISITE_STATE, UNDEFINED_COLUMN};

use super::from::{endless_view, relation_of_view};
use super::scope::with_volatility;
use super::{Binder, QueryParameters};
use crate::Result;
use crate::casts::CastContext;
use crate::catalog::{CheckOption, ResolvedRelation, ResolvedView, TargetCatalog};
use crate::output::{ColumnUse, OutputQuery, TARGET, columns_of, reader_of, references};
use crate::rewrite::{rewrite_expr, rewrite_query};
use crate::statement::ViewCheck;
use crate::table_columns::visible_count;
use crate::tree::{BoundExpr, BoundQuery, BoundRelation, ColumnRef, ExprKind, IsTest, RelationSource};
use crate::types::{BoundField, ExprType};

const NO_SINGLE_TABLE: &str = "The view does not read exactly one table or view.";

/// A view and those below it, in terms of their table.
pub(super) struct UpdatableView {
    pub table: Arc<Table>,
    pub is_only: bool,
    pub columns: Vec<ViewColumn>,
    /// The views from the table upwards.
    layers: Vec<ViewLayer>,
}

pub(super) struct ViewColumn {
    pub field: BoundField,
    value: BoundExpr,
    /// The position in the table; `None` for a computed column.
    position: Option<usize>,
}

struct ViewLayer {
    name: QualifiedName,
    condition: Option<BoundExpr>,
    is_barrier: bool,
    is_checked: bool,
}

impl Binder<'_> {
    /// For each column of a view, whether it can be assigned. `None` if the view takes no writes at all.
    pub fn bind_updatable_columns(mut self, targets: &dyn TargetCatalog, name: &QualifiedName) -> Option<Vec<bool>> {
        let view = self.updatable_view(targets, name, "update").ok()??;
        Some(view.columns.iter().map(|column| column.position.is_some()).collect())
    }

    /// `None` unless the name means a plain view. `verb` words the error for one that takes no writes.
    pub(super) fn updatable_view(
        &mut self,
        targets: &dyn TargetCatalog,
        name: &QualifiedName,
        verb: &str,
    ) -> Result<Option<UpdatableView>> {
        let Ok(ResolvedRelation::View(view @ ResolvedView { is_plain: true, .. })) = self.catalog.definition(name)
        else {
            return Ok(None);
        };
        let (columns, source) = self.view_for_write(view)?;
        self.flattened(targets, &columns, &source, verb)
    }

    /// Binds a view whose owner need not be allowed to read the relation below it. No reader may share the result.
    pub(super) fn view_for_write(&mut self, view: ResolvedView<'_>) -> Result<(Vec<BoundField>, RelationSource)> {
        let mut parameters = QueryParameters::default();
        let mut inner = Binder::new(view.catalog.as_ref(), self.format, &mut parameters);
        inner.views =
            self.views.iter().filter(|(_, query)| query.is_none()).map(|(key, _)| (key.clone(), None)).collect();
        if inner.views.insert((view.name.schema.clone(), view.name.name.clone()), None).is_some() {
            return Err(endless_view(&view.name));
        }
        inner.writes_first_relation = true;
        let query = inner.query(&view.query).map_err(SqlError::without_place)?;
        Ok(relation_of_view(&view, Arc::new(query)))
    }

    /// `None` for a relation that is neither a table of users nor a plain view.
    fn flattened(
        &mut self,
        targets: &dyn TargetCatalog,
        fields: &[BoundField],
        source: &RelationSource,
        verb: &str,
    ) -> Result<Option<UpdatableView>> {
        let (name, query) = match source {
            RelationSource::Table { table, is_only, .. } => {
                return Ok(targets
                    .target(&table.name)
                    .ok()
                    .map(|table| UpdatableView::of_table(table, *is_only, targets)));
            }
            RelationSource::View { name, query, .. } => (name, query),
            _ => return Ok(None),
        };
        let ResolvedRelation::View(ResolvedView { is_plain: true, is_barrier, check_option, .. }) =
            self.catalog.definition(name)?
        else {
            return Ok(None);
        };
        let reject = |reason| {
            SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, format!("cannot {verb} view \"{}\"", name.name))
                .with_detail(reason)
        };
        let below = written_relation(query).map_err(reject)?;
        let below = crate::deeper(|| self.flattened(targets, &below.columns, &below.source, verb))?;
        let mut view = below.ok_or_else(|| reject(NO_SINGLE_TABLE))?;
        let columns = fields.iter().zip(&query.targets).map(|(field, value)| {
            let position =
                if let ExprKind::Column(column) = value.node { view.columns[column.position].position } else { None };
            let mut value = view.over_table(value);
            if value.value_type != field.value_type {
                value = self.convert(value, &field.value_type, field.typmod, CastContext::Assignment)?;
            }
            Ok(ViewColumn { field: field.clone(), value, position })
        });
        let columns = columns.collect::<Result<_>>()?;
        let condition = query.condition.as_ref().map(|condition| view.over_table(condition));
        view.layers.iter_mut().for_each(|layer| layer.is_checked |= check_option == CheckOption::Cascaded);
        view.layers.push(ViewLayer {
            name: name.clone(),
            condition,
            is_barrier,
            is_checked: check_option != CheckOption::None,
        });
        Ok(Some(UpdatableView { columns, ..view }))
    }
}

impl UpdatableView {
    fn of_table(table: Arc<Table>, is_only: bool, targets: &dyn TargetCatalog) -> Self {
        let columns = (0..visible_count(&table)).map(|position| {
            let field = targets.column(&table.schema.columns[position]);
            ViewColumn { value: BoundExpr::column(TARGET, position, &field), field, position: Some(position) }
        });
        Self { columns: columns.collect(), table, is_only, layers: Vec::new() }
    }

    pub(super) fn name(&self) -> &QualifiedName {
        &self.layers[self.layers.len() - 1].name
    }

    /// The views from the statement's target downwards.
    pub(super) fn path(&self) -> Vec<QualifiedName> {
        self.layers.iter().rev().map(|layer| layer.name.clone()).collect()
    }

    /// The position in the table of a column that gets a value.
    pub(super) fn position_of(&self, name: &str, verb: &str) -> Result<usize> {
        let view = &self.name().name;
        let Some(column) = self.columns.iter().find(|column| column.field.name == name) else {
            return Err(SqlError::new(
                UNDEFINED_COLUMN,
                format!("column \"{name}\" of relation \"{view}\" does not exist"),
            ));
        };
        column.position.ok_or_else(|| match self.columns.iter().any(|column| column.position.is_some()) {
            true => SqlError::unsupported(format!("cannot {verb} column \"{name}\" of view \"{view}\""))
                .with_detail("The column is computed."),
            false => SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, format!("cannot {verb} view \"{view}\""))
                .with_detail("All columns of the view are computed."),
        })
    }

    /// The rows of the table that the views show, with all their stored columns.
    pub(super) fn filtered(&self, stored: &[BoundField], table: RelationSource) -> RelationSource {
        self.layers.iter().fold(table, |below, layer| {
            let volatility =
                if let RelationSource::View { query, .. } = &below { query.volatility } else { Default::default() };
            let mut query =
                BoundQuery { condition: layer.condition.clone(), volatility, ..reader_of(stored.to_vec(), below) };
            query.relations[TARGET].alias.clone_from(&self.table.name);
            let names = query.names.clone();
            let query = Arc::new(with_volatility(query));
            RelationSource::View { name: layer.name.clone(), names, query, is_barrier: layer.is_barrier }
        })
    }

    pub(super) fn checks(&self, stored: &[BoundField]) -> Vec<ViewCheck> {
        let check = |layer: &ViewLayer| {
            let is_hidden =
                BoundExpr::new(ExprKind::Test(Box::new(layer.condition.clone()?), IsTest::NotTrue), ExprType::Bool);
            let (names, targets) = columns_of(TARGET, stored).into_iter().unzip();
            let query =
                with_volatility(BoundQuery { names, targets, condition: Some(is_hidden), ..BoundQuery::default() });
            let inputs = Some(references(TARGET, stored.len()).collect());
            let violations = OutputQuery { inputs, ..OutputQuery::new(query, ColumnUse::External) };
            Some(ViewCheck { view: layer.name.name.clone(), violations })
        };
        self.layers.iter().filter(|layer| layer.is_checked).filter_map(check).collect()
    }

    /// Replaces the view's columns of a relation, which follow the stored ones.
    pub(super) fn expand(&self, query: &mut BoundQuery, relation: usize) {
        let width = self.table.schema.columns.len();
        rewrite_query(query, 0, &mut |part, depth| {
            self.replace(part, ColumnRef { up: depth, relation, position: width })
        });
    }

    /// An expression of the view above this one.
    fn over_table(&self, value: &BoundExpr) -> BoundExpr {
        let mut value = value.clone();
        rewrite_expr(&mut value, 0, &mut |part, depth| {
            part.place = None;
            self.replace(part, ColumnRef { up: depth, relation: TARGET, position: 0 });
        });
        value
    }

    /// `first` is the reference to the view's first column.
    fn replace(&self, part: &mut BoundExpr, first: ColumnRef) {
        let ExprKind::Column(column) = part.node else { return };
        if (column.up, column.relation) != (first.up, first.relation) || column.position < first.position {
            return;
        }
        // The marker of the whole row follows the last column.
        let marker = || BoundExpr::new(ExprKind::Constant(true.into()), ExprType::Bool);
        *part = self.columns.get(column.position - first.position).map_or_else(marker, |column| column.value.clone());
        rewrite_expr(part, 0, &mut |inner, depth| match &mut inner.node {
            ExprKind::Column(stored) if stored.up == depth => {
                *stored = ColumnRef { up: depth + first.up, relation: first.relation, ..*stored };
            }
            _ => {}
        });
    }
}

/// Rejects CHECK OPTION for a view with this query, if no row can be written through it.
pub fn check_takes_check_option(query: &BoundQuery) -> Result<()> {
    let has_column = query.targets[..query.names.len()].iter().any(|value| matches!(value.node, ExprKind::Column(_)));
    let reason = written_relation(query).err().or((!has_column).then_some("All columns of the view are computed."));
    let message = "WITH CHECK OPTION is supported only on automatically updatable views";
    reason.map_or(Ok(()), |reason| Err(SqlError::unsupported(message).with_detail(reason)))
}

/// The relation whose rows are those of a view, or the reason why there is none.
fn written_relation(query: &BoundQuery) -> std::result::Result<&BoundRelation, &'static str> {
    let obstacles = [
        (query.distinct.is_some(), "The view has DISTINCT."),
        (query.groups.is_some() || query.having.is_some(), "The view has groups or aggregates."),
        (!query.ctes.is_empty(), "The view has a WITH clause."),
        (query.limit.is_some() || query.offset.is_some(), "The view has LIMIT or OFFSET."),
        (!query.windows.is_empty() || query.qualify.is_some(), "The view has window functions."),
        (!query.sets.is_empty(), "The view has set-returning functions."),
    ];
    match (obstacles.into_iter().find(|(applies, _)| *applies), query.relations.as_slice()) {
        (Some((_, reason)), _) => Err(reason),
        (
            _,
            [
                only @ BoundRelation {
                    source: RelationSource::Table { sample: None, .. } | RelationSource::View { .. },
                    ..
                },
            ],
        ) => Ok(only),
        _ => Err(NO_SINGLE_TABLE),
    }
}
