//! Random writes whose results depend neither on the order of rows nor on PostgreSQL's plan. They have the integer
//! parameters `$1` to `$3`, and are meant for the search path `a`.

use super::schema::{KEY_COUNT, RandomWriteTarget, TARGETS};
use crate::random_queries::choices::RandomChoices;

pub struct RandomWrite {
    pub text: String,
    pub returns_rows: bool,
    /// PostgreSQL checks an unchanged reference again if the transaction has written its row before. With several
    /// writes to related tables, that can fail.
    pub needs_own_transaction: bool,
}

pub struct WriteGenerator {
    pub choices: RandomChoices,
    /// The names of the CTEs that may be read. They shadow tables.
    ctes: Vec<&'static str>,
    writes: Vec<PlannedWrite>,
}

#[derive(Clone, Copy)]
struct PlannedWrite {
    target: RandomWriteTarget,
    inserts: bool,
    /// Whether another part may read the result, which interleaves the two in PostgreSQL.
    is_read: bool,
}

impl WriteGenerator {
    pub fn new(seed: u64) -> Self {
        Self { choices: RandomChoices::random(seed), ctes: Vec::new(), writes: Vec::new() }
    }

    pub fn statement(&mut self) -> RandomWrite {
        self.ctes.clear();
        self.writes.clear();
        let mut names = vec!["t", "c", "u", "w", "z"];
        let mut ctes = Vec::new();
        for _ in 0..*self.choices.one_of(&[0, 0, 0, 1, 1, 2, 3]) {
            let name = names.remove(self.choices.pick(names.len()));
            let is_read = self.choices.chance(50);
            let write = self.choices.chance(70).then(|| self.write(is_read, false, is_read)).flatten();
            match write {
                Some(write) if !is_read => ctes.push(format!("unread_{name} AS ({write})")),
                body => {
                    let hint = *self.choices.one_of(&["", "", "MATERIALIZED "]);
                    ctes.push(format!("{name} AS {hint}({})", body.unwrap_or_else(|| self.rows())));
                    self.ctes.push(name);
                }
            }
        }
        let returns_rows = self.choices.chance(40);
        let is_query = !self.writes.is_empty() && self.choices.chance(15);
        let main = if is_query { None } else { self.write(false, !returns_rows, returns_rows) };
        let with = if ctes.is_empty() { String::new() } else { format!("WITH {} ", ctes.join(", ")) };
        RandomWrite {
            returns_rows: returns_rows || main.is_none(),
            text: with + &main.unwrap_or_else(|| self.rows()),
            needs_own_transaction: self.writes.iter().filter(|write| write.target.is_related).count() > 1,
        }
    }

    pub fn parameters(&mut self) -> [usize; 3] {
        [(); 3].map(|()| self.choices.pick(KEY_COUNT))
    }

    /// `None` if the write would not go with the statement's others.
    fn write(&mut self, is_read: bool, may_merge: bool, returns_rows: bool) -> Option<String> {
        let target = match self.writes.last() {
            Some(last) if self.choices.chance(25) => last.target,
            _ => *self.choices.one_of(&TARGETS),
        };
        let kind = self.choices.pick(if may_merge && target.name == target.table { 10 } else { 8 });
        let write = PlannedWrite { target, inserts: kind >= 5, is_read };
        if self.writes.iter().any(|other| write.clashes_with(*other)) {
            return None;
        }
        self.writes.push(write);
        let (clause, own) = self.spelling(target);
        let text = match kind {
            0 | 1 => format!("DELETE FROM {clause} {}", self.filter(own, "USING")),
            // A key is checked for the whole UPDATE, and in PostgreSQL for each row.
            2 if self.writes.len() == 1 || !target.has_key => {
                self.writes.last_mut()?.inserts = true;
                format!("UPDATE {clause} SET k = {} WHERE {own}.k = {}", self.number(), self.number())
            }
            2..=4 => format!("UPDATE {clause} SET {} {}", self.assignments(own), self.filter(own, "FROM")),
            5..=7 => self.insert(target, &clause, own),
            _ => self.merge(&clause, own),
        };
        Some(match returns_rows {
            true => format!("{text} RETURNING {own}.k, {own}.d, {} AS v", self.value(own)),
            false => text,
        })
    }

    /// A target as a statement names it, and the qualifier of its columns.
    pub fn spelling(&mut self, target: RandomWriteTarget) -> (String, &'static str) {
        let name = target.name.strip_prefix("a.").filter(|_| self.choices.chance(60)).unwrap_or(target.name);
        if self.choices.chance(30) { (format!("{name} AS own"), "own") } else { (name.to_owned(), target.name) }
    }

    fn insert(&mut self, target: RandomWriteTarget, clause: &str, own: &str) -> String {
        let rows = match self.choices.pick(4) {
            0 => "VALUES ($1, $2, $3)".to_owned(),
            1 => format!("VALUES ($1, {}, DEFAULT), (($1 + 1) % {KEY_COUNT}, $2, {})", self.number(), self.number()),
            2 if !target.has_key => format!("({} ORDER BY 1, 2, 3 LIMIT 4)", self.rows()),
            _ => format!("SELECT * FROM {}", self.one_row_per_key()),
        };
        let conflict = match self.choices.pick(if target.has_key { 6 } else { 1 }) {
            0 => String::new(),
            1 | 2 => "ON CONFLICT DO NOTHING".to_owned(),
            _ => format!(
                "ON CONFLICT (k) DO UPDATE SET {} WHERE {}",
                self.assignments("excluded"),
                self.condition(own, 1)
            ),
        };
        format!("INSERT INTO {clause} {rows} {conflict}")
    }

    fn merge(&mut self, clause: &str, own: &str) -> String {
        let mut text = format!("MERGE INTO {clause} USING {} ON s.k = {own}.k", self.one_row_per_key());
        if self.choices.chance(60) {
            let action = *self.choices.one_of(&["DELETE", "DO NOTHING"]);
            text += &format!(" WHEN MATCHED AND {} THEN {action}", self.condition(own, 1));
        }
        text += &format!(" WHEN MATCHED THEN UPDATE SET {}", self.assignments("s"));
        if self.choices.chance(70) {
            text += &format!(" WHEN NOT MATCHED THEN INSERT VALUES (s.k, s.d, {})", self.value("s"));
        }
        text
    }

    fn assignments(&mut self, row: &str) -> String {
        match self.choices.pick(8) {
            0 => format!("d = {}", self.number()),
            1 => "v = DEFAULT".to_owned(),
            2 => format!("(d, v) = ({row}.v, {row}.d)"),
            _ => format!("v = {}", self.value(row)),
        }
    }

    /// WHERE, perhaps after a join that finds a row several times.
    fn filter(&mut self, own: &str, word: &str) -> String {
        let condition = self.condition(own, 2);
        match self.choices.chance(25) {
            true => format!("{word} {} j WHERE j.{} = {own}.k AND {condition}", self.relation(), self.column()),
            false => format!("WHERE {condition}"),
        }
    }

    pub fn condition(&mut self, row: &str, depth: usize) -> String {
        let column = format!("{row}.{}", self.column());
        let not = *self.choices.one_of(&["", "", "NOT "]);
        match self.choices.pick(if depth == 0 { 4 } else { 10 }) {
            0 => format!("{row}.k = {}", self.number()),
            1 | 2 => format!("{column} {} {}", self.choices.one_of(&["<", ">=", "=", "<>"]), self.number()),
            3 => format!("({column} IS NULL OR {column} {not}IN ({}, {}))", self.number(), self.number()),
            4 | 5 => {
                let word = *self.choices.one_of(&["AND", "AND", "OR"]);
                format!("({} {word} {})", self.condition(row, depth - 1), self.condition(row, depth - 1))
            }
            6 => format!("{column} {not}IN (SELECT {} FROM ({}) q)", self.column(), self.rows()),
            7 => format!("{column} {not}IN (WITH t AS ({}) SELECT t.k FROM t)", self.rows()),
            _ => {
                // Without an alias, only the schema tells the inner table from the outer one.
                let mut names = TARGETS.iter().map(|target| target.name);
                let similar = names.find(|name| *name != row && row.ends_with(&name[1..]));
                let inner = similar.filter(|_| self.choices.chance(60)).unwrap_or_else(|| self.relation());
                let further = self.condition(inner, 0);
                format!("{not}EXISTS (SELECT FROM {inner} WHERE {inner}.{} = {column} AND {further})", self.column())
            }
        }
    }

    fn value(&mut self, row: &str) -> String {
        match self.choices.pick(6) {
            0 => self.number(),
            1 => format!("(SELECT max(o.v) FROM {} o WHERE o.d = {row}.d)", self.relation()),
            2 | 3 => format!("{row}.v"),
            _ => format!("({row}.{} + {}) % {KEY_COUNT}", self.column(), self.number()),
        }
    }

    fn rows(&mut self) -> String {
        format!("SELECT r.k, r.d, r.v FROM {} r WHERE {}", self.relation(), self.condition("r", 0))
    }

    fn one_row_per_key(&mut self) -> String {
        format!("(SELECT k, min(d) AS d, max(v) AS v FROM ({}) q GROUP BY k) s", self.rows())
    }

    fn relation(&mut self) -> &'static str {
        match self.choices.pick(4) {
            0 | 1 if !self.ctes.is_empty() => self.ctes[self.choices.pick(self.ctes.len())],
            2 => ["t", "c", "u", "w"][self.choices.pick(4)],
            _ => self.choices.one_of(&TARGETS).name,
        }
    }

    fn column(&mut self) -> &'static str {
        ["k", "d", "v"][self.choices.pick(3)]
    }

    fn number(&mut self) -> String {
        match self.choices.pick(4) {
            0 => self.choices.pick(KEY_COUNT).to_string(),
            number => format!("${number}"),
        }
    }
}

impl PlannedWrite {
    fn clashes_with(self, other: Self) -> bool {
        let is_same = self.target.table == other.target.table;
        if self.is_read || other.is_read {
            return is_same || self.target.is_related && other.target.is_related;
        }
        // Meridian accepts some of these statements that PostgreSQL rejects.
        is_same && self.target.has_key && (self.inserts || other.inserts)
    }
}

/// A statement with these texts in place of its parameters.
pub fn with_values(text: &str, values: &[impl ToString]) -> String {
    (1..)
        .zip(values)
        .fold(text.to_owned(), |text, (number, value)| text.replace(&format!("${number}"), &value.to_string()))
}
