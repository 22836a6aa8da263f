//! Random queries: grouping, windows, set operations, subqueries. Unspecified results are avoided: rows are compared
//! without order, and LIMIT stands only behind an order by all columns.

use super::choices::RandomChoices;
use super::kinds::RandomType;
use super::tables::KEYED;
use super::trial::RandomTrial;

/// How deep queries stand within each other.
const DEPTH_MAX: usize = 3;
/// Names of output columns: those of the tables, so that they hide one another.
pub const NAMES: [&str; 8] = ["k", "v", "id", "s", "n", "f", "w", "d"];
/// Zones of sessions. New York changes its clocks 69 days after the tables' first day.
const ZONES: [&str; 3] = ["America/New_York", "Asia/Kolkata", "Pacific/Auckland"];

/// A column that an expression can name.
#[derive(Clone, Debug)]
pub struct VisibleColumn {
    /// As it is written.
    pub text: String,
    pub kind: RandomType,
    /// The relation's name and its table, for a column of a table.
    pub stored: Option<(String, &'static str)>,
}

/// The columns that a query's expressions can name.
#[derive(Clone, Debug, Default)]
pub struct GeneratorScope {
    pub own: Vec<VisibleColumn>,
    /// The columns of the enclosing queries.
    pub outer: Vec<VisibleColumn>,
    /// Whether the query groups: then its columns are what it groups by, and these are what it aggregates.
    pub grouped: Option<Vec<VisibleColumn>>,
}

pub struct QueryGenerator {
    pub choices: RandomChoices,
    /// The number of names that relations got.
    pub relations: usize,
    pub depth: usize,
    /// A kind of the select list, which the next table should have.
    pub wanted: Option<RandomType>,
    /// WITH queries and their columns.
    pub ctes: Vec<(String, Vec<RandomType>)>,
}

/// A query, sometimes in another zone, or behind a view that is read in another zone than it was created in.
pub fn trial(choices: RandomChoices) -> (RandomTrial, Vec<u32>) {
    let mut generator = QueryGenerator::new(choices);
    let (zone, is_view) = (generator.zone(), generator.choices.chance(4));
    let query = if !is_view && generator.choices.chance(8) {
        generator.star_query(&[]).0
    } else {
        let count = 1 + generator.choices.pick(4);
        let kinds: Vec<_> = (0..count).map(|_| RandomType::pick(&mut generator.choices)).collect();
        generator.query(&kinds, &[])
    };
    let trial = match zone {
        _ if is_view => {
            let (create, read) = (format!("CREATE VIEW seen AS {query}"), "SELECT * FROM seen".to_owned());
            RandomTrial::rolled_back([zone, Some(create), generator.zone(), Some(read)].into_iter().flatten().collect())
        }
        Some(zone) => RandomTrial::rolled_back(vec![zone, query]),
        None => RandomTrial::of(query),
    };
    (trial, generator.choices.into_made())
}

impl QueryGenerator {
    pub fn new(choices: RandomChoices) -> Self {
        Self { choices, relations: 0, depth: 0, wanted: None, ctes: Vec::new() }
    }

    /// Sometimes a statement that sets the zone of a transaction.
    pub fn zone(&mut self) -> Option<String> {
        self.choices.chance(20).then(|| format!("SET LOCAL timezone = '{}'", self.choices.one_of(&ZONES)))
    }

    /// A query with columns of these kinds, called by `NAMES`.
    pub fn query(&mut self, kinds: &[RandomType], outer: &[VisibleColumn]) -> String {
        self.depth += 1;
        let known = self.ctes.len();
        let with = if self.depth == 1 && self.choices.chance(10) { self.with() } else { String::new() };
        let mut text = self.select(kinds, outer);
        if self.choices.chance(10) {
            let operator =
                *self.choices.one_of(&["UNION ALL", "UNION", "INTERSECT", "EXCEPT", "INTERSECT ALL", "EXCEPT ALL"]);
            let narrower: Vec<_> = kinds.iter().map(|kind| kind.narrower(&mut self.choices)).collect();
            let right = self.select(&narrower, outer);
            text = format!("{text} {operator} {right}");
        }
        if self.choices.chance(15) {
            // A name in ORDER BY means the output column, also where an input column has that name.
            let is_by_name = self.choices.chance(40);
            let order = |place: usize| {
                let key = if is_by_name { NAMES[place].to_owned() } else { (place + 1).to_string() };
                format!("{key}{}", ["", " DESC", " NULLS FIRST"][self.choices.pick(3)])
            };
            let orders: Vec<_> = (0..kinds.len()).map(order).collect();
            let offset = if self.choices.chance(20) { " OFFSET 1" } else { "" };
            text = format!("{text} ORDER BY {} LIMIT {}{offset}", orders.join(", "), 1 + self.choices.pick(4));
        }
        self.ctes.truncate(known);
        self.depth -= 1;
        with + &text
    }

    pub fn may_nest(&self) -> bool {
        self.depth < DEPTH_MAX
    }

    pub fn with(&mut self) -> String {
        let kinds = [RandomType::Int, RandomType::pick(&mut self.choices)];
        let body = self.query(&kinds, &[]);
        let name = format!("w{}", self.ctes.len());
        let materialized = ["", "MATERIALIZED ", "NOT MATERIALIZED "][self.choices.pick(3)];
        let text = if self.choices.chance(20) {
            let union = *self.choices.one_of(&["UNION ALL", "UNION"]);
            let step = format!("SELECT k + 1, v FROM {name} WHERE k BETWEEN 0 AND 2");
            format!("WITH RECURSIVE {name} AS {materialized}(({body}) {union} {step}) ")
        } else {
            format!("WITH {name} AS {materialized}({body}) ")
        };
        self.ctes.push((name, kinds.to_vec()));
        text
    }

    pub fn select(&mut self, kinds: &[RandomType], outer: &[VisibleColumn]) -> String {
        self.wanted = Some(*self.choices.one_of(kinds));
        let (from, entries) = self.from(outer, &[]);
        let mut scope = self.scope(&entries, outer);
        let filter = self.filter(&scope);
        let (mut group, mut having) = (String::new(), String::new());
        if self.choices.chance(20) {
            (scope, group) = self.group(scope);
            if self.choices.chance(20) {
                having = format!(" HAVING {}", self.condition(&scope));
            }
        }
        let window = scope.grouped.is_none() && self.choices.chance(10);
        let distinct = if self.choices.chance(10) { "DISTINCT " } else { "" };
        let mut items = Vec::new();
        for (place, kind) in kinds.iter().enumerate() {
            let value = match kind {
                RandomType::Int if window => self.window(&scope),
                RandomType::Int if self.choices.chance(5) => self.set_function(&scope),
                _ => self.value(*kind, &scope),
            };
            items.push(format!("{value} AS {}", NAMES[place % NAMES.len()]));
        }
        format!("SELECT {distinct}{} FROM {from}{filter}{group}{having}", items.join(", "))
    }

    pub fn filter(&mut self, scope: &GeneratorScope) -> String {
        if self.choices.chance(60) { format!(" WHERE {}", self.condition(scope)) } else { String::new() }
    }

    /// GROUP BY some columns, or none: one row of aggregates.
    fn group(&mut self, scope: GeneratorScope) -> (GeneratorScope, String) {
        let count = self.choices.pick(3).min(scope.own.len());
        let mut groups: Vec<VisibleColumn> = Vec::new();
        for _ in 0..count {
            let mut column = self.choices.one_of(&scope.own).clone();
            if column.kind != RandomType::Document && self.choices.chance(20) {
                let text = format!("coalesce({}, {})", column.text, column.kind.literal(&mut self.choices));
                column = VisibleColumn { text, stored: None, ..column };
            }
            if !groups.iter().any(|known| known.text == column.text) {
                groups.push(column);
            }
        }
        let texts: Vec<_> = groups.iter().map(|column| column.text.clone()).collect();
        let text = match texts.join(", ") {
            list if list.is_empty() => list,
            list if self.depth == 1 && self.choices.chance(15) => format!(" GROUP BY ROLLUP ({list})"),
            list => format!(" GROUP BY {list}"),
        };
        // A grouped primary key determines the other columns of its table.
        let is_key = |column: &&VisibleColumn| column.text.ends_with("id");
        let keyed: Vec<_> = groups.iter().filter(is_key).filter_map(|column| column.stored.clone()).collect();
        let is_determined = |stored: &(String, &str)| stored.1 == KEYED && keyed.contains(stored);
        groups.extend(scope.own.iter().filter(|column| column.stored.as_ref().is_some_and(is_determined)).cloned());
        (GeneratorScope { own: groups, outer: scope.outer, grouped: Some(scope.own) }, text)
    }

    /// A window function whose value does not depend on the order of equal rows.
    fn window(&mut self, scope: &GeneratorScope) -> String {
        let function = match self.choices.pick(4) {
            0 => "count(*)".to_owned(),
            1 => "rank()".to_owned(),
            2 => "dense_rank()".to_owned(),
            _ => format!("sum({})", self.column_or_literal(RandomType::Int, &scope.own)),
        };
        let column = |choices: &mut RandomChoices| choices.one_of(&scope.own).text.clone();
        let partition = if self.choices.chance(50) {
            format!("PARTITION BY {} ", column(&mut self.choices))
        } else {
            String::new()
        };
        let order = column(&mut self.choices);
        format!("{function} OVER ({partition}ORDER BY {order})::int")
    }

    pub fn column_or_literal(&mut self, kind: RandomType, columns: &[VisibleColumn]) -> String {
        let fitting: Vec<_> = columns.iter().filter(|column| column.kind == kind).collect();
        if fitting.is_empty() { kind.literal(&mut self.choices) } else { self.choices.one_of(&fitting).text.clone() }
    }
}
