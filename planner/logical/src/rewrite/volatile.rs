//! CTEs that call a volatile function. PostgreSQL evaluates them once; DataFusion would do so for each use.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{CteAsMaterialized, Expr, Query};
use meridian_planner_syntax::calls::function_name;
use meridian_planner_syntax::walk::{visit_expressions, visit_relations};

const VOLATILE: [&str; 7] = ["clock_timestamp", "gen_random_uuid", "nextval", "random", "setval", "timeofday", "uuid"];

pub(super) fn materialize(query: &mut Query) {
    let is_volatile = |name: String| VOLATILE.contains(&name.as_str());
    if query.with.is_none() {
        return;
    }
    let mut read = Vec::new();
    let _ = visit_relations(&*query, |name| {
        read.extend(function_name(name));
        ControlFlow::<()>::Continue(())
    });
    for cte in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
        let search = visit_expressions(&cte.query, |expr| match expr {
            Expr::Function(function) if function_name(&function.name).is_some_and(is_volatile) => {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        });
        // A CTE with one use stays a stream, so that it may be larger than memory.
        let uses = read.iter().filter(|name| name.eq_ignore_ascii_case(&cte.alias.name.value)).count();
        if search.is_break() && uses > 1 {
            cte.materialized = Some(CteAsMaterialized::Materialized);
        }
    }
}
