//! The functions on sequences, such as `nextval`.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type};
use datafusion::common::Result;
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::object::{ObjectKind, SchemaObject, Sequence};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::{
    NUMERIC_VALUE_OUT_OF_RANGE, OBJECT_NOT_IN_PREREQUISITE_STATE, UNDEFINED_TABLE, WRONG_OBJECT_TYPE,
};

use crate::statement_catalog::StatementCatalog;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Function {
    Next,
    Current,
    Last,
    Set,
}

impl Function {
    /// Privileges on the sequence, of which one is enough.
    fn privileges(self) -> Privileges {
        match self {
            Self::Next => Privileges::USAGE.with(Privileges::UPDATE),
            Self::Current | Self::Last => Privileges::USAGE.with(Privileges::SELECT),
            Self::Set => Privileges::UPDATE,
        }
    }
}

/// The sequence function of that name for a statement; `None` for other names.
pub(crate) fn find(
    name: &str,
    catalog: &StatementCatalog,
    environment: &Arc<StatementEnvironment>,
) -> Option<Arc<ScalarUDF>> {
    let (function, arguments): (_, &[usize]) = match name {
        "nextval" => (Function::Next, &[1]),
        "currval" => (Function::Current, &[1]),
        "lastval" => (Function::Last, &[0]),
        "setval" => (Function::Set, &[2, 3]),
        _ => return None,
    };
    let forms = arguments.iter().map(|count| match count {
        0 => TypeSignature::Nullary,
        count => TypeSignature::Any(*count),
    });
    let signature = Signature::one_of(forms.collect(), Volatility::Volatile);
    let name = name.to_owned();
    let made =
        SequenceFunction { name, function, signature, catalog: catalog.clone(), environment: environment.clone() };
    Some(Arc::new(ScalarUDF::new_from_impl(made)))
}

#[derive(Debug)]
struct SequenceFunction {
    name: String,
    function: Function,
    signature: Signature,
    catalog: StatementCatalog,
    environment: Arc<StatementEnvironment>,
}

impl PartialEq for SequenceFunction {
    fn eq(&self, other: &Self) -> bool {
        self.function == other.function && Arc::ptr_eq(&self.environment, &other.environment)
    }
}

impl Eq for SequenceFunction {}

impl Hash for SequenceFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.function.hash(state);
    }
}

impl ScalarUDFImpl for SequenceFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Int64)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let rows = args.number_rows;
        let arguments = args.args.iter().map(|arg| arg.to_array(rows)).collect::<Result<Vec<_>>>()?;
        let answers = self.run(&arguments, rows).map_err(external)?;
        Ok(ColumnarValue::Array(answers))
    }
}

impl SequenceFunction {
    fn run(&self, arguments: &[ArrayRef], rows: usize) -> Result<ArrayRef, SqlError> {
        let (sequences, session) = (&self.environment.sequences, self.environment.pid);

        match self.function {
            Function::Next => {
                // Almost always, all rows use the same sequence. Then their values are reserved together.
                if let Some(object) = self.only(&arguments[0])? {
                    return Ok(Arc::new(Int64Array::from(sequences.next(session, object.oid, rows)?)));
                }
                let next = |row| match self.named(&arguments[0], row)? {
                    Some(object) => Ok(sequences.next(session, object.oid, 1)?.first().copied()),
                    None => Ok(None),
                };
                Ok(Arc::new((0..rows).map(next).collect::<Result<Int64Array, SqlError>>()?))
            }
            Function::Current => {
                let current = |row| {
                    let Some(object) = self.named(&arguments[0], row)? else { return Ok(None) };
                    let undefined = || {
                        let message =
                            format!("currval of sequence \"{}\" is not yet defined in this session", object.name);
                        SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    };
                    sequences.current(session, Some(object.oid)).ok_or_else(undefined).map(Some)
                };
                Ok(Arc::new((0..rows).map(current).collect::<Result<Int64Array, SqlError>>()?))
            }
            Function::Last => {
                let undefined =
                    || SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, "lastval is not yet defined in this session");
                let last = sequences.current(session, None).ok_or_else(undefined)?;
                Ok(Arc::new(Int64Array::from(vec![last; rows])))
            }
            Function::Set => {
                let set = |row| self.set(arguments, row);
                Ok(Arc::new((0..rows).map(set).collect::<Result<Int64Array, SqlError>>()?))
            }
        }
    }

    fn only(&self, names: &ArrayRef) -> Result<Option<SchemaObject>, SqlError> {
        let first = if names.is_empty() { return Ok(None) } else { names.slice(0, 1) };
        let is_one = (1..names.len()).all(|row| names.slice(row, 1).as_ref() == first.as_ref());
        if is_one { self.named(names, 0) } else { Ok(None) }
    }

    fn check(&self, sequence: &SchemaObject) -> Result<(), SqlError> {
        self.catalog.check_sequence(sequence, self.function.privileges())?;
        let overlay = &self.catalog.overlay;
        // A read-only transaction may change a temporary sequence, unless it reads the past.
        let is_exempt =
            overlay.has_writing_caller || (overlay.past.is_none() && pending_ddl_of(&sequence.namespace).is_some());
        if (is_exempt && !self.catalog.view.is_standby()) || matches!(self.function, Function::Current | Function::Last)
        {
            return Ok(());
        }
        self.environment.check_may_write(&self.name)
    }

    /// The sequence with this name or oid.
    fn named(&self, names: &ArrayRef, row: usize) -> Result<Option<SchemaObject>, SqlError> {
        if names.is_null(row) {
            return Ok(None);
        }
        if names.data_type().is_integer() {
            let oids = cast(names, &DataType::Int64)?;
            let oid = oids.as_primitive::<Int64Type>().value(row);
            let missing = || SqlError::new(UNDEFINED_TABLE, format!("relation with OID {oid} does not exist"));
            let found = self.catalog.objects().into_iter().find(|object| i64::from(object.oid) == oid);
            let object = found.ok_or_else(missing)?;
            return self.admit(&object).map(Some);
        }
        let names = cast(names, &DataType::Utf8)?;
        let name = QualifiedName::parse_in(&self.catalog.database, names.as_string::<i32>().value(row))?;
        let object = self.catalog.object(&name).ok_or_else(|| name.not_found())?;
        if !matches!(object.kind, ObjectKind::Sequence(_)) {
            return Err(SqlError::new(WRONG_OBJECT_TYPE, format!("\"{}\" is not a sequence", name.name)));
        }
        self.admit(&object).map(Some)
    }

    /// Checks the call, and locks a sequence that it changes.
    fn admit(&self, sequence: &SchemaObject) -> Result<SchemaObject, SqlError> {
        self.check(sequence)?;
        match self.function {
            Function::Next | Function::Set => self.catalog.lock_sequence(sequence.clone(), &self.environment),
            Function::Current | Function::Last => Ok(sequence.clone()),
        }
    }

    /// `setval(sequence, value [, is_called])`
    fn set(&self, arguments: &[ArrayRef], row: usize) -> Result<Option<i64>, SqlError> {
        let Some(mut object) = self.named(&arguments[0], row)? else { return Ok(None) };
        let values = cast(&arguments[1], &DataType::Int64)?;
        if values.is_null(row) {
            return Ok(None);
        }
        let value = values.as_primitive::<Int64Type>().value(row);
        let is_called = arguments.get(2).is_none_or(|called| called.as_boolean().value(row));
        let ObjectKind::Sequence(sequence) = &mut object.kind else { return Ok(None) };
        if !(sequence.min..=sequence.max).contains(&value) {
            let (min, max) = (sequence.min, sequence.max);
            let message =
                format!("setval: value {value} is out of bounds for sequence \"{}\" ({min}..{max})", object.name);
            return Err(SqlError::new(NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        let next = if is_called { next_after(sequence, value) } else { Some(value) };
        sequence.next = next;
        let oid = object.oid;
        let (sequences, session) = (&self.environment.sequences, self.environment.pid);
        if !sequences.is_pending(oid) {
            sequences.store(object)?;
        }
        sequences.restart(session, oid, next, is_called.then_some(value));
        Ok(Some(value))
    }
}

fn next_after(sequence: &Sequence, value: i64) -> Option<i64> {
    let next = value.checked_add(sequence.increment)?;
    (sequence.min..=sequence.max).contains(&next).then_some(next)
}
