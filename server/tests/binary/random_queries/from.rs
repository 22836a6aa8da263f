//! Random FROM clauses, and the names that they make visible: qualified, bare, merged by USING, repeated and hidden.

use super::kinds::RandomType;
use super::select::{GeneratorScope, NAMES, QueryGenerator, VisibleColumn};
use super::tables::{TABLES, TableFixture};

/// The joins of one FROM, and the relations of a statement after which no more are joined. Each can multiply the rows
/// by nine.
const JOINS_MAX: usize = 2;
const RELATIONS_MAX: usize = 8;

/// A column of a FROM clause.
#[derive(Clone, Debug)]
pub struct FromColumn {
    /// `None` for a column that USING has merged.
    relation: Option<String>,
    name: String,
    kind: RandomType,
    /// Whether `*` and a bare name find the column. USING hides the two columns that it merges.
    is_listed: bool,
    /// The table, if the relation is one.
    table: Option<&'static str>,
}

fn entries_of<'a>(relation: &str, columns: impl IntoIterator<Item = (&'a str, RandomType)>) -> Vec<FromColumn> {
    let relation = Some(relation.to_owned());
    let entry = |(name, kind): (&str, RandomType)| FromColumn {
        relation: relation.clone(),
        name: name.to_owned(),
        kind,
        is_listed: true,
        table: None,
    };
    columns.into_iter().map(entry).collect()
}

pub fn entries_of_table(relation: &str, (table, columns): TableFixture) -> Vec<FromColumn> {
    let entries = entries_of(relation, columns.iter().copied());
    entries.into_iter().map(|entry| FromColumn { table: Some(table), ..entry }).collect()
}

/// The listed columns under the name of one relation.
fn renamed(relation: &str, entries: &[FromColumn]) -> Vec<FromColumn> {
    entries_of(relation, entries.iter().filter(|entry| entry.is_listed).map(|entry| (entry.name.as_str(), entry.kind)))
}

/// The column that a bare name means, if it means exactly one.
fn only_listed<'a>(entries: &'a [FromColumn], name: &str) -> Option<&'a FromColumn> {
    let mut found = entries.iter().filter(|entry| entry.is_listed && entry.name == name);
    found.next().filter(|_| found.next().is_none())
}

/// The outer columns whose names still mean a column of their kind within a query with these entries.
fn not_hidden(outer: &[VisibleColumn], entries: &[FromColumn]) -> Vec<VisibleColumn> {
    let hides = |entry: &FromColumn, column: &VisibleColumn| match column.text.split_once('.') {
        Some((relation, _)) => entry.relation.as_deref() == Some(relation),
        None => entry.name == column.text && entry.kind != column.kind,
    };
    outer.iter().filter(|column| !entries.iter().any(|entry| hides(entry, column))).cloned().collect()
}

impl QueryGenerator {
    /// Joined relations and their columns. `taken` are the columns of relations beside them.
    pub fn from(&mut self, outer: &[VisibleColumn], taken: &[FromColumn]) -> (String, Vec<FromColumn>) {
        let (mut text, mut entries) = self.relation(outer, taken, None);
        for _ in 0..JOINS_MAX {
            if !self.choices.chance(40) || self.relations >= RELATIONS_MAX {
                break;
            }
            let join = *self.choices.one_of(&["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN", "CROSS JOIN", ","]);
            let is_lateral = !matches!(join, "RIGHT JOIN" | "FULL JOIN") && self.choices.chance(20);
            let lateral = is_lateral.then(|| self.columns(&entries));
            let around = not_hidden(outer, &entries);
            let (right, more) = self.relation(&around, &[taken, &entries].concat(), lateral.as_deref());
            if join == "," {
                // A later ON could not name what stands before the comma.
                return (format!("{text}, {right}"), [entries, more].concat());
            }
            (text, entries) = self.join((text, entries), join, (right, more), outer);
            if self.choices.chance(8) {
                let name = self.new_name();
                (text, entries) = (format!("({text}) {name}"), renamed(&name, &entries));
            }
        }
        (text, entries)
    }

    pub fn scope(&mut self, entries: &[FromColumn], outer: &[VisibleColumn]) -> GeneratorScope {
        GeneratorScope { own: self.columns(entries), outer: not_hidden(outer, entries), grouped: None }
    }

    /// How expressions name the entries. A few names are ambiguous, which both servers must reject.
    fn columns(&mut self, entries: &[FromColumn]) -> Vec<VisibleColumn> {
        let (prefers_bare, is_careless) = (self.choices.chance(35), self.choices.chance(2));
        let named = |entry: &FromColumn, text: String| VisibleColumn {
            text,
            kind: entry.kind,
            stored: entry.relation.clone().zip(entry.table),
        };
        let column = |entry: &FromColumn| {
            let is_bare = entry.is_listed && only_listed(entries, &entry.name).is_some();
            let same_named =
                entries.iter().filter(|other| other.relation == entry.relation && other.name == entry.name);
            match &entry.relation {
                _ if is_bare && prefers_bare => Some(named(entry, entry.name.clone())),
                Some(relation) if same_named.count() == 1 => Some(named(entry, format!("{relation}.{}", entry.name))),
                _ => is_bare.then(|| named(entry, entry.name.clone())),
            }
        };
        let columns: Vec<_> = entries.iter().filter_map(column).collect();
        if is_careless || columns.is_empty() {
            return entries.iter().map(|entry| named(entry, entry.name.clone())).collect();
        }
        columns
    }

    fn join(
        &mut self,
        (left_text, left): (String, Vec<FromColumn>),
        join: &str,
        (right_text, right): (String, Vec<FromColumn>),
        outer: &[VisibleColumn],
    ) -> (String, Vec<FromColumn>) {
        let mut entries = [left.as_slice(), &right].concat();
        if join == "CROSS JOIN" {
            return (format!("{left_text} {join} {right_text}"), entries);
        }
        let is_shared = |entry: &&FromColumn| right.iter().any(|other| other.is_listed && other.name == entry.name);
        let shared: Vec<_> = left.iter().filter(|entry| entry.is_listed).filter(is_shared).collect();
        let merge = |entry: &&FromColumn| {
            let kind = only_listed(&left, &entry.name)?.kind.common(only_listed(&right, &entry.name)?.kind)?;
            Some(FromColumn { relation: None, name: entry.name.clone(), kind, is_listed: true, table: None })
        };
        let mut merged: Vec<_> = shared.iter().filter_map(merge).collect();
        if merged.is_empty() || !self.choices.chance(40) {
            let condition = self.join_condition(&entries, left.len(), join == "FULL JOIN", outer);
            return (format!("{left_text} {join} {right_text} ON {condition}"), entries);
        }
        let text = if merged.len() == shared.len() && self.choices.chance(25) {
            format!("{left_text} NATURAL {join} {right_text}")
        } else {
            let first = self.choices.pick(merged.len());
            merged.rotate_left(first);
            merged.truncate(1 + usize::from(self.choices.chance(25)));
            let names: Vec<_> = merged.iter().map(|entry| entry.name.as_str()).collect();
            let mut text = format!("{left_text} {join} {right_text} USING ({})", names.join(", "));
            if self.choices.chance(15) {
                let alias = self.new_name();
                entries.extend(renamed(&alias, &merged));
                text = format!("{text} AS {alias}");
            }
            text
        };
        for entry in &mut entries {
            entry.is_listed &= merged.iter().all(|other| other.name != entry.name);
        }
        entries.retain(|entry| entry.is_listed || entry.relation.is_some());
        (text, [merged, entries].concat())
    }

    /// A condition over the entries, of which the first `left_count` are the left side's.
    fn join_condition(
        &mut self,
        entries: &[FromColumn],
        left_count: usize,
        is_full: bool,
        outer: &[VisibleColumn],
    ) -> String {
        let scope = self.scope(entries, outer);
        let is_left = |column: &VisibleColumn| {
            entries[..left_count].iter().any(|entry| match column.text.split_once('.') {
                Some((relation, _)) => entry.relation.as_deref() == Some(relation),
                None => entry.name == column.text,
            })
        };
        let (left, right): (Vec<_>, Vec<_>) = scope.own.iter().cloned().partition(is_left);
        let pairs = left.iter().flat_map(|left| right.iter().map(move |right| (left, right)));
        let pairs: Vec<_> = pairs.filter(|(left, right)| left.kind.common(right.kind).is_some()).collect();
        let operator = if !is_full && self.choices.chance(15) { "IS NOT DISTINCT FROM" } else { "=" };
        let equal = if pairs.is_empty() {
            "true".to_owned()
        } else {
            let (left, right) = self.choices.one_of(&pairs);
            format!("{} {operator} {}", left.text, right.text)
        };
        // PostgreSQL joins fully by equations only.
        if is_full || !self.choices.chance(30) {
            return equal;
        }
        let more = self.condition(&scope);
        if self.choices.chance(50) { more } else { format!("{equal} AND {more}") }
    }

    pub fn new_name(&mut self) -> String {
        self.relations += 1;
        format!("r{}", self.relations - 1)
    }

    /// Mostly a new name. Others hide a table, or a relation of a query around.
    fn relation_name(&mut self, taken: &[FromColumn]) -> String {
        let name = match self.choices.pick(10) {
            8 => self.choices.one_of(&TABLES).0.to_owned(),
            9 if self.relations > 0 => format!("r{}", self.choices.pick(self.relations)),
            _ => return self.new_name(),
        };
        if taken.iter().any(|entry| entry.relation.as_ref() == Some(&name)) { self.new_name() } else { name }
    }

    /// A table, a WITH query, a subquery, VALUES or a function.
    fn relation(
        &mut self,
        outer: &[VisibleColumn],
        taken: &[FromColumn],
        lateral: Option<&[VisibleColumn]>,
    ) -> (String, Vec<FromColumn>) {
        let name = self.relation_name(taken);
        let visible = [lateral.unwrap_or_default(), outer].concat();
        let word = if lateral.is_some() { "LATERAL " } else { "" };
        if self.choices.chance(6) {
            let (text, entries) = self.computed_relation(&name, visible);
            return (format!("{word}{text}"), entries);
        }
        if self.may_nest() && (lateral.is_some() || self.choices.chance(20)) {
            if self.choices.chance(30) {
                let (text, entries) = self.star_query(&visible);
                return (format!("{word}({text}) {name}"), renamed(&name, &entries));
            }
            let kinds: Vec<_> = (0..2 + self.choices.pick(2)).map(|_| RandomType::pick(&mut self.choices)).collect();
            let text = self.query(&kinds, &visible);
            return (format!("{word}({text}) {name}"), entries_of(&name, NAMES.into_iter().zip(kinds)));
        }
        if !self.ctes.is_empty() && self.choices.chance(50) {
            let (cte, kinds) = self.choices.one_of(&self.ctes).clone();
            return (format!("{cte} {name}"), entries_of(&name, NAMES.into_iter().zip(kinds)));
        }
        let has_wanted = |(_, columns): &TableFixture| columns.iter().any(|(_, kind)| Some(*kind) == self.wanted);
        let having: Vec<_> = TABLES.into_iter().filter(has_wanted).collect();
        let tables = if !having.is_empty() && self.choices.chance(70) { having.as_slice() } else { &TABLES };
        let table = *self.choices.one_of(tables);
        self.wanted = None;
        let mut entries = entries_of_table(&name, table);
        if self.choices.chance(5) {
            (entries[0].name, entries[1].name) = ("w".to_owned(), "id".to_owned());
            entries.iter_mut().for_each(|entry| entry.table = None);
            return (format!("{} {name} (w, id)", table.0), entries);
        }
        (if name == table.0 { name } else { format!("{} {name}", table.0) }, entries)
    }

    fn computed_relation(&mut self, name: &str, visible: Vec<VisibleColumn>) -> (String, Vec<FromColumn>) {
        let scope = GeneratorScope { own: visible, ..GeneratorScope::default() };
        let (text, kind) = match self.choices.pick(3) {
            0 => (format!("{} WITH ORDINALITY", self.set_function(&scope)), RandomType::Big),
            1 => (format!("unnest({}, ARRAY['a', 'b'])", self.simple(RandomType::Ints, &scope)), RandomType::Text),
            _ => {
                let kind = RandomType::pick(&mut self.choices);
                let first = format!("{}, {}", self.simple(RandomType::Int, &scope), self.simple(kind, &scope));
                let second = format!("{}, {}", self.fitting(RandomType::Int, &scope), self.fitting(kind, &scope));
                (format!("(VALUES ({first}), ({second}))"), kind)
            }
        };
        (format!("{text} {name} (k, v)"), entries_of(name, [("k", RandomType::Int), ("v", kind)]))
    }

    /// `SELECT *` or `SELECT t.*`, perhaps with one more item, whose name may repeat another.
    pub fn star_query(&mut self, outer: &[VisibleColumn]) -> (String, Vec<FromColumn>) {
        self.depth += 1;
        let (from, entries) = self.from(outer, &[]);
        let scope = self.scope(&entries, outer);
        let (mut items, mut selected) = match &self.choices.one_of(&entries).relation {
            Some(relation) if self.choices.chance(40) => {
                let own = entries.iter().filter(|entry| entry.relation.as_ref() == Some(relation));
                (format!("{relation}.*"), entries_of("", own.map(|entry| (entry.name.as_str(), entry.kind))))
            }
            _ => ("*".to_owned(), renamed("", &entries)),
        };
        if self.choices.chance(40) {
            let (kind, name) = (self.kind_in(&scope), *self.choices.one_of(&["y", "k", "v"]));
            items = format!("{items}, {} AS {name}", self.value(kind, &scope));
            selected.extend(entries_of("", [(name, kind)]));
        }
        let filter = self.filter(&scope);
        self.depth -= 1;
        (format!("SELECT {items} FROM {from}{filter}"), selected)
    }
}
