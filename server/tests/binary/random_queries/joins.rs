//! Random joins of two to five of the tables of `sides`, with aggregates, windows and top-N above them. The generator
//! estimates the rows of each step and keeps them few, so that a statement stays cheap.

use super::choices::RandomChoices;
use super::sides::{DEVICES, JoinFixture, SIDES, TEXTS, TIMES, VALUES};
use super::trial::RandomTrial;

/// The most rows that a join is estimated to give.
const ROWS_MAX: usize = 5000;
/// The most pairs of rows that a join without a shortcut compares.
const PAIRS_MAX: usize = 40_000;
/// The most rows that a query returns without a LIMIT.
const RESULT_MAX: usize = 1000;
/// Rows that a trial inserts have ids from here on.
const FIRST_NEW_ID: usize = 100_000;

/// Anything in FROM with the columns of a side.
#[derive(Clone)]
struct Source {
    text: String,
    rows: usize,
    keys: usize,
}

/// A query up to its select list.
#[derive(Default)]
struct JoinedSources {
    from: String,
    names: Vec<String>,
    conditions: Vec<String>,
    /// Subqueries for the select list.
    subqueries: Vec<String>,
    rows: usize,
}

struct Joins {
    choices: RandomChoices,
    relations: usize,
    /// The tables that the query reads.
    tables: Vec<&'static str>,
    /// The query of WITH, by its name.
    common: Option<Source>,
}

pub fn trial(choices: RandomChoices) -> (RandomTrial, Vec<u32>) {
    let mut joins = Joins { choices, relations: 0, tables: Vec::new(), common: None };
    let mut with = String::new();
    if joins.choices.chance(6) {
        let source = joins.derived();
        with = format!("WITH w AS {} ", source.text);
        joins.common = Some(Source { text: "w".to_owned(), ..source });
    }
    let count = *joins.choices.one_of(&[2, 2, 2, 3, 3, 3, 4, 5]);
    let joined = joins.joined(count);
    let (query, is_ordered) = joins.select(&joined);
    let trial = RandomTrial { is_ordered, is_join: true, ..joins.among_writes(with + &query) };
    (trial, joins.choices.into_made())
}

/// The form with the name of a relation in place of each `L` and `R`.
fn between(form: &str, left: &str, right: &str) -> String {
    form.replace("L.", &format!("{left}.")).replace("R.", &format!("{right}."))
}

fn clause(word: &str, parts: &[String], separator: &str) -> String {
    if parts.is_empty() { String::new() } else { format!(" {word} {}", parts.join(separator)) }
}

impl Joins {
    /// The query alone, or among writes to its tables. A repeated query meets cached plans and sides.
    fn among_writes(&mut self, query: String) -> RandomTrial {
        match self.choices.pick(50) {
            38..=39 => RandomTrial { statements: vec![query; 3], ..RandomTrial::default() },
            40..=46 => {
                let writes = (1..=1 + self.choices.pick(2)).map(|number| self.write(number));
                RandomTrial::rolled_back(writes.chain([query]).collect())
            }
            47..=48 => RandomTrial::rolled_back(vec![query.clone(), query.clone(), self.write(1), query]),
            49 => {
                let table = *self.choices.one_of(&self.tables);
                let statements = vec![query.clone(), query.clone(), self.insert(table, 1), query];
                let undo = Some(format!("DELETE FROM {table} WHERE id >= {FIRST_NEW_ID}"));
                RandomTrial { statements, undo, ..RandomTrial::default() }
            }
            _ => RandomTrial::of(query),
        }
    }

    /// The first or second write of a transaction. New times are `number` minutes later, so that they stay unique.
    fn write(&mut self, number: usize) -> String {
        let table = *self.choices.one_of(&self.tables);
        let some = format!("id % 7 = {} AND id < 700", self.choices.pick(7));
        match self.choices.pick(5) {
            0 => format!("DELETE FROM {table} WHERE {some}"),
            1 => format!("UPDATE {table} SET f = f + 1, v = v + 1 WHERE {some}"),
            2 if table != DEVICES => format!("UPDATE {table} SET k = k + 1, at = at + '{number} min' WHERE {some}"),
            3 => format!("DELETE FROM {table} WHERE k = {}", self.choices.pick(20)),
            _ => self.insert(table, number),
        }
    }

    fn insert(&mut self, table: &str, number: usize) -> String {
        let (first, shift) = (self.choices.pick(75) * 40, if table == DEVICES { 50 * number } else { 0 });
        let columns = format!("at + '{number} min', k + {shift}, v, s, f, id + {FIRST_NEW_ID}");
        format!("INSERT INTO {table} SELECT {columns} FROM readings WHERE id BETWEEN {first} AND {first} + 5")
    }

    fn new_name(&mut self) -> String {
        self.relations += 1;
        format!("r{}", self.relations - 1)
    }

    /// One of the tables that fit. Many picks go to the first few, which are joined most in practice, and few to those
    /// with one row or none, which empty most joins.
    fn table(&mut self, fits: impl Fn(&JoinFixture) -> bool) -> Source {
        let rows_min = if self.choices.chance(40) { 0 } else { 2 };
        let fitting: Vec<_> = SIDES.iter().filter(|side| side.rows >= rows_min && fits(side)).collect();
        let count = if self.choices.chance(55) { fitting.len() } else { fitting.len().min(5) };
        let side = fitting[self.choices.pick(count)];
        self.tables.push(side.name);
        Source { text: side.name.to_owned(), rows: side.rows, keys: side.keys }
    }

    fn source(&mut self) -> Source {
        match &self.common {
            Some(common) if self.choices.chance(50) => common.clone(),
            _ if self.choices.chance(20) => self.derived(),
            _ => self.table(|_| true),
        }
    }

    /// A subquery over one or two tables.
    fn derived(&mut self) -> Source {
        let Source { text: table, mut rows, mut keys } = self.table(|_| true);
        let filter = if self.choices.chance(40) { format!(" WHERE {}", self.filter("t")) } else { String::new() };
        let from = format!("FROM {table} t{filter}");
        let sums = "count(v)::int AS v, min(s) AS s, sum(f) AS f, max(id) AS id";
        let key = *self.choices.one_of(&["k", "k", "s", "v"]);
        let text = match self.choices.pick(9) {
            0 => format!("SELECT * {from}"),
            1 => {
                rows = keys;
                let having = if self.choices.chance(30) { " HAVING sum(v) > 20" } else { "" };
                format!("SELECT max(at) AS at, k, {sums} {from} GROUP BY k{having}")
            }
            2 => format!("SELECT {} AS at, k, {sums} {from} GROUP BY 1, 2", self.bucket("t")),
            3 => {
                rows = keys.max(TEXTS);
                format!("SELECT DISTINCT ON ({key}) * {from} ORDER BY {key}, at DESC, k")
            }
            4 => {
                rows = *self.choices.one_of(&[1, 0, 5, 100]);
                format!("SELECT * {from} ORDER BY at DESC, k LIMIT {rows}")
            }
            5 | 6 => {
                let function = *self.choices.one_of(&["lag(v)", "row_number()", "lead(v, 2)", "sum(v)", "max(v)"]);
                let order = if key == "k" { *self.choices.one_of(&["at", "at DESC"]) } else { "at, k" };
                let frame = *self.choices.one_of(&["", " ROWS 2 PRECEDING"]);
                let window = format!("{function} OVER (PARTITION BY {key} ORDER BY {order}{frame})::int");
                format!("SELECT at, k, {window} AS v, s, f, id {from}")
            }
            7 => {
                let other = self.table(|side| side.rows < 1000);
                (rows, keys) = (rows + other.rows, keys.max(other.keys));
                format!("SELECT * {from} UNION ALL SELECT * FROM {}", other.text)
            }
            _ => {
                let other = self.table(|side| side.rows == side.keys);
                let join = *self.choices.one_of(&["JOIN", "LEFT JOIN", "FULL JOIN"]);
                let columns = "t.at, u.k, coalesce(u.v, 0) AS v, u.s, t.f, t.id";
                format!("SELECT {columns} FROM {table} t {join} {} u ON u.k = t.k{filter}", other.text)
            }
        };
        Source { text: format!("({text})"), rows, keys }
    }

    fn joined(&mut self, count: usize) -> JoinedSources {
        let (first, name) = (self.source(), self.new_name());
        let from = format!("{} {name}", first.text);
        let mut joined = JoinedSources { from, names: vec![name], rows: first.rows.max(1), ..JoinedSources::default() };
        let has_commas = self.choices.chance(15);
        for _ in 1..count {
            match self.choices.pick(10) {
                0..=4 => self.join(&mut joined, has_commas),
                5 | 6 => {
                    let condition = self.subquery_condition(&joined);
                    joined.conditions.push(condition);
                }
                7 => {
                    let subquery = self.scalar_subquery(&joined);
                    joined.subqueries.push(subquery);
                }
                _ => self.lateral(&mut joined, has_commas),
            }
        }
        while self.choices.chance(35) && joined.conditions.len() < 3 {
            let name = self.one_name(&joined);
            let mut condition = self.filter(&name);
            if self.choices.chance(10) {
                let other = self.one_name(&joined);
                condition = format!("({condition} OR {})", self.filter(&other));
            }
            joined.conditions.push(condition);
        }
        joined
    }

    fn one_name(&mut self, joined: &JoinedSources) -> String {
        self.choices.one_of(&joined.names).clone()
    }

    fn join(&mut self, joined: &mut JoinedSources, has_commas: bool) {
        let (source, name) = (self.source(), self.new_name());
        let joins = ["JOIN", "JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"];
        let join = if has_commas { "," } else { *self.choices.one_of(&joins) };
        let (mut condition, rows) = self.join_condition(joined, &source, &name, join == "FULL JOIN");
        if self.choices.chance(20) {
            let filtered = if self.choices.chance(30) { self.one_name(joined) } else { name.clone() };
            condition = format!("{condition} AND {}", self.filter(&filtered));
        }
        let (left, right) = (&joined.from, format!("{} {name}", source.text));
        if has_commas {
            // A relation in front may have no condition with its neighbour, so the order of the text is a bad one.
            joined.from = if self.choices.chance(40) && source.rows < 60 {
                format!("{right}, {left}")
            } else {
                format!("{left}, {right}")
            };
            joined.conditions.push(condition);
        } else {
            joined.from = format!("{left} {join} {right} ON {condition}");
        }
        let kept = if matches!(join, "RIGHT JOIN" | "FULL JOIN") { source.rows } else { 0 };
        joined.rows = rows.max(joined.rows).max(kept);
        joined.names.push(name);
    }

    /// A condition between `source` and an earlier relation, and the rows that it is estimated to give.
    fn join_condition(
        &mut self,
        joined: &JoinedSources,
        source: &Source,
        name: &str,
        is_full: bool,
    ) -> (String, usize) {
        let keys = source.keys;
        // Each form, with how many pairs there are for one that its equations keep, and for one that all of it keeps.
        let forms = [
            ("R.k = L.k", keys, keys),
            ("L.k = R.k", keys, keys),
            ("R.k = L.k", keys, keys),
            ("R.k = L.k", keys, keys),
            ("R.s = L.s", TEXTS, TEXTS),
            ("R.k = L.v", keys, keys),
            ("R.v = L.k", VALUES, VALUES),
            ("R.k = L.k + 1", keys, keys),
            ("R.k::bigint = L.k", keys, keys),
            ("coalesce(R.k, 0) = coalesce(L.k, 0)", keys, keys),
            ("R.k IS NOT DISTINCT FROM L.k", 1, keys),
            ("(R.k = L.k OR R.v = L.k)", 1, VALUES.min(keys)),
            ("R.k < L.v", 1, 2),
            ("R.at BETWEEN L.at AND L.at + interval '30 min'", 1, TIMES / 4),
            ("true", 1, 1),
            ("R.k = L.k AND R.f > L.f", keys, keys * 2),
            ("R.k = L.k AND R.s = L.s", keys * TEXTS, keys * TEXTS),
            ("R.k = L.k AND R.at BETWEEN L.at - interval '2 hours' AND L.at", keys, keys * 30),
            ("R.k = L.k AND R.at > L.at AND R.at <= L.at + interval '5 hours'", keys, keys * 14),
            ("R.k = L.k AND L.at >= R.at - interval '1 hour' AND L.at < R.at + interval '1 hour'", keys, keys * 36),
            ("R.s = L.s AND R.at BETWEEN L.at - interval '20 min' AND L.at + interval '10 min'", TEXTS, TEXTS * 100),
            ("R.k = L.k AND R.at::date = L.at::date", keys * 3, keys * 3),
            ("R.k = L.k AND time_bucket('1 hour', R.at) = time_bucket('1 hour', L.at)", keys * 72, keys * 72),
            ("R.at = L.at", TIMES, TIMES),
            ("R.k = L.k AND R.at = L.at - interval '24 hours'", keys * TIMES, keys * TIMES),
            ("R.k = L.k AND R.at = L.at", keys * TIMES, keys * TIMES),
        ];
        let pairs = joined.rows * source.rows;
        // PostgreSQL joins fully by equations only.
        let fits = |(_, compared, kept): &&(&str, usize, usize)| {
            pairs / compared <= PAIRS_MAX && pairs / kept <= ROWS_MAX && (*compared > 1 || !is_full)
        };
        let first = self.choices.pick(forms.len());
        let (form, _, kept) = forms[first..].iter().find(fits).unwrap_or(&forms[forms.len() - 1]);
        (between(form, &self.one_name(joined), name), pairs / kept)
    }

    /// `FROM ... WHERE ...` of a subquery over the rows of `t` that have the key of an outer row, and whether `at` is
    /// unique among them.
    fn partners(&mut self, joined: &JoinedSources) -> (String, bool) {
        let key = *self.choices.one_of(&["t.k = L.k", "t.k = L.k", "L.k = t.k", "t.k = L.v", "t.s = L.s"]);
        let is_unique = key.contains("t.k");
        let keys = |side: &JoinFixture| if is_unique { side.keys } else { TEXTS };
        let table = self.table(|side| joined.rows * side.rows / keys(side) <= PAIRS_MAX);
        let time = *self.choices.one_of(&[
            "",
            " AND t.at <= L.at",
            " AND t.at <= L.at",
            " AND t.at < L.at",
            " AND L.at <= t.at",
            " AND t.at > L.at",
            " AND t.at <= L.at - interval '1 hour'",
            " AND t.at BETWEEN L.at - interval '3 hours' AND L.at",
            " AND t.at <= L.at AND t.v <> L.v",
        ]);
        let filter = if self.choices.chance(25) { format!(" AND {}", self.filter("t")) } else { String::new() };
        let condition = between(&format!("{key}{time}"), &self.one_name(joined), "");
        (format!("FROM {} t WHERE {condition}{filter}", table.text), is_unique)
    }

    /// The newest or oldest rows of an outer row's partners.
    fn nearest(&mut self, joined: &JoinedSources, columns: &str, rows: usize) -> String {
        let (from, is_unique) = self.partners(joined);
        let order = *self.choices.one_of(&["t.at DESC", "t.at DESC", "t.at"]);
        format!("(SELECT {columns} {from} ORDER BY {order}{} LIMIT {rows})", if is_unique { "" } else { ", t.k" })
    }

    fn lateral(&mut self, joined: &mut JoinedSources, has_commas: bool) {
        let subquery = match self.choices.pick(6) {
            4 if joined.rows * 2 < ROWS_MAX => {
                joined.rows *= 2;
                self.nearest(joined, "*", 2)
            }
            5 => {
                let sums = "max(at) AS at, min(k) AS k, count(*)::int AS v, max(s) AS s, sum(f) AS f, min(id) AS id";
                format!("(SELECT {sums} {})", self.partners(joined).0)
            }
            _ => self.nearest(joined, "*", 1),
        };
        let name = self.new_name();
        joined.from += &match self.choices.pick(3) {
            _ if has_commas => format!(", LATERAL {subquery} {name}"),
            0 => format!(" CROSS JOIN LATERAL {subquery} {name}"),
            1 => format!(" LEFT JOIN LATERAL {subquery} {name} ON true"),
            _ => format!(" LEFT JOIN LATERAL {subquery} {name} ON {}", self.filter(&name)),
        };
        joined.names.push(name);
    }

    /// `FROM ...` of a subquery that names no outer column.
    fn uncorrelated(&mut self) -> String {
        let source = self.source();
        let filter = if self.choices.chance(70) { format!(" WHERE {}", self.filter("t")) } else { String::new() };
        format!("FROM {} t{filter}", source.text)
    }

    /// A subquery with one number.
    fn scalar_subquery(&mut self, joined: &JoinedSources) -> String {
        let aggregate = *self.choices.one_of(&["max(t.v)", "count(*)", "sum(t.f)", "min(t.k)"]);
        match self.choices.pick(3) {
            0 => format!("(SELECT {aggregate} {})", self.uncorrelated()),
            1 => format!("(SELECT {aggregate} {})", self.partners(joined).0),
            _ => self.nearest(joined, "t.f", 1),
        }
    }

    fn subquery_condition(&mut self, joined: &JoinedSources) -> String {
        let name = self.one_name(joined);
        let not = if self.choices.chance(40) { "NOT " } else { "" };
        let condition = match self.choices.pick(10) {
            0..=2 => {
                let pairs = [("k", "k"), ("k", "k"), ("k", "v"), ("s", "s"), ("v", "k"), ("at", "at")];
                let (outer, inner) = *self.choices.one_of(&pairs);
                format!("{name}.{outer} {not}IN (SELECT t.{inner} {})", self.uncorrelated())
            }
            3..=5 => format!("{not}EXISTS (SELECT 1 {})", self.partners(joined).0),
            6 if joined.rows <= RESULT_MAX => {
                format!("({name}.k, {name}.s) {not}IN (SELECT t.k, t.s {})", self.uncorrelated())
            }
            7 => format!("{name}.v {not}IN (SELECT t.v {})", self.partners(joined).0),
            8 => format!("{name}.f {} {}", self.choices.one_of(&[">", "=", "<="]), self.scalar_subquery(joined)),
            _ => {
                let (before, after) = *self.choices.one_of(&[
                    ("at > (SELECT max(t.at)", ") - interval '6 hours'"),
                    ("at <= (SELECT min(t.at) + interval '1 day'", ")"),
                    ("k = (SELECT max(t.k)", ")"),
                    ("s = (SELECT min(t.s)", ")"),
                    ("k = ANY (ARRAY(SELECT DISTINCT t.k", "))"),
                    ("k >= ALL (SELECT DISTINCT t.v", ")"),
                ]);
                format!("{name}.{before} {}{after}", self.uncorrelated())
            }
        };
        if self.choices.chance(10) { format!("({condition} OR {})", self.filter(&name)) } else { condition }
    }

    /// A condition on one relation.
    fn filter(&mut self, name: &str) -> String {
        let number = self.choices.pick(20);
        let day = format!("2024-01-0{}", 1 + number % 3);
        let time = format!("{day} {:02}:00", number * 6 % 24);
        match self.choices.pick(22) {
            0 => format!("{name}.k = {number}"),
            1 => format!("{name}.k < {number}"),
            2 => format!("{name}.k IN ({number}, {}, 4)", number * 2),
            3 => format!("{name}.k IS NOT NULL"),
            4 => format!("{name}.k IS NULL"),
            5 => format!("{name}.s = 'd{}'", number % TEXTS),
            6 => format!("{name}.s LIKE 'd1%'"),
            7 => format!("{name}.v = {}", number % VALUES),
            8 => format!("{name}.v > {}", number % VALUES),
            9 => format!("coalesce({name}.v, 0) < 4"),
            10 => format!("{name}.f <= {}", number / 2),
            11 => format!("{name}.id % 3 = {}", number % 3),
            12 => format!("{name}.id < {number}"),
            13 => format!("{name}.at >= '{time}'"),
            14 => format!("{name}.at < '{time}'"),
            15 => format!("{name}.at BETWEEN '{time}' AND timestamptz '{time}' + interval '7 hours'"),
            16 => format!("{name}.at::date {} '{day}'", self.choices.one_of(&["=", "<=", ">"])),
            17 | 18 => format!("{} {} '{time}'", self.bucket(name), self.choices.one_of(&["=", "<=", ">", "<", ">="])),
            19 => format!("{name}.at > date '{day}' - interval '3 hours'"),
            20 => format!("extract(epoch FROM {name}.at) <= {}", 1_704_067_200 + number * 10_800),
            _ => format!("{name}.k <> {number}"),
        }
    }

    fn bucket(&mut self, name: &str) -> String {
        let starts = ["time_bucket('6 hours'", "date_trunc('day'", "time_bucket('5 hours'", "date_trunc('hour'"];
        format!("{}, {name}.at)", self.choices.one_of(&starts))
    }

    fn column(&mut self, joined: &JoinedSources, columns: &[&str]) -> String {
        format!("{}.{}", self.one_name(joined), self.choices.one_of(columns))
    }

    /// Mostly a space key.
    fn key(&mut self, joined: &JoinedSources) -> String {
        self.column(joined, &["k", "k", "k", "s", "v"])
    }

    fn aggregate(&mut self, joined: &JoinedSources) -> String {
        let number = self.column(joined, &["v", "f", "id", "k"]);
        let any = self.column(joined, &["v", "at", "s", "k"]);
        match self.choices.pick(12) {
            0 | 1 => "count(*)".to_owned(),
            2 | 3 => format!("sum({number})"),
            4 => format!("count({any})"),
            5 => format!("max({any})"),
            6 => format!("min({any})"),
            7 => format!("avg({number})"),
            8 => format!("count(DISTINCT {any})"),
            9 => format!("sum({number} * {})", self.column(joined, &["v", "f"])),
            10 => format!("percentile_cont(0.5) WITHIN GROUP (ORDER BY {number})"),
            _ => {
                let name = self.one_name(joined);
                format!("sum({number}) FILTER (WHERE {})", self.filter(&name))
            }
        }
    }

    /// A window function whose value does not depend on the order of equal rows.
    fn window(&mut self, joined: &JoinedSources) -> String {
        let number = self.column(joined, &["v", "f"]);
        let (sum, max) = (format!("sum({number})"), format!("max({number})"));
        let function = *self.choices.one_of(&["rank()", "dense_rank()", "count(*)", &sum, &max]);
        let (key, at) = (self.key(joined), self.column(joined, &["at"]));
        let order = match self.choices.pick(4) {
            0 => format!(" ORDER BY {at}"),
            1 => format!(" ORDER BY {at} DESC"),
            2 => format!(" ORDER BY {at} RANGE interval '3 hours' PRECEDING"),
            _ => String::new(),
        };
        format!("{function} OVER (PARTITION BY {key}{order})")
    }

    /// The whole query, and whether it sorts by all its columns.
    fn select(&mut self, joined: &JoinedSources) -> (String, bool) {
        let from = format!("FROM {}{}", joined.from, clause("WHERE", &joined.conditions, " AND "));
        let (text, count, is_small) = match self.choices.pick(10) {
            0..=4 => self.groups(joined, &from),
            5 | 6 => {
                let (key, at, window) = (self.key(joined), self.column(joined, &["at"]), self.window(joined));
                let items =
                    [vec![format!("{key} AS k"), at, format!("{window} AS w")], joined.subqueries.clone()].concat();
                let rows = format!("SELECT {} {from}", items.join(", "));
                match self.choices.pick(3) {
                    0 => (rows, items.len(), false),
                    1 => (format!("SELECT * FROM ({rows}) q WHERE w <= 2"), items.len(), false),
                    _ => (format!("SELECT k, sum(w), count(*) FROM ({rows}) q GROUP BY k"), 3, true),
                }
            }
            7 if joined.subqueries.is_empty() => {
                let (key, at, id) = (self.key(joined), self.column(joined, &["at"]), self.column(joined, &["id"]));
                return (format!("SELECT DISTINCT ON ({key}) {key}, {at}, {id} {from} ORDER BY 1, 2 DESC, 3"), true);
            }
            _ => {
                let columns = ["k", "at", "id", "v", "s", "f"];
                let mut items: Vec<_> = (0..2 + self.choices.pick(3)).map(|_| self.column(joined, &columns)).collect();
                items.extend_from_slice(&joined.subqueries);
                let distinct = if self.choices.chance(20) { "DISTINCT " } else { "" };
                (format!("SELECT {distinct}{} {from}", items.join(", ")), items.len(), false)
            }
        };
        let is_large = !is_small && joined.rows > RESULT_MAX;
        if !is_large && !self.choices.chance(35) {
            return (text, false);
        }
        let first = self.choices.pick(count);
        let order = |place: usize| {
            format!("{}{}", 1 + (first + place) % count, self.choices.one_of(&["", " DESC", " NULLS FIRST"]))
        };
        let orders: Vec<_> = (0..count).map(order).collect();
        let limits = [" LIMIT 5", " LIMIT 1", " LIMIT 200", " LIMIT 10 OFFSET 7", ""];
        let limit = limits[self.choices.pick(limits.len() - usize::from(is_large))];
        (format!("{text} ORDER BY {}{limit}", orders.join(", ")), true)
    }

    /// A query of aggregates, the number of its columns, and whether its rows are few.
    fn groups(&mut self, joined: &JoinedSources, from: &str) -> (String, usize, bool) {
        let mut items = Vec::new();
        for _ in 0..*self.choices.one_of(&[0, 1, 1, 1, 2, 2]) {
            let name = self.one_name(joined);
            items.push(if self.choices.chance(25) { self.bucket(&name) } else { self.key(joined) });
        }
        let places: Vec<_> = (1..=items.len()).map(|place| place.to_string()).collect();
        let mut group = clause("GROUP BY", &places, ", ");
        if !items.is_empty() && self.choices.chance(5) {
            group = format!(" GROUP BY ROLLUP ({})", items.join(", "));
        }
        if self.choices.chance(15) {
            group += &format!(" HAVING count({}) > {}", self.key(joined), self.choices.pick(8));
        }
        items.extend((0..=self.choices.pick(3)).map(|_| self.aggregate(joined)));
        items.extend(joined.subqueries.iter().map(|subquery| format!("sum({subquery})")));
        (format!("SELECT {} {from}{group}", items.join(", ")), items.len(), true)
    }
}
