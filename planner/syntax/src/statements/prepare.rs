//! The body of a PREPARE that declares types which only the catalog knows. Such a parameter is passed as a value of a
//! built-in type, and is cast where it is used.

use std::ops::ControlFlow;

use meridian_planner_base::error::SqlError;
use sqlparser::ast::{self, DataType, Expr, SelectItem};

use super::update_delete::parameter_number;
use super::writes::{classify, writes_or_locks};
use crate::name::ident;
use crate::output_names::column_name;
pub use crate::parts::queries::PreparedBody;
use crate::parts::queries::QueryStatement;
use crate::statement::Statement;
use crate::tokens::TokenCursor;
use crate::walk::AstWalkMut;

impl PreparedBody {
    /// `types` are [`Self::user_types`] with their schemas.
    pub fn with_casts(&self, types: &[Option<DataType>]) -> Result<Statement, SqlError> {
        let mut tree = self.tree.clone();
        let _ = tree.walk_mut(&mut ParameterCasts(types));
        // The tree no longer agrees with a text, so it gets no fingerprint.
        match tree {
            ast::Statement::Query(query) if !writes_or_locks(&query) => {
                Ok(Statement::Query(QueryStatement::of_tree(query.into())))
            }
            write => classify(write, &TokenCursor::new("", &[])),
        }
    }
}

struct ParameterCasts<'a>(&'a [Option<DataType>]);

impl ParameterCasts<'_> {
    fn type_of(&self, expr: &Expr) -> Option<&DataType> {
        self.0.get(parameter_number(expr)?.checked_sub(1)?)?.as_ref()
    }
}

impl ast::VisitorMut for ParameterCasts<'_> {
    type Break = ();

    /// A cast would give its column the name of its type.
    fn pre_visit_select(&mut self, select: &mut ast::Select) -> ControlFlow<()> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = item
                && self.type_of(expr).is_some()
            {
                *item = SelectItem::ExprWithAlias { alias: ident(&column_name(expr)), expr: expr.clone() };
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Some(data_type) = self.type_of(expr).cloned() {
            *expr = Expr::Cast { kind: ast::CastKind::Cast, expr: expr.clone().into(), data_type, format: None };
        }
        ControlFlow::Continue(())
    }
}
