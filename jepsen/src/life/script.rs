//! Draws a tenant's next write: its statements, and the rows that it leaves. Pure, but for the random numbers.
//!
//! Devices, times and values are few, so most new rows equal a row that was deleted shortly before.

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;

use super::model::{LifeTable, TenantRow};
use super::schema::{BUCKET_TICKS, EVENT_TICKS, KEPT_TICKS, WRITTEN_TICKS, note};

/// Devices that a tenant uses at most.
pub const DEVICES: i64 = 6;
pub const VALUES: i64 = 3;
/// Events of a tenant above which it deletes instead of adding. This bounds the data.
const EVENTS_MAX: usize = 300;
const BATCH_ROWS_MAX: usize = 40;

pub struct WriteScript {
    /// The row of the report that counts it.
    pub kind: &'static str,
    /// One statement, or a transaction from BEGIN to its end.
    pub steps: Vec<ScriptStep>,
    pub after: Vec<TenantRow>,
}

pub enum ScriptStep {
    Run(String),
    Copy {
        statement: String,
        lines: String,
    },
    /// A query that must return these values.
    Read {
        statement: String,
        values: Vec<String>,
    },
    /// A statement that a constraint must reject with this SQLSTATE.
    Rejected {
        statement: String,
        code: &'static str,
    },
}

/// A condition in SQL, and the same on a row of the model.
struct Condition(String, Box<dyn Fn(&TenantRow) -> bool>);

struct ScriptBuilder<'a> {
    random: &'a mut ChaCha8Rng,
    first_device: i64,
    tick: i64,
    rows: Vec<TenantRow>,
    steps: Vec<ScriptStep>,
}

pub fn draw(random: &mut ChaCha8Rng, first_device: i64, tick: i64, before: &[TenantRow]) -> WriteScript {
    let rows = before.iter().filter(|row| row.is_kept(tick - KEPT_TICKS)).copied().collect();
    let mut author = ScriptBuilder { random, first_device, tick, rows, steps: Vec::new() };
    let kind = if author.random.random_bool(0.6) { author.change() } else { author.transaction() };
    WriteScript { kind, steps: author.steps, after: author.rows }
}

impl ScriptBuilder<'_> {
    /// A transaction first changes its tenant's row. Whoever gets that row's lock later knows that it has ended.
    fn transaction(&mut self) -> &'static str {
        let before = self.rows.clone();
        let begin = self.one_of(&["BEGIN", "BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ"]);
        self.run(begin);
        self.run(format!("UPDATE tenants SET value = value + 1 WHERE device = {}", self.first_device));
        self.rows.iter_mut().filter(|row| row.table == LifeTable::Tenants).for_each(|row| row.value += 1);
        for _ in 0..self.random.random_range(1..=3) {
            match self.random.random_range(0..14) {
                0..4 => self.reload(),
                4..6 => self.savepoint(),
                6 => self.break_constraint(),
                7..11 => self.change_by_keys(),
                _ => _ = self.change(),
            }
        }
        if self.random.random_bool(0.1) {
            self.rows = before;
            self.run("ROLLBACK");
            return "transaction, rolled back";
        }
        self.run("COMMIT");
        "transaction"
    }

    fn savepoint(&mut self) {
        let before = self.rows.clone();
        self.run("SAVEPOINT s");
        if self.random.random() {
            self.reload();
        }
        self.change();
        if self.random.random() {
            self.rows = before;
            self.run("ROLLBACK TO s");
        }
        self.run("RELEASE s");
    }

    /// Changes single rows by their keys, which the access node buffers until the commit (R49).
    fn change_by_keys(&mut self) {
        for _ in 0..self.random.random_range(1..=4) {
            let table = self.one_of(&[LifeTable::Devices, LifeTable::Readings, LifeTable::Samples]);
            let is_recent = |row: &&TenantRow| row.table == table && row.is_kept(self.tick - WRITTEN_TICKS + 1);
            let recent: Vec<TenantRow> = self.rows.iter().filter(is_recent).copied().collect();
            let Some(&old) = recent.choose(self.random) else { continue };
            let time = if table.has_time() { format!(" AND time = {}", old.time) } else { String::new() };
            let key = format!("device = {}{time}", old.device);
            if table.has_time() && self.random.random_bool(0.25) {
                self.delete(table, Condition(key, Box::new(move |row| *row == old)));
                continue;
            }
            let addend = self.random.random_range(0..2);
            let value = (old.value + addend) % VALUES;
            self.run(format!("UPDATE {table} SET value = (value + {addend}) % {VALUES} WHERE {key}"));
            self.rows.iter_mut().filter(|row| **row == old).for_each(|row| row.value = value);
            // Retention may drop a row of the other tables while a fault holds up the transaction.
            if table == LifeTable::Devices {
                let statement = format!("SELECT value FROM devices WHERE {key}");
                self.steps.push(ScriptStep::Read { statement, values: vec![value.to_string()] });
            }
        }
    }

    /// Deletes rows and adds the same ones again.
    fn reload(&mut self) {
        let table = self.one_of(&[LifeTable::Readings, LifeTable::Events, LifeTable::Samples]);
        let condition = self.condition(table);
        let deleted = self.delete(table, condition);
        if !deleted.is_empty() {
            self.add(table, deleted);
        }
    }

    fn break_constraint(&mut self) {
        let (statement, code) = match self.devices().choose(self.random) {
            Some(device) if self.random.random() => (format!("INSERT INTO devices VALUES ({device}, 0)"), "23505"),
            _ => (format!("INSERT INTO readings VALUES ({}, {}, 0)", self.first_device + DEVICES, self.tick), "23503"),
        };
        self.run("SAVEPOINT s");
        self.steps.push(ScriptStep::Rejected { statement, code });
        self.run("ROLLBACK TO s");
        self.run("RELEASE s");
    }

    /// Adds one statement, and returns its kind.
    fn change(&mut self) -> &'static str {
        let is_full = self.rows.iter().filter(|row| row.table == LifeTable::Events).count() > EVENTS_MAX;
        let has_devices = self.devices().len() > 1;
        let table = self.one_of(&[
            LifeTable::Devices,
            LifeTable::Readings,
            LifeTable::Readings,
            LifeTable::Events,
            LifeTable::Events,
        ]);
        let table = if self.random.random_bool(0.25) { LifeTable::Samples } else { table };
        match (table, self.random.random_range(0..10)) {
            _ if !has_devices => self.upsert(LifeTable::Devices),
            (LifeTable::Devices, 0..5) | (LifeTable::Readings, 0..2) | (LifeTable::Samples, 0) => self.upsert(table),
            (LifeTable::Samples, 1..4) => self.add_new(table),
            (LifeTable::Samples, 4..8) => self.add_absent(),
            (LifeTable::Readings, 2..4) => self.merge(),
            (LifeTable::Readings, 4..6) => self.add_new(table),
            (LifeTable::Events, 0..5) if !is_full => self.add_new(table),
            (LifeTable::Events, 5) => self.shift_events(),
            (_, ..9) => self.update(table),
            _ => {
                let condition = self.condition(table);
                self.delete(table, condition);
                "DELETE"
            }
        }
    }

    fn add_new(&mut self, table: LifeTable) -> &'static str {
        let mut rows = self.batch(table);
        rows.retain(|new| table == LifeTable::Events || self.rows.iter().all(|old| old.place() != new.place()));
        if rows.is_empty() { self.upsert(table) } else { self.add(table, rows) }
    }

    /// After a statement without conflicts, a session writes the next one before it knows that its keys are free.
    fn add_absent(&mut self) -> &'static str {
        let batch = self.batch(LifeTable::Samples);
        let is_absent = |new: &TenantRow| self.rows.iter().all(|old| old.place() != new.place());
        let absent: Vec<TenantRow> = batch.iter().copied().filter(is_absent).collect();
        let offered = values(if absent.is_empty() || self.random.random() { &batch } else { &absent });
        self.run(format!(
            "INSERT INTO samples ({}) VALUES {offered} ON CONFLICT DO NOTHING",
            columns(LifeTable::Samples)
        ));
        self.rows.extend(absent);
        "INSERT"
    }

    fn add(&mut self, table: LifeTable, rows: Vec<TenantRow>) -> &'static str {
        self.rows.extend(&rows);
        if self.random.random() {
            self.run(format!("INSERT INTO {table} ({}) VALUES {}", columns(table), values(&rows)));
            return "INSERT";
        }
        let statement = format!("COPY {table} ({}) FROM STDIN WITH (FORMAT csv, QUOTE '''')", columns(table));
        self.steps.push(ScriptStep::Copy { statement, lines: rows.iter().map(|row| fields(row) + "\n").collect() });
        "COPY"
    }

    fn upsert(&mut self, table: LifeTable) -> &'static str {
        let (rows, key) = (self.batch(table), if table.has_time() { "device, time" } else { "device" });
        let insert = format!("INSERT INTO {table} ({}) VALUES {}", columns(table), values(&rows));
        self.run(format!("{insert} ON CONFLICT ({key}) DO UPDATE SET value = excluded.value"));
        self.rows.retain(|old| rows.iter().all(|new| old.place() != new.place()));
        self.rows.extend(rows);
        "upsert"
    }

    fn merge(&mut self) -> &'static str {
        let (rows, columns) = (self.batch(LifeTable::Readings), columns(LifeTable::Readings));
        self.run(format!(
            "MERGE INTO readings r USING (VALUES {}) s ({columns}) ON r.device = s.device AND r.time = s.time
             WHEN MATCHED AND s.value = 0 THEN DELETE WHEN MATCHED THEN UPDATE SET value = s.value
             WHEN NOT MATCHED THEN INSERT ({columns}) VALUES (s.device, s.time, s.value, s.note)",
            values(&rows)
        ));
        for new in rows {
            match self.rows.iter().position(|old| old.place() == new.place()) {
                Some(at) if new.value == 0 => _ = self.rows.remove(at),
                Some(at) => self.rows[at] = new,
                None => self.rows.push(new),
            }
        }
        "MERGE"
    }

    /// Sets the value to itself, to the next one or to a constant.
    fn update(&mut self, table: LifeTable) -> &'static str {
        let (factor, addend) = self.one_of(&[(1, 0), (1, 1), (0, 1), (0, 2)]);
        let value = match (factor, addend) {
            (0, _) => addend.to_string(),
            (_, 0) => "value".to_owned(),
            _ => format!("(value + {addend}) % {VALUES}"),
        };
        let Condition(text, holds) = self.condition(table);
        self.run(format!("UPDATE {table} SET value = {value} WHERE {text}"));
        self.rows
            .iter_mut()
            .filter(|row| holds(row))
            .for_each(|row| row.value = (row.value * factor + addend) % VALUES);
        "UPDATE"
    }

    /// Moves events to another chunk.
    fn shift_events(&mut self) -> &'static str {
        let Condition(text, holds) = self.condition(LifeTable::Events);
        self.run(format!("UPDATE events SET time = (time + {BUCKET_TICKS}) % {EVENT_TICKS} WHERE {text}"));
        self.rows
            .iter_mut()
            .filter(|row| holds(row))
            .for_each(|row| row.time = (row.time + BUCKET_TICKS) % EVENT_TICKS);
        "UPDATE"
    }

    fn delete(&mut self, table: LifeTable, Condition(text, holds): Condition) -> Vec<TenantRow> {
        self.run(format!("DELETE FROM {table} WHERE {text}"));
        let deleted = self.rows.extract_if(.., |row| holds(row)).collect();
        let devices = self.devices();
        self.rows.retain(|row| row.table != LifeTable::Readings || devices.contains(&row.device));
        deleted
    }

    /// Picks rows of the tenant in one table.
    fn condition(&mut self, table: LifeTable) -> Condition {
        let device = self.first_device + self.random.random_range(0..DEVICES);
        let (own, value) = (self.own_devices(), self.random.random_range(0..VALUES));
        let Condition(text, holds) = match self.random.random_range(0..if table.has_time() { 4 } else { 1 }) {
            0 | 1 => Condition(format!("device = {device}"), Box::new(move |row| row.device == device)),
            2 => Condition(format!("{own} AND value = {value}"), Box::new(move |row| row.value == value)),
            _ => {
                let parents = self.rows.iter().filter(|row| row.table == LifeTable::Devices && row.value == value);
                let devices: Vec<i64> = parents.map(|row| row.device).collect();
                let text = format!("device IN (SELECT device FROM devices WHERE {own} AND value = {value})");
                Condition(text, Box::new(move |row| devices.contains(&row.device)))
            }
        };
        let since = self.time(table);
        let text = if table.has_time() { format!("{text} AND time >= {since}") } else { text };
        Condition(text, Box::new(move |row| row.table == table && row.time >= since && holds(row)))
    }

    /// Random rows, with distinct keys if the table has a key.
    fn batch(&mut self, table: LifeTable) -> Vec<TenantRow> {
        let all = (self.first_device..self.first_device + DEVICES).collect();
        let devices = if table == LifeTable::Readings { self.devices() } else { all };
        let count = self.random.random_range(1..=if table.has_time() { BATCH_ROWS_MAX } else { DEVICES as usize });
        let mut rows: Vec<TenantRow> = Vec::new();
        for _ in 0..count {
            let (device, time, value) = (self.one_of(&devices), self.time(table), self.random.random_range(0..VALUES));
            let row = TenantRow { table, device, time, value };
            if table == LifeTable::Events {
                rows.extend(std::iter::repeat_n(row, self.one_of(&[1, 1, 1, 2])));
            } else if rows.iter().all(|other| other.place() != row.place()) {
                rows.push(row);
            }
        }
        rows
    }

    fn time(&mut self, table: LifeTable) -> i64 {
        match table {
            LifeTable::Readings | LifeTable::Samples => self.tick - self.random.random_range(0..WRITTEN_TICKS),
            LifeTable::Events => self.random.random_range(0..EVENT_TICKS),
            LifeTable::Tenants | LifeTable::Devices => 0,
        }
    }

    fn devices(&self) -> Vec<i64> {
        self.rows.iter().filter(|row| row.table == LifeTable::Devices).map(|row| row.device).collect()
    }

    fn own_devices(&self) -> String {
        format!("device BETWEEN {} AND {}", self.first_device, self.first_device + DEVICES)
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())]
    }

    fn run(&mut self, statement: impl Into<String>) {
        self.steps.push(ScriptStep::Run(statement.into()));
    }
}

fn columns(table: LifeTable) -> &'static str {
    if table.has_time() { "device, time, value, note" } else { "device, value" }
}

/// A row in a form that both VALUES and CSV take.
fn fields(&TenantRow { table, device, time, value }: &TenantRow) -> String {
    if table.has_time() { format!("{device},{time},{value},'{}'", note(device)) } else { format!("{device},{value}") }
}

fn values(rows: &[TenantRow]) -> String {
    rows.iter().map(|row| format!("({})", fields(row))).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;

    #[test]
    fn a_long_life_has_every_kind_of_write_and_a_bounded_size() {
        let (mut random, mut rows, mut kinds) = (ChaCha8Rng::seed_from_u64(1), Vec::new(), BTreeSet::new());
        for number in 0..5000 {
            let script = draw(&mut random, 0, number / 10, &rows);
            kinds.insert(script.kind);
            rows = script.after;
            assert!(rows.len() < 3 * EVENTS_MAX, "{} rows after {number} writes", rows.len());
        }
        assert_eq!(kinds.len(), 8, "{kinds:?}");
    }
}
