//! INSERT: its columns, its query and ON CONFLICT.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::statements::insert::{ConflictTarget, InsertColumns, InsertSource, InsertStatement};
use meridian_planner_syntax::statements::update_delete::WriteTarget;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::catalog::Table;
use meridian_proto::row_security::PolicyCommand;
use meridian_proto::sqlstate::GENERATED_ALWAYS;
use sqlparser::ast;

use super::Binder;
use super::clause::ClauseKind;
use super::errors::syntax;
use super::ordered_defaults::omitted;
use super::policies::{PolicyRows, commands_of};
use super::scope::with_volatility;
use super::targets::{NewValue, assigned_twice, null};
use crate::Result;
use crate::output::{ColumnUse, OutputQuery, TARGET, columns_of, insert_targets, reader_of, references};
use crate::statement::{BoundConflict, BoundInsert, BoundSource, ConflictKey, ConflictUpdate, WritePolicies};
use crate::table_columns::{listed_twice, visible_count, why_generated};
use crate::tree::{BoundExpr, BoundQuery, RelationSource};
use crate::types::{BoundField, ExprType};

/// Indexes of the relations of DO UPDATE after the target: the offered row, and the number of the pair.
const EXCLUDED: usize = 1;
const PAIR: usize = 2;

const VERB: &str = "insert into";

impl Binder<'_> {
    /// `usage` is that of the columns of RETURNING.
    pub(super) fn insert(&mut self, insert: &InsertStatement, usage: ColumnUse) -> Result<BoundInsert> {
        let table = self.find_target(&insert.target.name, VERB)?;
        let (source, given) = match &insert.source {
            InsertSource::Values(values, with) => self.in_scope(|binder| {
                with.iter().try_for_each(|with| binder.ctes(with, true))?;
                binder.inserted_values(&table, &insert.columns, values)
            })?,
            InsertSource::Query(query) => {
                let enclosing = std::mem::replace(&mut self.state().binds_insert_source, true);
                let query = self.open_query(query, ClauseKind::Select)?;
                self.state().binds_insert_source = enclosing;
                let (rows, given) = self.inserted_query(&table, &insert.columns, query)?;
                (BoundSource::Query(rows), given)
            }
        };
        if insert.conflict.is_some() || insert.returning.is_some() {
            // The session supplies the rows, so there is no scan.
            self.add_table(&insert.target, &table, Arc::new(()))?;
        }
        let mut conflict = None;
        if let Some(written) = &insert.conflict {
            // The names of a key can only mean columns.
            let variables = self.parameters.variables.take();
            let key = self.conflict_key(&written.target);
            self.parameters.variables = variables;
            let key = key.map_err(SqlError::without_place)?;
            self.state().reads_target |= !matches!(key, ConflictKey::Any);
            if let ConflictKey::Constraint(name) = &key {
                let named = table.constraints.iter().filter(|constraint| constraint.name == *name);
                let columns = named.flat_map(|constraint| &constraint.columns);
                self.state().column_uses.read.extend(columns.filter_map(|id| table.schema.position_of(*id)));
            }
            let update = written.update.as_ref().map(|update| self.conflict_update(&insert.target, &table, update));
            conflict = Some(BoundConflict { key, update: update.transpose()? });
        }
        self.state().binds_insert_returning = true;
        let returning = insert.returning.as_ref().map(|items| self.returning(&table, items, usage)).transpose()?;
        self.state().binds_insert_returning = false;
        let access = self.target_access();
        let checks = |command, rows| self.policy_checks(&table, &access.views, &commands_of(command, &access), rows);
        let policies =
            WritePolicies { old_rows: Vec::new(), new_rows: checks(PolicyCommand::Insert, PolicyRows::New)? };
        if let Some(update) = conflict.as_mut().and_then(|conflict| conflict.update.as_mut()) {
            let stored = |command| self.policy_checks(&table, &access.views, &[command], PolicyRows::Stored);
            update.visibility.old_rows = stored(PolicyCommand::Select)?;
            update.policies.old_rows = stored(PolicyCommand::Update)?;
            update.policies.new_rows = checks(PolicyCommand::Update, PolicyRows::New)?;
        }
        Ok(BoundInsert { table, access, policies, checks: self.view_checks(), given, source, conflict, returning })
    }

    /// The rows of a query for a table, and the positions of their columns.
    pub(super) fn inserted_query(
        &mut self,
        table: &Table,
        columns: &InsertColumns,
        mut query: BoundQuery,
    ) -> Result<(OutputQuery, Vec<usize>)> {
        let mut given = self.listed_positions(table, columns, query.names.len(), |_| false)?;
        if !columns.are_whole() {
            // These clauses refer to the select list by position.
            if !query.order.is_empty() || query.distinct.is_some() || query.groups.is_some() {
                self.resolve_unknown_columns(&mut query, &|_| None)?;
                query = reader_of(query.columns(), RelationSource::Query(query.into()));
            }
            let values = self.inserted_row(table, columns, query.targets.drain(..).map(Some).collect())?;
            (given, query.targets) = values.into_iter().filter_map(|new| Some((new.position, new.value?))).unzip();
            query.names.truncate(given.len());
        }
        // With these clauses, the select list is also evaluated for rows that are not inserted.
        if query.distinct.is_none() && query.groups.is_none() && query.offset.is_none() && query.order.is_empty() {
            let defaults = self.interfering_defaults(table, omitted(table, &given), query.targets.iter())?;
            for default in defaults.into_iter().flatten() {
                let name = table.schema.columns[default.position].name.clone();
                insert_targets(&mut query, given.len(), vec![(name, default.value.unwrap_or_else(null))]);
                given.push(default.position);
                query = with_volatility(query);
            }
        }
        let fields = self.fields_at(table, given.iter().copied());
        Ok((self.assigned_to(query, fields)?, given))
    }

    /// One value for each column of a row's cells, of which `None` is DEFAULT. Fields that are left out are NULL.
    pub(super) fn inserted_row(
        &mut self,
        table: &Table,
        columns: &InsertColumns,
        cells: Vec<Option<BoundExpr>>,
    ) -> Result<Vec<NewValue>> {
        let positions = self.listed_positions(table, columns, cells.len(), |index| cells[index].is_none())?;
        let mut values = Vec::with_capacity(cells.len());
        for (index, (position, cell)) in positions.into_iter().zip(cells).enumerate() {
            match columns.listed.get(index).filter(|column| !column.path.is_empty()) {
                None if columns.discards && table.generated(table.schema.columns[position].id).is_some() => {
                    values.push(NewValue::whole(position, None));
                }
                None => values.push(NewValue::whole(position, cell)),
                Some(column) => {
                    let field = self.state().targets.column(&table.schema.columns[position]);
                    let empty = self.implicit(null(), &field.value_type)?;
                    self.add_value(&mut values, position, column, empty, cell)?;
                }
            }
        }
        Ok(values)
    }

    fn conflict_key(&mut self, target: &ConflictTarget) -> Result<ConflictKey> {
        let (parts, condition) = match target {
            ConflictTarget::Any => return Ok(ConflictKey::Any),
            ConflictTarget::Constraint(name) => return Ok(ConflictKey::Constraint(name.clone())),
            ConflictTarget::Parts(parts, condition) => (parts, condition),
        };
        self.level().clause = ClauseKind::IndexExpression;
        let targets = parts.iter().map(|part| self.expr(&parse_expression(part)?)).collect::<Result<_>>()?;
        let condition =
            condition.as_ref().map(|text| self.condition(&parse_expression(text)?, ClauseKind::IndexPredicate));
        let mut key =
            BoundQuery { names: parts.clone(), targets, condition: condition.transpose()?, ..BoundQuery::default() };
        self.expand_target(&mut key);
        Ok(ConflictKey::Inferred(Arc::new(key)))
    }

    fn conflict_update(
        &mut self,
        target: &WriteTarget,
        table: &Table,
        update: &ast::DoUpdate,
    ) -> Result<ConflictUpdate> {
        let ast::DoUpdate { assignments, selection } = update;
        self.add_table(&WriteTarget { alias: Some("excluded".to_owned()), ..target.clone() }, table, Arc::new(()))?;
        let mut values = self.set_clause(table, assignments)?;
        self.fill_defaults(table, &mut values)?;
        let condition = selection.as_ref().map(|written| self.condition(written, ClauseKind::Where)).transpose()?;
        let (mut rows, assigned) = self.new_values(table, values, condition)?;
        let query = Arc::make_mut(&mut rows.query);
        self.expand_target(query);
        self.expand_row(query, EXCLUDED);
        let width = table.schema.columns.len();
        let mut inputs: Vec<_> = references(TARGET, width).chain(references(EXCLUDED, width)).collect();
        if !rows.is_scalar() {
            inputs.extend(references(PAIR, 1));
            rows.insert(
                assigned.len(),
                columns_of(PAIR, &[BoundField::new("number", ExprType::Int8)]),
                ColumnUse::Internal,
            );
        }
        self.level().items.truncate(EXCLUDED);
        Ok(ConflictUpdate {
            visibility: WritePolicies::default(),
            policies: WritePolicies::default(),
            assigned,
            rows: OutputQuery { inputs: Some(inputs), ..rows },
        })
    }

    /// The position in the table for each of `width` values. Generated columns take only DEFAULT.
    pub(super) fn listed_positions(
        &mut self,
        table: &Table,
        columns: &InsertColumns,
        width: usize,
        is_default: impl Fn(usize) -> bool,
    ) -> Result<Vec<usize>> {
        let mut positions = Vec::with_capacity(width);
        for column in &columns.listed {
            let position = self.assigned_position(table, &column.name, VERB)?;
            let earlier = positions.iter().position(|known| *known == position);
            if earlier.is_some_and(|index| column.path.is_empty() || columns.listed[index].path.is_empty()) {
                let is_same = earlier.is_some_and(|index| columns.listed[index].name == column.name);
                return Err(if is_same { listed_twice(&column.name) } else { assigned_twice(&column.name) });
            }
            positions.push(position);
        }
        if columns.listed.is_empty() {
            self.state().column_uses.inserted.extend(0..width);
        }
        match &self.state().written_view {
            _ if !columns.listed.is_empty() => {}
            None => positions.extend(0..visible_count(table).min(width)),
            Some(view) => {
                for column in view.columns.iter().take(width) {
                    let position = view.position_of(&column.field.name, VERB)?;
                    if positions.contains(&position) {
                        return Err(assigned_twice(&column.field.name));
                    }
                    positions.push(position);
                }
            }
        }
        if width > positions.len() {
            return Err(syntax("INSERT has more expressions than target columns"));
        }
        if width < positions.len() {
            return Err(syntax("INSERT has more target columns than expressions"));
        }
        for (index, position) in positions.iter().enumerate() {
            let column = &table.schema.columns[*position];
            if let Some(detail) =
                why_generated(table, column, columns.overrides || columns.discards).filter(|_| !is_default(index))
            {
                let message = format!("cannot insert a non-DEFAULT value into column \"{}\"", column.name);
                return Err(SqlError::new(GENERATED_ALWAYS, message).with_detail(detail));
            }
        }
        Ok(positions)
    }
}
