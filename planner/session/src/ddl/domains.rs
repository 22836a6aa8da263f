//! CREATE and ALTER DOMAIN, and the objects that depend on a domain. A definition is checked as that of a table with
//! one column.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::definition_printer::DefinitionPrinter;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::calls::calls_in;

use meridian_planner_syntax::statement::CreateTable;
use meridian_planner_syntax::statements::alter_table::TableAction;
use meridian_planner_syntax::statements::constraints::{SpecKind, WrittenConstraint, renamed};
use meridian_planner_syntax::type_names::types_in;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintKind};
use meridian_proto::object::{Domain, ObjectKind, SchemaObject};
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{CHECK_VIOLATION, DUPLICATE_OBJECT, NOT_NULL_VIOLATION, UNDEFINED_OBJECT};
use meridian_proto::table_lock::LockMode;
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::create_table::defined;
use super::default_names::default_name;
use super::table_expressions::all_expressions;

impl DdlExecutor<'_> {
    pub(super) async fn new_domain(
        &mut self,
        name: &QualifiedName,
        column: &CreateTable,
        catalog: &StatementCatalog,
    ) -> Result<Domain, SqlError> {
        let plain = CreateTable { table: name.clone(), constraints: Vec::new(), ..column.clone() };
        let (mut table, _) = self.whole_definition(&plain, catalog.namespace_for_new(name)?, catalog)?;
        for spec in &column.constraints {
            self.add_check(&mut table, spec, catalog).await?;
        }
        self.domain_of(table, catalog)
    }

    pub(super) async fn alter_domain(
        &mut self,
        object: &SchemaObject,
        actions: &[TableAction],
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (ObjectKind::Domain(before), [action]) = (&object.kind, actions) else { return Ok(()) };
        let mut table = table_of_domain(object, before, catalog)?;
        match action {
            TableAction::SetDefault { default, .. } => {
                self.replace_default(&mut table, Domain::VALUE, default.as_deref(), catalog)?
            }
            TableAction::ValidateConstraint { name } => {
                return place_of(&table, name).map(drop).or_else(|missing| self.session.skip_if(true, missing));
            }
            TableAction::SetNotNull { not_null, .. } => table.schema.columns[0].not_null = *not_null,
            TableAction::AddConstraint(spec) => self.add_check(&mut table, spec, catalog).await?,
            TableAction::DropConstraint { name, if_exists, .. } => match place_of(&table, name) {
                Ok(place) => drop(table.constraints.remove(place)),
                Err(missing) => return self.session.skip_if(*if_exists, missing),
            },
            TableAction::RenameConstraint { from, to } => {
                let place = place_of(&table, from)?;
                check_free(&table, to)?;
                table.constraints[place].name.clone_from(to);
            }
            _ => {}
        }
        let after = self.domain_of(table, catalog)?;
        if after.checks.len() > before.checks.len() || (after.value.not_null && !before.value.not_null) {
            let check = after.checks.get(before.checks.len());
            Box::pin(self.validate_for_columns(object.oid, check, catalog, cancel)).await?;
        }
        self.queue_altered(SchemaObject { kind: ObjectKind::Domain(Box::new(after)), ..object.clone() })
    }

    async fn add_check(
        &mut self,
        table: &mut Table,
        written: &WrittenConstraint,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let spec = DefinitionPrinter::new(&self.session.planning(catalog), catalog).constraint(written, table)?;
        let SpecKind::Check(condition) = &spec.kind else { return Ok(()) };
        let taken = table.constraints.iter().map(|check| check.name.as_str()).collect();
        let name = spec.name.clone().unwrap_or_else(|| default_name(&table.name, &[], "check", &taken));
        check_free(table, &name)?;
        let (oid, kind) = (self.session.allocate_oids(1).await?, ConstraintKind::Check(condition.clone()));
        table.constraints.push(Constraint { oid, name, columns: Vec::new(), kind });
        Ok(())
    }

    /// The domain that a table with one column stands for, if its expressions are valid.
    fn domain_of(&self, mut table: Table, catalog: &StatementCatalog) -> Result<Domain, SqlError> {
        self.check_expressions(&table, catalog)?;
        let domains = catalog.domains();
        for text in &all_expressions(&table) {
            // Routines check their variables without a plan, which could not call a routine.
            if calls_in(text).iter().any(|(_, name)| !catalog.routines(name).is_empty()) {
                return Err(SqlError::unsupported("a domain cannot call the functions of users"));
            }
            if types_in(text).iter().any(|name| domains.by_name(name).is_some()) {
                return Err(SqlError::unsupported("a domain cannot cast values to a domain"));
            }
        }
        Ok(Domain { value: table.schema.columns.remove(0), checks: table.constraints })
    }

    /// Proves a new CHECK, or else NOT NULL, for all columns of a domain and of the domains over it.
    async fn validate_for_columns(
        &mut self,
        oid: u32,
        check: Option<&Constraint>,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let domains = catalog.domains();
        for stored in catalog.tables() {
            let has_it = |domain: u32| domains.by_oid(domain).is_some_and(|domain| domain.lineage.contains(&oid));
            let is_within = |column: &&Column| {
                !column.domain_oid().is_some_and(has_it)
                    && catalog.types_within(column).iter().any(|object| object.oid == oid)
            };
            if let Some(column) = stored.schema.columns.iter().find(is_within) {
                return Err(used_by(domains.by_oid(oid).map_or("", |domain| &domain.name), &stored, column));
            }
            for column in stored.schema.columns.iter().filter(|column| column.domain_oid().is_some_and(has_it)) {
                self.session.lock_definition(&stored, LockMode::AccessExclusive, catalog, cancel).await?;
                self.session.lock_table(stored.id, None, cancel).await?;
                let (table, _) = self.session.definition(stored.id).await?;
                self.session.queue_table(table.clone())?;
                let (proof, found) = match check {
                    Some(check @ Constraint { kind: ConstraintKind::Check(text), .. }) => {
                        let kind = ConstraintKind::Check(renamed(text, Domain::VALUE, &column.name)?);
                        let proof = self.validate_rows(&table, &Constraint { kind, ..check.clone() }, cancel).await;
                        (proof, "values that violate the new constraint")
                    }
                    _ => (self.validate_not_null(&table, &column.name, cancel).await, "null values"),
                };
                proof.map_err(|error| {
                    if ![CHECK_VIOLATION, NOT_NULL_VIOLATION].contains(&error.sqlstate.as_str()) {
                        return error;
                    }
                    let message = format!("column \"{}\" of table \"{}\" contains {found}", column.name, table.name);
                    SqlError::new(&error.sqlstate, message).about_column(&table, &column.name)
                })?;
            }
        }
        Ok(())
    }

    /// Drops the domains and columns of a type, and the definitions that cast to it, or fails.
    pub(super) async fn detach_type(
        &mut self,
        object: &SchemaObject,
        what: &str,
        cascade: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let catalog = self.session.describing_catalog(false).await?;
        let mut domains = catalog.objects();
        domains.retain(|other| matches!(&other.kind, ObjectKind::Domain(domain) if object.is_used_by(&domain.value)));
        self.unlisted(&domains)
            .iter()
            .try_for_each(|domain| self.cascade_to(cascade, what, &format!("type {}", domain.name)))?;
        self.remove_objects(&domains, cascade, cancel).await?;
        self.remove_views(views_casting(object, &catalog), what, cascade, cancel).await?;
        let casts = |text: &str| casts_to(text, object, &catalog);
        self.detach_routine_expressions(&|_, expression| casts(&expression.text), what, cascade).await?;
        self.detach_columns(object, what, cascade, cancel).await?;
        self.detach_expressions(&|_, text, _| casts(text), what, cascade).await
    }
}

/// The table with one column that stands for a domain.
pub(super) fn table_of_domain(
    object: &SchemaObject,
    domain: &Domain,
    catalog: &StatementCatalog,
) -> Result<Table, SqlError> {
    let empty =
        CreateTable { table: QualifiedName { schema: None, name: object.name.clone() }, ..CreateTable::default() };
    let (mut table, ..) = defined(&empty, object.namespace.clone(), catalog)?;
    (table.schema.columns, table.constraints) = (vec![domain.value.clone()], domain.checks.clone());
    Ok(table)
}

pub(crate) fn views_casting(object: &SchemaObject, catalog: &StatementCatalog) -> Vec<Arc<SchemaObject>> {
    let mut views = catalog.objects();
    views.retain(|other| matches!(&other.kind, ObjectKind::View(view) if casts_to(&view.query, object, catalog)));
    views
}

pub(crate) fn casts_to(text: &str, object: &SchemaObject, catalog: &StatementCatalog) -> bool {
    types_in(text)
        .iter()
        .any(|name| name.name == object.name && catalog.object(name).is_some_and(|other| other.oid == object.oid))
}

fn place_of(domain: &Table, name: &str) -> Result<usize, SqlError> {
    let message = || format!("constraint \"{name}\" of domain \"{}\" does not exist", domain.name);
    domain
        .constraints
        .iter()
        .position(|check| check.name == name)
        .ok_or_else(|| SqlError::new(UNDEFINED_OBJECT, message()))
}

fn check_free(domain: &Table, name: &str) -> Result<(), SqlError> {
    let message = || format!("constraint \"{name}\" for domain \"{}\" already exists", domain.name);
    place_of(domain, name).map_or(Ok(()), |_| Err(SqlError::new(DUPLICATE_OBJECT, message())))
}

/// The error for a change that stored values of a type would have to follow.
pub(crate) fn used_by(name: &str, table: &Table, column: &Column) -> SqlError {
    SqlError::unsupported(format!(
        "cannot alter type \"{name}\" because column \"{}.{}\" uses it",
        table.name, column.name
    ))
}
