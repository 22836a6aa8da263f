//! The toolkit's arrow: `summary -> accessor(x)` is `accessor(summary, x)`.

use meridian_planner_syntax::calls::function_name;
use sqlparser::ast::{self, FunctionArguments};

use super::Binder;
use super::errors::syntax;
use super::operators::is_summary;
use crate::Result;
use crate::overloads::Arguments;
use crate::registry::{self, Kind, Pattern};
use crate::tree::{Expr, Node};

impl Binder<'_> {
    pub(super) fn accessor(&mut self, summary: Expr, written: &ast::Function) -> Result<Expr> {
        let no_accessor = || syntax(format!("{written} is no accessor of a summary"));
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
        let mut arguments: Arguments = self.arguments(args)?;
        // The functions of percentiles take the summary last.
        let mut parameters = registry::find(&own).iter().flat_map(|function| function.parameters.iter().enumerate());
        match parameters.find(|(_, parameter)| matches!(&parameter.of, Pattern::Exact(of) if is_summary(of))) {
            Some((0, _)) => arguments.values.insert(0, summary),
            Some((_, last)) => {
                arguments.names.extend(last.name.clone().filter(|_| !arguments.names.is_empty()));
                arguments.values.push(summary);
            }
            None => return Err(no_accessor()),
        }
        let value = self.call(&ast::ObjectName::from(["pg_catalog", &own].map(ast::Ident::new).to_vec()), arguments)?;
        match &value.node {
            Node::Call(call) if call.function.kind == Kind::Scalar => self.plain_call(value),
            _ => Err(no_accessor()),
        }
    }
}
