//! A COPY of points, as the front ends of line protocol and remote write send them.

use arrow::array::{ArrayRef, RecordBatch};
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_write::executors::PointConversion;
use meridian_planner_write::parts::rejections::{RejectedPoint, is_about_row};

use super::copy::no_copy;
use super::executor::DmlExecutor;

impl DmlExecutor<'_> {
    /// Writes the only batch of a COPY in the open transaction, and returns the skipped rows. The first
    /// `identity_count` columns tell points apart. After an error, nothing of the batch is written.
    pub fn copy_points<'a>(
        &'a mut self,
        rows: &'a RecordBatch,
        identity_count: usize,
        convert: PointConversion<'a>,
    ) -> BoxFuture<'a, Result<Vec<RejectedPoint>, SqlError>> {
        Box::pin(async move {
            let mut copy = self.session.copy.take().ok_or_else(no_copy)?;
            let start = self.session.open_mut()?.rollback_point();

            let written =
                self.session.write_executor().write_points(&mut copy.rows, rows, identity_count, convert).await;
            match &written {
                Ok(_) => self.session.copy = Some(copy),
                Err(_) if copy.before_triggers.is_some() => self.undo_triggers(copy.before_triggers).await?,
                // A changed row is sent before its foreign keys are checked.
                Err(error) if is_about_row(error) => Box::pin(self.session.undo_to(start)).await?,
                Err(_) => {}
            }
            written
        })
    }

    /// Locks the keys of points that later COPYs of the transaction will write. `keys` are this COPY's columns.
    pub fn lock_points(&mut self, keys: Vec<ArrayRef>) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let copy = self.session.copy.take().ok_or_else(no_copy)?;
            let locked = self.session.write_executor().lock_points(&copy.rows, &keys).await;
            self.session.copy = Some(copy);
            locked
        })
    }
}
