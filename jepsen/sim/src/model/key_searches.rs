//! Searches for keys, which the model judges like any other read (R46).

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_engine::visibility::ReaderView;
use meridian_engine::{KeySearch, ScanSpec};
use meridian_proto::{Rejection, Ts};

use super::counts::{ModelChange, ObservedRead, ObservedResult};
use super::table::{CountedRow, ModelFilter};
use super::world::{ModelActivity, ModelReplica, ModelWorld};

impl ModelWorld {
    /// Searches random keys at the snapshot of a scan that has begun. Then it searches them as a check of keys does.
    pub async fn search_keys(
        &self,
        primary: &ModelReplica,
        scan: &ScanSpec,
        own: &[ModelChange],
    ) -> Result<(), Rejection> {
        match self.try_search_keys(primary, scan, own).await {
            // The shard has yet to log a change of columns, or has logged a later one.
            Err(Rejection::SchemaVersion { .. }) => Ok(()),
            searched => searched,
        }
    }

    async fn try_search_keys(
        &self,
        primary: &ModelReplica,
        scan: &ScanSpec,
        own: &[ModelChange],
    ) -> Result<(), Rejection> {
        let (definition, chunk, epoch) = (self.definition.get(), scan.chunk, scan.epoch);
        let positions = self.pick(&[&[1, 0][..], &[1, 0], &[0, 2, 1], &[2, 0], &[0], &[1, 2]]);
        let any = || self.random(self.distinct + 1) as i64;
        let keys: Vec<CountedRow> = (0..=self.random(4))
            .map(|_| CountedRow { time: any(), device: any() as u8, value: any(), extra: None })
            .collect();
        let batch = definition.batch(&keys);
        let find = async |view: ReaderView| {
            let search = KeySearch {
                chunk,
                epoch,
                schema_version: definition.schema().version,
                is_fenced: self.one_in(2),
                view,
                positions: positions.to_vec(),
                values: positions.iter().map(|position| batch.column(*position).clone()).collect(),
                wants_whole_rows: true,
                bytes_max: usize::MAX,
                duration_max: Duration::from_secs(3600),
            };
            let matches = primary.find_keys(&search).await?;
            let rows: Vec<CountedRow> = matches.rows.iter().flat_map(|batch| definition.rows(batch)).collect();
            Ok::<_, Rejection>((rows, matches.has_unseen))
        };
        let note = |snapshot: Ts, rows: &[CountedRow]| {
            for key in &keys {
                let values = key.lasting_values();
                let wanted =
                    ModelFilter(positions.iter().map(|position| (*position, vec![values[*position]])).collect());
                let (own, found) = (own.to_vec(), ObservedResult::Rows(rows.to_vec()));
                let read = ObservedRead { chunk, snapshot, definition, own, wanted, found };
                self.model.borrow_mut().note_unfenced(read, scan.own.map(|(reader, _)| reader));
            }
        };
        note(scan.snapshot, &find(ReaderView::of(scan)).await?.0);

        // Without any outcomes, a search that reports nothing unseen must also be right at a later snapshot.
        let later = self.timestamp();
        primary.begin_read(chunk, epoch, later).await?;
        let (rows, has_unseen) = find(ReaderView { resolved: BTreeMap::new(), ..ReaderView::of(scan) }).await?;
        if has_unseen {
            self.count(ModelActivity::KeyChanged);
            return Ok(());
        }
        note(later, &rows);
        if !rows.is_empty() {
            self.count(ModelActivity::KeyFound);
        }
        Ok(())
    }
}
