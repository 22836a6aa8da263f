//! Calls of functions: finds the overload, converts the arguments, and notes the calls that return sets.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::missing::is_missing;
use meridian_planner_syntax::calls::{function_name, no_such_function};
use meridian_planner_syntax::extra_nodes::variadic_name;
use meridian_planner_syntax::name::{QualifiedName, identifier, object_name};
use meridian_planner_syntax::output_names::HIDDEN;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::arrays::ArrayLayout;
use meridian_proto::sqlstate::{AMBIGUOUS_FUNCTION, INTERNAL_ERROR, WRONG_OBJECT_TYPE};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr};

use super::errors::{foreign_syntax, syntax};
use super::literals::{literal, null};
use super::scope::EnclosingCall;
use super::{Binder, QueryParameters};
use crate::Result;
use crate::casts::CastContext;
use crate::derivation::DerivedCollation;
use crate::overloads::{CastLeniency, OverloadArguments, OverloadCandidate, OverloadChoice, ResolvedSignature, choose};
use crate::registry::{self, FunctionImpl, FunctionKind, FunctionOverload, MissingArgument, TypePattern, Volatility};
use crate::tree::{BoundExpr, BoundQuery, ExprKind, RelationSource, ResolvedCall};
use crate::types::{BoundField, ExprType};

impl Binder<'_> {
    pub(super) fn arguments(&mut self, written: &[FunctionArg]) -> Result<OverloadArguments> {
        let mut arguments = OverloadArguments::default();
        self.last_variable = None;
        for argument in written {
            let (name, value) = match named(argument) {
                (name, Ok(value)) => (name, self.expr(value)?),
                (name, Err(FunctionArgExpr::QualifiedWildcard(table))) => (name, self.starred_row(table)?),
                _ => return Err(syntax("syntax error at or near \"*\"")),
            };
            let spread_name = variadic_name(argument);
            arguments.is_spread |= spread_name.is_some();
            match spread_name.map_or(name, |name| name.map(str::to_owned)) {
                Some(name) if arguments.names.contains(&name) => {
                    return Err(syntax(format!("argument name \"{name}\" used more than once")).at(value.place));
                }
                Some(name) => arguments.names.push(name),
                None if arguments.names.is_empty() => {}
                None => return Err(syntax("positional argument cannot follow named argument").at(value.place)),
            }
            arguments.values.push(value);
        }
        Ok(arguments)
    }

    /// A call of a built-in function that the grammar has a form of its own for.
    pub(super) fn built_in(&mut self, name: &str, values: Vec<BoundExpr>) -> Result<BoundExpr> {
        let name = QualifiedName { schema: Some("pg_catalog".to_owned()), name: name.to_owned() };
        self.resolve(&name, true, OverloadArguments { values, ..OverloadArguments::default() })
    }

    pub(super) fn call(&mut self, written: &ast::ObjectName, mut arguments: OverloadArguments) -> Result<BoundExpr> {
        let name = object_name(written)?;
        if name.schema.as_deref() == Some("pg_catalog") {
            let values = arguments.values.into_iter().map(|value| self.without_citext(&name.name, value));
            arguments.values = values.collect::<Result<_>>()?;
        }
        self.resolve(&name, function_name(written).is_some(), arguments)
    }

    /// A built-in function that takes the arguments comes first, unless only a user's routine fits them exactly.
    fn resolve(
        &mut self,
        name: &QualifiedName,
        may_be_built_in: bool,
        arguments: OverloadArguments,
    ) -> Result<BoundExpr> {
        if let Some(procedure) = name.name.strip_prefix(HIDDEN) {
            return self.procedure(procedure, arguments);
        }
        let all = if may_be_built_in { registry::find(&name.name) } else { &[] };
        let built_in = choose(all, &arguments, CastLeniency::Strict);
        let is_own = name.schema.as_deref().is_none_or(|schema| schema == "pg_catalog");
        let routines = match &built_in {
            OverloadChoice::One(candidate, _) if is_own && !registry::yields(&name.name) => {
                self.closer_routines(name, candidate, &arguments)?
            }
            _ => self.catalog.routines(name)?,
        };
        let mut is_ambiguous = false;
        let lenient = [all, routines.as_slice()]
            .into_iter()
            .map(|overloads| choose(overloads, &arguments, CastLeniency::Lenient));
        for choice in [choose(&routines, &arguments, CastLeniency::Strict), built_in].into_iter().chain(lenient) {
            match choice {
                OverloadChoice::One(candidate, mut instance) => {
                    if candidate.function.result == TypePattern::Derived && !candidate.function.returns_set {
                        let Some(result) = self.derived(candidate.function, &arguments.values) else { break };
                        instance.result = result;
                    }
                    return self.apply(&candidate, instance, arguments);
                }
                OverloadChoice::Several(several) => {
                    if let Some(call) = self.first_readable(several, &arguments) {
                        return Ok(call);
                    }
                    is_ambiguous = true;
                    break;
                }
                OverloadChoice::None => {}
            }
        }
        if let Some((candidate, instance)) = self.by_kernel(all, &arguments).filter(|_| !is_ambiguous) {
            return self.apply(&candidate, instance, arguments);
        }
        if may_be_built_in
            && matches!(
                choose(registry::procedures(&name.name), &arguments, CastLeniency::Lenient),
                OverloadChoice::One(..)
            )
        {
            return Err(is_a_procedure(&name.name, &arguments.values));
        }
        if let Some(cast) = self.cast_by_call(name, &arguments)? {
            return Ok(cast);
        }
        if let Some(strings) = self.with_records_as_text(&arguments)?
            && let Ok(call) = self.resolve(name, may_be_built_in, strings)
        {
            return Ok(call);
        }
        Err(no_function(name, &arguments, is_ambiguous, may_be_built_in && all.is_empty() && routines.is_empty()))
    }

    /// The routines that take the arguments as they are, if the built-in function does not.
    fn closer_routines(
        &self,
        name: &QualifiedName,
        built_in: &OverloadCandidate<'_>,
        arguments: &OverloadArguments,
    ) -> Result<Vec<Arc<FunctionOverload>>> {
        // Stored SQL names each routine with its schema, so a bare name in it has always meant the built-in function.
        let is_stored = self.is_in_stored_expression || self.is_in_function || self.is_in_view();
        if is_stored || name.schema.is_some() || built_in.fits_exactly(arguments) {
            return Ok(Vec::new());
        }

        let mut routines = self.catalog.routines(name)?;
        routines.retain(|routine| {
            let is_function = routine.schema.is_some() && routine.kind != FunctionKind::Procedure;
            let is_closer =
                |own: OverloadCandidate<'_>| own.fits_exactly(arguments) || own.outranks(built_in, arguments);
            is_function && OverloadCandidate::new(routine, arguments).is_some_and(is_closer)
        });
        Ok(routines)
    }

    /// Binds the text of a table's default or key within a statement.
    pub(super) fn in_stored_expression<T>(&mut self, bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let outer = std::mem::replace(&mut self.is_in_stored_expression, true);
        let bound = bind(self);
        self.is_in_stored_expression = outer;
        bound
    }

    /// PostgreSQL rejects a call that is not unique. Released versions took the first built-in overload that can read
    /// its literals.
    pub(super) fn first_readable(
        &mut self,
        several: Vec<(OverloadCandidate<'_>, ResolvedSignature)>,
        given: &OverloadArguments,
    ) -> Option<BoundExpr> {
        several.into_iter().filter(|(overload, _)| overload.function.schema.is_none()).find_map(
            |(candidate, instance)| {
                self.apply(&candidate, instance, given.clone()).ok().filter(|call| call.value_type != ExprType::Unknown)
            },
        )
    }

    /// The built-in procedure of a CALL.
    fn procedure(&mut self, name: &str, arguments: OverloadArguments) -> Result<BoundExpr> {
        let all = registry::procedures(name);
        let OverloadChoice::One(candidate, instance) = choose(all, &arguments, CastLeniency::Lenient) else {
            return Err(no_procedure(&QualifiedName { schema: None, name: name.to_owned() }, &arguments, false));
        };
        self.apply(&candidate, instance, arguments)
    }

    fn derived(&self, function: &FunctionOverload, values: &[BoundExpr]) -> Option<ExprType> {
        let FunctionImpl::Kernel(kernel) = function.implementation else { return None };
        if values.iter().any(|value| matches!(value.value_type.innermost(), ExprType::Packed(_))) {
            return None;
        }
        self.catalog.derive(kernel, function.kind, values)
    }

    /// Released versions let each kernel convert its arguments, so such calls still work. Kernels cannot tell the types
    /// apart that are held as text or bytes.
    fn by_kernel<'f>(
        &self,
        all: &'f [Arc<FunctionOverload>],
        arguments: &OverloadArguments,
    ) -> Option<(OverloadCandidate<'f>, ResolvedSignature)> {
        let takes_disguised = |function: &FunctionOverload| {
            function.parameters.iter().any(|parameter| {
                matches!(
                    parameter.value_type,
                    TypePattern::Exact(ExprType::Jsonb | ExprType::Json | ExprType::Packed(_))
                )
            })
        };
        all.iter().filter(|function| function.result != TypePattern::Derived).find_map(|function| {
            let candidate = OverloadCandidate::new(function, arguments)?;
            let result = match (&function.implementation, &function.result) {
                (FunctionImpl::Kernel(_) | FunctionImpl::Textual(_), TypePattern::Exact(result))
                    if function.volatility == Volatility::Effects =>
                {
                    result.clone()
                }
                _ if takes_disguised(function) || function.returns_set || !arguments.names.is_empty() => return None,
                _ => self.derived(function, &arguments.values)?,
            };
            let given = arguments.values.iter().map(|value| value.value_type.clone());
            Some((candidate, ResolvedSignature { arguments: given.collect(), result }))
        })
    }

    /// `float8(x)` is `x::float8`.
    fn cast_by_call(&mut self, name: &QualifiedName, arguments: &OverloadArguments) -> Result<Option<BoundExpr>> {
        let ([value], []) = (arguments.values.as_slice(), arguments.names.as_slice()) else { return Ok(None) };
        let parts = name.schema.iter().chain([&name.name]).map(|part| ast::Ident::new(part.as_str()));
        let written = ast::DataType::Custom(parts.collect::<Vec<_>>().into(), Vec::new());
        if let Some((domain, base)) = self.domain_named(&written) {
            let value = self.cast(value.clone(), &base)?;
            return self.constrained(value, domain, base).map(Some);
        }
        let to = self.type_name(&written).ok();
        let to = to.filter(|to| {
            !matches!(to.value_type, ExprType::Record(_))
                && crate::casts::is_allowed(&value.value_type, &to.value_type, CastContext::Explicit)
        });
        to.map(|to| self.cast(value.clone(), &to)).transpose()
    }

    /// Builds the call of a chosen overload.
    pub(super) fn apply(
        &mut self,
        candidate: &OverloadCandidate<'_>,
        instance: ResolvedSignature,
        given: OverloadArguments,
    ) -> Result<BoundExpr> {
        let function = Arc::clone(candidate.function);
        candidate.check_determined(&given)?;
        let mut placed = Vec::with_capacity(given.values.len());
        for ((value, wanted), place) in given.values.into_iter().zip(&instance.arguments).zip(&candidate.places) {
            if function.parameters[*place].value_type == TypePattern::Object {
                self.check_relation_name(&value)?;
            }
            let value = match (&value.node, wanted) {
                // Digits in quotes are seconds. Digits in a driver's string parameter are a number.
                (ExprKind::Literal(Some(_)), _)
                    if function.parameters[*place].value_type == TypePattern::Width
                        && self.has_no_client_parameters() =>
                {
                    self.implicit(value, &ExprType::Interval)?
                }
                (ExprKind::Literal(_), ExprType::Unknown) => value,
                (_, ExprType::Record(_)) if value.value_type == *wanted => self.known(value)?,
                (_, ExprType::Unknown) => self.known(value)?,
                _ => self.implicit(value, wanted)?,
            };
            placed.push((*place, value));
        }
        if let Some(place) = function.array_parameter() {
            if !given.is_spread && placed.len() > place && placed[place].0 == place {
                let elements: Vec<BoundExpr> = placed.drain(place..).map(|(_, element)| element).collect();
                let array = elements[0].value_type.clone().array();
                placed.push((place, BoundExpr::new(ExprKind::Array(elements), array)));
            }
        } else if given.is_spread
            && let Some((place, array)) = placed.pop()
        {
            if let Some(call) = self.with_whole_array(&function, &placed, &array, &instance.result)? {
                return Ok(call);
            }
            placed.extend(elements_of(array)?.into_iter().map(|element| (place, element)));
        }
        if !matches!(function.implementation, FunctionImpl::Routine(_)) {
            self.add_defaults(&function, &mut placed)?;
        }
        placed.sort_by_key(|(place, _)| *place);
        let (places, arguments): (Vec<_>, Vec<_>) = placed.into_iter().unzip();
        if let Some(oid) = self.domain_of(&function, &arguments) {
            return Ok(BoundExpr::new(ExprKind::Constant(oid), instance.result));
        }
        // The length of a char(n) tells how far its value is padded, so it must reach the result.
        let is_padded = |value_type: &ExprType| *value_type.innermost() == ExprType::Char;
        let typmod = arguments
            .iter()
            .find(|value| is_padded(&value.value_type) && is_padded(&instance.result))
            .and_then(|value| value.typmod);
        let collation = DerivedCollation::combined(arguments.iter().map(|argument| &argument.collation))?;
        let body = self.body_of(&function, &arguments, &collation.of_result(), &instance.result)?;
        Ok(BoundExpr {
            typmod,
            ..BoundExpr::new(ExprKind::Call(ResolvedCall { function, arguments, places, body }), instance.result)
        })
    }

    /// The expression that takes the array after VARIADIC as a whole, if it has no elements that are known now.
    fn with_whole_array(
        &mut self,
        function: &FunctionOverload,
        before: &[(usize, BoundExpr)],
        array: &BoundExpr,
        result: &ExprType,
    ) -> Result<Option<BoundExpr>> {
        let is_null = array.is_null();
        let is_known = matches!(array.node, ExprKind::Array(_) | ExprKind::Constant(_)) && !is_null;
        let is_empty = is_known && elements_of(array.clone())?.is_empty();
        if is_known && !is_empty {
            return Ok(None);
        }

        let array = array.clone();
        let call = match (function.name.as_str(), before) {
            ("concat", []) => self.built_in("array_to_string", vec![array, literal("")]),
            ("concat_ws", [(_, separator)]) => self.built_in("array_to_string", vec![array, separator.clone()]),
            ("json_extract_path" | "jsonb_extract_path", [(_, json)]) => self.operate("#>", json.clone(), array),
            ("json_extract_path_text" | "jsonb_extract_path_text", [(_, json)]) => {
                self.operate("#>>", json.clone(), array)
            }
            ("num_nulls" | "num_nonnulls", []) if is_null || is_empty => self.built_in("cardinality", vec![array]),
            ("format", [(_, template)]) if is_null => self.built_in("format", vec![template.clone()]),
            (name, []) if is_empty && matches!(result, ExprType::Packed(_)) => self.built_in(name, Vec::new()),
            (_, []) if is_null && matches!(result, ExprType::Json | ExprType::Jsonb | ExprType::Packed(_)) => {
                self.implicit(null(), result)
            }
            _ => return Ok(None),
        };
        call.map(Some)
    }

    fn has_no_client_parameters(&self) -> bool {
        self.parameters.all.len() == self.parameters.lifted_count || self.parameters.variables.is_some()
    }

    fn add_defaults(&mut self, function: &FunctionOverload, placed: &mut Vec<(usize, BoundExpr)>) -> Result<()> {
        let last = placed.iter().map(|(place, _)| *place).max();
        for (place, parameter) in function.parameters.iter().enumerate() {
            let value = match parameter.absent {
                MissingArgument::Default(text) => text.map_or_else(null, literal),
                MissingArgument::Omitted if last > Some(place) => null(),
                _ => continue,
            };
            if placed.iter().all(|(given, _)| *given != place) {
                let parameter_type = if let TypePattern::Exact(parameter_type) = &parameter.value_type {
                    parameter_type
                } else {
                    &ExprType::Unknown
                };
                placed.push((place, self.implicit(value, parameter_type)?));
            }
        }
        Ok(())
    }

    /// Binds the definition of a function in SQL for the types of a call.
    fn body_of(
        &mut self,
        function: &FunctionOverload,
        arguments: &[BoundExpr],
        collation: &DerivedCollation,
        result: &ExprType,
    ) -> Result<Option<Arc<BoundQuery>>> {
        let FunctionImpl::Sql(text, parsed) = &function.implementation else { return Ok(None) };
        let tree = match parsed.get() {
            Some(tree) => tree,
            None => parse_expression(text).map(|tree| parsed.get_or_init(|| Box::new(tree)))?,
        };
        let mut parameters = QueryParameters::default();
        let mut inner = Binder { is_in_function: true, ..Binder::new(self.catalog, self.format, &mut parameters) };
        let body = inner.in_level(|binder| {
            let columns = arguments.iter().map(|value| value.field("").with_collation(collation)).collect();
            binder.add_relation(String::new(), None, columns, RelationSource::Given)?;
            let (parts, types) = match (tree.as_ref(), result) {
                (ast::Expr::Tuple(parts), ExprType::Record(record)) => {
                    (parts.iter().collect(), record.fields.iter().map(|field| field.value_type.clone()).collect())
                }
                (whole, _) => (vec![whole], vec![result.clone()]),
            };
            for (part, part_type) in parts.into_iter().zip(types) {
                let value = binder.expr(part)?;
                let value = binder.cast(
                    value,
                    &BoundField::new("", if function.returns_set { part_type.array() } else { part_type }),
                )?;
                binder.add_target(String::new(), value);
            }
            Ok(())
        });
        body.map(|body| Some(Arc::new(body))).map_err(SqlError::without_place)
    }

    /// Finishes the call of a function that is neither an aggregate nor a window function.
    pub(super) fn plain_call(&mut self, call: BoundExpr) -> Result<BoundExpr> {
        let ExprKind::Call(ResolvedCall { function, arguments, .. }) = &call.node else { return Ok(call) };
        if function.kind == FunctionKind::Procedure && function.schema.is_some() {
            return Err(is_a_procedure(&function.name, arguments));
        }
        if !function.returns_set {
            return self.bound_from_zero(call);
        }
        self.check_conditions(function)?;
        let level = self.level();
        let rejected = match (&function.implementation, level.within) {
            (FunctionImpl::Query(_), _) => format!("function {} can only be called in FROM", function.name),
            (_, Some(EnclosingCall::Window)) => {
                "window function calls cannot contain set-returning function calls".into()
            }
            // Unlike PostgreSQL, released versions allow a set in an aggregate, and expand it before the groups.
            (_, within) if !level.clause.allows_sets() && within.is_none() => {
                format!("set-returning functions are not allowed in {}", level.clause.name())
            }
            _ => {
                let (result_type, typmod) = (call.value_type.clone(), call.typmod);
                let collation = call.collation.clone();
                let index = level.set_index.find_or_push(&mut level.query.sets, call);
                return Ok(BoundExpr { typmod, collation, ..BoundExpr::new(ExprKind::Set(index), result_type) });
            }
        };
        Err(SqlError::unsupported(rejected))
    }

    /// Sets and subqueries are computed before the expression around them, so no condition can keep their effects out.
    pub(super) fn check_conditions(&self, function: &FunctionOverload) -> Result<()> {
        let around = self.levels.iter().rev().find_map(|level| level.conditional);
        match around.filter(|_| function.volatility == Volatility::Effects && function.schema.is_none()) {
            Some(construct) => {
                Err(SqlError::unsupported(format!("set-returning functions are not allowed in {construct}"))
                    .with_hint("You might be able to move the set-returning function into a LATERAL FROM item."))
            }
            None => Ok(()),
        }
    }
}

/// The name of an argument, and its expression or wildcard.
pub(super) fn named(argument: &FunctionArg) -> (Option<String>, std::result::Result<&ast::Expr, &FunctionArgExpr>) {
    let (name, value) = match argument {
        FunctionArg::Unnamed(value) => (None, value),
        FunctionArg::Named { name, arg, operator: _ } => (Some(identifier(name)), arg),
        FunctionArg::ExprNamed { name, arg, operator: _ } => (Some(name.to_string()), arg),
    };
    (name, if let FunctionArgExpr::Expr(value) = value { Ok(value) } else { Err(value) })
}

/// The arguments that an array after VARIADIC stands for.
fn elements_of(array: BoundExpr) -> Result<Vec<BoundExpr>> {
    let element_type =
        array.value_type.element().cloned().ok_or_else(|| SqlError::new(INTERNAL_ERROR, "VARIADIC has no array"))?;
    match array.node {
        ExprKind::Array(members) if members.first().is_some_and(|first| first.value_type == array.value_type) => {
            Ok(members.into_iter().map(elements_of).collect::<Result<Vec<_>>>()?.concat())
        }
        ExprKind::Array(elements) => Ok(elements),
        ExprKind::Constant(ScalarValue::List(list)) if !array.is_null() => {
            let element = |at| {
                Ok(BoundExpr::new(
                    ExprKind::Constant(ScalarValue::try_from_array(list.values(), at)?),
                    element_type.clone(),
                ))
            };
            ArrayLayout::elements_of(&list, 0).map(element).collect()
        }
        _ => Err(foreign_syntax(&"VARIADIC with an array that is computed").at(array.place)),
    }
}

fn no_function(name: &QualifiedName, arguments: &OverloadArguments, is_ambiguous: bool, is_unknown: bool) -> SqlError {
    if is_unknown && let Some(missing) = is_missing(&name.name) {
        return missing;
    }
    let positional = arguments.values.len() - arguments.names.len();
    let shown = |(at, value): (usize, &BoundExpr)| match at.checked_sub(positional) {
        Some(at) => format!("{} => {}", arguments.names[at], value.value_type),
        None => value.value_type.to_string(),
    };
    let types = arguments.values.iter().enumerate().map(shown).collect::<Vec<_>>().join(", ");
    let name = name.schema.as_ref().map_or_else(|| name.name.clone(), |schema| format!("{schema}.{}", name.name));
    if !is_ambiguous {
        return no_such_function(&name, &types);
    }
    SqlError::new(AMBIGUOUS_FUNCTION, format!("function {name}({types}) is not unique"))
        .with_hint("Could not choose a best candidate function. You might need to add explicit type casts.")
}

pub(super) fn no_procedure(name: &QualifiedName, arguments: &OverloadArguments, is_ambiguous: bool) -> SqlError {
    let mut error = no_function(name, arguments, is_ambiguous, false);
    error.message = error.message.replacen("function", "procedure", 1);
    error.hint = error.hint.map(|hint| hint.replacen("function", "procedure", 1));
    error
}

fn is_a_procedure(name: &str, arguments: &[BoundExpr]) -> SqlError {
    let types: Vec<String> = arguments.iter().map(|value| value.value_type.to_string()).collect();
    let message = format!("{name}({}) is a procedure", types.join(", "));
    SqlError::new(WRONG_OBJECT_TYPE, message).with_hint("To call a procedure, use CALL.")
}
