//! Foreign clauses of queries and of the items of FROM.

use std::ops::ControlFlow;

use sqlparser::ast;

use super::rejection::{ClauseCheck, reject, reject_unless_legacy};
use crate::grammar::SqlGrammar;
use crate::ignored_clauses::ignore;
use crate::joins::lacks_condition;
use crate::spellings::is_only;

pub(super) fn query(query: &ast::Query) -> ClauseCheck {
    let ast::Query {
        with,
        body: _,
        order_by: _,
        limit_clause,
        fetch,
        locks,
        for_clause,
        settings,
        format_clause,
        pipe_operators,
    } = query;
    for cte in with.iter().flat_map(|with| &with.cte_tables) {
        let ast::Cte { alias, query: _, from, materialized: _, closing_paren_token: _ } = cte;
        reject(&[(from.is_some(), "FROM after a WITH query")])?;
        table_alias(Some(alias))?;
    }
    match limit_clause {
        Some(ast::LimitClause::LimitOffset { limit, offset: _, limit_by }) => {
            let second = fetch.as_ref().filter(|_| limit.is_some());
            let differs = second.is_some_and(|fetch| fetch.with_ties || fetch.quantity != *limit);
            ignore(&[(second.is_some(), "FETCH beside an equal LIMIT")]);
            reject_unless_legacy(&[(differs, "LIMIT with FETCH")])?;
            reject(&[(!limit_by.is_empty(), "LIMIT BY")])?;
        }
        other => reject(&[(other.is_some(), "LIMIT with a comma")])?,
    }
    if let Some(ast::Fetch { with_ties, percent, quantity: _ }) = fetch {
        let skips_locked = locks.iter().any(|lock| lock.nonblock == Some(ast::NonBlock::SkipLocked));
        reject_unless_legacy(&[(*with_ties && skips_locked, "WITH TIES beside SKIP LOCKED")])?;
        reject(&[(*percent, "FETCH ... PERCENT")])?;
    }
    reject_unless_legacy(&[(for_clause.is_some(), "FOR XML, JSON or BROWSE")])?;
    reject(&[
        (settings.is_some(), "SETTINGS"),
        (format_clause.is_some(), "FORMAT"),
        (!pipe_operators.is_empty(), "a pipe operator"),
    ])
}

pub(super) fn select(select: &ast::Select) -> ClauseCheck {
    // Optimizer hints are comments.
    let ast::Select {
        select_token: _,
        optimizer_hints: _,
        distinct: _,
        select_modifiers,
        top,
        top_before_distinct: _,
        projection,
        exclude,
        into: _,
        from,
        lateral_views,
        prewhere,
        selection: _,
        connect_by,
        group_by: _,
        cluster_by,
        distribute_by,
        sort_by,
        having: _,
        named_window: _,
        qualify: _,
        window_before_qualify: _,
        value_table_mode,
        flavor: _,
    } = select;
    projection.iter().try_for_each(select_item)?;
    from.iter().try_for_each(joins)?;
    ignore(&[(!distribute_by.is_empty(), "DISTRIBUTE BY")]);
    reject(&[
        (select_modifiers.is_some() || value_table_mode.is_some(), "a modifier of SELECT"),
        (top.is_some(), "TOP"),
        (exclude.is_some(), "EXCLUDE"),
        (!lateral_views.is_empty(), "LATERAL VIEW"),
        (prewhere.is_some(), "PREWHERE"),
        (!connect_by.is_empty(), "CONNECT BY"),
        (!cluster_by.is_empty(), "CLUSTER BY"),
        (!sort_by.is_empty(), "SORT BY"),
    ])
}

pub(super) fn joins(joined: &ast::TableWithJoins) -> ClauseCheck {
    let ast::TableWithJoins { relation: _, joins } = joined;
    for ast::Join { relation: _, global, join_operator } in joins {
        ignore(&[(*global, "GLOBAL")]);
        // The routines of earlier releases keep reading such a join as one with ON true.
        if SqlGrammar::active() == SqlGrammar::Current {
            reject(&[(lacks_condition(join_operator), "JOIN without ON or USING")])?;
        }
    }
    ControlFlow::Continue(())
}

pub(super) fn select_item(item: &ast::SelectItem) -> ClauseCheck {
    let (ast::SelectItem::Wildcard(options) | ast::SelectItem::QualifiedWildcard(_, options)) = item else {
        return ControlFlow::Continue(());
    };
    // PostgreSQL ignores the alias of `t.*` too.
    let ast::WildcardAdditionalOptions {
        wildcard_token: _,
        opt_ilike,
        opt_exclude,
        opt_except,
        opt_replace,
        opt_rename,
        opt_alias: _,
    } = options;
    reject(&[
        (opt_ilike.is_some() || opt_exclude.is_some() || opt_except.is_some(), "a choice of columns after *"),
        (opt_replace.is_some() || opt_rename.is_some(), "REPLACE or RENAME after *"),
    ])
}

pub(super) fn table_factor(factor: &ast::TableFactor) -> ClauseCheck {
    match factor {
        ast::TableFactor::Table {
            name: _,
            alias,
            args,
            with_hints,
            version,
            with_ordinality,
            partitions,
            json_path,
            sample,
            index_hints,
        } => {
            let has_settings = matches!(args, Some(ast::TableFunctionArgs { args: _, settings: Some(_) }));
            ignore(&[(with_hints.iter().any(is_harmless_hint), "a table hint")]);
            let has_hint = !is_only(factor) && !with_hints.iter().all(is_harmless_hint);
            reject_unless_legacy(&[
                (has_hint || !index_hints.is_empty(), "this table hint"),
                (*with_ordinality && args.is_none(), "WITH ORDINALITY after a table"),
                (sample.is_some() && args.is_some(), "TABLESAMPLE after a function"),
            ])?;
            reject(&[
                (has_settings, "SETTINGS"),
                (version.is_some(), "a version of a table"),
                (!partitions.is_empty(), "PARTITION after a table"),
                (json_path.is_some(), "a path after a table"),
            ])?;
            sample.iter().try_for_each(table_sample)?;
            table_alias(alias.as_ref())
        }
        ast::TableFactor::Derived { lateral: _, subquery: _, alias, sample } => {
            reject(&[(sample.is_some(), "TABLESAMPLE after a subquery")])?;
            table_alias(alias.as_ref())
        }
        ast::TableFactor::UNNEST { alias, array_exprs: _, with_offset, with_offset_alias, with_ordinality: _ } => {
            reject(&[(*with_offset || with_offset_alias.is_some(), "WITH OFFSET")])?;
            table_alias(alias.as_ref())
        }
        ast::TableFactor::Function { lateral: _, name: _, args: _, with_ordinality: _, alias } => {
            table_alias(alias.as_ref())
        }
        ast::TableFactor::NestedJoin { table_with_joins, alias } => {
            joins(table_with_joins)?;
            table_alias(alias.as_ref())
        }
        // The binder rejects all other kinds.
        _ => ControlFlow::Continue(()),
    }
}

/// Whether a hint only chooses a plan, or asks for no more locks than each statement takes.
fn is_harmless_hint(hint: &ast::Expr) -> bool {
    const HINTS: &str = "nolock readuncommitted readcommitted rowlock paglock index forceseek forcescan noexpand";
    let name = match hint {
        ast::Expr::Identifier(name) => Some(name),
        ast::Expr::Function(call) => call.name.0.first().and_then(ast::ObjectNamePart::as_ident),
        _ => None,
    };
    name.is_some_and(|name| HINTS.split(' ').any(|known| name.value.eq_ignore_ascii_case(known)))
}

fn table_sample(sample: &ast::TableSampleKind) -> ClauseCheck {
    let (ast::TableSampleKind::BeforeTableAlias(sample) | ast::TableSampleKind::AfterTableAlias(sample)) = sample;
    let ast::TableSample { modifier: _, name: _, quantity: _, seed: _, bucket, offset } = sample.as_ref();
    reject(&[(bucket.is_some(), "BUCKET in TABLESAMPLE"), (offset.is_some(), "OFFSET in TABLESAMPLE")])
}

fn table_alias(alias: Option<&ast::TableAlias>) -> ClauseCheck {
    let Some(ast::TableAlias { explicit: _, name: _, columns: _, at }) = alias else {
        return ControlFlow::Continue(());
    };
    reject(&[(at.is_some(), "AT after an alias")])
}
