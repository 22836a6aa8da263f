//! The variables that one statement names, as its parameters. A scope serves all frames whose variables have its types.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::datatypes::{Field as ArrowField, Schema, SchemaRef};
use meridian_pgtypes::records::{unpack, unpacked_type};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::types::{self, DomainTypes, EnumTypes};
use meridian_planner_binder::variables::{ScopedVariable, StatementVariables, VariableParameter, VariableScope};
use meridian_planner_catalog::routines::datum::{DatumFields, DatumType};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::relations::RelationProvider;
use meridian_planner_syntax::grammar::SqlGrammar;
use meridian_planner_syntax::routines::names::parameter_name;
use meridian_planner_syntax::routines::program::OnConflict;
use meridian_planner_syntax::routines::qualified;
use meridian_proto::SqlType;
use meridian_proto::types::ARRAY_OID_BIT;

use crate::frame::{CallFrame, FrameVariable, VariableReference, VariableValue};
use crate::plain::{PlainType, PlainValue};
use crate::scalar::Scalar;

#[derive(Debug, Default)]
pub(crate) struct StatementScope {
    on_conflict: OnConflict,
    grammar: SqlGrammar,
    by_name: BTreeMap<Vec<String>, Result<ScopedVariable, SqlError>>,
    parameters: Vec<(ValueSource, DatumType, VariableParameter)>,
    /// The variables that any name may mean, by their positions in the frame.
    expected: Vec<(usize, VariableType)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ValueSource {
    pub variable: usize,
    /// `None` for a scalar, and for the marker of a record.
    pub field: Option<usize>,
}

#[derive(Debug)]
enum VariableType {
    Scalar(DatumType),
    Record(DatumFields, Option<DatumType>),
}

struct ScopeBuilder<'a> {
    scope: StatementScope,
    frame: &'a CallFrame,
    catalog: &'a dyn Fn() -> StatementCatalog,
    user_types: Option<(EnumTypes, DomainTypes)>,
}

impl VariableScope for StatementScope {
    fn on_conflict(&self) -> OnConflict {
        self.on_conflict
    }

    fn grammar(&self) -> SqlGrammar {
        self.grammar
    }

    fn find(&self, name: &[String]) -> Option<&Result<ScopedVariable, SqlError>> {
        self.by_name.get(name)
    }
}

impl StatementScope {
    /// `names` are all dotted names of the statement.
    pub(crate) fn new(
        frame: &CallFrame,
        names: &[Vec<String>],
        grammar: SqlGrammar,
        catalog: &dyn Fn() -> StatementCatalog,
    ) -> Self {
        let mut scope = Self { on_conflict: frame.on_conflict, grammar, ..Self::default() };
        for (position, variable) in frame.variables.iter().enumerate() {
            if names.iter().flatten().any(|part| variable.is_named(part)) {
                scope.expected.push((position, VariableType::of(variable, frame)));
            }
        }
        let mut builder = ScopeBuilder { scope, frame, catalog, user_types: None };
        names.iter().for_each(|name| builder.add_name(name));
        let mut scope = builder.scope;
        // A cached plan numbers its lifted constants after the parameters, where they must not meet a `$n` of the text.
        let highest = scope.by_name.keys().filter_map(|name| name[0].strip_prefix('$')?.parse().ok()).max();
        while scope.parameters.len() < highest.unwrap_or(0).min(frame.variables.len()) {
            scope.parameters.extend_from_within(..1);
        }
        scope
    }

    pub(crate) fn serves(&self, frame: &CallFrame) -> bool {
        self.expected.iter().all(|(position, expected)| {
            let Some(variable) = frame.variables.get(*position) else { return false };
            match (expected, &variable.value) {
                (VariableType::Scalar(expected), VariableValue::Scalar(value)) => {
                    value.has_type(expected) && expected.collation.as_ref() == frame.collation_of(variable)
                }
                (VariableType::Record(fields, composite), VariableValue::Record(record)) => {
                    (Arc::ptr_eq(fields, &record.fields) || are_alike(fields, &record.fields))
                        && *composite == record.value_type
                }
                _ => false,
            }
        })
    }

    /// The number of parameters.
    pub(crate) fn count(&self) -> usize {
        self.parameters.len()
    }

    pub(crate) fn source(&self, index: usize) -> ValueSource {
        self.parameters[index].0
    }

    /// The value of a parameter; `None` for the marker of a record.
    pub(crate) fn value<'a>(&self, frame: &'a CallFrame, index: usize) -> Option<&'a Scalar> {
        let source = self.source(index);
        match &frame.variables[source.variable].value {
            VariableValue::Scalar(value) => Some(value),
            VariableValue::Record(record) => Some(&record.values[source.field?]),
        }
    }

    /// The values of all parameters.
    pub(crate) fn scalars(&self, frame: &CallFrame) -> impl Iterator<Item = Scalar> {
        (0..self.count()).map(move |index| match self.value(frame, index) {
            Some(value) => value.clone(),
            None if frame.variables[self.source(index).variable].value.is_null() => {
                Scalar::Plain(PlainType::Bool, PlainValue::Null)
            }
            None => Scalar::flag(true),
        })
    }

    /// The parameters' values, with structs for records.
    pub(crate) fn values(&self, frame: &CallFrame) -> Result<Vec<ArrayRef>, SqlError> {
        let datums = self.scalars(frame).map(|value| value.to_datum());
        datums.map(|datum| Ok(unpack(&datum.value_type.sql, &datum.values)?)).collect()
    }

    pub(crate) fn variables(self: &Arc<Self>) -> StatementVariables {
        StatementVariables::new(Arc::clone(self) as Arc<dyn VariableScope>, self.count())
    }

    /// The variables of a statement that is bound for all their values.
    pub(crate) fn unknown_variables(self: &Arc<Self>) -> StatementVariables {
        StatementVariables { are_unknown: true, ..self.variables() }
    }

    pub(crate) fn schema(&self) -> SchemaRef {
        let types = self.parameters.iter().map(|(_, held, _)| unpacked_type(&held.sql));
        let fields = types.enumerate().map(|(index, held)| ArrowField::new(format!("${}", index + 1), held, true));
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    }

    /// All that the binder can learn from the scope, as a part of the key of a cached plan.
    pub(crate) fn key(&self) -> String {
        let names = self.by_name.iter().map(|(name, variable)| match variable {
            Ok(ScopedVariable::Value(parameter)) => format!("{name:?}{}", parameter.index),
            other => format!("{name:?}{other:?}"),
        });
        let types =
            self.parameters.iter().map(|(.., VariableParameter { declared, domain_oid, is_zero_based, .. })| {
                format!("{:?}", (&declared.value_type, declared.typmod, &declared.collation, domain_oid, is_zero_based))
            });
        names.chain(types).chain([format!("{:?}", (self.on_conflict, self.grammar))]).collect()
    }
}

impl VariableType {
    fn of(variable: &FrameVariable, frame: &CallFrame) -> Self {
        match &variable.value {
            VariableValue::Scalar(value) => Self::Scalar(scalar_type(value, variable, frame)),
            VariableValue::Record(record) => Self::Record(Arc::clone(&record.fields), record.value_type.clone()),
        }
    }
}

impl ScopeBuilder<'_> {
    /// Adds the longest beginning of a name that means a variable. The binder takes the rest for fields.
    fn add_name(&mut self, name: &[String]) {
        let mut prefixes = (1..=name.len()).rev().map(|length| &name[..length]);
        let Some((name, reference)) = prefixes.find_map(|prefix| Some((prefix, self.frame.find(prefix)?))) else {
            return;
        };
        let variable = self.variable(&reference);
        if variable.is_err() {
            // A statement without any parameter has no scope.
            self.parameter(reference.variable, None, &SqlType::Bool.into());
        }
        self.scope.by_name.insert(name.to_vec(), variable);
    }

    fn variable(&mut self, reference: &VariableReference) -> Result<ScopedVariable, SqlError> {
        let position = reference.variable;
        let variable = &self.frame.variables[position];
        Ok(match (&variable.value, &reference.field) {
            (VariableValue::Scalar(value), _) => {
                ScopedVariable::Value(self.parameter(position, None, &scalar_type(value, variable, self.frame)))
            }
            (VariableValue::Record(record), Some(name)) => {
                let (field, value) = variable.field(name)?;
                let own = DatumType { collation: record.fields[field].1.collation.clone(), ..value.value_type() };
                ScopedVariable::Value(self.parameter(position, Some(field), &own))
            }
            (VariableValue::Record(record), None) => {
                let fields = record.fields.iter().enumerate();
                ScopedVariable::Record {
                    fields: fields.map(|(field, (_, own))| self.parameter(position, Some(field), own)).collect(),
                    marker: self.parameter(position, None, &SqlType::Bool.into()),
                    value_type: self.bound(&record.own_type()).0.value_type,
                }
            }
        })
    }

    fn parameter(&mut self, variable: usize, field: Option<usize>, own: &DatumType) -> VariableParameter {
        let source = ValueSource { variable, field };
        if let Some((.., known)) = self.scope.parameters.iter().find(|(known, ..)| *known == source) {
            return known.clone();
        }
        let index = self.scope.parameters.len();
        let (declared, domain_oid) = self.bound(own);
        let held =
            if own.sql == SqlType::Text { types::ExprType::Text } else { declared.value_type.held_by_routines() };
        let is_zero_based = self.frame.variables[variable].is_zero_based;
        let parameter = VariableParameter { index, declared, held, domain_oid, is_zero_based };
        self.scope.by_name.insert(vec![parameter_name(index)], Ok(ScopedVariable::Value(parameter.clone())));
        self.scope.parameters.push((source, own.clone(), parameter.clone()));
        parameter
    }

    /// The binder's type, and the OID of its domain.
    fn bound(&mut self, own: &DatumType) -> (types::BoundField, Option<u32>) {
        if own.name.is_none() && own.sql.record().is_none() {
            return (own.bound("", &EnumTypes::default()), None);
        }
        let (enums, domains) = self.user_types.get_or_insert_with(|| {
            let catalog = (self.catalog)();
            (catalog.enums(), RelationProvider::objects(&catalog).domains())
        });
        let name = own.name.as_deref().unwrap_or_default();
        let (name, array_bit) = name.strip_suffix("[]").map_or((name, 0), |element| (element, ARRAY_OID_BIT));
        let domain = domains.0.iter().find(|domain| qualified(&domain.namespace, &domain.name) == name);
        (own.bound("", enums), domain.map(|domain| domain.oid | array_bit))
    }
}

fn scalar_type(value: &Scalar, variable: &FrameVariable, frame: &CallFrame) -> DatumType {
    DatumType { collation: frame.collation_of(variable).cloned(), ..value.value_type() }
}

/// Whether two records have the same names, types and collations.
fn are_alike(one: &DatumFields, other: &DatumFields) -> bool {
    one == other && one.iter().zip(other.iter()).all(|((_, one), (_, other))| one.collation == other.collation)
}
