//! Two schemas with equal names. Every relation has the integer columns `k`, `d` and `v`.

use crate::random_queries::choices::RandomChoices;

/// The values of `k` and `d` lie below this number.
pub const KEY_COUNT: usize = 10;

#[derive(Clone, Copy, PartialEq)]
pub struct RandomWriteTarget {
    pub name: &'static str,
    /// The table below a view, or the table itself.
    pub table: &'static str,
    pub has_key: bool,
    /// Whether a foreign key leads to or from the table.
    pub is_related: bool,
}

pub const TARGETS: [RandomWriteTarget; 9] = [
    RandomWriteTarget { name: "a.t", table: "a.t", has_key: true, is_related: true },
    RandomWriteTarget { name: "b.t", table: "b.t", has_key: false, is_related: false },
    RandomWriteTarget { name: "a.c", table: "a.c", has_key: true, is_related: true },
    RandomWriteTarget { name: "b.c", table: "b.c", has_key: false, is_related: true },
    RandomWriteTarget { name: "a.u", table: "a.u", has_key: true, is_related: false },
    RandomWriteTarget { name: "b.u", table: "b.u", has_key: false, is_related: false },
    RandomWriteTarget { name: "a.w", table: "b.t", has_key: false, is_related: false },
    RandomWriteTarget { name: "b.w", table: "b.t", has_key: false, is_related: false },
    RandomWriteTarget { name: "a.x", table: "a.c", has_key: true, is_related: true },
];

pub const HYPERTABLES: &str = "
    SELECT create_hypertable('b.t', 'k', 'd', 2, chunk_time_interval => 5);
    SELECT create_hypertable('b.c', 'k', chunk_time_interval => 5);
    SELECT create_hypertable('a.u', 'k', chunk_time_interval => 4);
    ALTER TABLE b.t SET (timescaledb.compress)";

pub const ROWS: &str = "
    INSERT INTO a.t SELECT n, n % 3, n FROM generate_series(0, 8) n ON CONFLICT DO NOTHING;
    INSERT INTO a.c SELECT 9 - k, k, d FROM a.t WHERE k <> 4 ON CONFLICT DO NOTHING;
    INSERT INTO b.c SELECT k / 2, k, v FROM a.c, generate_series(1, 2) WHERE k % 2 = 0;
    INSERT INTO b.t SELECT n % 8, n % 4, nullif(n % 8, 3) FROM generate_series(0, 11) n;
    INSERT INTO a.u SELECT n, nullif(n % 4, 0), n FROM generate_series(2, 8) n ON CONFLICT DO NOTHING;
    INSERT INTO b.u SELECT n % 6, n % 3, n % 2 FROM generate_series(0, 9) n";

const FUNCTIONS: &str = "
    CREATE FUNCTION a.adjust() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF TG_OP = 'DELETE' THEN RETURN OLD; END IF;
        NEW.v := (NEW.v + 1) % 10; RETURN NEW; END $$;
    CREATE FUNCTION a.skip() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
    CREATE FUNCTION a.note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO a.log VALUES (concat(TG_TABLE_SCHEMA, TG_TABLE_NAME, TG_NAME, TG_OP), OLD.k + OLD.v, NEW.d + NEW.v);
        RETURN NULL; END $$";

pub fn definitions(choices: &mut RandomChoices, has_foreign_keys: bool) -> String {
    let [to_parent, to_child] = ["a.t", "a.c"].map(|table| {
        let actions = ["CASCADE", "CASCADE", "SET NULL", "SET DEFAULT", "NO ACTION", "RESTRICT"];
        let clause =
            format!("REFERENCES {table} ON DELETE {} ON UPDATE {}", choices.one_of(&actions), choices.one_of(&actions));
        if has_foreign_keys { clause } else { String::new() }
    });
    let [inner, outer, keyed] = [(); 3].map(|()| {
        let check = choices.one_of(&["", "", ", check_option = local", ", check_option = cascaded"]);
        format!("WITH (security_barrier = {}{check})", choices.chance(30))
    });
    format!(
        "CREATE SCHEMA a; CREATE SCHEMA b;
        CREATE TABLE a.t (k int PRIMARY KEY, d int, v int);
        CREATE TABLE b.t (k int NOT NULL, d int, v int DEFAULT 2);
        CREATE TABLE a.c (k int PRIMARY KEY, d int DEFAULT 0 {to_parent}, v int);
        CREATE TABLE b.c (k int NOT NULL, d int {to_child}, v int);
        CREATE TABLE a.u (k int PRIMARY KEY, d int, v int DEFAULT 5);
        CREATE TABLE b.u (k int NOT NULL, d int, v int);
        CREATE TABLE a.log (what text, old int, new int);
        CREATE VIEW a.w {inner} AS SELECT k, d, v FROM b.t WHERE k <> 7 AND v IS DISTINCT FROM 6;
        CREATE VIEW b.w {outer} AS SELECT k, v AS d, d AS v FROM a.w WHERE k < 6 OR k IN (SELECT k FROM a.u);
        CREATE VIEW a.x {keyed} AS SELECT k, d, v FROM a.c WHERE v IS DISTINCT FROM 1"
    )
}

pub fn triggers(choices: &mut RandomChoices) -> String {
    let mut all = vec![FUNCTIONS.to_owned()];
    for target in tables() {
        let kinds = [
            ("adjust BEFORE INSERT OR UPDATE OR DELETE", "FOR EACH ROW", "adjust"),
            ("skip BEFORE UPDATE OR DELETE", "FOR EACH ROW WHEN (OLD.v = 1)", "skip"),
            ("each_row AFTER INSERT OR UPDATE OR DELETE", "FOR EACH ROW", "note"),
            ("of_column AFTER UPDATE OF d", "FOR EACH ROW", "note"),
            ("first BEFORE INSERT OR UPDATE OR DELETE", "", "note"),
            ("last AFTER INSERT", "", "note"),
        ];
        // A trigger that skipped the action of a foreign key would leave rows that refer to nothing.
        for (head, level, function) in kinds.into_iter().filter(|kind| kind.2 != "skip" || !target.is_related) {
            if choices.chance(15) {
                all.push(format!("CREATE TRIGGER {head} ON {} {level} EXECUTE FUNCTION a.{function}()", target.name));
            }
        }
    }
    all.join(";\n")
}

/// One query for the rows of all tables, and the sums of the triggers' log.
pub fn contents() -> String {
    let rows =
        tables().map(|RandomWriteTarget { name, .. }| format!("SELECT '{name}', k, d, v FROM {name} UNION ALL "));
    rows.collect::<Vec<_>>().concat() + "SELECT what, count(*), sum(old), sum(new) FROM a.log GROUP BY what"
}

fn tables() -> impl Iterator<Item = RandomWriteTarget> {
    TARGETS.into_iter().filter(|target| target.name == target.table)
}
