//! One overload of a function or an operator.

use std::any::Any;
use std::fmt;
use std::sync::{Arc, OnceLock};

use sqlparser::ast;

use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::collation::Collation;
use meridian_proto::packed::PackedType;

use crate::types::DomainType;
use crate::types::ExprType;

/// An object of the catalog that the binder only passes on to the planner.
pub type OpaqueHandle = Arc<dyn Any + Send + Sync>;

#[derive(Clone, Debug)]
pub struct FunctionOverload {
    pub name: String,
    /// The schema of a user's routine.
    pub schema: Option<String>,
    pub kind: FunctionKind,
    pub parameters: Vec<OverloadParameter>,
    pub result: TypePattern,
    /// The name of the result's column in FROM, if it is not the alias.
    pub result_name: Option<String>,
    /// The collation of a domain that the function returns. That of any argument overrides it.
    pub result_collation: Option<Arc<Collation>>,
    pub returns_set: bool,
    pub volatility: Volatility,
    /// Whether PostgreSQL and TimescaleDB lack this overload.
    pub is_extension: bool,
    /// Whether this is a user's routine that is declared STRICT.
    pub is_strict: bool,
    pub implementation: FunctionImpl,
    /// Only a user's aggregate has one.
    pub transition: Option<Box<AggregateTransition>>,
    pub description: &'static str,
}

/// How a user's aggregate goes from row to row.
#[derive(Clone, Debug)]
pub struct AggregateTransition {
    pub state: TypePattern,
    pub initial: Option<String>,
    pub step: QualifiedName,
    pub finish: Option<QualifiedName>,
    /// Whether `finish` gets a NULL of each argument's type after the state.
    pub finish_takes_arguments: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FunctionKind {
    Scalar,
    Aggregate,
    /// An aggregate with WITHIN GROUP. Its last parameter is the sorted value.
    OrderedSet,
    Window,
    Procedure,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Volatility {
    #[default]
    Immutable,
    /// The result depends on the session or the statement.
    Stable,
    Volatile,
    /// The call has side effects, so it must run even if its result is unused.
    Effects,
}

#[derive(Clone, Debug)]
pub struct OverloadParameter {
    pub name: Option<String>,
    pub value_type: TypePattern,
    pub absent: MissingArgument,
    /// Whether the parameter takes all remaining arguments.
    pub is_variadic: bool,
}

/// The meaning of a call without an argument for a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingArgument {
    Rejected,
    /// The implementation gets no argument, or NULL if a later one follows.
    Omitted,
    /// The implementation gets this literal; `None` is NULL.
    Default(Option<&'static str>),
}

/// The types that a parameter takes, or how the type of a result follows from them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TypePattern {
    Exact(ExprType),
    /// A value of any type, unconverted.
    Any,
    Element,
    NonArray,
    Enum,
    Array,
    Range,
    Multirange,
    Compatible,
    CompatibleNonArray,
    CompatibleArray,
    CompatibleRange,
    CompatibleMultirange,
    /// A result of named fields, some of which are polymorphic.
    Row(Vec<(String, TypePattern)>),
    Record,
    /// An object of the catalog, by its name or its OID.
    Object,
    /// The name of a time zone, where a literal could also be a time.
    Zone,
    /// The width of a chunk: an interval or an integer.
    Width,
    /// A result of the arguments' common type.
    Widest,
    /// A result of the type of the values at the bottom of an array.
    Innermost,
    /// A result that is a record of an element and its position.
    Numbered,
    /// A result of the type that the kernel gives.
    Derived,
}

#[derive(Clone)]
pub enum FunctionImpl {
    /// A function of the executor, by its name.
    Kernel(&'static str),
    /// A kernel that takes the session's time zone after the arguments, unless that is UTC.
    Zoned(&'static str),
    /// A kernel that returns its values, or its set as an array, in text form.
    Textual(&'static str),
    /// A kernel that compares its second argument with the elements of its first. It gets their keys after its own
    /// arguments, if equal values of their type may differ.
    Keyed(&'static str),
    /// SQL over `$1`, `$2` and so on. For a set it gives an array, or a row of one array for each column.
    Sql(&'static str, OnceLock<Box<ast::Expr>>),
    /// A query over `$1`, `$2` and so on.
    Query(&'static str),
    Compare(ComparisonOp),
    Special(SpecialFunction),
    Routine(OpaqueHandle),
    /// The check of a value that is cast to a domain.
    Domain(Arc<DomainType>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ComparisonOp {
    Eq,
    NotEq,
    Lt,
    LtEq,
    Gt,
    GtEq,
}

macro_rules! specials {
    ($($name:ident)*) => {
        /// A function whose plan depends on how its arguments are held.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum SpecialFunction {
            $($name),*
        }

        impl SpecialFunction {
            pub(super) fn parse(name: &str) -> Option<Self> {
                match name {
                    $(stringify!($name) => Some(Self::$name),)*
                    _ => None,
                }
            }
        }
    };
}

specials! {
    Identity Add Subtract Multiply Divide Modulo Negate Absolute
    BitAnd BitOr BitXor ShiftLeft ShiftRight ConcatBytes
    Like NotLike ILike NotILike Match NotMatch IMatch NotIMatch
    Padded WithTexts JoinArray Flatten Numbered Labels Denied TypeOf CollationOf DatePart Extract
    ToJson JsonArray JsonObject RecordOfJson RecordsOfJson
    Series GapFill Locf Interpolate Frequency
    Count Sum Min Max ArrayAgg StringAgg JsonAgg JsonObjectAgg RangeAgg RangeIntersectAgg
    VarPop VarSamp StddevPop StddevSamp Lag Lead NthValue
}

impl TypePattern {
    /// The pattern of a polymorphic type's name.
    #[must_use]
    pub fn polymorphic(name: &str) -> Option<Self> {
        Some(match name {
            "anyelement" => Self::Element,
            "anynonarray" => Self::NonArray,
            "anyenum" => Self::Enum,
            "anyarray" => Self::Array,
            "anyrange" => Self::Range,
            "anymultirange" => Self::Multirange,
            "anycompatiblerange" => Self::CompatibleRange,
            "anycompatiblemultirange" => Self::CompatibleMultirange,
            "anycompatible" => Self::Compatible,
            "anycompatiblenonarray" => Self::CompatibleNonArray,
            "anycompatiblearray" => Self::CompatibleArray,
            _ => return None,
        })
    }

    /// [`Self::Element`] or [`Self::Compatible`]. The polymorphic types of one family share their element type.
    #[must_use]
    pub fn family(&self) -> Option<Self> {
        match self {
            Self::Element | Self::NonArray | Self::Enum | Self::Array => Some(Self::Element),
            Self::Range | Self::Multirange => Some(Self::Element),
            Self::CompatibleRange | Self::CompatibleMultirange => Some(Self::Compatible),
            Self::Compatible | Self::CompatibleNonArray | Self::CompatibleArray => Some(Self::Compatible),
            _ => None,
        }
    }

    #[must_use]
    pub fn is_range(&self) -> bool {
        matches!(self, Self::Range | Self::Multirange | Self::CompatibleRange | Self::CompatibleMultirange)
    }

    /// The element type that an argument gives the family of this polymorphic type; `None` if it does not fit.
    #[must_use]
    pub fn element_of(&self, given: &ExprType) -> Option<ExprType> {
        match self {
            Self::Array | Self::CompatibleArray => given.element().cloned(),
            _ if self.is_range() => {
                range_types().map(|(bound, _)| bound).find(|bound| self.instance(bound).as_ref() == Some(given))
            }
            _ => Some(given.clone()),
        }
    }

    /// The type that this polymorphic one stands for; `None` if the element type has no ranges.
    #[must_use]
    pub fn instance(&self, element: &ExprType) -> Option<ExprType> {
        let multirange = || range_types().find(|(bound, _)| bound == element).map(|(_, multirange)| multirange);
        match self {
            Self::Array | Self::CompatibleArray => Some(element.clone().array()),
            Self::Range | Self::CompatibleRange => multirange()?.range().map(ExprType::Packed),
            Self::Multirange | Self::CompatibleMultirange => multirange().map(ExprType::Packed),
            _ => Some(element.clone()),
        }
    }

    /// The pattern of an array's elements.
    #[must_use]
    pub fn element(&self) -> Option<Self> {
        match self {
            Self::Exact(array) => array.element().cloned().map(Self::Exact),
            Self::Array | Self::CompatibleArray => self.family(),
            _ => None,
        }
    }
}

impl FunctionOverload {
    /// Whether this is a built-in function that only a session can run.
    #[must_use]
    pub fn runs_in_session(&self) -> bool {
        self.schema.is_none() && matches!(self.implementation, FunctionImpl::Routine(_))
    }

    /// Whether a session runs each call of this built-in function as a statement of DDL.
    pub(crate) fn runs_as_statement(&self) -> bool {
        self.runs_in_session() && self.volatility == Volatility::Effects
    }

    /// Whether an aggregate skips this step for rows with a NULL. Built-in functions see NULLs if they build arrays or
    /// take any type.
    #[must_use]
    pub fn skips_nulls(&self) -> bool {
        let sees_nulls = |parameter: &OverloadParameter| {
            matches!(parameter.value_type, TypePattern::CompatibleArray | TypePattern::Any)
        };
        if self.schema.is_some() { self.is_strict } else { !self.parameters.iter().any(sees_nulls) }
    }

    /// The VARIADIC parameter of a user's routine. A bound call has one array for all its arguments.
    #[must_use]
    pub fn array_parameter(&self) -> Option<usize> {
        self.schema.as_ref().and_then(|_| self.parameters.iter().position(|parameter| parameter.is_variadic))
    }

    /// Whether this is an operator, whose name is a symbol.
    #[must_use]
    pub fn is_operator(&self) -> bool {
        self.schema.is_none() && !self.name.contains(|letter: char| letter.is_alphanumeric())
    }

    #[must_use]
    pub fn special(&self) -> Option<SpecialFunction> {
        if let FunctionImpl::Special(special) = self.implementation { Some(special) } else { None }
    }
}

/// A routine is described again for each call, so functions are equal by their signatures.
impl PartialEq for FunctionOverload {
    fn eq(&self, other: &Self) -> bool {
        let patterns = |function: &Self| {
            function
                .parameters
                .iter()
                .map(|parameter| (parameter.value_type.clone(), parameter.is_variadic))
                .collect::<Vec<_>>()
        };
        std::ptr::eq(self, other)
            || ((&self.name, &self.schema) == (&other.name, &other.schema) && patterns(self) == patterns(other))
    }
}

impl fmt::Debug for FunctionImpl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kernel(text)
            | Self::Keyed(text)
            | Self::Zoned(text)
            | Self::Textual(text)
            | Self::Sql(text, _)
            | Self::Query(text) => f.write_str(text),
            Self::Compare(comparison) => comparison.fmt(f),
            Self::Special(special) => special.fmt(f),
            Self::Routine(_) => f.write_str("routine"),
            Self::Domain(_) => f.write_str("domain"),
        }
    }
}

impl ComparisonOp {
    #[must_use]
    pub fn symbol(self) -> &'static str {
        match self {
            Self::Eq => "=",
            Self::NotEq => "<>",
            Self::Lt => "<",
            Self::LtEq => "<=",
            Self::Gt => ">",
            Self::GtEq => ">=",
        }
    }

    #[must_use]
    pub fn parse(symbol: &str) -> Option<Self> {
        [Self::Eq, Self::NotEq, Self::Lt, Self::LtEq, Self::Gt, Self::GtEq]
            .into_iter()
            .find(|operator| operator.symbol() == symbol)
    }

    /// Whether the comparison needs the order of values, and not only their equality.
    #[must_use]
    pub fn orders(self) -> bool {
        !matches!(self, Self::Eq | Self::NotEq)
    }

    /// The comparison with its sides swapped.
    #[must_use]
    pub fn swapped(self) -> Self {
        match self {
            Self::Lt => Self::Gt,
            Self::LtEq => Self::GtEq,
            Self::Gt => Self::Lt,
            Self::GtEq => Self::LtEq,
            other => other,
        }
    }
}

/// Each type that has ranges, with its multirange.
fn range_types() -> impl Iterator<Item = (ExprType, PackedType)> {
    [
        (ExprType::Int4, PackedType::Int4Multirange),
        (ExprType::Int8, PackedType::Int8Multirange),
        (ExprType::Numeric, PackedType::NumMultirange),
        (ExprType::Timestamp, PackedType::TsMultirange),
        (ExprType::Timestamptz, PackedType::TstzMultirange),
        (ExprType::Date, PackedType::DateMultirange),
    ]
    .into_iter()
}
