//! Chooses among the overloads of a function or an operator
//! (<https://www.postgresql.org/docs/15/typeconv-func.html>).

use std::sync::Arc;

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::DATATYPE_MISMATCH;
use meridian_proto::zone::Zone;

use crate::casts::{Context, common_type, is_allowed, is_implicit};
use crate::registry::{Absent, Function, Kind, Pattern};
use crate::tree::{Expr, Node};
use crate::types::{Category, Field, Type};

/// A call's arguments as they are written.
#[derive(Clone, Default)]
pub(crate) struct Arguments {
    pub values: Vec<Expr>,
    /// The names of the last arguments.
    pub names: Vec<String>,
    /// Whether the last argument is written with VARIADIC.
    pub is_spread: bool,
}

/// An overload that has a parameter for each argument.
#[derive(Clone)]
pub(crate) struct Candidate<'a> {
    pub function: &'a Arc<Function>,
    pub places: Vec<usize>,
}

/// The types of a call's arguments after their casts, and of its result.
pub(crate) struct Instance {
    pub arguments: Vec<Type>,
    pub result: Type,
}

pub(crate) enum Choice<'a> {
    None,
    One(Candidate<'a>, Instance),
    /// The overloads that fit equally well, in the order of the registry.
    Several(Vec<(Candidate<'a>, Instance)>),
}

/// Whether the casts of our extensions count as implicit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Casts {
    Strict,
    Lenient,
}

pub(crate) fn choose<'a>(functions: &'a [Arc<Function>], arguments: &Arguments, casts: Casts) -> Choice<'a> {
    let mut given: Vec<&Type> = arguments.values.iter().map(|value| &value.of).collect();
    let exact = functions.iter().find(|function| is_exact(function, arguments, &given));
    let tried = exact.map_or(functions, std::slice::from_ref);
    let instantiated = |function| {
        let candidate = Candidate::new(function, arguments)?;
        candidate.instance(arguments, casts).map(|instance| (candidate, instance))
    };
    let mut fitting: Vec<_> = tried.iter().filter_map(instantiated).collect();
    if fitting.is_empty() {
        return Choice::None;
    }
    keep_best(&mut fitting, |of| !of.function.is_extension);
    keep_best(&mut fitting, |of| !of.mistakes_zone(arguments));
    // The array after VARIADIC is compared by its elements.
    if let Some(array) = given.last_mut().filter(|_| arguments.is_spread) {
        *array = array.element().unwrap_or(array);
    }
    keep_best(&mut fitting, |of| of.count(&given, |given, wanted| given == wanted));
    keep_best(&mut fitting, |of| {
        of.count(&given, |given, wanted| {
            given == wanted || (wanted.is_preferred() && wanted.category() == given.category())
        })
    });
    keep_best(&mut fitting, |of| !of.guesses_rare_type(&given));
    if fitting.len() > 1 {
        by_unknown_categories(&mut fitting, &given);
    }
    if fitting.len() > 1 {
        by_known_type(&mut fitting, &given);
    }
    keep_best(&mut fitting, |of| !of.function.parameters.iter().any(|parameter| parameter.is_variadic));
    match <[_; 1]>::try_from(fitting) {
        Ok([(candidate, instance)]) => Choice::One(candidate, instance),
        Err(several) => Choice::Several(several),
    }
}

/// The scalar function that takes values of these types, and the type of its result.
#[must_use]
pub fn overload_for(functions: &[Arc<Function>], given: &[Type]) -> Option<(Arc<Function>, Type)> {
    let values = given.iter().map(|of| Expr::new(Node::Parameter(0), of.clone())).collect();
    let Choice::One(Candidate { function, .. }, instance) =
        choose(functions, &Arguments { values, ..Arguments::default() }, Casts::Strict)
    else {
        return None;
    };
    let is_scalar = function.kind == Kind::Scalar && !function.returns_set && instance.result != Type::Unknown;
    is_scalar.then(|| (Arc::clone(function), instance.result))
}

/// Whether the types match without a cast. An operator takes an unknown operand for the type of the other.
fn is_exact(function: &Function, arguments: &Arguments, given: &[&Type]) -> bool {
    let matches = |given: &[&Type]| {
        let mut pairs = function.parameters.iter().zip(given);
        pairs.all(|(parameter, given)| matches!(&parameter.of, Pattern::Exact(of) if of == *given))
    };
    if function.parameters.len() != given.len() || !arguments.names.is_empty() || arguments.is_spread {
        return false;
    }
    match given {
        [Type::Unknown, known] | [known, Type::Unknown] => function.is_operator() && matches(&[known, known]),
        _ => function.schema.is_none() && matches(given),
    }
}

fn keep_best<S: Ord>(fitting: &mut Vec<(Candidate<'_>, Instance)>, score: impl Fn(&Candidate<'_>) -> S) {
    if fitting.len() > 1 {
        let best = fitting.iter().map(|(candidate, _)| score(candidate)).max();
        fitting.retain(|(candidate, _)| Some(score(candidate)) == best);
    }
}

/// Takes each unknown argument for a string if any candidate does, or else for the one category that all take.
fn by_unknown_categories(fitting: &mut Vec<(Candidate<'_>, Instance)>, given: &[&Type]) {
    let category = |candidate: &Candidate<'_>, at: usize| candidate.declared(at).map(Type::category);
    let is_preferred = |candidate: &Candidate<'_>, at: usize| candidate.declared(at).is_some_and(Type::is_preferred);
    let mut wanted = Vec::new();
    for at in (0..given.len()).filter(|at| *given[*at] == Type::Unknown) {
        let all: Vec<_> = fitting.iter().map(|(candidate, _)| category(candidate, at)).collect();
        let chosen = if all.contains(&Some(Category::String)) { Some(Category::String) } else { all[0] };
        if chosen != Some(Category::String) && all.iter().any(|other| *other != chosen) {
            return;
        }
        let has_preferred = fitting.iter().any(|(of, _)| category(of, at) == chosen && is_preferred(of, at));
        wanted.push((at, chosen, has_preferred));
    }
    keep_best(fitting, |of| {
        wanted
            .iter()
            .all(|(at, chosen, has_preferred)| category(of, *at) == *chosen && is_preferred(of, *at) >= *has_preferred)
    });
}

/// Takes the unknown arguments for the type of the others, if those have one type.
fn by_known_type(fitting: &mut Vec<(Candidate<'_>, Instance)>, given: &[&Type]) {
    let mut known = given.iter().filter(|of| ***of != Type::Unknown);
    let Some(first) = known.next().filter(|first| known.all(|other| other == *first)) else { return };
    let assumed = Arguments {
        values: given.iter().map(|_| Expr::new(Node::Parameter(0), (*first).clone())).collect(),
        ..Arguments::default()
    };
    keep_best(fitting, |of| of.instance(&assumed, Casts::Strict).is_some());
}

impl<'a> Candidate<'a> {
    pub(crate) fn new(function: &'a Arc<Function>, arguments: &Arguments) -> Option<Self> {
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
        let is_served = |(place, absent): (usize, Absent)| absent != Absent::Refused || places.contains(&place);
        parameters.iter().map(|of| of.absent).enumerate().all(is_served).then_some(Self { function, places })
    }

    /// Rejects the call of a user's routine in which only literals stand for `anyelement` and its family.
    pub(crate) fn check_determined(&self, arguments: &Arguments) -> Result<(), SqlError> {
        let is_element = |at: &usize| self.pattern(*at).family() == Some(Pattern::Element);
        let mut types = (0..self.places.len()).filter(is_element).map(|at| &arguments.values[at].of).peekable();
        let lacks_range = |family: Pattern| {
            let is_range =
                |at: &usize| self.pattern(*at).is_range() && self.pattern(*at).family().as_ref() == Some(&family);
            let mut ranges = (0..self.places.len()).filter(is_range).peekable();
            ranges.peek().is_some() && ranges.all(|at| arguments.values[at].of == Type::Unknown)
        };
        let lacks_element = types.peek().is_some() && types.all(|given| *given == Type::Unknown);
        if self.function.schema.is_some()
            && (lacks_element || [Pattern::Element, Pattern::Compatible].into_iter().any(lacks_range))
        {
            let message = "could not determine polymorphic type because input has type unknown";
            return Err(SqlError::new(DATATYPE_MISMATCH, message));
        }
        Ok(())
    }

    fn pattern(&self, at: usize) -> &'a Pattern {
        &self.function.parameters[self.places[at]].of
    }

    fn declared(&self, at: usize) -> Option<&'a Type> {
        match self.pattern(at) {
            Pattern::Exact(of) => Some(of),
            Pattern::Zone | Pattern::Object => Some(&Type::Text),
            _ => None,
        }
    }

    fn count(&self, given: &[&Type], counts: impl Fn(&Type, &Type) -> bool) -> usize {
        let known = (0..given.len()).filter(|at| *given[*at] != Type::Unknown);
        known.filter(|at| self.declared(*at).is_some_and(|wanted| counts(given[*at], wanted))).count()
    }

    /// Whether an unknown argument would be read as json or a packed type although no other argument has such a type.
    /// PostgreSQL calls some of these calls ambiguous. Released versions lacked the types, and so took them.
    fn guesses_rare_type(&self, given: &[&Type]) -> bool {
        let is_rare = |of: &Type| matches!(of, Type::Json | Type::Packed(_));
        let is_guessed = |at: usize| *given[at] == Type::Unknown && self.declared(at).is_some_and(is_rare);
        !given.iter().copied().any(is_rare) && (0..given.len()).any(is_guessed)
    }

    /// Whether an unknown argument would be read as a time zone although it looks like a bound.
    fn mistakes_zone(&self, arguments: &Arguments) -> bool {
        let is_last = |at: usize| at + 1 == arguments.values.len() - arguments.names.len();
        arguments.values.iter().enumerate().any(|(at, value)| match &value.node {
            _ if *self.pattern(at) != Pattern::Zone || value.of != Type::Unknown => false,
            Node::Literal(Some(text)) => Zone::parse(text).is_none(),
            Node::Literal(None) => true,
            _ => !is_last(at),
        })
    }

    /// `None` if an argument does not fit its parameter.
    fn instance(&self, arguments: &Arguments, casts: Casts) -> Option<Instance> {
        let converts = |from: &Type, to: &Type| match casts {
            Casts::Strict => is_implicit(from, to),
            Casts::Lenient => is_allowed(from, to, Context::Implicit),
        };
        // An integer converts to a regclass and to a numeric, but that gives it no operator with a text.
        let is_absent = |wanted: &Type| arguments.values.iter().all(|value| value.of != *wanted);
        let mut declared = (0..self.places.len()).filter_map(|at| self.declared(at));
        if self.function.is_extension
            && self.function.is_operator()
            && declared.any(|wanted| (wanted.is_oid() || *wanted == Type::Numeric) && is_absent(wanted))
        {
            return None;
        }
        let is_spread = |at: usize| arguments.is_spread && at + 1 == arguments.values.len();
        let is_routine = self.function.schema.is_some();
        let pattern_at = |at: usize| match self.pattern(at) {
            Pattern::Element if is_spread(at) => &Pattern::Array,
            Pattern::Compatible if is_spread(at) => &Pattern::CompatibleArray,
            other => other,
        };
        let given = || arguments.values.iter().enumerate().map(|(at, value)| (pattern_at(at), &value.of));
        let element = element_type(given(), if is_routine { Casts::Strict } else { casts })?;
        let compatible = compatible_type(given())?;
        let record = || common_type(given().filter(|(pattern, _)| **pattern == Pattern::Record).map(|(_, of)| of)).ok();
        // A literal fits any range. `check_determined` rejects the call if nothing tells which one.
        let range_of = |pattern: &Pattern, bound: &Type, given: &Type| {
            pattern.instance(bound).or_else(|| pattern.instance(&Type::Int4).filter(|_| *given == Type::Unknown))
        };
        let mut types = Vec::with_capacity(arguments.values.len());
        for (at, (pattern, of)) in given().enumerate() {
            let wanted = match pattern {
                Pattern::Exact(wanted) if is_spread(at) => wanted.clone().array(),
                Pattern::Exact(wanted) => wanted.clone(),
                Pattern::Any if is_spread(at) => of.element().map(|_| of.clone())?,
                Pattern::Any | Pattern::Width => of.clone(),
                Pattern::NonArray | Pattern::CompatibleNonArray if of.element().is_some() => return None,
                Pattern::Enum if !matches!(element, Type::Enum(_)) => return None,
                Pattern::Element | Pattern::NonArray | Pattern::Enum => element.clone(),
                Pattern::Array if element == Type::Unknown => {
                    let is_null = casts == Casts::Lenient && arguments.values[at].is_null();
                    (is_null || is_routine).then(|| Type::Text.array())?
                }
                Pattern::Array => element.clone().array(),
                Pattern::Compatible | Pattern::CompatibleNonArray => compatible.clone(),
                Pattern::CompatibleArray => compatible.clone().array(),
                Pattern::Range | Pattern::Multirange => range_of(pattern, &element, of)?,
                Pattern::CompatibleRange | Pattern::CompatibleMultirange => range_of(pattern, &compatible, of)?,
                Pattern::Record if *of == Type::Unknown && !self.function.is_operator() => Type::record(Vec::new()),
                Pattern::Record if !self.function.is_operator() => matches!(of, Type::Record(_)).then(|| of.clone())?,
                Pattern::Record => record().filter(|common| matches!(common, Type::Record(_)))?,
                Pattern::Object if of.is_oid() || of.is_integer() => of.clone(),
                Pattern::Object | Pattern::Zone => Type::Text,
                Pattern::Widest | Pattern::Innermost | Pattern::Numbered | Pattern::Derived | Pattern::Row(_) => {
                    return None;
                }
            };
            if !converts(of, &wanted) {
                return None;
            }
            types.push(if wanted == Type::Unknown && *pattern != Pattern::Any { Type::Text } else { wanted });
        }
        let element = if element == Type::Unknown { Type::Text } else { element };
        let result = result_type(&self.function.result, element, compatible, &types)?;
        Some(Instance { arguments: types, result })
    }
}

fn result_type(pattern: &Pattern, element: Type, compatible: Type, arguments: &[Type]) -> Option<Type> {
    Some(match pattern {
        Pattern::Exact(result) => result.clone(),
        Pattern::Element | Pattern::NonArray | Pattern::Enum => element,
        Pattern::Array => element.array(),
        Pattern::Compatible | Pattern::CompatibleNonArray => compatible,
        Pattern::CompatibleArray => compatible.array(),
        Pattern::Range | Pattern::Multirange => pattern.instance(&element)?,
        Pattern::CompatibleRange | Pattern::CompatibleMultirange => pattern.instance(&compatible)?,
        Pattern::Widest => common_type(arguments).ok()?,
        Pattern::Innermost => element.innermost().clone(),
        Pattern::Numbered => Type::record(vec![Field::new("x", element), Field::new("n", Type::Int4)]),
        Pattern::Record => Type::record(Vec::new()),
        Pattern::Any | Pattern::Object | Pattern::Zone | Pattern::Width | Pattern::Derived => Type::Unknown,
        Pattern::Row(fields) => {
            let field = |(name, pattern): &(String, Pattern)| {
                Some(Field::new(name, result_type(pattern, element.clone(), compatible.clone(), arguments)?))
            };
            Type::record(fields.iter().map(field).collect::<Option<_>>()?)
        }
    })
}

/// The one type of `anyelement` and of the elements of `anyarray`.
fn element_type<'a>(given: impl Iterator<Item = (&'a Pattern, &'a Type)>, casts: Casts) -> Option<Type> {
    let known = elements_of(given, &Pattern::Element)?;
    match known.as_slice() {
        [] => Some(Type::Unknown),
        [first, others @ ..] if others.iter().all(|other| other == first) => Some(first.clone()),
        [Type::Record(_), ..] => common_type(&known).ok(),
        _ if casts == Casts::Lenient => common_type(&known).ok(),
        _ => None,
    }
}

/// The common type of `anycompatible` and of the elements of `anycompatiblearray`.
fn compatible_type<'a>(given: impl Iterator<Item = (&'a Pattern, &'a Type)>) -> Option<Type> {
    let known = elements_of(given, &Pattern::Compatible)?;
    common_type(&known).ok().filter(|common| *common != Type::Catalog(CatalogType::Void))
}

/// The element types that the arguments give a family of polymorphic types.
fn elements_of<'a>(given: impl Iterator<Item = (&'a Pattern, &'a Type)>, family: &Pattern) -> Option<Vec<Type>> {
    let own = given.filter(|(pattern, of)| **of != Type::Unknown && pattern.family().as_ref() == Some(family));
    own.map(|(pattern, of)| pattern.element_of(of)).collect()
}
