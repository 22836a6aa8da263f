//! Joins, and the columns that USING and NATURAL merge.

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::{identifier, object_name};
use meridian_proto::sqlstate::{AMBIGUOUS_COLUMN, DUPLICATE_COLUMN, UNDEFINED_COLUMN};
use sqlparser::ast::{self, JoinConstraint, JoinOperator};

use super::Binder;
use super::clause::ClauseKind;
use super::errors::foreign_syntax;
use super::operators::and;
use super::scope::ScopeItem;
use crate::Result;
use crate::tree::{BoundExpr, BoundJoin, ConditionalKind, ExprKind, FromItem, JoinKind};

type Columns = Vec<(String, BoundExpr)>;

impl Binder<'_> {
    pub(super) fn joined(&mut self, joined: &ast::TableWithJoins) -> Result<FromItem> {
        let ast::TableWithJoins { relation, joins } = joined;
        let first = self.level().items.len();
        let mut left = self.factor(relation)?;
        for join in joins {
            left = self.join(left, first, join)?;
        }
        Ok(left)
    }

    /// `first` is the first item of the left side.
    fn join(&mut self, left: FromItem, first: usize, join: &ast::Join) -> Result<FromItem> {
        let ast::Join { relation, join_operator, global: _ } = join;
        let (mut kind, constraint) = kind_of(join)?;
        let middle = self.level().items.len();
        let forbid = |binder: &mut Self, is_forbidden: bool| {
            binder.level().items[first..middle].iter_mut().for_each(|item| item.is_forbidden = is_forbidden);
        };
        forbid(self, matches!(kind, JoinKind::Right | JoinKind::Full));
        let right = self.factor(relation)?;
        forbid(self, false);
        self.check_names(first, middle)?;
        let mut on = |written| self.seeing(first, |binder| binder.condition(written, ClauseKind::JoinCondition));
        if let JoinOperator::AsOf { match_condition, constraint: _ } = join_operator {
            kind = JoinKind::AsOf(on(match_condition)?);
        }
        let condition = match constraint {
            JoinConstraint::None => None,
            JoinConstraint::On(written) => Some(on(written)?),
            JoinConstraint::Using(names) => self.merge(&kind, [first, middle], Some(names), None)?,
            JoinConstraint::UsingAlias(names, alias) => {
                self.merge(&kind, [first, middle], Some(names), Some(identifier(alias)))?
            }
            JoinConstraint::Natural => self.merge(&kind, [first, middle], None, None)?,
        };
        match kind {
            JoinKind::LeftSemi | JoinKind::LeftAnti => self.keep_side(first..middle, first),
            JoinKind::RightSemi | JoinKind::RightAnti => self.keep_side(middle..usize::MAX, first),
            _ => {}
        }
        if matches!(kind, JoinKind::Right | JoinKind::Full) {
            self.level().optional_relations.extend(left.relations());
        }
        if matches!(kind, JoinKind::Left | JoinKind::Full | JoinKind::AsOf(_)) {
            self.level().optional_relations.extend(right.relations());
        }
        Ok(FromItem::Join(Box::new(BoundJoin { kind, left, right, condition })))
    }

    /// A semi or anti join shows the relations of one side only.
    fn keep_side(&mut self, kept: std::ops::Range<usize>, first: usize) {
        let mut places = 0..;
        self.level().items.retain(|_| places.next().is_some_and(|place| place < first || kept.contains(&place)));
    }

    /// Adds the item of a join with USING, or of a NATURAL one without `names`. Returns the join's condition.
    fn merge(
        &mut self,
        kind: &JoinKind,
        [first, middle]: [usize; 2],
        names: Option<&Vec<ast::ObjectName>>,
        alias: Option<String>,
    ) -> Result<Option<BoundExpr>> {
        let items = &self.level().items;
        let (mut left, mut right) = (shown(&items[first..middle]), shown(&items[middle..]));
        let names = match names {
            Some(names) => listed(names)?,
            None => {
                let common = left.iter().filter(|(name, _)| right.iter().any(|(other, _)| other == name));
                common.map(|(name, _)| name.clone()).collect()
            }
        };
        let (mut merged, mut terms) = (Columns::new(), Vec::new());
        for name in names {
            let (mut of_left, mut of_right) = (take(&mut left, &name, "left")?, take(&mut right, &name, "right")?);
            terms.push(self.operator("=", vec![of_left.clone(), of_right.clone()])?);
            let is_left_exact = |common: &crate::types::BoundField, left: &BoundExpr| {
                left.value_type == common.value_type && !matches!(left.node, ExprKind::Cast(..))
            };
            let common = self.unify(&mut [&mut of_left, &mut of_right], "JOIN/USING")?;
            merged.push((
                name,
                match kind {
                    JoinKind::Inner if !is_left_exact(&common, &of_left) && is_left_exact(&common, &of_right) => {
                        of_right
                    }
                    JoinKind::Right => of_right,
                    JoinKind::Full => {
                        let either = ExprKind::Choice(ConditionalKind::Coalesce, vec![of_left, of_right]);
                        BoundExpr { typmod: common.typmod, ..BoundExpr::new(either, common.value_type) }
                    }
                    _ => of_left,
                },
            ));
        }
        if !matches!(kind, JoinKind::LeftSemi | JoinKind::LeftAnti | JoinKind::RightSemi | JoinKind::RightAnti) {
            let items = &mut self.level().items;
            items[first..].iter_mut().for_each(|item| item.shows_columns = false);
            items.extend(
                alias.map(|alias| ScopeItem { shows_columns: false, ..ScopeItem::new(Some(alias), merged.clone()) }),
            );
            items.push(ScopeItem::new(None, [merged, left, right].concat()));
        }
        Ok((!terms.is_empty()).then(|| and(terms)))
    }
}

fn kind_of(join: &ast::Join) -> Result<(JoinKind, &JoinConstraint)> {
    Ok(match &join.join_operator {
        JoinOperator::Join(on) | JoinOperator::Inner(on) | JoinOperator::CrossJoin(on) => (JoinKind::Inner, on),
        JoinOperator::Left(on)
        | JoinOperator::LeftOuter(on)
        | JoinOperator::AsOf { constraint: on, match_condition: _ } => (JoinKind::Left, on),
        JoinOperator::Right(on) | JoinOperator::RightOuter(on) => (JoinKind::Right, on),
        JoinOperator::FullOuter(on) => (JoinKind::Full, on),
        JoinOperator::Semi(on) | JoinOperator::LeftSemi(on) => (JoinKind::LeftSemi, on),
        JoinOperator::Anti(on) | JoinOperator::LeftAnti(on) => (JoinKind::LeftAnti, on),
        JoinOperator::RightSemi(on) => (JoinKind::RightSemi, on),
        JoinOperator::RightAnti(on) => (JoinKind::RightAnti, on),
        _ => return Err(foreign_syntax(join)),
    })
}

fn shown(items: &[ScopeItem]) -> Columns {
    items.iter().filter(|item| item.shows_columns).flat_map(|item| item.columns.iter().cloned()).collect()
}

/// The columns of USING.
fn listed(columns: &[ast::ObjectName]) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for column in columns {
        let name = object_name(column)?.name;
        if names.contains(&name) {
            let message = format!("column name \"{name}\" appears more than once in USING clause");
            return Err(SqlError::new(DUPLICATE_COLUMN, message));
        }
        names.push(name);
    }
    Ok(names)
}

fn take(columns: &mut Columns, name: &str, side: &str) -> Result<BoundExpr> {
    let mut found = (0..columns.len()).filter(|at| columns[*at].0 == name);
    match (found.next(), found.next()) {
        (Some(at), None) => Ok(columns.remove(at).1),
        (Some(_), Some(_)) => {
            let message = format!("common column name \"{name}\" appears more than once in {side} table");
            Err(SqlError::new(AMBIGUOUS_COLUMN, message))
        }
        (None, _) => {
            let message = format!("column \"{name}\" specified in USING clause does not exist in {side} table");
            Err(SqlError::new(UNDEFINED_COLUMN, message))
        }
    }
}
