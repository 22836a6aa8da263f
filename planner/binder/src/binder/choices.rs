//! CASE, COALESCE, GREATEST, LEAST and NULLIF.

use sqlparser::ast;

use super::Binder;
use super::errors::syntax;
use super::operators::{compared_as, may_copy};
use crate::Result;
use crate::casts::common_type;
use crate::tree::{BoundCase, BoundExpr, ConditionalKind, ExprKind};
use crate::types::ExprType;

impl Binder<'_> {
    pub(super) fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        branches: &[ast::CaseWhen],
        otherwise: Option<&ast::Expr>,
    ) -> Result<BoundExpr> {
        let mut case = self.conditionally("CASE", |binder| {
            let operand =
                operand.map(|operand| binder.expr(operand).and_then(|operand| binder.known(operand))).transpose()?;
            let branch = |ast::CaseWhen { condition, result }: &ast::CaseWhen| {
                Ok((binder.expr(condition)?, binder.expr(result)?))
            };
            let branches = branches.iter().map(branch).collect::<Result<_>>()?;
            Ok(BoundCase { operand, branches, otherwise: otherwise.map(|value| binder.expr(value)).transpose()? })
        })?;
        self.conditions_of(&mut case)?;
        // PostgreSQL looks at ELSE first.
        let results = case.otherwise.iter_mut().chain(case.branches.iter_mut().map(|(_, result)| result));
        let common = self.unify_with_strings(&mut results.collect::<Vec<_>>(), "CASE", true)?;
        Ok(BoundExpr { typmod: common.typmod, ..BoundExpr::new(ExprKind::Case(Box::new(case)), common.value_type) })
    }

    /// An operand stays if all branches compare it in one type, or if it cannot be copied. Otherwise each branch gets a
    /// comparison of its own.
    fn conditions_of(&mut self, case: &mut BoundCase) -> Result<()> {
        let operand = case.operand.take();
        let mut shared = None;
        if let Some(operand) = &operand {
            let types = case.branches.iter().map(|(value, _)| compared_as("=", operand, value));
            let types = types.collect::<Result<Vec<_>>>()?;
            let are_alike = types.iter().all(|expr_type| *expr_type == types[0])
                || types.iter().all(ExprType::is_integer)
                || !may_copy(operand);
            shared =
                common_type(&types).ok().filter(|expr_type| are_alike && !matches!(expr_type, ExprType::Record(_)));
        }
        for (when, _) in &mut case.branches {
            let value = std::mem::replace(when, super::literals::null());
            *when = match (&operand, &shared) {
                (None, _) => self.boolean(value, "CASE/WHEN")?,
                (Some(_), Some(operand_type)) => self.implicit(value, operand_type)?,
                (Some(operand), None) => self.operate("=", operand.clone(), value)?,
            };
        }
        case.operand =
            operand.zip(shared).map(|(operand, operand_type)| self.implicit(operand, &operand_type)).transpose()?;
        Ok(())
    }

    pub(super) fn choice(&mut self, choice: ConditionalKind, arguments: &[&ast::Expr]) -> Result<BoundExpr> {
        let construct = match choice {
            ConditionalKind::Coalesce => "COALESCE",
            ConditionalKind::Greatest => "GREATEST",
            ConditionalKind::Least => "LEAST",
            ConditionalKind::NullIf => "NULLIF",
        };
        if arguments.is_empty() || (choice == ConditionalKind::NullIf && arguments.len() != 2) {
            return Err(syntax("syntax error at or near \")\""));
        }
        let bind = |binder: &mut Self| arguments.iter().map(|value| binder.expr(value)).collect::<Result<Vec<_>>>();
        let mut values =
            if choice == ConditionalKind::Coalesce { self.conditionally(construct, bind)? } else { bind(self)? };
        if choice == ConditionalKind::NullIf {
            return self.null_if(values);
        }
        let common = self.unify_with_strings(&mut values.iter_mut().collect::<Vec<_>>(), construct, false)?;
        Ok(BoundExpr { typmod: common.typmod, ..BoundExpr::new(ExprKind::Choice(choice, values), common.value_type) })
    }

    /// The result has the type in which the operator `=` takes the first value.
    fn null_if(&mut self, mut values: Vec<BoundExpr>) -> Result<BoundExpr> {
        if compared_as("=", &values[0], &values[1]).is_err() {
            // Without a common type, the operator's error follows.
            let _ = self.unify_with_strings(&mut values.iter_mut().collect::<Vec<_>>(), "NULLIF", false);
        }
        let ExprKind::Call(call) = self.operator("=", values)?.node else {
            return Err(syntax("NULLIF needs two values"));
        };
        let (result_type, typmod) = (call.arguments[0].value_type.clone(), call.arguments[0].typmod);
        Ok(BoundExpr {
            typmod,
            ..BoundExpr::new(ExprKind::Choice(ConditionalKind::NullIf, call.arguments), result_type)
        })
    }

    fn conditionally<T>(&mut self, construct: &'static str, bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let outer = self.level().conditional.replace(construct);
        let bound = bind(self);
        self.level().conditional = outer;
        bound
    }
}
