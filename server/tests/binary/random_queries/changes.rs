//! Random INSERT, UPDATE, DELETE and MERGE over the small tables. Their counts, their RETURNING and the table's rows
//! after them are compared, and the transaction is rolled back.

use super::choices::RandomChoices;
use super::from::entries_of_table;
use super::kinds::RandomType;
use super::select::{GeneratorScope, QueryGenerator};
use super::tables::{KEYED, TABLES, TableFixture};
use super::trial::RandomTrial;

/// The alias of the changed table.
const TARGET: &str = "t0";

pub fn trial(choices: RandomChoices) -> (RandomTrial, Vec<u32>) {
    let mut generator = QueryGenerator::new(choices);
    let (zone, table) = (generator.zone(), *generator.choices.one_of(&TABLES));
    generator.depth = 1;
    let with = if generator.choices.chance(8) { generator.with() } else { String::new() };
    let change = match generator.choices.pick(8) {
        7 if with.is_empty() => generator.move_rows(table),
        0 | 1 => generator.delete(table),
        2 | 3 => generator.update(table),
        4 | 5 => generator.insert(table),
        _ => generator.merge(table),
    };
    let statements = zone.into_iter().chain([with + &change, format!("SELECT * FROM {}", table.0)]);
    (RandomTrial::rolled_back(statements.collect()), generator.choices.into_made())
}

impl QueryGenerator {
    fn delete(&mut self, table: TableFixture) -> String {
        let (others, filter, own) = self.partners(table, "USING");
        format!("DELETE FROM {} {TARGET}{others}{filter}{}", table.0, self.returning(&own))
    }

    /// A DELETE in WITH, whose rows go to another table.
    fn move_rows(&mut self, table: TableFixture) -> String {
        let (others, filter, _) = self.partners(table, "USING");
        let delete = format!("DELETE FROM {} {TARGET}{others}{filter} RETURNING {TARGET}.k", table.0);
        let insert = "INSERT INTO c (k, w) SELECT k, (SELECT count(*) FROM gone) FROM gone RETURNING *";
        format!("WITH gone AS ({delete}) {insert}")
    }

    fn update(&mut self, table: TableFixture) -> String {
        let (others, filter, own) = self.partners(table, "FROM");
        let assignments = self.assignments(table, &own);
        format!("UPDATE {} {TARGET} SET {assignments}{others}{filter}{}", table.0, self.returning(&own))
    }

    /// The clause with other tables, WHERE, and the scope of SET and RETURNING. That scope has only the changed table,
    /// since PostgreSQL takes any one of a row's partners.
    fn partners(&mut self, table: TableFixture, word: &str) -> (String, String, GeneratorScope) {
        let target = entries_of_table(TARGET, table);
        if !self.choices.chance(30) {
            let scope = self.scope(&target, &[]);
            return (String::new(), self.filter(&scope), scope);
        }
        let (from, entries) = self.from(&[], &target);
        let mut scope = self.scope(&[target, entries].concat(), &[]);
        let key = self.column_or_literal(RandomType::Int, &scope.own);
        let filter = format!(" WHERE {TARGET}.k = {key} AND {}", self.condition(&scope));
        scope.own.retain(|column| column.stored.as_ref().is_some_and(|(relation, _)| relation == TARGET));
        (format!(" {word} {from}"), filter, scope)
    }

    /// Some columns of the table. An UPDATE of a key is checked as a whole, and row by row in PostgreSQL.
    fn changed_columns(&mut self, (table, columns): TableFixture) -> Vec<(&'static str, RandomType)> {
        let mut columns: Vec<_> = columns.iter().copied().filter(|(name, _)| (table, *name) != (KEYED, "id")).collect();
        let first = self.choices.pick(columns.len());
        columns.rotate_left(first);
        columns.truncate(1 + self.choices.pick(3));
        columns
    }

    /// The columns of an INSERT: first the one that cannot be NULL.
    fn inserted_columns(&mut self, table: TableFixture) -> Vec<(&'static str, RandomType)> {
        let mut columns = self.changed_columns(table);
        columns.retain(|column| *column != table.1[0]);
        columns.insert(0, table.1[0]);
        columns
    }

    fn assignments(&mut self, table: TableFixture, scope: &GeneratorScope) -> String {
        let columns = self.changed_columns(table);
        if self.choices.chance(15) {
            return format!("({}) = ROW{}", names(&columns), self.assigned_row(&columns, scope));
        }
        if self.choices.chance(8) && columns.iter().all(|(_, kind)| *kind != RandomType::Document) {
            let kinds: Vec<_> = columns.iter().map(|(_, kind)| *kind).collect();
            let (rows, places) = (self.query(&kinds, &scope.own), ["1", "2", "3"][..kinds.len()].join(", "));
            return format!("({}) = (SELECT * FROM ({rows}) q ORDER BY {places} LIMIT 1)", names(&columns));
        }
        let assignment = |(name, kind): &(&str, RandomType)| format!("{name} = {}", self.assigned(*kind, scope));
        columns.iter().map(assignment).collect::<Vec<_>>().join(", ")
    }

    /// A value for a column of the kind, which may need a cast by assignment.
    fn assigned(&mut self, kind: RandomType, scope: &GeneratorScope) -> String {
        match self.choices.pick(10) {
            _ if kind == RandomType::Document => self.simple(kind, scope),
            7 | 8 => kind.bare_literal(&mut self.choices),
            9 => "DEFAULT".to_owned(),
            _ => {
                let kind = kind.relative(&mut self.choices);
                self.value(kind, scope)
            }
        }
    }

    fn assigned_row(&mut self, columns: &[(&str, RandomType)], scope: &GeneratorScope) -> String {
        let values: Vec<_> = columns.iter().map(|(_, kind)| self.assigned(*kind, scope)).collect();
        format!("({})", values.join(", "))
    }

    fn returning(&mut self, scope: &GeneratorScope) -> String {
        match self.choices.pick(5) {
            3 => format!(" RETURNING {TARGET}.*"),
            4 => {
                let kind = self.kind_in(scope);
                format!(" RETURNING {} AS k", self.value(kind, scope))
            }
            _ => String::new(),
        }
    }

    fn insert(&mut self, table: TableFixture) -> String {
        let columns = self.inserted_columns(table);
        let target = entries_of_table(TARGET, table);
        let rows = if table.0 != KEYED && self.choices.chance(60) {
            let kinds: Vec<_> = columns.iter().map(|(_, kind)| kind.relative(&mut self.choices)).collect();
            self.query(&kinds, &[])
        } else {
            let rows: Vec<_> =
                (0..=self.choices.pick(2)).map(|_| self.assigned_row(&columns, &GeneratorScope::default())).collect();
            format!("VALUES {}", rows.join(", "))
        };
        let conflict = match self.choices.pick(5) {
            1 if table.0 == KEYED => " ON CONFLICT DO NOTHING".to_owned(),
            2.. if table.0 == KEYED => {
                let scope = self.scope(&[target.clone(), entries_of_table("excluded", table)].concat(), &[]);
                format!(" ON CONFLICT (id) DO UPDATE SET {}{}", self.assignments(table, &scope), self.filter(&scope))
            }
            _ => String::new(),
        };
        let own = self.scope(&target, &[]);
        format!("INSERT INTO {} AS {TARGET} ({}) {rows}{conflict}{}", table.0, names(&columns), self.returning(&own))
    }

    fn merge(&mut self, table: TableFixture) -> String {
        const SOURCE: TableFixture =
            ("", &[("k", RandomType::Int), ("v", RandomType::Int), ("id", RandomType::Time), ("s", RandomType::Text)]);
        let kinds: Vec<_> = SOURCE.1.iter().map(|(_, kind)| *kind).collect();
        let mut rows = self.query(&kinds, &[]);
        // Two source rows for one row of the table are an error, which is wanted only now and then.
        if !self.choices.chance(15) {
            rows = format!("SELECT k, min(v) AS v, min(id) AS id, min(s) AS s FROM ({rows}) q GROUP BY k");
        }
        let source = entries_of_table("u0", SOURCE);
        let both = self.scope(&[entries_of_table(TARGET, table), source.clone()].concat(), &[]);
        let source = self.scope(&source, &[]);
        let mut text = format!("MERGE INTO {} {TARGET} USING ({rows}) u0 ON {TARGET}.k = u0.k", table.0);
        if self.choices.chance(40) {
            let action = *self.choices.one_of(&["DELETE", "DO NOTHING"]);
            text += &format!(" WHEN MATCHED AND {} THEN {action}", self.condition(&both));
        }
        text += &format!(" WHEN MATCHED THEN UPDATE SET {}", self.assignments(table, &both));
        if self.choices.chance(60) {
            let columns = self.inserted_columns(table);
            let only =
                if self.choices.chance(30) { format!(" AND {}", self.condition(&source)) } else { String::new() };
            let row = self.assigned_row(&columns, &source);
            text += &format!(" WHEN NOT MATCHED{only} THEN INSERT ({}) VALUES {row}", names(&columns));
        }
        text
    }
}

fn names(columns: &[(&str, RandomType)]) -> String {
    columns.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
}
