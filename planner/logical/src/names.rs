//! Answers the binder's questions from a statement's relations and kernels.

use std::cell::OnceCell;
use std::sync::Arc;

use arrow::datatypes::FieldRef;
use datafusion::catalog::TableProvider;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::{Binder, QueryParameters, QueryPurpose};
use meridian_planner_binder::catalog::{
    BinderCatalog, CheckOption, ResolvedRelation, ResolvedView, TablePolicies, TargetCatalog,
};
use meridian_planner_binder::registry::{FunctionKind, FunctionOverload, OpaqueHandle};
use meridian_planner_binder::tree::{BoundExpr, BoundQuery, BoundTable};
use meridian_planner_binder::types::DomainType;
use meridian_planner_binder::types::{BoundField, BoundRecord, CITEXT, EnumTypes, ExprType};
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statements::views::check_option;
use meridian_proto::catalog::Table as TableDefinition;
use meridian_proto::collation::Collation;
use meridian_proto::modifier::DOMAIN_KEY;
use meridian_proto::schema::Column;
use sqlparser::ast;

use crate::lower::{LoweringContext, derive};
use crate::relations::{AppliedPolicies, RelationMetadata, RelationProvider, UncheckedRelations};

pub(crate) struct NameResolver<'a> {
    relations: &'a dyn RelationProvider,
    /// `None` without a planner, which alone knows the types of DataFusion's own functions.
    statement: Option<LoweringContext<'a>>,
    /// The relations of a view's query, which take the place of the statement's.
    owner: Option<Box<dyn RelationProvider>>,
    enums: OnceCell<EnumTypes>,
}

impl<'a> NameResolver<'a> {
    pub(crate) fn new(statement: LoweringContext<'a>) -> Self {
        Self { relations: statement.relations, statement: Some(statement), owner: None, enums: OnceCell::new() }
    }

    fn relations(&self) -> &dyn RelationProvider {
        self.owner.as_deref().unwrap_or(self.relations)
    }

    fn within(&self, relations: Box<dyn RelationProvider>) -> Box<dyn BinderCatalog + '_> {
        Box::new(Self { owner: Some(relations), enums: OnceCell::new(), ..*self })
    }

    fn enums(&self) -> &EnumTypes {
        self.enums.get_or_init(|| self.relations().enums())
    }

    pub(crate) fn field(&self, field: &arrow::datatypes::Field) -> BoundField {
        BoundField::of_arrow(field, |oid| match self.enums().by_oid(oid) {
            Some(enum_type) => Some(ExprType::Enum(Arc::clone(enum_type))),
            None => self
                .relations()
                .objects()
                .composite(oid)
                .map(|composite| ExprType::of_composite(&composite, self.enums())),
        })
    }

    fn find(&self, name: &QualifiedName) -> Result<ResolvedRelation<'_>, SqlError> {
        let (relations, schema) = (self.relations(), name.schema.as_deref());
        let qualified =
            |facts: &RelationMetadata| QualifiedName { schema: facts.schema.clone(), name: name.name.clone() };
        if let Some((view, query)) = relations.view(schema, &name.name)? {
            let types = view.types.iter().map(ExprType::of_sql).chain(std::iter::repeat((ExprType::Unknown, None)));
            let columns = view.columns.into_iter().zip(types);
            let columns =
                columns.map(|(name, (value_type, typmod))| BoundField { typmod, ..BoundField::new(name, value_type) });
            let catalog =
                Box::new(Self { owner: relations.of_view(schema, &name.name), enums: OnceCell::new(), ..*self });
            let name = qualified(&relations.facts(name));
            let is_barrier = view.options.is_barrier;
            let is_plain = view.continuous.is_none() && view.materialized.is_none();
            let check_option = match check_option(&view.options.reloptions).as_str() {
                "LOCAL" => CheckOption::Local,
                "CASCADED" => CheckOption::Cascaded,
                _ => CheckOption::None,
            };
            return Ok(ResolvedRelation::View(ResolvedView {
                name,
                query,
                columns: columns.collect(),
                is_barrier,
                check_option,
                is_plain,
                catalog,
            }));
        }
        let provider: Arc<dyn TableProvider> = relations.find(schema, &name.name).ok_or_else(|| name.not_found())?;
        let columns = provider.schema().fields().iter().map(|field| self.field(field)).collect();
        let domain_of = |field: &FieldRef| field.metadata().get(DOMAIN_KEY)?.parse().ok();
        let domains = provider.schema().fields().iter().map(domain_of).collect();
        let facts = relations.facts(name);
        let (name, handle) = (qualified(&facts), Arc::new(provider));
        Ok(ResolvedRelation::Table(BoundTable {
            name,
            columns,
            domains,
            key: facts.key,
            is_hypertable: facts.is_hypertable,
            policy: None,
            handle,
        }))
    }
}

impl BinderCatalog for NameResolver<'_> {
    fn relation(&self, name: &QualifiedName) -> Result<ResolvedRelation<'_>, SqlError> {
        self.relations().may_read(name.schema.as_deref(), &name.name)?;
        self.find(name)
    }

    fn definition(&self, name: &QualifiedName) -> Result<ResolvedRelation<'_>, SqlError> {
        self.find(name)
    }

    fn readable_columns(&self, name: &QualifiedName) -> Option<Vec<bool>> {
        self.relations().readable_columns(name)
    }

    fn hypertable(&self, name: &QualifiedName) -> Option<Arc<TableDefinition>> {
        self.relations().target(name).ok().filter(|table| table.hypertable().is_some())
    }

    fn policies(&self, table: &QualifiedName) -> Result<Option<TablePolicies<'_>>, SqlError> {
        let Some(AppliedPolicies { table, own, relations, aggregate }) = self.relations().policies(table)? else {
            return Ok(None);
        };
        let shown = table.schema.columns.iter().filter(|column| !column.is_hidden());
        let columns = shown.map(|column| self.column(column)).collect();
        let aggregate = aggregate.map(|(query, relations)| (query, self.within(relations.0)));
        Ok(Some(TablePolicies { table, columns, own, catalog: self.within(relations), aggregate }))
    }

    fn is_generic(&self) -> bool {
        self.statement.is_some_and(|statement| statement.generic.is_some())
    }

    fn check_relation_name(&self, text: &str) -> Result<(), SqlError> {
        self.relations().check_relation_name(text)
    }

    fn is_in_view(&self) -> bool {
        self.relations().is_in_view()
    }

    fn note_ignored(&self, clause: &str) -> Result<(), SqlError> {
        let message = format!("{clause} has no effect");
        match self.statement {
            // A cached plan would run without the notice.
            Some(statement) if statement.generic.is_some() => {
                return Err(SqlError::unsupported(format!("the plan sends the notice that {message}")));
            }
            Some(statement) if !statement.is_described => statement.environment.send_notice_once(message),
            _ => {}
        }
        Ok(())
    }

    fn user_type(&self, name: &QualifiedName) -> Option<ExprType> {
        if let Some(enum_type) = self.enums().by_name(name) {
            return Some(ExprType::Enum(Arc::clone(enum_type)));
        }
        if let Some(composite) = self.relations().objects().composite_named(name) {
            return Some(ExprType::of_composite(&composite, self.enums()));
        }
        if self.relations().objects().finds_citext(name) {
            return Some(CITEXT);
        }
        let (name, fields) = match self.find(name).ok()? {
            ResolvedRelation::Table(table) => (table.name, table.columns),
            ResolvedRelation::View(view) => (view.name, view.columns),
        };
        Some(ExprType::Record(Arc::new(BoundRecord { name: Some(name), fields, composite: None })))
    }

    fn domain(&self, name: &QualifiedName) -> Option<(Arc<DomainType>, BoundField)> {
        self.domain_by_oid(self.relations().objects().domains().by_name(name)?.oid)
    }

    fn domain_by_oid(&self, oid: u32) -> Option<(Arc<DomainType>, BoundField)> {
        let domain = Arc::clone(self.relations().objects().domains().by_oid(oid)?);
        let base = self.field(&domain.value.field());
        Some((domain, base))
    }

    fn collation(&self, name: &QualifiedName) -> Result<Arc<Collation>, SqlError> {
        self.relations().collation(name)
    }

    fn default_collation(&self) -> Option<Arc<Collation>> {
        self.relations().default_collation()
    }

    fn routines(&self, name: &QualifiedName) -> Result<Vec<Arc<FunctionOverload>>, SqlError> {
        self.relations().user_functions(name)
    }

    fn derive(&self, kernel: &str, kind: FunctionKind, arguments: &[BoundExpr]) -> Option<ExprType> {
        derive(self.statement?, kernel, kind, arguments)
    }
}

impl TargetCatalog for NameResolver<'_> {
    fn target(&self, name: &QualifiedName) -> Result<Arc<TableDefinition>, SqlError> {
        self.relations().target(name)
    }

    fn scan(&self, name: &QualifiedName, table: &Arc<TableDefinition>) -> Result<OpaqueHandle, SqlError> {
        Ok(Arc::new(self.relations().target_rows(name, table).ok_or_else(|| name.not_found())?))
    }

    fn column(&self, column: &Column) -> BoundField {
        self.field(&column.field())
    }
}

/// For each column of a view, whether it can be assigned. `None` if the view takes no writes at all.
pub fn updatable_columns(relations: &UncheckedRelations, view: &QualifiedName) -> Option<Vec<bool>> {
    let names = NameResolver { relations: &*relations.0, statement: None, owner: None, enums: OnceCell::new() };
    Binder::new(&names, &FormatSettings::default(), &mut QueryParameters::default())
        .bind_updatable_columns(&names, view)
}

/// Binds a view's stored query only to describe it. `None` if that takes a planner, or if the query is no longer valid.
pub fn described_query(relations: &UncheckedRelations, query: &ast::Query) -> Option<BoundQuery> {
    let names = NameResolver { relations: &*relations.0, statement: None, owner: None, enums: OnceCell::new() };
    let format = FormatSettings::default();
    Binder::new(&names, &format, &mut QueryParameters::default()).bind_query(query, QueryPurpose::default()).ok()
}
