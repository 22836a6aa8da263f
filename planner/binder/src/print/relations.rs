//! Prints FROM, and chooses the names by which expressions find its relations and columns. No alias hides another.

use std::collections::HashSet;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_syntax::name::QualifiedName;

use super::constants::name_of;
use super::function_rows::{changed_positions, field_at};
use super::{ColumnChange, ColumnNaming, Level, Printer, UNPRINTABLE, name_list, path};
use crate::deeper;
use crate::registry::TypePattern;
use crate::tree::{
    BoundExpr, BoundJoin, BoundQuery, BoundRelation, ColumnRef, ExprKind, FromItem, JoinKind, RelationSource, RowLock,
    RowWait,
};
use crate::types::{BoundRecord, ExprType};

/// The names of a relation in the text.
pub(super) struct PrintedNames {
    pub alias: String,
    columns: Vec<String>,
    /// The names that the alias must list, which are those after the printer's change of a column.
    listed: Vec<String>,
}

impl<'a> Printer<'a> {
    pub(super) fn enter(&mut self, query: &'a BoundQuery) {
        let depth = self.levels.len();
        self.levels.push(Level { query, relations: Vec::new() });
        for relation in &query.relations {
            let shown = self.shown(relation);
            self.levels[depth].relations.push(shown);
        }
    }

    fn shown(&self, relation: &BoundRelation) -> PrintedNames {
        let others = self.levels.iter().flat_map(|level| &level.relations);
        let others: HashSet<&str> = others.map(|other| other.alias.as_str()).collect();
        let is_taken =
            |alias: &str| others.contains(alias) || (relation.has_marker && self.column_names.contains(alias));
        let alias = unique(if relation.alias.is_empty() { "unnamed" } else { &relation.alias }, is_taken);
        let (before, own) = (self.own_names(&relation.source), self.new_names(&relation.source));
        // A table's columns have aliases only for a whole row, since a list of aliases depends on their positions.
        let keeps_aliases = relation.has_marker || !matches!(relation.source, RelationSource::Table { .. });
        let mut columns: Vec<String> = Vec::new();
        for (position, column) in relation.columns.iter().enumerate() {
            let is_alias = keeps_aliases && before.get(position) != Some(&column.name);
            let name = own.get(position).filter(|_| !is_alias).unwrap_or(&column.name);
            columns.push(unique(name, |name| columns.iter().any(|earlier| earlier == name)));
        }
        let listed = self.listed_names(&relation.source, columns.clone(), own);
        PrintedNames { alias, columns, listed }
    }

    /// The aliases of the columns, up to the last one that is not the column's own name.
    fn listed_names(&self, source: &RelationSource, mut aliases: Vec<String>, mut own: Vec<String>) -> Vec<String> {
        let has_own_names = row_type(source).is_some();
        let positions = self.naming.map_or_default(|naming| changed_positions(source, naming));
        for position in positions.into_iter().rev() {
            if let Some(ColumnNaming { change: ColumnChange::Add(added), .. }) = self.naming {
                for (place, name) in (position..).zip(added) {
                    let alias = unique(name, |name| aliases.iter().any(|other| other == name));
                    aliases.insert(place, alias);
                }
                if has_own_names {
                    own.extend_from_slice(added);
                }
            } else {
                aliases.remove(position);
                if has_own_names {
                    own.remove(position);
                }
            }
        }

        let last = (0..aliases.len()).rfind(|at| own.get(*at) != Some(&aliases[*at]));
        aliases.truncate(last.map_or(0, |last| last + 1));
        aliases
    }

    /// The names that the columns have without an alias; none for functions, unless they return a relation's rows.
    fn own_names(&self, source: &RelationSource) -> Vec<String> {
        let fields = match source {
            RelationSource::Table { table, .. } => &table.columns,
            RelationSource::Cte { up, index } | RelationSource::WorkTable { up, index } => {
                &self.level(*up).query.ctes[*index].columns
            }
            RelationSource::View { names, .. } => return names.clone(),
            RelationSource::Query(query) => return query.names.clone(),
            _ => match row_type(source) {
                Some(record) => &record.fields,
                None => return Vec::new(),
            },
        };
        fields.iter().map(|field| field.name.clone()).collect()
    }

    /// Like [`Self::own_names`], after a column is renamed.
    fn new_names(&self, source: &RelationSource) -> Vec<String> {
        let relation = stored_name(source);
        self.own_names(source).iter().map(|name| self.new_name(relation, name)).collect()
    }

    fn new_name(&self, relation: Option<&QualifiedName>, column: &str) -> String {
        match self.naming {
            Some(ColumnNaming { relation: changed, change: ColumnChange::Rename { from, to } })
                if relation == Some(changed) && from == column =>
            {
                to.to_owned()
            }
            _ => column.to_owned(),
        }
    }

    pub(super) fn column(&mut self, ColumnRef { up, relation, position }: ColumnRef) -> String {
        let source = &self.level(up).query.relations[relation].source;
        if let Some((record, within)) = field_at(source, position) {
            self.used.extend(record.name.clone().map(|name| (name, record.fields[within].name.clone())));
        } else if let Some(name) = stored_name(source) {
            let column = self.own_names(source).into_iter().nth(position);
            self.used.extend(column.map(|column| (name.clone(), column)));
        }
        let PrintedNames { alias, columns, .. } = &self.level(up).relations[relation];
        let is_bare = matches!(source, RelationSource::Given) && self.level(up).relations.len() == 1;
        let alias = (!is_bare).then_some(alias.as_str());
        columns.get(position).map_or_else(|| UNPRINTABLE.to_owned(), |name| path(alias, name))
    }

    /// The name of a record's field. For a relation's row, the column's name.
    pub(super) fn field(&mut self, record: &BoundRecord, position: usize) -> String {
        let name = &record.fields[position].name;
        self.used.extend(record.name.clone().map(|relation| (relation, name.clone())));
        self.new_name(record.name.as_ref(), name)
    }

    pub(super) fn locks(&self, query: &BoundQuery) -> String {
        let clause = |lock: &RowLock| {
            let strength = lock.strength.words();
            let wait = match lock.wait {
                RowWait::Wait => "",
                RowWait::Skip => " SKIP LOCKED",
                RowWait::Fail => " NOWAIT",
            };
            format!(" {strength} OF {}{wait}", path(None, &self.level(0).relations[lock.relation].alias))
        };
        query.locks.iter().map(clause).collect()
    }

    pub(super) fn from(&mut self, from: &'a FromItem) -> String {
        match from {
            FromItem::Relation(index) => self.relation(*index),
            FromItem::Join(join) => deeper(|| self.join(join)),
        }
    }

    fn join(&mut self, join: &'a BoundJoin) -> String {
        let (left, mut right) = (self.from(&join.left), self.from(&join.right));
        if matches!(join.right, FromItem::Join(_)) {
            right = format!("({right})");
        }
        let kind = match &join.kind {
            JoinKind::Inner if join.condition.is_none() => return format!("{left} CROSS JOIN {right}"),
            JoinKind::AsOf(nearest) => {
                let (nearest, on) = (self.expr(nearest), self.clause(" ON ", join.condition.as_ref()));
                return format!("{left} ASOF JOIN {right} MATCH_CONDITION ({nearest}){on}");
            }
            JoinKind::Inner => "",
            JoinKind::Left => "LEFT ",
            JoinKind::Right => "RIGHT ",
            JoinKind::Full => "FULL ",
            JoinKind::LeftSemi => "LEFT SEMI ",
            JoinKind::LeftAnti => "LEFT ANTI ",
            JoinKind::RightSemi => "RIGHT SEMI ",
            JoinKind::RightAnti => "RIGHT ANTI ",
        };
        let condition = join.condition.as_ref().map_or_else(|| "true".to_owned(), |condition| self.expr(condition));
        format!("{left} {kind}JOIN {right} ON {condition}")
    }

    fn relation(&mut self, index: usize) -> String {
        let relation = &self.level(0).query.relations[index];
        let PrintedNames { alias, columns, listed } = &self.level(0).relations[index];
        let list = definitions(relation, columns).or_else(|| (!listed.is_empty()).then(|| name_list(listed)));
        let has_grown_row = relation.has_marker && listed.len() > columns.len();
        let (own, alias) = (alias.clone(), format!(" AS {}{}", quote_identifier(alias), list.as_deref().unwrap_or("")));
        let named = |schema: Option<&str>, name: &str| {
            path(schema, name) + if name == own && list.is_none() { "" } else { &alias }
        };
        match &relation.source {
            RelationSource::Table { table, is_only, sample } => {
                let sample = sample.as_ref().map(|sample| {
                    let seed = sample.seed.as_ref().map(|seed| format!(" REPEATABLE ({})", self.expr(seed)));
                    format!(" TABLESAMPLE BERNOULLI ({}){}", self.expr(&sample.percent), seed.unwrap_or_default())
                });
                let (only, name) = (if *is_only { "ONLY " } else { "" }, &table.name);
                format!("{only}{}{}", named(name.schema.as_deref(), &name.name), sample.unwrap_or_default())
            }
            RelationSource::View { name, .. } => named(name.schema.as_deref(), &name.name),
            RelationSource::Cte { up, index } | RelationSource::WorkTable { up, index } => {
                named(None, &self.level(*up).query.ctes[*index].name)
            }
            RelationSource::Query(query) => {
                let is_lateral = query.any(&mut |part, depth| part.level() == Some(depth + 1));
                format!("{}({}){alias}", if is_lateral { "LATERAL " } else { "" }, self.query(query))
            }
            RelationSource::Functions { calls, with_ordinality } => {
                let ordinality = if *with_ordinality { " WITH ORDINALITY" } else { "" };
                let functions = self.functions(calls, *with_ordinality) + ordinality;
                if has_grown_row { self.without_new_column(index, &functions, calls) } else { functions + &alias }
            }
            RelationSource::Values(_)
            | RelationSource::Set(_)
            | RelationSource::Part { .. }
            | RelationSource::Given => UNPRINTABLE.to_owned(),
        }
    }

    fn functions(&mut self, calls: &'a [BoundExpr], with_ordinality: bool) -> String {
        // An alias cannot have both the definitions of columns and the name of the ordinality.
        if let [only] = calls
            && (!with_ordinality || defined_record(only).is_none())
        {
            return self.expr(only);
        }

        if calls.iter().all(is_plain_unnest) {
            let arrays: Vec<_> = calls.iter().flat_map(BoundExpr::operands).map(|array| self.expr(array)).collect();
            return format!("unnest({})", arrays.join(", "));
        }
        let items: Vec<_> = calls.iter().map(|call| self.item_of_rows_from(call)).collect();
        format!("ROWS FROM ({})", items.join(", "))
    }

    /// A subquery with the present columns of functions. As in PostgreSQL, their whole row gains no column.
    fn without_new_column(&self, index: usize, functions: &str, calls: &[BoundExpr]) -> String {
        let PrintedNames { alias, columns, listed } = &self.level(0).relations[index];
        let is_taken =
            |name: &str| self.levels.iter().flat_map(|level| &level.relations).any(|other| other.alias == name);
        let inner = unique(alias, is_taken);
        let items: Vec<String> = columns.iter().map(|column| path(Some(&inner), column)).collect();
        let from = format!("{functions} AS {}{}", quote_identifier(&inner), name_list(listed));

        let lateral = if calls.iter().any(|call| call.reads_level(0)) { "LATERAL " } else { "" };
        format!("{lateral}(SELECT {} FROM {from}) AS {}", items.join(", "), quote_identifier(alias))
    }

    fn item_of_rows_from(&mut self, call: &'a BoundExpr) -> String {
        let text = self.expr(call);
        let Some(record) = defined_record(call) else { return text };
        let names: Vec<String> = record.fields.iter().map(|field| field.name.clone()).collect();
        format!("{text} AS {}", definition_list(record, &names))
    }
}

fn stored_name(source: &RelationSource) -> Option<&QualifiedName> {
    match source {
        RelationSource::Table { table, .. } => Some(&table.name),
        RelationSource::View { name, .. } => Some(name),
        _ => row_type(source)?.name.as_ref(),
    }
}

/// The type of a function in FROM that returns the rows of a relation, or values of a composite type.
fn row_type(source: &RelationSource) -> Option<&BoundRecord> {
    let RelationSource::Functions { calls, .. } = source else { return None };
    let [BoundExpr { value_type: ExprType::Record(record), .. }] = calls.as_slice() else { return None };
    record.name.is_some().then_some(record)
}

fn is_plain_unnest(value: &BoundExpr) -> bool {
    matches!(&value.node, ExprKind::Call(call) if call.function.name == "unnest" && call.function.schema.is_none())
}

/// The columns with their types, for the alias of a function that returns any record.
fn definitions(relation: &BoundRelation, names: &[String]) -> Option<String> {
    let RelationSource::Functions { calls, with_ordinality: false } = &relation.source else { return None };
    let [only] = calls.as_slice() else { return None };
    Some(definition_list(defined_record(only)?, names))
}

/// The row that the query has defined for a function that returns any record.
fn defined_record(value: &BoundExpr) -> Option<&BoundRecord> {
    let (ExprKind::Call(call), ExprType::Record(record)) = (&value.node, &value.value_type) else { return None };
    let result = &call.function.result;
    let is_any = *result == TypePattern::Record || *result == TypePattern::Exact(ExprType::record(Vec::new()));
    if is_any && record.name.is_none() { Some(record.as_ref()) } else { None }
}

fn definition_list(record: &BoundRecord, names: &[String]) -> String {
    let fields = record.fields.iter().zip(names);
    let all: Vec<_> = fields
        .map(|(field, name)| format!("{} {}", quote_identifier(name), name_of(&field.value_type, field.typmod)))
        .collect();
    format!("({})", all.join(", "))
}

/// The name, with a number after it if it is taken.
fn unique(name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    // An identifier has 63 bytes at most.
    let stem = &name[..name.floor_char_boundary(56)];
    let mut all = std::iter::once(name.to_owned()).chain((1..=u32::MAX).map(|number| format!("{stem}_{number}")));
    all.find(|name| !is_taken(name)).unwrap_or_default()
}
