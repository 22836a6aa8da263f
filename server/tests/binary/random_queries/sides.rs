//! The tables of random joins. All have the columns `at, k, v, s, f, id`, and no two rows of one have the same `k` and
//! `at`. They differ in their sizes, in the type of `k`, and in how they are partitioned.

use super::tables::SetupStatement;

pub struct JoinFixture {
    pub name: &'static str,
    pub rows: usize,
    /// The number of values of `k`, of which the eighth is NULL.
    pub keys: usize,
    key_type: &'static str,
    /// `k` for the key's number `n`.
    key: &'static str,
    hypertable: Option<Partitions>,
}

struct Partitions {
    hours: usize,
    /// The space keys, each with its number of slots.
    space: &'static [(&'static str, usize)],
}

/// The times are the first three days of 2024, in steps of ten minutes.
pub const TIMES: usize = 432;
/// The numbers of values of `v` and of `s`.
pub const VALUES: usize = 12;
pub const TEXTS: usize = 15;
/// The table whose `k` is a primary key.
pub const DEVICES: &str = "devices";

const fn plain(name: &'static str, rows: usize, keys: usize, key_type: &'static str, key: &'static str) -> JoinFixture {
    JoinFixture { name, rows, keys, key_type, key, hypertable: None }
}

impl JoinFixture {
    const fn partitioned(self, hours: usize, space: &'static [(&'static str, usize)]) -> Self {
        Self { hypertable: Some(Partitions { hours, space }), ..self }
    }
}

/// Hypertables with four slots of an int share a placement group, and so do the two with four slots of a text.
pub const SIDES: [JoinFixture; 17] = [
    plain(DEVICES, 50, 50, "int PRIMARY KEY", "n"),
    plain("readings", 3000, 40, "int", "n").partitioned(24, &[("k", 4)]),
    plain("alarms", 150, 30, "int", "n + 15").partitioned(24, &[("k", 4)]),
    plain("sites", 6, 6, "smallint", "n * 2"),
    plain("longer", 500, 25, "int", "n * 2").partitioned(60, &[("k", 4)]),
    plain("bigger", 400, 20, "bigint", "CASE n WHEN 19 THEN 4294967297 ELSE n - 2 END").partitioned(168, &[("k", 4)]),
    plain("resliced", 300, 30, "int", "n").partitioned(48, &[("k", 3)]),
    plain("by_value", 300, 20, "int", "n").partitioned(168, &[("v", 4)]),
    plain("by_text", 600, 30, "int", "n").partitioned(48, &[("s", 4)]),
    plain("tags", 40, 10, "smallint", "n * 3").partitioned(168, &[("s", 4)]),
    plain("by_both", 300, 15, "int", "n").partitioned(168, &[("k", 2), ("s", 2)]),
    plain("by_time", 800, 10, "int", "n * 3").partitioned(18, &[]),
    plain("events", 1200, 60, "numeric(6,1)", "n * 0.5"),
    plain("limits", 12, 12, "float8", "n * 1.5"),
    plain("lonely", 1, 1, "int", "n + 4"),
    plain("vacant", 0, 1, "int", "n"),
    plain("hollow", 0, 1, "int", "n").partitioned(24, &[("k", 4)]),
];

pub fn setup() -> Vec<SetupStatement> {
    let bucket = "CREATE FUNCTION time_bucket(interval, timestamptz) RETURNS timestamptz IMMUTABLE \
                  RETURN date_bin($1, $2, '2000-01-03 00:00+00')";
    let tables = SIDES.iter().enumerate().flat_map(|(salt, side)| side.setup(salt));
    // The table then has four slots, like the others, but its chunks keep their three.
    let resliced = SetupStatement::Meridian("SELECT set_number_partitions('resliced', 4)".to_owned());
    tables.chain([resliced, SetupStatement::Postgres(bucket.to_owned())]).collect()
}

impl JoinFixture {
    fn setup(&self, salt: usize) -> Vec<SetupStatement> {
        let Self { name, key_type, .. } = self;
        let columns = format!("at timestamptz NOT NULL, k {key_type}, v int, s text, f float8, id int");
        let mut steps = vec![SetupStatement::All(format!("CREATE TABLE {name} ({columns})"))];
        steps.extend(["k", "s"].map(|key| SetupStatement::Postgres(format!("CREATE INDEX ON {name} ({key}, at)"))));
        let Some(Partitions { hours, space }) = self.hypertable else {
            steps.push(self.insert(salt, "true"));
            return steps;
        };
        let interval = format!("chunk_time_interval => interval '{hours} hours'");
        steps.push(SetupStatement::Meridian(format!("SELECT create_hypertable('{name}', 'at', {interval})")));
        for (key, slots) in space {
            steps.push(SetupStatement::Meridian(format!("SELECT add_dimension('{name}', '{key}', {slots})")));
        }
        // Every other hypertable has late rows and deleted rows beside its compressed ones.
        let is_mixed = salt.is_multiple_of(2);
        steps.push(self.insert(salt, if is_mixed { "i % 11 <> 3" } else { "true" }));
        steps.extend(SetupStatement::compress(name, space.first().map_or("k", |(key, _)| key)));
        if is_mixed {
            steps.push(self.insert(salt, "i % 11 = 3"));
            steps.push(SetupStatement::All(format!("DELETE FROM {name} WHERE id % 23 = 5")));
        }
        steps
    }

    /// Each key gets one time from each of equally long stretches. `h` stands in for a random number.
    fn insert(&self, salt: usize, filter: &str) -> SetupStatement {
        let Self { name, rows, keys, key, .. } = *self;
        let stretch = TIMES / rows.div_ceil(keys).max(1);
        let step = format!("i / {keys} * {stretch} + h % {stretch}");
        let at = format!("timestamptz '2024-01-01 00:00+00' + ({step}) * interval '10 min'");
        let k = if name == DEVICES { key.to_owned() } else { format!("CASE WHEN n <> 7 THEN {key} END") };
        let others =
            format!("nullif(h / 7 % {VALUES}, 11), 'd' || nullif(h / 3 % {TEXTS}, 14), nullif(h % 41, 9) * 0.25");
        let numbers = format!(
            "SELECT i, i % {keys} AS n, (i * i % 10007 * 31 + i * 7919 + {salt} * 613) % 10007 AS h \
             FROM generate_series(0, {rows} - 1) i"
        );
        SetupStatement::All(format!(
            "INSERT INTO {name} SELECT {at}, {k}, {others}, i FROM ({numbers}) q WHERE {filter}"
        ))
    }
}
