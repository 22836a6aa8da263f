//! Random statements whose results do not depend on the order in which rows are visited.
//!
//! All tables have the columns `k` and `d`. The columns `v0` to `v4` come, go and change.

use crate::random_queries::choices::RandomChoices;

pub const TABLES: [&str; 4] = ["parent", "child", "keyed", "loose"];
pub const SCHEMA: &str = "
    CREATE TABLE parent (k int PRIMARY KEY, d int, v0 int);
    CREATE TABLE child (k int REFERENCES parent ON DELETE CASCADE ON UPDATE CASCADE,
        d int REFERENCES parent ON DELETE SET NULL ON UPDATE SET NULL, v0 int);
    CREATE TABLE keyed (k int, d int, v0 int DEFAULT 1, PRIMARY KEY (k, d));
    CREATE TABLE loose (k int NOT NULL, d int, v0 int, v1 int);
    INSERT INTO parent SELECT n, n % 3, n FROM generate_series(0, 11) n";
pub const HYPERTABLES: &str = "
    SELECT create_hypertable('keyed', 'k', 'd', 2, chunk_time_interval => 8);
    SELECT create_hypertable('loose', 'k', chunk_time_interval => 6);
    ALTER TABLE keyed SET (timescaledb.compress, timescaledb.compress_segmentby = 'd');
    ALTER TABLE loose SET (timescaledb.compress)";

pub struct ChangeGenerator {
    pub choices: RandomChoices,
    table: &'static str,
    /// The table's columns other than `k` and `d`.
    columns: Vec<String>,
}

impl ChangeGenerator {
    pub fn new(choices: RandomChoices) -> Self {
        Self { choices, table: TABLES[0], columns: Vec::new() }
    }

    pub fn next(&mut self, table: &'static str, columns: Vec<String>) -> String {
        (self.table, self.columns) = (table, columns);
        if self.columns.is_empty() {
            return format!("ALTER TABLE {table} ADD v0 int");
        }
        let (column, value, condition, source) = (self.column(), self.value(), self.condition(), self.source());
        let (k, d) = (self.choices.pick(12), self.choices.pick(3));
        match self.choices.pick(24) {
            0..=4 => self.insert(),
            5 | 6 => [self.insert(), self.insert(), self.insert()].join("; "),
            7 | 8 => {
                format!("INSERT INTO {table} (k, d, {column}) SELECT k, d, k FROM {source} ON CONFLICT DO NOTHING")
            }
            9 => format!("UPDATE {table} t SET {column} = {value} WHERE {}", self.subquery_condition()),
            10 | 11 => format!("UPDATE {table} t SET {column} = {value} WHERE {condition} RETURNING *"),
            12 => format!("UPDATE {table} SET k = {k}, d = {d} WHERE k = {}", self.choices.pick(12)),
            13 => format!("UPDATE {table} t SET {column} = s.d FROM {source} WHERE s.k = t.k AND {condition}"),
            14 if self.choices.chance(50) => {
                format!("DELETE FROM {table} t WHERE d = {d} AND ({})", self.subquery_condition())
            }
            14 => format!("DELETE FROM {table} t WHERE {condition} AND d = {d} RETURNING *"),
            15 => format!("DELETE FROM {table} t USING {source} WHERE s.k = t.k + {k} AND {condition}"),
            16 | 17 => format!(
                "MERGE INTO {table} t USING {source} ON s.k = t.k WHEN MATCHED AND t.k = {k} THEN DELETE \
                 WHEN MATCHED AND {condition} THEN UPDATE SET {column} = {value} \
                 WHEN NOT MATCHED THEN INSERT (k, d) VALUES (k, d)"
            ),
            18 if self.choices.chance(30) => format!("TRUNCATE {table}"),
            18 => format!(
                "WITH gone AS (DELETE FROM {table} WHERE k = {k} RETURNING k, d) INSERT INTO loose SELECT * FROM gone"
            ),
            _ => format!("ALTER TABLE {table} {}", self.action()),
        }
    }

    fn insert(&mut self) -> String {
        let row = |choices: &mut RandomChoices| {
            format!(
                "({}, {}, {})",
                choices.pick(12),
                choices.pick(3),
                choices.one_of(&["1", "2", "7", "NULL", "DEFAULT"])
            )
        };
        let rows: Vec<String> = (0..=self.choices.pick(3)).map(|_| row(&mut self.choices)).collect();
        let (column, key) = (self.column(), if self.table == "keyed" { "k, d" } else { "k" });
        let conflict = match self.choices.pick(5) {
            _ if !["keyed", "parent"].contains(&self.table) => String::new(),
            0 => String::new(),
            1 | 2 => "ON CONFLICT DO NOTHING".to_owned(),
            3 => format!("ON CONFLICT ({key}) DO UPDATE SET k = t.k + 1"),
            _ => format!(
                "ON CONFLICT ({key}) DO UPDATE SET {column} = t.{column} + excluded.d WHERE {}",
                self.condition()
            ),
        };
        format!("INSERT INTO {} AS t (k, d, {column}) VALUES {} {conflict} RETURNING *", self.table, rows.join(", "))
    }

    fn action(&mut self) -> String {
        let (column, number) = (self.column(), self.choices.pick(5));
        match self.choices.pick(11) {
            0..=2 => format!("ADD v{number} int {}", self.choices.one_of(&["", "DEFAULT 3", "NOT NULL DEFAULT 4"])),
            3 => format!("DROP {column}"),
            4 => format!("RENAME {column} TO v{number}"),
            5 => format!("ALTER {column} TYPE {}", self.choices.one_of(&["bigint", "int", "numeric(12, 1)"])),
            6 => format!("ALTER {column} {} NOT NULL", self.choices.one_of(&["SET", "DROP"])),
            7 => format!("ALTER {column} SET DEFAULT {number}"),
            8 => format!("ADD CONSTRAINT c CHECK ({column} <> {number})"),
            9 => format!("DROP {column}, ADD {column} int DEFAULT {number}"),
            _ => "DROP CONSTRAINT IF EXISTS c".to_owned(),
        }
    }

    /// A subquery with one row for each `k`.
    fn source(&mut self) -> String {
        format!("(SELECT k, min(d) AS d FROM {} GROUP BY k) s", self.choices.one_of(&TABLES))
    }

    fn column(&mut self) -> String {
        self.choices.one_of(&self.columns).clone()
    }

    fn value(&mut self) -> String {
        match self.choices.pick(6) {
            0 => "NULL".to_owned(),
            1 => "DEFAULT".to_owned(),
            2 => format!("(SELECT count(*) FROM {} o WHERE o.d = t.d)", self.choices.one_of(&TABLES)),
            _ => format!("t.{} + {}", self.column(), self.choices.pick(2)),
        }
    }

    fn subquery_condition(&mut self) -> String {
        let (not, condition) = (*self.choices.one_of(&["", "NOT"]), self.condition());
        let from = format!("FROM {} o WHERE o.k < {}", self.choices.one_of(&TABLES), self.choices.pick(12));
        let test = match self.choices.pick(4) {
            0 => format!("t.d {not} IN (SELECT o.d {from})"),
            1 => format!("{not} EXISTS (SELECT 1 {from} AND o.d = t.d AND o.k > t.k)"),
            2 => format!("{not} EXISTS (SELECT 1 {from} AND o.k < t.d)"),
            _ => format!("t.k > (SELECT max(o.k) {from})"),
        };
        format!("{test} {} {condition}", self.choices.one_of(&["AND", "OR"]))
    }

    fn condition(&mut self) -> String {
        match self.choices.pick(5) {
            0 => "true".to_owned(),
            1 => format!("t.{} IS NULL", self.column()),
            2 => format!("t.{} < {}", self.column(), self.choices.pick(8)),
            _ => format!("t.k {} {}", self.choices.one_of(&["<", ">=", "<>"]), self.choices.pick(12)),
        }
    }
}
