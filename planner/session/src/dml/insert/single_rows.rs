//! An INSERT whose values, defaults or checks read its own table. Each row is stored before the next one is computed.

use arrow::array::RecordBatch;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::statement::{BoundInsert, CellGroup};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statements::insert_values::Values;
use meridian_proto::constraint::ConstraintKind;

use crate::dml::executor::WriteExecutor;
use crate::dml::routine_host::{RoutineHost, RowCode};
use crate::dml::rows::RowMaker;
use crate::dml::table_writer::TableWriter;
use crate::dml::write_context::WriteContext;
use crate::statement_snapshot::StatementSnapshot;
use crate::stream::check;

impl WriteExecutor<'_> {
    pub(super) fn reads_earlier_rows(
        &self,
        insert: &BoundInsert,
        maker: &RowMaker,
        context: &WriteContext<'_>,
    ) -> bool {
        let mut queries = insert.source.cells().iter().map(|group| &group.row).chain(insert.source.query());
        queries.any(|rows| self.values_read(rows, &insert.table, context)) || self.maker_reads(maker, context)
    }

    /// Whether a default or a check reads its own table.
    fn maker_reads(&self, maker: &RowMaker, context: &WriteContext<'_>) -> bool {
        let table = &maker.table;
        let omitted = table.schema.columns.iter().enumerate().filter(|(position, _)| !maker.given.contains(position));
        let checks = table.constraints.iter().filter_map(|constraint| match &constraint.kind {
            ConstraintKind::Check(text) => Some(text),
            _ => None,
        });
        let mut texts = omitted.filter_map(|(_, column)| column.default.as_ref()).chain(checks);
        maker.is_tied_to_statement
            && texts.any(|text| self.session.reads_table(RowCode::Expression(text), table, context.catalog))
    }

    pub(super) async fn insert_values_singly(
        &mut self,
        writer: &mut TableWriter,
        mut maker: RowMaker,
        values: &Values,
        groups: &[CellGroup],
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        self.begin_single_rows();
        let renews = self.maker_reads(&maker, context);
        for row in 0..values.rows {
            check(context.cancel)?;
            let cells: Vec<_> = groups.iter().filter_map(|group| cells_of_row(group, row)).collect();
            let computed = self.compute_cells_with_writes(&cells, context).await?;
            let batch = self.rows_of_values(&maker, values, row..row + 1, &computed, context)?;
            self.store_row(writer, batch, renews.then_some(&mut maker), context).await?;
        }
        Ok(())
    }

    pub(super) async fn insert_query_singly(
        &mut self,
        writer: &mut TableWriter,
        mut maker: RowMaker,
        query: &OutputQuery,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        let mut feed = self.start_feed(query, None, context).await?;
        let renews = self.maker_reads(&maker, context);
        while !feed.is_done() {
            let row = self.next_row(&mut feed, context).await?;
            let batch = maker.complete(row.columns(), 1)?;
            self.store_row(writer, batch, renews.then_some(&mut maker), context).await?;
        }
        Ok(())
    }

    /// The functions of a maker read one snapshot, so `maker` is replaced by one whose snapshot has the row.
    async fn store_row(
        &mut self,
        writer: &mut TableWriter,
        row: RecordBatch,
        maker: Option<&mut RowMaker>,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        self.send(writer, row).await?;
        self.send_held(writer, false).await?;
        self.writes(&mut None).settle().await?;
        self.renew(&mut writer.snapshot);
        if let Some(maker) = maker {
            // The row may have got a new chunk.
            let view = self.session.gateway.cluster.catalog.current();
            let snapshot = StatementSnapshot {
                unseen: writer.snapshot.command,
                version: view.version(),
                view,
                ..writer.snapshot.clone()
            };
            let StatementCatalog { view, source, .. } = self.session.statement_catalog(&snapshot);
            let catalog = StatementCatalog { view, source, ..context.catalog.clone() };
            let context = WriteContext {
                environment: context.environment.clone(),
                ..WriteContext::new(&catalog, context.parameters, context.cancel)
            };
            *maker = self.maker_for(writer, &maker.given, &context)?;
        }
        Ok(())
    }
}

fn cells_of_row(group: &CellGroup, row: usize) -> Option<CellGroup> {
    let own = group.places.iter().copied().enumerate().filter(|(_, place)| place.0 == row);
    let (positions, places): (Vec<_>, Vec<_>) = own.unzip();
    (!places.is_empty()).then(|| CellGroup { places, row: group.row.values_at(&positions) })
}
