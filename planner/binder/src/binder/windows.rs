//! Window functions, their definitions and their frames.

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::{ident, identifier};
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, INVALID_COLUMN_REFERENCE, UNDEFINED_OBJECT, WINDOWING_ERROR};
use sqlparser::ast::{self, NamedWindowExpr, WindowFrameBound, WindowFrameUnits, WindowSpec};

use super::Binder;
use super::clause::ClauseKind;
use super::errors::place_of;
use super::scope::EnclosingCall;
use crate::Result;
use crate::casts::is_implicit;
use crate::tree::{
    BoundAggregate, BoundExpr, BoundFrame, BoundQuery, BoundWindow, ExprKind, FrameBound, FrameExclusion, FrameUnits,
    OrderKey,
};
use crate::types::ExprType;

impl Binder<'_> {
    /// Notes the definitions of the WINDOW clause. They are bound where they are used.
    pub(super) fn name_windows(&mut self, definitions: &[ast::NamedWindowDefinition]) -> Result<()> {
        for ast::NamedWindowDefinition(name, definition) in definitions {
            if self.named_window(name).is_ok() {
                return Err(windowing_error(format!("window \"{}\" is already defined", identifier(name)))
                    .at(place_of(name.span)));
            }
            let spec = match definition {
                NamedWindowExpr::NamedWindow(other) => self.named_window(other)?,
                NamedWindowExpr::WindowSpec(spec) => self.completed(spec)?,
            };
            self.level().named_windows.push((identifier(name), spec));
            self.level().unused_windows.push(identifier(name));
        }
        Ok(())
    }

    /// In PostgreSQL the aggregates and sets of an unused window change the number of rows. No other part matters.
    pub(super) fn check_unused_windows(&mut self) -> Result<()> {
        if self.level().unused_windows.is_empty() || self.is_stored() {
            return Ok(());
        }
        let before = self.level().query.clone();
        for name in self.level().unused_windows.clone() {
            let window = self.named_window(&ident(&name))?;
            self.check_unused_window(&window)?;
        }
        let aggregates = self.level().query.aggregates[before.aggregates.len()..].to_vec();
        for argument in aggregates.iter().flat_map(BoundAggregate::expressions) {
            self.check_unused(argument)?;
        }

        let is_grouped =
            |query: &BoundQuery| query.groups.is_some() || query.having.is_some() || !query.aggregates.is_empty();
        let query = &mut self.level().query;
        if is_grouped(query) != is_grouped(&before) || query.sets.len() > before.sets.len() {
            return Err(SqlError::unsupported("an unused window that changes the number of rows is not supported"));
        }
        *query = before;
        self.ignore(true, "an unused window")
    }

    fn check_unused_window(&mut self, window: &WindowSpec) -> Result<()> {
        let keys = window.partition_by.iter().chain(window.order_by.iter().map(|key| &key.expr));
        let bounds = window.window_frame.iter().flat_map(|frame| [Some(&frame.start_bound), frame.end_bound.as_ref()]);

        for written in keys.chain(bounds.flatten().filter_map(offset_of)) {
            match self.in_clause(ClauseKind::WindowDefinition, |binder| binder.expr(written)) {
                Ok(value) => self.check_unused(&value)?,
                Err(error) if error.sqlstate == INSUFFICIENT_PRIVILEGE => return Err(error),
                // Released versions accept any names here.
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn named_window(&mut self, name: &ast::Ident) -> Result<WindowSpec> {
        let wanted = identifier(name);
        self.level().unused_windows.retain(|unused| *unused != wanted);
        let found = self.level().named_windows.iter().find(|(known, _)| *known == wanted);
        let missing = || SqlError::new(UNDEFINED_OBJECT, format!("window \"{wanted}\" does not exist"));
        found.map(|(_, spec)| spec.clone()).ok_or_else(|| missing().at(place_of(name.span)))
    }

    /// A definition with the clauses of the window that it names.
    fn completed(&mut self, spec: &WindowSpec) -> Result<WindowSpec> {
        let Some(name) = &spec.window_name else { return Ok(spec.clone()) };
        let (base, name) = (self.named_window(name)?, identifier(name));
        if !spec.partition_by.is_empty() {
            return Err(windowing_error(format!("cannot override PARTITION BY clause of window \"{name}\"")));
        }
        let has_order = |spec: &WindowSpec| !FrameExclusion::split(&spec.order_by).0.is_empty();
        if has_order(spec) && has_order(&base) {
            return Err(windowing_error(format!("cannot override ORDER BY clause of window \"{name}\"")));
        }
        if base.window_frame.is_some() && spec.window_frame.is_some() {
            return Err(windowing_error(format!("cannot copy window \"{name}\" because it has a frame clause")));
        }
        // An exclusion stays after the keys.
        let [first, second] = if has_order(spec) { [spec, &base] } else { [&base, spec] };
        let order_by = [first.order_by.as_slice(), &second.order_by].concat();
        Ok(WindowSpec { order_by, window_frame: spec.window_frame.clone().or(base.window_frame), ..base })
    }

    pub(super) fn window(
        &mut self,
        function: BoundAggregate,
        over: &ast::WindowType,
        value: BoundExpr,
    ) -> Result<BoundExpr> {
        let level = self.level();
        if level.within == Some(EnclosingCall::Window) {
            return Err(windowing_error("window function calls cannot be nested"));
        }
        if !level.clause.allows_windows() {
            return Err(windowing_error(format!("window functions are not allowed in {}", level.clause.name())));
        }
        if !function.order.is_empty() {
            return Err(SqlError::unsupported("aggregate ORDER BY is not implemented for window functions"));
        }
        let WindowSpec { window_name: _, partition_by, order_by, window_frame } = match over {
            ast::WindowType::NamedWindow(name) => self.named_window(name)?,
            ast::WindowType::WindowSpec(spec) => self.completed(spec)?,
        };
        let window = self.in_clause(ClauseKind::WindowDefinition, |binder| {
            let key = |key| binder.expr(key).and_then(|key| binder.known(key));
            let partition = partition_by.iter().map(key).collect::<Result<_>>()?;
            let (keys, exclusion) = FrameExclusion::split(&order_by);
            let order = binder.orders(keys)?;
            let frame = window_frame.as_ref().map(|frame| binder.frame(frame, &order)).transpose()?;
            Ok(BoundWindow { function, partition, order, frame: frame.map(|frame| BoundFrame { exclusion, ..frame }) })
        })?;
        let level = self.level();
        let index = level.window_index.find_or_push(&mut level.query.windows, window);
        Ok(BoundExpr { node: ExprKind::Window(index), ..value })
    }

    fn frame(&mut self, frame: &ast::WindowFrame, order: &[OrderKey<BoundExpr>]) -> Result<BoundFrame> {
        use FrameBound::{CurrentRow, Following, Preceding};
        let ast::WindowFrame { units: written_units, start_bound, end_bound } = frame;
        let units = match written_units {
            WindowFrameUnits::Rows => FrameUnits::Rows,
            WindowFrameUnits::Range => FrameUnits::Range,
            WindowFrameUnits::Groups if order.is_empty() => {
                return Err(windowing_error("GROUPS mode requires an ORDER BY clause"));
            }
            WindowFrameUnits::Groups => FrameUnits::Groups,
        };
        let mut bound = |bound: &WindowFrameBound| {
            let mut offset = |offset: &Option<Box<ast::Expr>>| {
                offset.as_ref().map(|offset| self.frame_offset(offset, *written_units, order)).transpose()
            };
            Ok::<_, SqlError>(match bound {
                WindowFrameBound::Preceding(written) => Preceding(offset(written)?),
                WindowFrameBound::CurrentRow => CurrentRow,
                WindowFrameBound::Following(written) => Following(offset(written)?),
            })
        };
        let (start, end) = (bound(start_bound)?, end_bound.as_ref().map_or(Ok(CurrentRow), bound)?);
        Err(windowing_error(match (&start, &end) {
            (Following(None), _) => "frame start cannot be UNBOUNDED FOLLOWING",
            (_, Preceding(None)) => "frame end cannot be UNBOUNDED PRECEDING",
            (CurrentRow, Preceding(_)) => "frame starting from current row cannot have preceding rows",
            (Following(_), CurrentRow) if end_bound.is_none() => {
                "frame starting from following row cannot end with current row"
            }
            (Following(_), Preceding(_) | CurrentRow) => "frame starting from following row cannot have preceding rows",
            _ => return Ok(BoundFrame { units, start, end, exclusion: None }),
        }))
    }

    fn frame_offset(
        &mut self,
        written: &ast::Expr,
        units: WindowFrameUnits,
        order: &[OrderKey<BoundExpr>],
    ) -> Result<BoundExpr> {
        // Releases up to 0.3.0 stored a quoted offset as an interval, whatever the sort key was.
        let offset = match written {
            ast::Expr::Interval(interval) if interval.leading_field.is_none() => self.expr(&interval.value)?,
            other => self.expr(other)?,
        };
        if offset.reads_level(0) {
            let message = format!("argument of {units} must not contain variables");
            return Err(SqlError::new(INVALID_COLUMN_REFERENCE, message).at(offset.place));
        }
        if units != WindowFrameUnits::Range {
            return self.argument_of(offset, &ExprType::Int8, &units.to_string());
        }
        let [OrderKey { by: key, .. }] = order else {
            return Err(windowing_error("RANGE with offset PRECEDING/FOLLOWING requires exactly one ORDER BY column"));
        };
        let unsupported =
            format!("RANGE with offset PRECEDING/FOLLOWING is not supported for column type {}", key.value_type);
        let wanted = match &key.value_type {
            number if number.is_integer() => ExprType::Int8,
            number if number.is_float() => ExprType::Float8,
            ExprType::Numeric => ExprType::Numeric,
            ExprType::Timestamptz | ExprType::Timestamp | ExprType::Date | ExprType::Time | ExprType::Interval => {
                ExprType::Interval
            }
            _ => return Err(SqlError::unsupported(unsupported).at(offset.place)),
        };
        if !is_implicit(&offset.value_type, &wanted) {
            return Err(SqlError::unsupported(format!("{unsupported} and offset type {}", offset.value_type))
                .with_hint("Cast the offset value to an appropriate type.")
                .at(offset.place));
        }
        self.implicit(offset, &wanted)
    }
}

fn offset_of(bound: &WindowFrameBound) -> Option<&ast::Expr> {
    match bound {
        WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset) => offset.as_deref(),
        WindowFrameBound::CurrentRow => None,
    }
}

fn windowing_error(message: impl Into<String>) -> SqlError {
    SqlError::new(WINDOWING_ERROR, message)
}
