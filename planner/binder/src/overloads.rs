//! Chooses among the overloads of a function or an operator
//! (<https://www.postgresql.org/docs/15/typeconv-func.html>).

use std::sync::Arc;

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::DATATYPE_MISMATCH;
use meridian_proto::zone::ZoneRules;

use crate::casts::{CastContext, common_type, is_allowed, is_implicit};
use crate::registry::{FunctionKind, FunctionOverload, MissingArgument, TypePattern};
use crate::tree::{BoundExpr, ExprKind};
use crate::types::{BoundField, ExprType, TypeCategory};

/// A call's arguments as they are written.
#[derive(Clone, Default)]
pub(crate) struct OverloadArguments {
    pub values: Vec<BoundExpr>,
    /// The names of the last arguments.
    pub names: Vec<String>,
    /// Whether the last argument is written with VARIADIC.
    pub is_spread: bool,
}

/// An overload that has a parameter for each argument.
#[derive(Clone)]
pub(crate) struct OverloadCandidate<'a> {
    pub function: &'a Arc<FunctionOverload>,
    pub places: Vec<usize>,
}

/// The types of a call's arguments after their casts, and of its result.
pub(crate) struct ResolvedSignature {
    pub arguments: Vec<ExprType>,
    pub result: ExprType,
}

pub(crate) enum OverloadChoice<'a> {
    None,
    One(OverloadCandidate<'a>, ResolvedSignature),
    /// The overloads that fit equally well, in the order of the registry.
    Several(Vec<(OverloadCandidate<'a>, ResolvedSignature)>),
}

/// Whether the casts of our extensions count as implicit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CastLeniency {
    Strict,
    Lenient,
}

pub(crate) fn choose<'a>(
    functions: &'a [Arc<FunctionOverload>],
    arguments: &OverloadArguments,
    casts: CastLeniency,
) -> OverloadChoice<'a> {
    let mut given: Vec<&ExprType> = arguments.values.iter().map(|value| &value.value_type).collect();
    let exact = functions.iter().find(|function| is_exact(function, arguments, &given));
    let tried = exact.map_or(functions, std::slice::from_ref);
    let instantiated = |function| {
        let candidate = OverloadCandidate::new(function, arguments)?;
        candidate.instance(arguments, casts).map(|instance| (candidate, instance))
    };
    let mut fitting: Vec<_> = tried.iter().filter_map(instantiated).collect();
    if fitting.is_empty() {
        return OverloadChoice::None;
    }
    keep_best(&mut fitting, |overload| !overload.guesses_bits(&given));
    keep_best(&mut fitting, |overload| !overload.function.is_extension);
    keep_best(&mut fitting, |overload| !overload.mistakes_zone(arguments));
    // The array after VARIADIC is compared by its elements.
    if let Some(array) = given.last_mut().filter(|_| arguments.is_spread) {
        *array = array.element().unwrap_or(array);
    }
    keep_best(&mut fitting, |overload| overload.count(&given, |given, wanted| given == wanted));
    keep_best(&mut fitting, |overload| {
        overload.count(&given, |given, wanted| {
            given == wanted || (wanted.is_preferred() && wanted.category() == given.category())
        })
    });
    keep_best(&mut fitting, |overload| !overload.guesses_rare_type(&given));
    if fitting.len() > 1 {
        by_unknown_categories(&mut fitting, &given);
    }
    if fitting.len() > 1 {
        by_known_type(&mut fitting, &given);
    }
    keep_best(&mut fitting, |overload| !overload.function.parameters.iter().any(|parameter| parameter.is_variadic));
    match <[_; 1]>::try_from(fitting) {
        Ok([(candidate, instance)]) => OverloadChoice::One(candidate, instance),
        Err(several) => OverloadChoice::Several(several),
    }
}

/// The scalar function that takes values of these types, and the type of its result.
#[must_use]
pub fn overload_for(
    functions: &[Arc<FunctionOverload>],
    given: &[ExprType],
) -> Option<(Arc<FunctionOverload>, ExprType)> {
    let values = given.iter().map(|expr_type| BoundExpr::new(ExprKind::Parameter(0), expr_type.clone())).collect();
    let OverloadChoice::One(OverloadCandidate { function, .. }, instance) =
        choose(functions, &OverloadArguments { values, ..OverloadArguments::default() }, CastLeniency::Strict)
    else {
        return None;
    };
    let is_scalar =
        function.kind == FunctionKind::Scalar && !function.returns_set && instance.result != ExprType::Unknown;
    is_scalar.then(|| (Arc::clone(function), instance.result))
}

/// Whether the types match without a cast. An operator takes an unknown operand for the type of the other.
fn is_exact(function: &FunctionOverload, arguments: &OverloadArguments, given: &[&ExprType]) -> bool {
    let matches = |given: &[&ExprType]| {
        let mut pairs = function.parameters.iter().zip(given);
        pairs.all(|(parameter, given)| matches!(&parameter.value_type, TypePattern::Exact(exact) if exact == *given))
    };
    if function.parameters.len() != given.len() || !arguments.names.is_empty() || arguments.is_spread {
        return false;
    }
    match given {
        [ExprType::Unknown, known] | [known, ExprType::Unknown] => function.is_operator() && matches(&[known, known]),
        _ => function.schema.is_none() && matches(given),
    }
}

fn keep_best<S: Ord>(
    fitting: &mut Vec<(OverloadCandidate<'_>, ResolvedSignature)>,
    score: impl Fn(&OverloadCandidate<'_>) -> S,
) {
    if fitting.len() > 1 {
        let best = fitting.iter().map(|(candidate, _)| score(candidate)).max();
        fitting.retain(|(candidate, _)| Some(score(candidate)) == best);
    }
}

/// Takes each unknown argument for a string if any candidate does, or else for the one category that all take.
fn by_unknown_categories(fitting: &mut Vec<(OverloadCandidate<'_>, ResolvedSignature)>, given: &[&ExprType]) {
    let category = |candidate: &OverloadCandidate<'_>, at: usize| candidate.declared(at).map(ExprType::category);
    let is_preferred =
        |candidate: &OverloadCandidate<'_>, at: usize| candidate.declared(at).is_some_and(ExprType::is_preferred);
    let mut wanted = Vec::new();
    for at in (0..given.len()).filter(|at| *given[*at] == ExprType::Unknown) {
        let all: Vec<_> = fitting.iter().map(|(candidate, _)| category(candidate, at)).collect();
        let chosen = if all.contains(&Some(TypeCategory::String)) { Some(TypeCategory::String) } else { all[0] };
        if chosen != Some(TypeCategory::String) && all.iter().any(|other| *other != chosen) {
            return;
        }
        let has_preferred =
            fitting.iter().any(|(overload, _)| category(overload, at) == chosen && is_preferred(overload, at));
        wanted.push((at, chosen, has_preferred));
    }
    keep_best(fitting, |overload| {
        wanted.iter().all(|(at, chosen, has_preferred)| {
            category(overload, *at) == *chosen && is_preferred(overload, *at) >= *has_preferred
        })
    });
}

/// Gives arguments of unknown type the type of the others, if those agree.
fn by_known_type(fitting: &mut Vec<(OverloadCandidate<'_>, ResolvedSignature)>, given: &[&ExprType]) {
    let mut known = given.iter().filter(|expr_type| ***expr_type != ExprType::Unknown);
    let Some(first) = known.next().filter(|first| known.all(|other| other == *first)) else { return };
    let assumed = OverloadArguments {
        values: given.iter().map(|_| BoundExpr::new(ExprKind::Parameter(0), (*first).clone())).collect(),
        ..OverloadArguments::default()
    };
    keep_best(fitting, |overload| overload.instance(&assumed, CastLeniency::Strict).is_some());
}

impl<'a> OverloadCandidate<'a> {
    pub(crate) fn new(function: &'a Arc<FunctionOverload>, arguments: &OverloadArguments) -> Option<Self> {
        let parameters = &function.parameters;
        let variadic = parameters.iter().position(|parameter| parameter.is_variadic);
        let positional = arguments.values.len() - arguments.names.len();
        if (variadic.is_none() && positional > parameters.len())
            || (arguments.is_spread && variadic != arguments.values.len().checked_sub(1))
        {
            return None;
        }
        let mut places: Vec<usize> = (0..positional).map(|at| variadic.map_or(at, |last| at.min(last))).collect();
        for name in &arguments.names {
            let place = parameters.iter().position(|parameter| parameter.name.as_ref() == Some(name));
            places.push(place.filter(|place| !places.contains(place))?);
        }
        // A name reaches the array of a routine only after VARIADIC, which in turn must mean that array.
        let names_array = function.array_parameter().is_some_and(|array| places[positional..].contains(&array));
        let is_misplaced = if arguments.is_spread { places.last() != variadic.as_ref() } else { names_array };
        if is_misplaced {
            return None;
        }
        let is_served =
            |(place, absent): (usize, MissingArgument)| absent != MissingArgument::Rejected || places.contains(&place);
        parameters
            .iter()
            .map(|parameter| parameter.absent)
            .enumerate()
            .all(is_served)
            .then_some(Self { function, places })
    }

    /// Rejects the call of a user's routine in which only literals stand for `anyelement` and its family.
    pub(crate) fn check_determined(&self, arguments: &OverloadArguments) -> Result<(), SqlError> {
        let is_element = |at: &usize| self.pattern(*at).family() == Some(TypePattern::Element);
        let mut types = (0..self.places.len()).filter(is_element).map(|at| &arguments.values[at].value_type).peekable();
        let lacks_range = |family: TypePattern| {
            let is_range =
                |at: &usize| self.pattern(*at).is_range() && self.pattern(*at).family().as_ref() == Some(&family);
            let mut ranges = (0..self.places.len()).filter(is_range).peekable();
            ranges.peek().is_some() && ranges.all(|at| arguments.values[at].value_type == ExprType::Unknown)
        };
        let lacks_element = types.peek().is_some() && types.all(|given| *given == ExprType::Unknown);
        if self.function.schema.is_some()
            && (lacks_element || [TypePattern::Element, TypePattern::Compatible].into_iter().any(lacks_range))
        {
            let message = "could not determine polymorphic type because input has type unknown";
            return Err(SqlError::new(DATATYPE_MISMATCH, message));
        }
        Ok(())
    }

    /// Whether each argument of a known type has the very type of its parameter.
    pub(crate) fn fits_exactly(&self, arguments: &OverloadArguments) -> bool {
        arguments.values.iter().enumerate().all(|(at, value)| match self.pattern(at) {
            _ if value.value_type == ExprType::Unknown => true,
            TypePattern::Exact(wanted) => *wanted == value.value_type,
            // Each of these stands for several overloads of PostgreSQL.
            TypePattern::Object | TypePattern::Zone | TypePattern::Width => true,
            _ => false,
        })
    }

    /// Whether a polymorphic routine wins over a built-in function by those parameters that have a type of their own.
    pub(crate) fn outranks(&self, built_in: &OverloadCandidate<'_>, arguments: &OverloadArguments) -> bool {
        let typed = |(at, value): (usize, &BoundExpr)| {
            self.declared(at).map(|wanted| value.value_type == *wanted || value.value_type == ExprType::Unknown)
        };
        let fits: Vec<bool> = arguments.values.iter().enumerate().filter_map(typed).collect();
        if fits.is_empty() || fits.contains(&false) {
            return false;
        }

        let both = [Arc::clone(built_in.function), Arc::clone(self.function)];
        let choice = choose(&both, arguments, CastLeniency::Strict);
        matches!(choice, OverloadChoice::One(chosen, _) if chosen.function.schema.is_some())
    }

    fn pattern(&self, at: usize) -> &'a TypePattern {
        &self.function.parameters[self.places[at]].value_type
    }

    fn declared(&self, at: usize) -> Option<&'a ExprType> {
        match self.pattern(at) {
            TypePattern::Exact(exact) => Some(exact),
            TypePattern::Zone | TypePattern::Object => Some(&ExprType::Text),
            _ => None,
        }
    }

    fn count(&self, given: &[&ExprType], counts: impl Fn(&ExprType, &ExprType) -> bool) -> usize {
        let known = (0..given.len()).filter(|at| *given[*at] != ExprType::Unknown);
        known.filter(|at| self.declared(*at).is_some_and(|wanted| counts(given[*at], wanted))).count()
    }

    /// Whether an unknown argument would be read as json or a packed type although no other argument has such a type.
    /// PostgreSQL calls some of these calls ambiguous. Released versions lacked the types, and so took them.
    fn guesses_rare_type(&self, given: &[&ExprType]) -> bool {
        let is_rare = |value_type: &ExprType| matches!(value_type, ExprType::Json | ExprType::Packed(_));
        let is_guessed = |at: usize| *given[at] == ExprType::Unknown && self.declared(at).is_some_and(is_rare);
        !given.iter().copied().any(is_rare) && (0..given.len()).any(is_guessed)
    }

    /// Whether a built-in function would read an unknown argument as a bit string although no other argument is one.
    /// Released versions lacked the type, so `get_bit('ab', 1)` must go on reading a bytea.
    fn guesses_bits(&self, given: &[&ExprType]) -> bool {
        let is_guessed =
            |at: usize| *given[at] == ExprType::Unknown && self.declared(at).is_some_and(ExprType::is_bits);
        self.function.schema.is_none()
            && !given.iter().copied().any(ExprType::is_bits)
            && (0..given.len()).any(is_guessed)
    }

    /// Whether an unknown argument would be read as a time zone although it looks like a bound.
    fn mistakes_zone(&self, arguments: &OverloadArguments) -> bool {
        let is_last = |at: usize| at + 1 == arguments.values.len() - arguments.names.len();
        arguments.values.iter().enumerate().any(|(at, value)| match &value.node {
            _ if *self.pattern(at) != TypePattern::Zone || value.value_type != ExprType::Unknown => false,
            ExprKind::Literal(Some(text)) => ZoneRules::parse(text).is_none(),
            ExprKind::Literal(None) => true,
            _ => !is_last(at),
        })
    }

    /// `None` if an argument does not fit its parameter.
    fn instance(&self, arguments: &OverloadArguments, casts: CastLeniency) -> Option<ResolvedSignature> {
        let converts = |from: &ExprType, to: &ExprType| match casts {
            CastLeniency::Strict => is_implicit(from, to),
            CastLeniency::Lenient => is_allowed(from, to, CastContext::Implicit),
        };
        // An integer converts to a regclass and to a numeric, but that gives it no operator with a text.
        let is_absent = |wanted: &ExprType| arguments.values.iter().all(|value| value.value_type != *wanted);
        let mut declared = (0..self.places.len()).filter_map(|at| self.declared(at));
        if self.function.is_extension
            && self.function.is_operator()
            && declared.any(|wanted| (wanted.is_oid() || *wanted == ExprType::Numeric) && is_absent(wanted))
        {
            return None;
        }
        let is_spread = |at: usize| arguments.is_spread && at + 1 == arguments.values.len();
        let is_routine = self.function.schema.is_some();
        let pattern_at = |at: usize| match self.pattern(at) {
            TypePattern::Element if is_spread(at) => &TypePattern::Array,
            TypePattern::Compatible if is_spread(at) => &TypePattern::CompatibleArray,
            other => other,
        };
        let given = || arguments.values.iter().enumerate().map(|(at, value)| (pattern_at(at), &value.value_type));
        let element = element_type(given(), if is_routine { CastLeniency::Strict } else { casts })?;
        let compatible = compatible_type(given())?;
        let record = || {
            common_type(
                given().filter(|(pattern, _)| **pattern == TypePattern::Record).map(|(_, argument_type)| argument_type),
            )
            .ok()
        };
        // A literal fits any range. `check_determined` rejects the call if nothing tells which one.
        let range_of = |pattern: &TypePattern, bound: &ExprType, given: &ExprType| {
            pattern
                .instance(bound)
                .or_else(|| pattern.instance(&ExprType::Int4).filter(|_| *given == ExprType::Unknown))
        };
        let mut types = Vec::with_capacity(arguments.values.len());
        for (at, (pattern, argument_type)) in given().enumerate() {
            let wanted = match pattern {
                TypePattern::Exact(wanted) if is_spread(at) => wanted.clone().array(),
                TypePattern::Exact(wanted) => wanted.clone(),
                TypePattern::Any if is_spread(at) => argument_type.element().map(|_| argument_type.clone())?,
                TypePattern::Any | TypePattern::Width => argument_type.clone(),
                TypePattern::NonArray | TypePattern::CompatibleNonArray if argument_type.element().is_some() => {
                    return None;
                }
                TypePattern::Enum if !matches!(element, ExprType::Enum(_)) => return None,
                TypePattern::Element | TypePattern::NonArray | TypePattern::Enum => element.clone(),
                TypePattern::Array if element == ExprType::Unknown => {
                    let is_null = casts == CastLeniency::Lenient && arguments.values[at].is_null();
                    (is_null || is_routine).then(|| ExprType::Text.array())?
                }
                TypePattern::Array => element.clone().array(),
                TypePattern::Compatible | TypePattern::CompatibleNonArray => compatible.clone(),
                TypePattern::CompatibleArray => compatible.clone().array(),
                TypePattern::Range | TypePattern::Multirange => range_of(pattern, &element, argument_type)?,
                TypePattern::CompatibleRange | TypePattern::CompatibleMultirange => {
                    range_of(pattern, &compatible, argument_type)?
                }
                TypePattern::Record if *argument_type == ExprType::Unknown && !self.function.is_operator() => {
                    ExprType::record(Vec::new())
                }
                TypePattern::Record if !self.function.is_operator() => {
                    matches!(argument_type, ExprType::Record(_)).then(|| argument_type.clone())?
                }
                TypePattern::Record => record().filter(|common| matches!(common, ExprType::Record(_)))?,
                TypePattern::Object if argument_type.is_oid() || argument_type.is_integer() => argument_type.clone(),
                TypePattern::Object | TypePattern::Zone => ExprType::Text,
                TypePattern::Widest
                | TypePattern::Innermost
                | TypePattern::Numbered
                | TypePattern::Derived
                | TypePattern::Row(_) => {
                    return None;
                }
            };
            if !converts(argument_type, &wanted) {
                return None;
            }
            types.push(if wanted == ExprType::Unknown && *pattern != TypePattern::Any {
                ExprType::Text
            } else {
                wanted
            });
        }
        let element = if element == ExprType::Unknown { ExprType::Text } else { element };
        let result = result_type(&self.function.result, element, compatible, &types)?;
        Some(ResolvedSignature { arguments: types, result })
    }
}

fn result_type(
    pattern: &TypePattern,
    element: ExprType,
    compatible: ExprType,
    arguments: &[ExprType],
) -> Option<ExprType> {
    Some(match pattern {
        TypePattern::Exact(result) => result.clone(),
        TypePattern::Element | TypePattern::NonArray | TypePattern::Enum => element,
        TypePattern::Array => element.stacked(),
        TypePattern::Compatible | TypePattern::CompatibleNonArray => compatible,
        TypePattern::CompatibleArray => compatible.stacked(),
        TypePattern::Range | TypePattern::Multirange => pattern.instance(&element)?,
        TypePattern::CompatibleRange | TypePattern::CompatibleMultirange => pattern.instance(&compatible)?,
        TypePattern::Widest => common_type(arguments).ok()?,
        TypePattern::Innermost => element.innermost().clone(),
        TypePattern::Numbered => {
            ExprType::record(vec![BoundField::new("x", element), BoundField::new("n", ExprType::Int4)])
        }
        TypePattern::Record => ExprType::record(Vec::new()),
        TypePattern::Any | TypePattern::Object | TypePattern::Zone | TypePattern::Width | TypePattern::Derived => {
            ExprType::Unknown
        }
        TypePattern::Row(fields) => {
            let field = |(name, pattern): &(String, TypePattern)| {
                Some(BoundField::new(name, result_type(pattern, element.clone(), compatible.clone(), arguments)?))
            };
            ExprType::record(fields.iter().map(field).collect::<Option<_>>()?)
        }
    })
}

/// The one type of `anyelement` and of the elements of `anyarray`.
fn element_type<'a>(
    given: impl Iterator<Item = (&'a TypePattern, &'a ExprType)>,
    casts: CastLeniency,
) -> Option<ExprType> {
    let known = elements_of(given, &TypePattern::Element)?;
    match known.as_slice() {
        [] => Some(ExprType::Unknown),
        [first, others @ ..] if others.iter().all(|other| other == first) => Some(first.clone()),
        [ExprType::Record(_), ..] => common_type(&known).ok(),
        _ if casts == CastLeniency::Lenient => common_type(&known).ok(),
        _ => None,
    }
}

/// The common type of `anycompatible` and of the elements of `anycompatiblearray`.
fn compatible_type<'a>(given: impl Iterator<Item = (&'a TypePattern, &'a ExprType)>) -> Option<ExprType> {
    let known = elements_of(given, &TypePattern::Compatible)?;
    common_type(&known).ok().filter(|common| *common != ExprType::Catalog(CatalogType::Void))
}

/// The element types that the arguments give a family of polymorphic types.
fn elements_of<'a>(
    given: impl Iterator<Item = (&'a TypePattern, &'a ExprType)>,
    family: &TypePattern,
) -> Option<Vec<ExprType>> {
    let own = given.filter(|(pattern, argument_type)| {
        **argument_type != ExprType::Unknown && pattern.family().as_ref() == Some(family)
    });
    own.map(|(pattern, argument_type)| pattern.element_of(argument_type)).collect()
}
