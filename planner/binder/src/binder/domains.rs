//! Casts to domains. A value of a domain has the domain's base type from then on, so only a cast has constraints.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::statements::columns::user_type;
use meridian_planner_syntax::trees::parse_expression;
use meridian_planner_syntax::types::element_type;
use meridian_proto::SqlType;
use meridian_proto::object::Domain;
use meridian_proto::types::ARRAY_OID_BIT;
use sqlparser::ast;

use super::{Binder, ClauseKind, QueryParameters, QueryPurpose, SuppliedRelation};
use crate::Result;
use crate::derivation::DerivedCollation;
use crate::registry::{
    FunctionImpl, FunctionKind, FunctionOverload, MissingArgument, OverloadParameter, SpecialFunction, TypePattern,
    Volatility,
};
use crate::tree::{BoundExpr, ExprKind, RelationSource, ResolvedCall};
use crate::types::{BoundField, DomainPathStep, DomainType};

impl Binder<'_> {
    /// The domain that a cast names, and its base type.
    pub(super) fn domain_named(&self, name: &ast::DataType) -> Option<(Arc<DomainType>, BoundField)> {
        let may_be_one = matches!(name, ast::DataType::Custom(..)) && CatalogType::of_cast(name).is_none();
        self.catalog.domain(&may_be_one.then(|| user_type(name))??)
    }

    /// The domain of the elements that a cast to an array names, and its base type.
    pub(super) fn domain_of_elements(&self, name: &ast::DataType) -> Result<Option<(Arc<DomainType>, BoundField)>> {
        let Some(element) = element_type(name) else { return Ok(None) };
        let Some((domain, base)) = self.domain_named(element) else { return Ok(None) };
        if base.value_type.element().is_some() {
            return Err(SqlError::unsupported("arrays of a domain over an array are not supported"));
        }
        Ok(Some((domain, base)))
    }

    /// The value with the checks of all domains among the attributes of its composite type, which lies at `path`.
    pub(super) fn with_inner_domains(
        &mut self,
        mut value: BoundExpr,
        sql_type: &SqlType,
        path: &[DomainPathStep],
    ) -> Result<BoundExpr> {
        let record = match sql_type {
            SqlType::Array(element) => {
                return self.with_inner_domains(value, element, &[path, &[DomainPathStep::Elements]].concat());
            }
            SqlType::Record(record) if !self.nesting.is_in_domain => record,
            _ => return Ok(value),
        };
        for (position, field) in record.fields.iter().enumerate().filter(|(_, field)| field.path.is_some()) {
            let mut path = [path, &[DomainPathStep::Field(position)]].concat();
            value = self.with_inner_domains(value, &field.sql_type, &path)?;
            if let Some((domain, base)) = self.catalog.domain_by_oid(field.oid & !ARRAY_OID_BIT) {
                path.extend((field.oid != domain.oid).then_some(DomainPathStep::Elements));
                value = self.constrained(value, Arc::new(DomainType { path, ..DomainType::clone(&domain) }), base)?;
            }
        }
        Ok(value)
    }

    /// The call that checks a value, or its parts at the domain's path. Its body has a target for each CHECK.
    pub(super) fn constrained(
        &mut self,
        value: BoundExpr,
        domain: Arc<DomainType>,
        base: BoundField,
    ) -> Result<BoundExpr> {
        if self.nesting.is_in_domain {
            return Err(SqlError::unsupported("casts to domains are not supported in the constraints of a domain"));
        }
        let conditions = domain.checks.iter().map(|(_, text)| parse_expression(text)).collect::<Result<Vec<_>>>()?;
        let mut parameters = QueryParameters::default();
        let mut inner = Binder::new(self.catalog, self.format, &mut parameters);
        inner.nesting.is_in_domain = true;
        // As in PostgreSQL, the constraints do not see the domain's own collation.
        let value_field =
            BoundField { name: Domain::VALUE.to_owned(), collation: DerivedCollation::Default, ..base.clone() };
        let rows = [SuppliedRelation { name: String::new(), columns: vec![value_field] }];
        let purpose = QueryPurpose { clause: ClauseKind::Check, ..QueryPurpose::default() };
        let body = inner.bind_values(&conditions.iter().collect::<Vec<_>>(), &rows, purpose);
        let body = body.map_err(SqlError::without_place)?;
        let whole = if domain.path.is_empty() { base } else { value.field("") };
        let pattern = TypePattern::Exact(whole.value_type.clone());
        let function = Arc::new(FunctionOverload {
            name: domain.name.clone(),
            schema: Some(domain.namespace.clone()),
            kind: FunctionKind::Scalar,
            parameters: vec![OverloadParameter {
                name: None,
                value_type: pattern.clone(),
                absent: MissingArgument::Rejected,
                is_variadic: false,
            }],
            result: pattern,
            result_name: None,
            result_collation: None,
            returns_set: false,
            volatility: body.targets.iter().map(BoundExpr::volatility).fold(Volatility::Immutable, Volatility::max),
            is_extension: false,
            is_strict: false,
            transition: None,
            implementation: FunctionImpl::Domain(domain),
            description: "",
        });
        let place = value.place;
        let collation = match (&value.collation, whole.collation) {
            (DerivedCollation::Explicit(_), _) | (_, DerivedCollation::Default) => value.collation.clone(),
            (_, of_domain) => of_domain,
        };
        let call = ResolvedCall { function, arguments: vec![value], places: vec![0], body: Some(Arc::new(body)) };
        Ok(BoundExpr {
            node: ExprKind::Call(call),
            value_type: whole.value_type,
            typmod: whole.typmod,
            collation,
            place,
        })
    }

    /// The OID of the domain that `pg_typeof` names: that of a cast, a variable or a table's column.
    pub(super) fn domain_of(&self, function: &FunctionOverload, arguments: &[BoundExpr]) -> Option<ScalarValue> {
        let oid = match &arguments.first().filter(|_| function.special() == Some(SpecialFunction::TypeOf))?.node {
            _ if let Some(variable) = self.parameter_of(&arguments[0]) => variable.domain_oid?,
            ExprKind::Call(call) if let FunctionImpl::Domain(domain) = &call.function.implementation => {
                match domain.path.as_slice() {
                    [] => domain.oid,
                    [DomainPathStep::Elements] => domain.oid | ARRAY_OID_BIT,
                    _ => return None,
                }
            }
            ExprKind::Column(column) => {
                let level = self.levels.iter().rev().nth(column.up)?;
                let RelationSource::Table { table, .. } = &level.query.relations.get(column.relation)?.source else {
                    return None;
                };
                (*table.domains.get(column.position)?)?
            }
            _ => return None,
        };
        Some(oid.into())
    }
}
