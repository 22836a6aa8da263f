//! An INSERT whose volatile functions read its own table. Each row is stored before the next one is computed.

use arrow::array::RecordBatch;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::branches::Branch;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::statement::{BoundInsert, CellGroup};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statements::insert_values::Values;
use meridian_proto::constraint::ConstraintKind;

use crate::dml::constraint_checker::Upsert;
use crate::dml::executor::WriteExecutor;
use crate::dml::routine_host::{RoutineHost, RowCode};
use crate::dml::row_results::ResultClauses;
use crate::dml::rows::RowMaker;
use crate::dml::table_writer::TableWriter;
use crate::dml::write_context::WriteContext;
use crate::stream::check;

impl WriteExecutor<'_> {
    pub(super) fn reads_earlier_rows(
        &self,
        insert: &BoundInsert,
        maker: &RowMaker,
        context: &WriteContext<'_>,
    ) -> bool {
        let mut queries = insert.source.cells().iter().map(|group| &group.row).chain(insert.source.query());
        queries.any(|rows| self.values_read(rows, &insert.table, context))
            || self.reading_branches(insert, context).is_some()
            || self.compiled_code_reads(insert, maker, context)
    }

    /// The branches of the source, if the functions of one of them read the table.
    fn reading_branches(&self, insert: &BoundInsert, context: &WriteContext<'_>) -> Option<Vec<Branch>> {
        let branches = insert.source.query()?.branches();
        let reads = |branch: &Branch| {
            branch.readers.iter().chain([&branch.source]).any(|rows| self.values_read(rows, &insert.table, context))
        };
        branches.iter().any(reads).then_some(branches)
    }

    /// Whether a default, a check or a DO UPDATE without subqueries reads its own table.
    fn compiled_code_reads(&self, insert: &BoundInsert, maker: &RowMaker, context: &WriteContext<'_>) -> bool {
        self.maker_reads(maker, context)
            || insert
                .update()
                .is_some_and(|update| self.values_read(&update.rows, &insert.table, context) && update.rows.is_scalar())
    }

    /// Whether a default or a check reads its own table.
    pub(in crate::dml) fn maker_reads(&self, maker: &RowMaker, context: &WriteContext<'_>) -> bool {
        let reads = |text: &str| self.session.reads_table(RowCode::Expression(text), &maker.table, context.catalog);
        let mut constraints = maker.table.constraints.iter();
        self.defaults_read(maker, context.catalog)
            || maker.is_tied_to_statement
                && constraints.any(|constraint| matches!(&constraint.kind, ConstraintKind::Check(text) if reads(text)))
    }

    pub(in crate::dml) fn defaults_read(&self, maker: &RowMaker, catalog: &StatementCatalog) -> bool {
        let omitted =
            maker.table.schema.columns.iter().enumerate().filter(|(position, _)| !maker.given.contains(position));
        let mut texts = omitted.filter_map(|(_, column)| column.default.as_ref());
        maker.is_tied_to_statement
            && texts.any(|text| self.session.reads_table(RowCode::Expression(text), &maker.table, catalog))
    }

    pub(super) async fn insert_values_singly(
        &mut self,
        writer: &mut TableWriter,
        mut maker: RowMaker,
        values: &Values,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        self.begin_single_rows();
        let renews = self.compiled_code_reads(insert, &maker, context);
        let results = Some(insert.into()).filter(|clauses| self.results_read(*clauses, context));
        for row in 0..values.rows {
            check(context.cancel)?;
            let cells: Vec<_> = insert.source.cells().iter().filter_map(|group| cells_of_row(group, row)).collect();
            let computed = self.compute_cells_with_writes(&cells, context).await?;
            if renews {
                maker = self.recompile(writer, insert, context)?;
            }
            let batch = self.rows_of_values(&maker, values, row..row + 1, &computed, context)?;
            self.insert_row(writer, batch, results, context).await?;
        }
        Ok(())
    }

    pub(super) async fn insert_query_singly(
        &mut self,
        writer: &mut TableWriter,
        mut maker: RowMaker,
        query: &OutputQuery,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        let whole = || vec![Branch { source: query.clone(), readers: Vec::new() }];
        let branches = self.reading_branches(insert, context).unwrap_or_else(whole);
        let renews = self.compiled_code_reads(insert, &maker, context);
        let results = Some(insert.into()).filter(|clauses| self.results_read(*clauses, context));
        for Branch { source, readers } in &branches {
            let mut feed = self.start_feed(source, None, context).await?;
            'rows: while !feed.is_done() {
                let Some(mut row) = self.next_row(&mut feed, context).await? else { continue };
                for reader in readers {
                    row = self.evaluate_now(reader, &row, None, context).await?;
                    if row.num_rows() == 0 {
                        continue 'rows;
                    }
                }
                if renews {
                    maker = self.recompile(writer, insert, context)?;
                }
                self.insert_row(writer, maker.complete(row.columns(), 1)?, results, context).await?;
            }
        }
        Ok(())
    }

    /// `results` is `None` if those clauses can wait for the last row.
    async fn insert_row(
        &mut self,
        writer: &mut TableWriter,
        row: RecordBatch,
        results: Option<ResultClauses<'_>>,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        self.store_row(writer, row).await?;
        let Some(clauses) = results else { return Ok(()) };
        for written in writer.returned.as_mut().map(std::mem::take).unwrap_or_default() {
            if written.num_rows() > 0 {
                self.evaluate_results(clauses, &written, &written, context).await?;
            }
        }
        Ok(())
    }

    pub(in crate::dml) async fn store_row(
        &mut self,
        writer: &mut TableWriter,
        row: RecordBatch,
    ) -> Result<(), SqlError> {
        self.send(writer, row).await?;
        self.send_held(writer, false).await?;
        self.writes(&mut None).settle().await?;
        self.renew(&mut writer.snapshot);
        Ok(())
    }

    /// Returns the maker for the next row. The subqueries of a DO UPDATE must keep the statement's snapshot.
    fn recompile(
        &mut self,
        writer: &mut TableWriter,
        insert: &BoundInsert,
        context: &WriteContext<'_>,
    ) -> Result<RowMaker, SqlError> {
        let catalog = self.catalog_with_own_rows(&mut writer.snapshot, context.catalog);
        let context = &context.with_catalog(&catalog);
        if let Some(conflict) = &insert.conflict
            && insert.update().is_some_and(|update| update.rows.is_scalar())
        {
            writer.upsert = Some(Upsert::new(conflict, &insert.table, self, context)?);
        }
        self.maker_for(writer, &insert.given, context)
    }
}

fn cells_of_row(group: &CellGroup, row: usize) -> Option<CellGroup> {
    let own = group.places.iter().copied().enumerate().filter(|(_, place)| place.0 == row);
    let (positions, places): (Vec<_>, Vec<_>) = own.unzip();
    (!places.is_empty()).then(|| CellGroup { places, row: group.row.values_at(&positions) })
}
