//! UNION, INTERSECT and EXCEPT. A chain of one operator is one operation, so that its length adds no depth.

use sqlparser::ast::{SetExpr, SetOperator, SetQuantifier};

use super::Binder;
use super::coerce::common_field;
use super::errors::syntax;
use super::literals::null;
use crate::Result;
use crate::tree::{BoundQuery, RelationSource, SetKind, SetOperation};
use crate::types::BoundField;

impl Binder<'_> {
    pub(super) fn set_operation(&mut self, whole: &SetExpr, op: SetOperator, quantifier: SetQuantifier) -> Result<()> {
        let (mut sides, mut rest) = (Vec::new(), whole);
        while let SetExpr::SetOperation { left, op: inner, set_quantifier, right } = rest
            && (*inner, *set_quantifier) == (op, quantifier)
        {
            sides.push(right.as_ref());
            rest = left;
        }
        sides.push(rest);
        let mut inputs = sides.into_iter().rev().map(|side| self.open_body(side)).collect::<Result<Vec<_>>>()?;
        if matches!(quantifier, SetQuantifier::ByName | SetQuantifier::AllByName | SetQuantifier::DistinctByName) {
            align_by_name(&mut inputs)?;
        }
        let (kind, word) = match op {
            SetOperator::Union => (SetKind::Union, "UNION"),
            SetOperator::Intersect => (SetKind::Intersect, "INTERSECT"),
            SetOperator::Except | SetOperator::Minus => (SetKind::Except, "EXCEPT"),
        };
        let columns = self.common_columns(&mut inputs, word)?;
        let is_all = matches!(quantifier, SetQuantifier::All | SetQuantifier::AllByName);
        self.select_all("", columns, RelationSource::Set(SetOperation { kind, is_all, inputs }))
    }

    /// The columns have the names of the first input, and the common types of all.
    fn common_columns(&mut self, inputs: &mut [BoundQuery], word: &str) -> Result<Vec<BoundField>> {
        let names = inputs[0].names.clone();
        if let Some(other) = inputs.iter().find(|input| input.names.len() != names.len()) {
            let message = format!("each {word} query must have the same number of columns");
            return Err(syntax(message).at(other.targets.first().and_then(|first| first.place)));
        }
        let column = |(position, name): (usize, String)| {
            let values: Vec<_> = inputs.iter().map(|input| &input.targets[position]).collect();
            Ok(BoundField { name, ..common_field(&values, word)? })
        };
        let columns = names.into_iter().enumerate().map(column).collect::<Result<Vec<_>>>()?;
        for input in inputs {
            self.resolve_unknown_columns(input, &|position| {
                columns.get(position).map(|column| column.value_type.clone())
            })?;
        }
        Ok(columns)
    }
}

/// UNION BY NAME gives each input the columns of all, with NULL for those that it lacks.
fn align_by_name(inputs: &mut [BoundQuery]) -> Result<()> {
    let mut names: Vec<String> = Vec::new();
    for name in inputs.iter().flat_map(|input| &input.names) {
        names.extend((!names.contains(name)).then(|| name.clone()));
    }
    for input in inputs {
        let shift = names.len();
        let place = |name: &String| input.names.iter().position(|own| own == name);
        let aligned: Vec<_> =
            names.iter().map(|name| place(name).map_or_else(null, |at| input.targets[at].clone())).collect();
        // The old targets stay after the new ones for the clauses that refer to them.
        input.order.iter_mut().for_each(|order| order.by += shift);
        input.groups.iter_mut().flat_map(|groups| &mut groups.targets).for_each(|(target, _)| *target += shift);
        if let Some(crate::tree::BoundDistinct::On(keys)) = &mut input.distinct {
            keys.iter_mut().for_each(|key| *key += shift);
        }
        input.targets.splice(..0, aligned);
        input.names.clone_from(&names);
    }
    Ok(())
}
