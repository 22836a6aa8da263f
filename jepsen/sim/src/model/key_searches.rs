//! Searches for keys, which the model judges like any other read (R46).

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_engine::visibility::View;
use meridian_engine::{KeySearch, Scan};
use meridian_proto::{Refusal, Ts};

use super::counts::{Change, Found, Read};
use super::table::{Row, Wanted};
use super::world::{Activity, Replica, World};

impl World {
    /// Searches random keys at the snapshot of a scan that has begun. Then it searches them as a check of keys does.
    pub async fn search_keys(&self, primary: &Replica, scan: &Scan, own: &[Change]) -> Result<(), Refusal> {
        match self.try_search_keys(primary, scan, own).await {
            // The shard has yet to log a change of columns, or has logged a later one.
            Err(Refusal::SchemaVersion { .. }) => Ok(()),
            searched => searched,
        }
    }

    async fn try_search_keys(&self, primary: &Replica, scan: &Scan, own: &[Change]) -> Result<(), Refusal> {
        let (definition, chunk, epoch) = (self.definition.get(), scan.chunk, scan.epoch);
        let positions = self.pick(&[&[1, 0][..], &[1, 0], &[0, 2, 1], &[2, 0], &[0], &[1, 2]]);
        let any = || self.random(self.distinct + 1) as i64;
        let keys: Vec<Row> =
            (0..=self.random(4)).map(|_| Row { time: any(), device: any() as u8, value: any(), extra: None }).collect();
        let batch = definition.batch(&keys);
        let find = async |view: View| {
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
            let rows: Vec<Row> = matches.rows.iter().flat_map(|batch| definition.rows(batch)).collect();
            Ok::<_, Refusal>((rows, matches.has_unseen))
        };
        let note = |snapshot: Ts, rows: &[Row]| {
            for key in &keys {
                let values = key.lasting_values();
                let wanted = Wanted(positions.iter().map(|position| (*position, vec![values[*position]])).collect());
                let (own, found) = (own.to_vec(), Found::Rows(rows.to_vec()));
                let read = Read { chunk, snapshot, definition, own, wanted, found };
                self.model.borrow_mut().note_unfenced(read, scan.own.map(|(reader, _)| reader));
            }
        };
        note(scan.snapshot, &find(View::of(scan)).await?.0);

        // Without any outcomes, a search that reports nothing unseen must also be right at a later snapshot.
        let later = self.timestamp();
        primary.begin_read(chunk, epoch, later).await?;
        let (rows, has_unseen) = find(View { resolved: BTreeMap::new(), ..View::of(scan) }).await?;
        if has_unseen {
            self.count(Activity::KeyChanged);
            return Ok(());
        }
        note(later, &rows);
        if !rows.is_empty() {
            self.count(Activity::KeyFound);
        }
        Ok(())
    }
}
