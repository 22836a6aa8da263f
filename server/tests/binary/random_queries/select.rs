//! Random queries: joins, grouping, windows, set operations, subqueries. What PostgreSQL leaves open is not asked: rows
//! are compared without order, and LIMIT stands only behind an order by all columns.

use super::choices::Choices;
use super::tables::{Kind, TABLES};

/// How deep queries stand within each other.
const DEPTH_MAX: usize = 3;
/// Names of output columns: those of the tables, so that they hide one another.
const NAMES: [&str; 8] = ["k", "v", "id", "s", "n", "f", "w", "d"];

/// A column that an expression can name.
#[derive(Clone, Debug)]
pub struct Column {
    /// As it is written.
    pub text: String,
    pub kind: Kind,
}

/// What expressions of a query can name.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    pub own: Vec<Column>,
    /// Of the queries around.
    pub outer: Vec<Column>,
    /// Whether the query groups: then its columns are what it groups by, and these are what it aggregates.
    pub grouped: Option<Vec<Column>>,
}

pub struct Generator {
    pub choices: Choices,
    relations: usize,
    pub depth: usize,
    /// WITH queries and their columns.
    ctes: Vec<(String, Vec<Kind>)>,
}

/// A query and the decisions that made it.
pub fn query(choices: Choices) -> (String, Vec<u32>) {
    let mut generator = Generator { choices, relations: 0, depth: 0, ctes: Vec::new() };
    let count = 1 + generator.choices.pick(4);
    let kinds: Vec<_> = (0..count).map(|_| Kind::pick(&mut generator.choices)).collect();
    let text = generator.query(&kinds, &[]);
    (text, generator.choices.into_made())
}

impl Generator {
    /// A query with columns of these kinds, called by `NAMES`.
    pub fn query(&mut self, kinds: &[Kind], outer: &[Column]) -> String {
        self.depth += 1;
        let known = self.ctes.len();
        let with = if self.depth == 1 && self.choices.chance(10) { self.with() } else { String::new() };
        let mut text = self.select(kinds, outer);
        if self.choices.chance(10) {
            let operator =
                *self.choices.one_of(&["UNION ALL", "UNION", "INTERSECT", "EXCEPT", "INTERSECT ALL", "EXCEPT ALL"]);
            let right = self.select(kinds, outer);
            text = format!("{text} {operator} {right}");
        }
        if self.choices.chance(15) {
            let order = |place: usize| format!("{place}{}", ["", " DESC", " NULLS FIRST"][self.choices.pick(3)]);
            let orders: Vec<_> = (1..=kinds.len()).map(order).collect();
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

    fn with(&mut self) -> String {
        let kinds = [Kind::Int, Kind::pick(&mut self.choices)];
        let body = self.query(&kinds, &[]);
        let name = format!("w{}", self.ctes.len());
        let materialized = ["", "MATERIALIZED ", "NOT MATERIALIZED "][self.choices.pick(3)];
        let text = format!("WITH {name} AS {materialized}({body}) ");
        self.ctes.push((name, kinds.to_vec()));
        text
    }

    pub fn select(&mut self, kinds: &[Kind], outer: &[Column]) -> String {
        let (from, own) = self.from(outer);
        let mut scope = Scope { own, outer: outer.to_vec(), grouped: None };
        let filter = if self.choices.chance(60) { format!(" WHERE {}", self.condition(&scope)) } else { String::new() };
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
            let value = if window && *kind == Kind::Int { self.window(&scope) } else { self.value(*kind, &scope) };
            items.push(format!("{value} AS {}", NAMES[place % NAMES.len()]));
        }
        format!("SELECT {distinct}{} FROM {from}{filter}{group}{having}", items.join(", "))
    }

    /// GROUP BY some columns, or none: one row of aggregates.
    fn group(&mut self, scope: Scope) -> (Scope, String) {
        let count = self.choices.pick(3).min(scope.own.len());
        let mut groups: Vec<Column> = Vec::new();
        for _ in 0..count {
            let column = self.choices.one_of(&scope.own).clone();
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
        (Scope { own: groups, outer: scope.outer, grouped: Some(scope.own) }, text)
    }

    /// A window function whose value does not depend on the order of equal rows.
    fn window(&mut self, scope: &Scope) -> String {
        let function = match self.choices.pick(4) {
            0 => "count(*)".to_owned(),
            1 => "rank()".to_owned(),
            2 => "dense_rank()".to_owned(),
            _ => format!("sum({})", self.column_or_literal(Kind::Int, &scope.own)),
        };
        let column = |choices: &mut Choices| choices.one_of(&scope.own).text.clone();
        let partition = if self.choices.chance(50) {
            format!("PARTITION BY {} ", column(&mut self.choices))
        } else {
            String::new()
        };
        let order = column(&mut self.choices);
        format!("{function} OVER ({partition}ORDER BY {order})::int")
    }

    pub fn column_or_literal(&mut self, kind: Kind, columns: &[Column]) -> String {
        let fitting: Vec<_> = columns.iter().filter(|column| column.kind == kind).collect();
        if fitting.is_empty() { kind.literal(&mut self.choices) } else { self.choices.one_of(&fitting).text.clone() }
    }

    /// Joined relations and their columns.
    fn from(&mut self, outer: &[Column]) -> (String, Vec<Column>) {
        let (mut text, mut columns) = self.relation(outer, None);
        while self.choices.chance(35) && columns.len() < 12 {
            let join = *self.choices.one_of(&["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "CROSS JOIN"]);
            let lateral = matches!(join, "JOIN" | "LEFT JOIN" | "CROSS JOIN") && self.choices.chance(20);
            let (right, more) = self.relation(outer, lateral.then_some(columns.as_slice()));
            let condition = match join {
                "CROSS JOIN" => String::new(),
                _ if has_key(&columns) && has_key(&more) && self.choices.chance(15) => " USING (k)".to_owned(),
                _ => format!(" ON {}", self.join_condition(&columns, &more, join == "FULL JOIN")),
            };
            text = format!("{text} {join} {right}{condition}");
            columns.extend(more);
        }
        (text, columns)
    }

    fn join_condition(&mut self, left: &[Column], right: &[Column], is_full: bool) -> String {
        let pair = |generator: &mut Self| {
            let l = generator.column_or_literal(Kind::Int, left);
            let r = generator.column_or_literal(Kind::Int, right);
            let operator = if !is_full && generator.choices.chance(15) { "IS NOT DISTINCT FROM" } else { "=" };
            format!("{l} {operator} {r}")
        };
        let equal = pair(self);
        // PostgreSQL joins fully by equations only.
        if is_full || !self.choices.chance(30) {
            return equal;
        }
        let scope = Scope { own: [left, right].concat(), outer: Vec::new(), grouped: None };
        let more = self.condition(&scope);
        if self.choices.chance(50) { more } else { format!("{equal} AND {more}") }
    }

    /// A table, a WITH query or a subquery, under a name of its own.
    fn relation(&mut self, outer: &[Column], lateral: Option<&[Column]>) -> (String, Vec<Column>) {
        let name = format!("r{}", self.relations);
        self.relations += 1;
        let column = |column: &str, kind: Kind| Column { text: format!("{name}.{column}"), kind };
        let nests = self.may_nest() && (lateral.is_some() || self.choices.chance(20));
        if nests {
            let kinds: Vec<_> = (0..2 + self.choices.pick(2)).map(|_| Kind::pick(&mut self.choices)).collect();
            let visible = [lateral.unwrap_or_default(), outer].concat();
            let text = self.query(&kinds, &visible);
            let word = if lateral.is_some() { "LATERAL " } else { "" };
            let columns = kinds.iter().zip(NAMES).map(|(kind, name)| column(name, *kind)).collect();
            return (format!("{word}({text}) {name}"), columns);
        }
        if !self.ctes.is_empty() && self.choices.chance(50) {
            let (cte, kinds) = self.choices.one_of(&self.ctes).clone();
            let columns = kinds.iter().zip(NAMES).map(|(kind, name)| column(name, *kind)).collect();
            return (format!("{cte} {name}"), columns);
        }
        let (table, columns) = *self.choices.one_of(&TABLES);
        (format!("{table} {name}"), columns.iter().map(|(name, kind)| column(name, *kind)).collect())
    }
}

/// Whether exactly one column is called `k`, and holds integers.
fn has_key(columns: &[Column]) -> bool {
    columns.iter().filter(|column| column.text.ends_with(".k")).map(|column| column.kind).eq([Kind::Int])
}
