//! Prints operators, and the calls of functions, aggregates and window functions.

use meridian_hyperfunctions::quote_identifier;
use meridian_hyperfunctions::rows::ROW_ADDRESS;

use super::citext::{operator_in, schema_of};
use super::{Printer, UNPRINTABLE, direction, path};
use crate::binder::DENIED_COLUMN;
use crate::registry::FunctionImpl;
use crate::registry::{FunctionKind, FunctionOverload};
use crate::table_columns::CHUNK_OID;
use crate::tree::{BoundAggregate, BoundExpr, BoundWindow, FrameBound, FrameUnits, OrderKey, ResolvedCall};
use crate::types::DomainPathStep;

/// Functions that are called without parentheses.
pub(super) const BARE: &str = "current_catalog current_date current_role current_schema current_time \
                               current_timestamp current_user localtime localtimestamp session_user user";

/// Functions whose arguments have a grammar of their own unless the name has quotes.
pub(super) const KEYWORDS: [&str; 5] = ["extract", "overlaps", "overlay", "position", "substring"];

impl<'a> Printer<'a> {
    pub(super) fn call(&mut self, call: &'a ResolvedCall) -> String {
        let FunctionOverload { name, schema, .. } = call.function.as_ref();
        match call.arguments.as_slice() {
            // The arguments of `ctid` and `tableoid` change with their table's definition, and privileges change too.
            _ if schema.is_none() && [ROW_ADDRESS, CHUNK_OID, DENIED_COLUMN].contains(&name.as_str()) => {
                UNPRINTABLE.to_owned()
            }
            [only] if let FunctionImpl::Domain(domain) = &call.function.implementation => {
                match domain.path.as_slice() {
                    [] => format!("({})::{}", self.expr(only), super::path(schema.as_deref(), name)),
                    [DomainPathStep::Elements] => {
                        format!("({})::{}[]", self.expr(only), super::path(schema.as_deref(), name))
                    }
                    // The cast to the composite type brings the check back.
                    _ => self.expr(only),
                }
            }
            [state] if call.function.transition.is_some() => self.expr(state),
            [only] if call.function.is_operator() => format!("{name} {}", self.operand(only)),
            both if call.function.is_operator() => {
                self.joined(both, &format!(" {} ", operator_in(schema_of(&call.function), name)))
            }
            [] if schema.is_none() && BARE.split(' ').any(|word| word == name) => name.to_uppercase(),
            all => format!("{}({})", name_of(&call.function), self.arguments(call, all)),
        }
    }

    /// Arguments after a skipped parameter have names.
    fn arguments(&mut self, call: &ResolvedCall, values: &'a [BoundExpr]) -> String {
        let argument = |(index, (value, place)): (usize, (&'a BoundExpr, &usize))| {
            if call.function.array_parameter() == Some(*place) {
                return format!("VARIADIC {}", self.expr(value));
            }
            let name = call
                .function
                .parameters
                .get(*place)
                .and_then(|parameter| parameter.name.as_ref())
                .filter(|_| *place > index);
            name.map(|name| format!("{} => ", quote_identifier(name))).unwrap_or_default() + &self.expr(value)
        };
        values.iter().zip(&call.places).enumerate().map(argument).collect::<Vec<_>>().join(", ")
    }

    pub(super) fn aggregate_at(&mut self, up: usize, index: usize) -> String {
        let inner = self.levels.split_off(self.levels.len() - up);
        let text = self.aggregate(&self.level(0).query.aggregates[index]);
        self.levels.extend(inner);
        text
    }

    fn aggregate(&mut self, aggregate: &'a BoundAggregate) -> String {
        let (call, order) = (&aggregate.call, self.order_by(&aggregate.order));
        let (name, distinct) = (name_of(&call.function), if aggregate.is_distinct { "DISTINCT " } else { "" });
        let mut text = match (call.function.kind, call.arguments.as_slice()) {
            (FunctionKind::OrderedSet, [direct @ .., _]) => {
                format!("{name}({}) WITHIN GROUP ({})", self.arguments(call, direct), order.trim_start())
            }
            (FunctionKind::Aggregate, []) => format!("{name}(*)"),
            (_, all) => format!("{name}({distinct}{}{order})", self.arguments(call, all)),
        };
        text.extend(aggregate.filter.as_ref().map(|filter| format!(" FILTER (WHERE {})", self.expr(filter))));
        text + if aggregate.ignores_nulls { " IGNORE NULLS" } else { "" }
    }

    fn order_by(&mut self, order: &'a [OrderKey<BoundExpr>]) -> String {
        let keys: Vec<_> = order.iter().map(|key| self.expr(&key.by) + direction(key)).collect();
        if keys.is_empty() { String::new() } else { format!(" ORDER BY {}", keys.join(", ")) }
    }

    pub(super) fn window(&mut self, window: &'a BoundWindow) -> String {
        let mut over = self.list(&window.partition);
        if !over.is_empty() {
            over.insert_str(0, "PARTITION BY ");
        }
        over += &self.order_by(&window.order);
        if let Some(frame) = &window.frame {
            let units = match frame.units {
                FrameUnits::Rows => "ROWS",
                FrameUnits::Range => "RANGE",
                FrameUnits::Groups => "GROUPS",
            };
            over += &format!(" {units} BETWEEN {} AND {}", self.bound(&frame.start), self.bound(&frame.end));
            over.extend(frame.exclusion.map(|exclusion| format!(" EXCLUDE {}", exclusion.words())));
        }
        format!("{} OVER ({})", self.aggregate(&window.function), over.trim_start())
    }

    fn bound(&mut self, bound: &'a FrameBound) -> String {
        let offset = bound.offset().map_or_else(|| "UNBOUNDED".to_owned(), |offset| self.atom(offset));
        match bound {
            FrameBound::Preceding(_) => offset + " PRECEDING",
            FrameBound::CurrentRow => "CURRENT ROW".to_owned(),
            FrameBound::Following(_) => offset + " FOLLOWING",
        }
    }
}

fn name_of(function: &FunctionOverload) -> String {
    match schema_of(function) {
        None if KEYWORDS.contains(&function.name.as_str()) => format!("\"{}\"", function.name),
        schema => path(schema, &function.name),
    }
}
