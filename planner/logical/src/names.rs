//! Answers the binder's questions from a statement's relations and kernels.

use std::cell::OnceCell;
use std::sync::Arc;

use arrow::datatypes::FieldRef;
use datafusion::catalog::TableProvider;
use meridian_pgtypes::Format;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::{Binder, Parameters};
use meridian_planner_binder::catalog::{Catalog, CheckOption, Found, TablePolicies, TargetCatalog, View};
use meridian_planner_binder::registry::{Function, Handle, Kind};
use meridian_planner_binder::tree::{Expr, Table};
use meridian_planner_binder::types::DomainType;
use meridian_planner_binder::types::{Enums, Field, Record, Type};
use meridian_planner_syntax::name::Name;
use meridian_planner_syntax::statements::views::check_option;
use meridian_proto::catalog::Table as TableDefinition;
use meridian_proto::modifier::DOMAIN_KEY;
use meridian_proto::schema::Column;

use crate::lower::{Statement, derive};
use crate::relations::{AppliedPolicies, Facts, Relations};

pub(crate) struct Names<'a> {
    relations: &'a dyn Relations,
    /// `None` without a planner, which alone knows the types of DataFusion's own functions.
    statement: Option<Statement<'a>>,
    /// The relations of a view's query, which take the place of the statement's.
    owner: Option<Box<dyn Relations>>,
    enums: OnceCell<Enums>,
}

impl<'a> Names<'a> {
    pub(crate) fn new(statement: Statement<'a>) -> Self {
        Self { relations: statement.relations, statement: Some(statement), owner: None, enums: OnceCell::new() }
    }

    fn relations(&self) -> &dyn Relations {
        self.owner.as_deref().unwrap_or(self.relations)
    }

    fn within(&self, relations: Box<dyn Relations>) -> Box<dyn Catalog + '_> {
        Box::new(Self { owner: Some(relations), enums: OnceCell::new(), ..*self })
    }

    fn enums(&self) -> &Enums {
        self.enums.get_or_init(|| self.relations().enums())
    }

    pub(crate) fn field(&self, field: &arrow::datatypes::Field) -> Field {
        Field::of_arrow(field, |oid| match self.enums().by_oid(oid) {
            Some(of) => Some(Type::Enum(Arc::clone(of))),
            None => self.relations().objects().composite(oid).map(|of| Type::of_composite(&of, self.enums())),
        })
    }

    fn find(&self, name: &Name) -> Result<Found<'_>, SqlError> {
        let (relations, schema) = (self.relations(), name.schema.as_deref());
        let qualified = |facts: &Facts| Name { schema: facts.schema.clone(), name: name.name.clone() };
        if let Some((view, query)) = relations.view(schema, &name.name)? {
            let types = view.types.iter().map(Type::of_sql).chain(std::iter::repeat((Type::Unknown, None)));
            let columns = view.columns.into_iter().zip(types).map(|(name, (of, typmod))| Field { name, of, typmod });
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
            return Ok(Found::View(View {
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
        Ok(Found::Table(Table {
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

impl Catalog for Names<'_> {
    fn relation(&self, name: &Name) -> Result<Found<'_>, SqlError> {
        self.relations().may_read(name.schema.as_deref(), &name.name)?;
        self.find(name)
    }

    fn definition(&self, name: &Name) -> Result<Found<'_>, SqlError> {
        self.find(name)
    }

    fn policies(&self, table: &Name) -> Result<Option<TablePolicies<'_>>, SqlError> {
        let Some(AppliedPolicies { table, own, relations, aggregate }) = self.relations().policies(table)? else {
            return Ok(None);
        };
        let shown = table.schema.columns.iter().filter(|column| !column.is_hidden());
        let columns = shown.map(|column| self.column(column)).collect();
        let aggregate = aggregate.map(|(query, relations)| (query, self.within(relations)));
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
            Some(statement) if statement.generic.is_some() => return Err(SqlError::unsupported(message)),
            Some(statement) if !statement.is_described => statement.environment.tell_once(message),
            _ => {}
        }
        Ok(())
    }

    fn user_type(&self, name: &Name) -> Option<Type> {
        if let Some(of) = self.enums().by_name(name) {
            return Some(Type::Enum(Arc::clone(of)));
        }
        if let Some(of) = self.relations().objects().composite_named(name) {
            return Some(Type::of_composite(&of, self.enums()));
        }
        let (name, fields) = match self.find(name).ok()? {
            Found::Table(table) => (table.name, table.columns),
            Found::View(view) => (view.name, view.columns),
        };
        Some(Type::Record(Arc::new(Record { name: Some(name), fields, composite: None })))
    }

    fn domain(&self, name: &Name) -> Option<(Arc<DomainType>, Field)> {
        self.domain_by_oid(self.relations().objects().domains().by_name(name)?.oid)
    }

    fn domain_by_oid(&self, oid: u32) -> Option<(Arc<DomainType>, Field)> {
        let domain = Arc::clone(self.relations().objects().domains().by_oid(oid)?);
        let base = self.field(&domain.value.field());
        Some((domain, base))
    }

    fn routines(&self, name: &Name) -> Result<Vec<Arc<Function>>, SqlError> {
        self.relations().user_functions(name)
    }

    fn derive(&self, kernel: &str, kind: Kind, arguments: &[Expr]) -> Option<Type> {
        derive(self.statement?, kernel, kind, arguments)
    }
}

impl TargetCatalog for Names<'_> {
    fn target(&self, name: &Name) -> Result<Arc<TableDefinition>, SqlError> {
        self.relations().target(name)
    }

    fn scan(&self, name: &Name, table: &Arc<TableDefinition>) -> Result<Handle, SqlError> {
        Ok(Arc::new(self.relations().target_rows(name, table).ok_or_else(|| name.not_found())?))
    }

    fn column(&self, column: &Column) -> Field {
        self.field(&column.field())
    }
}

/// For each column of a view, whether it can be assigned. `None` if the view takes no writes at all.
pub fn updatable_columns(relations: &dyn Relations, view: &Name) -> Option<Vec<bool>> {
    let names = Names { relations, statement: None, owner: None, enums: OnceCell::new() };
    Binder::new(&names, &Format::default(), &mut Parameters::default()).bind_updatable_columns(&names, view)
}
