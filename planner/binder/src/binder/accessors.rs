//! The toolkit's arrow: `summary -> accessor(x)` is `accessor(summary, x)`.

use meridian_planner_syntax::calls::function_name;
use sqlparser::ast::{self, FunctionArguments};

use super::Binder;
use super::errors::syntax;
use super::operators::is_summary;
use crate::Result;
use crate::overloads::OverloadArguments;
use crate::registry::{self, FunctionKind, TypePattern};
use crate::tree::{BoundExpr, ExprKind};

impl Binder<'_> {
    pub(super) fn accessor(&mut self, summary: BoundExpr, written: &ast::Function) -> Result<BoundExpr> {
        let no_accessor = || syntax(format!("{written} is not an accessor of a summary"));
        let ast::Function {
            name,
            args: FunctionArguments::List(ast::FunctionArgumentList { duplicate_treatment: None, args, clauses }),
            filter: None,
            over: None,
            null_treatment: None,
            within_group,
            uses_odbc_syntax: _,
            parameters: _,
        } = written
        else {
            return Err(no_accessor());
        };
        let own =
            function_name(name).filter(|_| clauses.is_empty() && within_group.is_empty()).ok_or_else(no_accessor)?;
        let mut arguments: OverloadArguments = self.arguments(args)?;
        // The functions of percentiles take the summary last.
        let mut parameters = registry::find(&own).iter().flat_map(|function| function.parameters.iter().enumerate());
        match parameters
            .find(|(_, parameter)| matches!(&parameter.value_type, TypePattern::Exact(exact) if is_summary(exact)))
        {
            Some((0, _)) => arguments.values.insert(0, summary),
            Some((_, last)) => {
                arguments.names.extend(last.name.clone().filter(|_| !arguments.names.is_empty()));
                arguments.values.push(summary);
            }
            None => return Err(no_accessor()),
        }
        let value = self.call(&ast::ObjectName::from(["pg_catalog", &own].map(ast::Ident::new).to_vec()), arguments)?;
        match &value.node {
            ExprKind::Call(call) if call.function.kind == FunctionKind::Scalar => self.plain_call(value),
            _ => Err(no_accessor()),
        }
    }
}
