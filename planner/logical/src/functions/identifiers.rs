//! Object identifiers. `'t'::regclass` and `oid::regclass` are converted by the names in the statement's catalog.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, StringArray, UInt32Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type, UInt32Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_binder::types::DomainTypes;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::arrays::{flat, map_elements};
use meridian_proto::types::RecordType;

/// Looks up catalog objects for a statement.
pub trait ObjectLookup: fmt::Debug + Send + Sync {
    /// # Errors
    /// The error of PostgreSQL's input function for the type if there is no such object.
    fn find(&self, catalog_type: CatalogType, name: &str) -> Result<u32, SqlError>;

    /// Fails if the text names a relation in a schema that the role may not use.
    fn check_relation_name(&self, _text: &str) -> Result<(), SqlError> {
        Ok(())
    }

    /// The object's name as its type shows it; `None` if there is no such object.
    fn name(&self, catalog_type: CatalogType, oid: u32) -> Result<Option<String>, SqlError>;

    fn domains(&self) -> DomainTypes;

    /// The composite type with this OID.
    fn composite(&self, oid: u32) -> Option<Arc<RecordType>>;

    fn composite_named(&self, name: &QualifiedName) -> Option<Arc<RecordType>>;

    /// Whether the name of a type means citext, unless a user's type has it.
    fn finds_citext(&self, name: &QualifiedName) -> bool;

    /// Within a view, the lookup by the session's search path, which computed names follow.
    fn in_session(&self) -> Option<Arc<dyn ObjectLookup>> {
        None
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum OidDirection {
    Read,
    /// Like `Read`, for a computed text. The binder has checked the privileges for a literal.
    CheckedRead,
    Write,
}

/// The OID for a name, or the text for an OID or a vector.
pub(crate) fn identify(
    objects: Arc<dyn ObjectLookup>,
    direction: OidDirection,
    catalog_type: CatalogType,
    value: Expr,
) -> Expr {
    let signature = Signature::any(1, Volatility::Immutable);
    ScalarUDF::from(OidConversion { keeps_oids: false, direction, catalog_type, objects, signature }).call(vec![value])
}

/// Makes a result show numbers instead of names in its `binary` columns. Overloaded functions share a name, from which
/// their OIDs could not be found again.
pub fn keep_oids(plan: &mut LogicalPlan, binary: &[bool]) {
    let LogicalPlan::Projection(projection) = plan else { return };
    for (item, _) in projection.expr.iter_mut().zip(binary).filter(|(_, is_binary)| **is_binary) {
        if let Expr::Alias(alias) = item
            && let Expr::ScalarFunction(call) = alias.expr.as_mut()
            && let Some(named) = call.func.inner().downcast_ref::<OidConversion>()
        {
            call.func = Arc::new(ScalarUDF::from(OidConversion { keeps_oids: true, ..named.clone() }));
        }
    }
}

#[derive(Clone, Debug)]
struct OidConversion {
    keeps_oids: bool,
    direction: OidDirection,
    catalog_type: CatalogType,
    objects: Arc<dyn ObjectLookup>,
    signature: Signature,
}

impl PartialEq for OidConversion {
    fn eq(&self, other: &Self) -> bool {
        (self.direction, self.catalog_type, self.keeps_oids) == (other.direction, other.catalog_type, other.keeps_oids)
            && Arc::ptr_eq(&self.objects, &other.objects)
    }
}

impl Eq for OidConversion {}

impl Hash for OidConversion {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.direction, self.catalog_type).hash(state);
    }
}

impl ScalarUDFImpl for OidConversion {
    fn name(&self) -> &'static str {
        match self.direction {
            OidDirection::Read | OidDirection::CheckedRead => "identifier_in",
            OidDirection::Write => "identifier_out",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(if self.direction == OidDirection::Write { self.catalog_type.written() } else { self.catalog_type.arrow() })
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [argument] = args.args.as_slice() else { return internal_err!("{} takes one value", self.name()) };
        let whole = matches!(argument, ColumnarValue::Scalar(_));
        let values = argument.to_array(if whole { 1 } else { args.number_rows })?;
        let result =
            if self.catalog_type.element().is_some() { self.of_arrays(values)? } else { self.of_values(&values)? };
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

impl OidConversion {
    fn of_values(&self, values: &ArrayRef) -> Result<ArrayRef> {
        match self.direction {
            OidDirection::Read | OidDirection::CheckedRead => self.read(&cast(values, &DataType::Utf8)?),
            OidDirection::Write => self.write(values),
        }
    }

    fn of_arrays(&self, values: ArrayRef) -> Result<ArrayRef> {
        let Some(lists) = values.as_list_opt::<i32>() else { return internal_err!("{} takes arrays", self.name()) };
        Ok(Arc::new(map_elements(lists, |elements| self.of_values(elements))?))
    }

    fn kind_of_object(&self) -> CatalogType {
        self.catalog_type.element().unwrap_or(self.catalog_type)
    }

    fn read(&self, texts: &ArrayRef) -> Result<ArrayRef> {
        let texts = texts.as_string::<i32>();
        if (self.direction, self.kind_of_object()) == (OidDirection::CheckedRead, CatalogType::Regclass) {
            texts.iter().flatten().try_for_each(|text| self.objects.check_relation_name(text)).map_err(external)?;
        }
        let find = |text: Option<&str>| text.map(|text| self.objects.find(self.kind_of_object(), text)).transpose();
        let oids = texts.iter().map(find).collect::<Result<UInt32Array, SqlError>>().map_err(external)?;
        Ok(Arc::new(oids))
    }

    fn write(&self, values: &ArrayRef) -> Result<ArrayRef> {
        if self.catalog_type.is_vector() {
            return write_vectors(values);
        }
        let oids = cast(values, &DataType::UInt32)?;
        if self.keeps_oids {
            return Ok(cast(&oids, &DataType::Utf8)?);
        }
        let write = |oid: u32| -> Result<String, SqlError> {
            if oid == 0 {
                return Ok("-".to_owned());
            }
            Ok(self.objects.name(self.kind_of_object(), oid)?.unwrap_or_else(|| oid.to_string()))
        };
        let texts = oids.as_primitive::<UInt32Type>().iter().map(|oid| oid.map(write).transpose());
        Ok(Arc::new(texts.collect::<Result<StringArray, SqlError>>().map_err(external)?))
    }
}

/// Writes vectors with blanks between their elements.
fn write_vectors(values: &ArrayRef) -> Result<ArrayRef> {
    let Some(lists) = values.as_list_opt::<i32>() else { return internal_err!("a vector is a list") };
    let text = |elements: Option<ArrayRef>| -> Result<Option<String>> {
        let Some(elements) = elements else { return Ok(None) };
        let numbers: Int64Array = cast(&elements, &DataType::Int64)?.as_primitive::<Int64Type>().clone();
        let numbers: Vec<_> = numbers.iter().flatten().map(|number| number.to_string()).collect();
        Ok(Some(numbers.join(" ")))
    };
    Ok(Arc::new(flat(lists)?.iter().map(text).collect::<Result<StringArray>>()?))
}
