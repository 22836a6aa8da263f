//! CREATE, ALTER and DROP of functions, procedures and aggregates.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::settings::search_path::schemas_of_path;
use meridian_planner_base::summary_types::SummaryType;
use meridian_planner_binder::registry::TypePattern;
use meridian_planner_binder::registry::yields;
use meridian_planner_binder::types::{BoundField, EnumTypes, ExprType};
use meridian_planner_catalog::definition_printer::DefinitionPrinter;
use meridian_planner_catalog::routines::callee::{DeclarationType, ResolvedRoutine};
use meridian_planner_catalog::routines::datum::{self, Datum};
use meridian_planner_catalog::routines::function::pattern_of;
use meridian_planner_catalog::routines::lookup::definition_of;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::is_built_in;
use meridian_planner_logical::stored::ExpressionScope;
use meridian_planner_plpgsql::cache::RoutineBody;
use meridian_planner_plpgsql::frame::CallFrame;
use meridian_planner_syntax::body_names::qualify_body;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::literal;
use meridian_planner_syntax::routines::routine::{ParameterMode, RoutineDefinition, RoutineName, RoutineParameter};
use meridian_planner_syntax::routines::statement::{RoutineChange, RoutineDdl};
use meridian_planner_syntax::trees::parse_query_text;
use meridian_proto::command::MetaCommand;
use meridian_proto::object::{ObjectComment, ObjectKind, SchemaObject, StoredRoutine};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{
    DUPLICATE_FUNCTION, INVALID_FUNCTION_DEFINITION, UNDEFINED_COLUMN, UNDEFINED_FUNCTION, UNDEFINED_OBJECT,
    UNDEFINED_TABLE, WARNING, WRONG_OBJECT_TYPE,
};
use meridian_proto::{ColumnId, SqlType};

use super::executor::interpreter;
use crate::ddl::overloads::RoutineRename;
use crate::ddl::routine_dependents::is_called_by_job;
use crate::session::Session;

impl Session {
    pub(super) async fn define(&mut self, tag: &str, change: &RoutineDdl) -> Result<(), SqlError> {
        self.check_may_write(tag)?;
        let cancel = self.routine_state.cancel();
        let catalog = match change {
            RoutineDdl::CreateRoutine { routine, .. } => self.catalog_for_new(&routine.name, &cancel).await?,
            _ => self.catalog_now(&cancel).await?,
        };
        match change {
            RoutineDdl::CreateRoutine { routine, replaces } => self.create_routine(routine, *replaces, &catalog).await,
            RoutineDdl::AlterRoutine(name, change) => {
                self.alter_routine(&*owned_routine(&catalog, name)?, change, &catalog).await
            }
            RoutineDdl::DropRoutines { names, if_exists, cascade } => {
                let mut objects = Vec::new();
                for name in names {
                    match owned_routine(&catalog, name) {
                        Err(error) if [UNDEFINED_FUNCTION, UNDEFINED_OBJECT].contains(&error.sqlstate.as_str()) => {
                            self.skip_if(*if_exists, error)?
                        }
                        found => objects.push(found?),
                    }
                }
                self.ddl().remove_objects(&objects, *cascade, &cancel).await
            }
            RoutineDdl::CreateTrigger(create) => self.create_trigger(create, &catalog).await,
            RoutineDdl::AlterTriggers { table, name, change } => {
                self.alter_triggers(table, name.as_deref(), change, &catalog).await
            }
        }
    }

    async fn create_routine(
        &mut self,
        routine: &RoutineDefinition,
        replaces: bool,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let mut callee = resolved(routine.clone(), catalog)?;
        self.define_defaults(&mut callee.routine, catalog)?;
        self.fill_current_settings(&mut callee.routine)?;
        let callee = Arc::new(callee);
        let (routine, object) = (&callee.routine, self.stored_routine(&callee.routine)?);
        match conflicting_routine(&object, routine, catalog) {
            Some(old) if replaces => {
                catalog.check_owner(old.oid, routine.word(), &routine.name.name)?;
                check_replacement(&*catalog.callee(&old)?, &callee)?;
                self.queue_ddl(MetaCommand::AlterObject(SchemaObject { oid: old.oid, ..object }))?;
            }
            Some(_) => return Err(exists(routine)),
            None => {
                self.ddl().queue_new_object(object, catalog).await?;
                self.ddl().keep_calls(&routine.name.name, None, catalog).await?;
            }
        }
        if is_built_in(&routine.name.name) && !yields(&routine.name.name) {
            let message = format!("a built-in function has the same name; call this one as {}", routine.path());
            self.notice("WARNING", WARNING, message);
        }
        if self.settings().is_on("check_function_bodies") && routine.aggregate.is_none() {
            self.check_body(&callee)?;
        }
        Ok(())
    }

    /// Checks the syntax of a body, and the last query of one in SQL.
    fn check_body(&mut self, callee: &Arc<ResolvedRoutine>) -> Result<(), SqlError> {
        let RoutineBody::Sql(statements) = RoutineBody::parse(&callee.routine)? else { return Ok(()) };
        let mut interpreter = interpreter(self);
        statements.iter().try_for_each(|sql| interpreter.parsed(sql).map(drop)).map_err(SqlError::without_place)?;
        // Earlier statements, the routine's own settings and the types of a call may change what the names mean.
        let ([query], [], false) = (statements.as_slice(), callee.routine.settings.as_slice(), callee.is_polymorphic())
        else {
            return Ok(());
        };
        match interpreter.describe(&CallFrame::of_call(callee, callee.types.iter().map(Datum::null).collect()), query) {
            // Each call defines the columns of such a function.
            Ok(_) if callee.result == DeclarationType::Record => Ok(()),
            Ok(Some(columns)) if matches!(columns.as_slice(), [BoundField { value_type: ExprType::Record(row), .. }] if row.fields.len() == callee.columns().len()) => {
                Ok(())
            }
            Ok(Some(columns))
                if let DeclarationType::Value(result_type) = &callee.result
                    && result_type.fields().is_some_and(|all| all.len() == columns.len()) =>
            {
                Ok(())
            }
            Ok(Some(columns)) if callee.result != DeclarationType::Void && columns.len() != callee.columns().len() => {
                Err(invalid("return type mismatch: the function's query has another number of columns"))
            }
            Err(error) if [UNDEFINED_TABLE, UNDEFINED_COLUMN].contains(&error.sqlstate.as_str()) => {
                Err(SqlError { position: None, ..error })
            }
            // Other errors may come from the NULLs that stand for the arguments.
            _ => Ok(()),
        }
    }

    async fn alter_routine(
        &mut self,
        old: &SchemaObject,
        change: &RoutineChange,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let mut routine = definition_of(old)?;
        let before = routine.name.clone();
        match change {
            RoutineChange::Comment(text) => return self.keep_comment(old.oid, text),
            RoutineChange::Options(options) => routine.alter(options)?,
            RoutineChange::Rename(name) => routine.name.name.clone_from(name),
            RoutineChange::Move(schema) => routine.name.schema = Some(schema.clone()),
        }
        self.fill_current_settings(&mut routine)?;
        let object = SchemaObject { oid: old.oid, ..self.stored_routine(&routine)? };
        if routine.name != before {
            catalog.namespace_for_new(&routine.name)?;
            if conflicting_routine(&object, &routine, catalog).is_some() {
                return Err(exists(&routine));
            }
            if is_called_by_job(catalog, &before) {
                return Err(SqlError::unsupported("cannot rename or move a routine that a job calls"));
            }
        }
        self.queue_ddl(MetaCommand::AlterObject(object))?;
        if routine.name == before {
            return Ok(());
        }
        self.ddl().follow_routine(RoutineRename { oid: old.oid, from: &before, to: &routine.name }, catalog).await
    }

    /// Gives the defaults of parameters the functions, types and times that they mean in this session.
    fn define_defaults(&self, routine: &mut RoutineDefinition, catalog: &StatementCatalog) -> Result<(), SqlError> {
        if let Some(options) =
            routine.aggregate.as_ref().filter(|aggregate| TypePattern::polymorphic(&aggregate.state_type).is_none())
            && let Some(initial) = &options.initial
        {
            let query = parse_query_text(&format!("SELECT CAST({} AS {})", literal(initial), options.state_type))?;
            self.planning(catalog).bind(&query).map_err(SqlError::without_place)?;
        }
        for RoutineParameter { default, type_name, .. } in &mut routine.parameters {
            let Some(text) = default else { continue };
            let scope = ExpressionScope::Parameter(type_name.clone());
            *text = DefinitionPrinter::new(&self.planning(catalog), catalog).routine_expression(text, &scope)?;
        }
        Ok(())
    }

    /// Gives the settings of SET FROM CURRENT the values that they have in this session.
    fn fill_current_settings(&self, routine: &mut RoutineDefinition) -> Result<(), SqlError> {
        let wanted = std::mem::take(&mut routine.settings_from_current);
        for (name, value) in routine.settings.iter_mut().filter(|(name, _)| wanted.contains(name)) {
            let current = self.settings().get(name)?;
            *value = if name.eq_ignore_ascii_case("search_path") { without_needless_quotes(&current) } else { current };
        }
        Ok(())
    }

    pub(super) fn keep_comment(&mut self, object: u32, text: &str) -> Result<(), SqlError> {
        self.queue_ddl(MetaCommand::SetComment(ObjectComment { object, column: ColumnId(0), text: text.to_owned() }))
    }

    /// The catalog's entry for a routine. Fails for an invalid setting.
    fn stored_routine(&self, routine: &RoutineDefinition) -> Result<SchemaObject, SqlError> {
        let mut settings = self.settings().clone();
        routine.settings.iter().try_for_each(|(name, value)| settings.set(name, value, true).map(drop))?;
        let (QualifiedName { schema, name }, definition) = (routine.name.clone(), routine.stored());
        // A text that cannot be read back could not even be dropped.
        RoutineDefinition::parse(&definition)?;
        let kind = ObjectKind::Routine(StoredRoutine { name, definition });
        Ok(SchemaObject::new(schema.unwrap_or_default(), routine.signature(), kind))
    }
}

/// Checks a new routine, and gives it the names of its schema and types that the catalog stores.
fn resolved(mut routine: RoutineDefinition, catalog: &StatementCatalog) -> Result<ResolvedRoutine, SqlError> {
    routine.language.make_ascii_lowercase();
    match routine.language.as_str() {
        "sql" | "plpgsql" => {}
        _ if routine.aggregate.is_some() => {
            catalog.view.cluster_version().require(ClusterVersion::SECOND, "CREATE AGGREGATE")?
        }
        "" => return Err(invalid("no language specified")),
        other => {
            return Err(SqlError::unsupported(format!("language \"{other}\" is not supported"))
                .with_hint("Use sql or plpgsql."));
        }
    }
    check_parameters(&routine.parameters)?;
    routine.name.schema = Some(catalog.namespace_for_new(&routine.name)?);
    for name in routine.type_names_mut() {
        let is_new = |own: &datum::DatumType| own.sql.has_bits() || own.sql.has_citext();
        if matches!(catalog.declared(name)?, DeclarationType::Value(own) if is_new(&own)) {
            catalog.view.cluster_version().require(ClusterVersion::THIRD, &format!("type {name} in a routine"))?;
        }
        *name = catalog.stored_type_name(name)?;
    }
    catalog.complete_aggregate(&mut routine)?;
    if std::mem::take(&mut routine.has_atomic_body) {
        routine.body = with_schemas(&routine.body, catalog)?;
    }
    let implied =
        match routine.parameters.iter().filter(|parameter| parameter.is_output()).collect::<Vec<_>>().as_slice() {
            [] => None,
            [only] => Some(only.type_name.clone()),
            _ => Some("record".to_owned()),
        };
    match (&routine.returns, implied) {
        (None, None) if !routine.is_procedure => return Err(invalid("function result type must be specified")),
        (Some(given), Some(implied)) if *given != implied => {
            return Err(invalid(format!("function result type must be {implied} because of OUT parameters")));
        }
        (None, implied) => routine.returns = implied,
        _ => {}
    }
    let callee = catalog.resolve_types(0, routine)?;
    check_pseudo_types(&callee, catalog)?;
    match callee.result {
        DeclarationType::Record if callee.routine.aggregate.is_some() => {
            Err(SqlError::unsupported("an aggregate cannot return record").with_hint("Create a composite type."))
        }
        DeclarationType::Record => {
            catalog.view.cluster_version().require(ClusterVersion::THIRD, "RETURNS record without OUT parameters")?;
            Ok(callee)
        }
        DeclarationType::Trigger if callee.routine.language == "sql" => {
            Err(invalid("SQL functions cannot return type trigger"))
        }
        DeclarationType::Trigger if !callee.types.is_empty() || callee.routine.returns_set => {
            Err(invalid("trigger functions cannot have declared arguments or return sets"))
        }
        _ => Ok(callee),
    }
}

/// The statements of BEGIN ATOMIC mean the relations and functions that their creator sees, under any search path.
fn with_schemas(body: &str, catalog: &StatementCatalog) -> Result<String, SqlError> {
    let of_relation = |name: &QualifiedName| {
        catalog.namespace_of(name).filter(|namespace| pending_ddl_of(namespace).is_none()).map(str::to_owned)
    };
    // The types of a call choose among the overloads of several schemas.
    let of_function = |name: &QualifiedName| {
        let routines = catalog.routines(name);
        let namespace = &routines.first()?.namespace;
        let is_certain = !is_built_in(&name.name) && routines.iter().all(|other| other.namespace == *namespace);
        is_certain.then(|| namespace.clone())
    };
    qualify_body(body, &of_relation, &of_function)
}

/// A routine's definition shows each schema of its path as a string, where quotes would belong to the name.
fn without_needless_quotes(path: &str) -> String {
    let spell = |schema: String| {
        if schema.contains([',', '"']) || schema.trim() != schema { quote_identifier(&schema) } else { schema }
    };
    schemas_of_path(path, "$user").into_iter().map(spell).collect::<Vec<_>>().join(", ")
}

fn check_parameters(parameters: &[RoutineParameter]) -> Result<(), SqlError> {
    for (place, parameter) in parameters.iter().enumerate() {
        let earlier = &parameters[..place];
        let is_alike = |other: &RoutineParameter| {
            other.is_input() == parameter.is_input() || other.is_output() == parameter.is_output()
        };
        if let Some(name) = &parameter.name
            && earlier.iter().any(|other| other.name == parameter.name && is_alike(other))
        {
            return Err(invalid(format!("parameter name \"{name}\" used more than once")));
        }
        if parameter.is_input() && parameter.default.is_none() && earlier.iter().any(|other| other.default.is_some()) {
            return Err(invalid("input parameters after one with a default value must also have defaults"));
        }
    }
    Ok(())
}

fn check_pseudo_types(callee: &ResolvedRoutine, catalog: &StatementCatalog) -> Result<(), SqlError> {
    let mut inputs = Vec::new();
    let mut has_variadic = false;
    let all = callee.routine.parameters.iter().zip(&callee.types);
    for (parameter, declared) in all.filter(|(parameter, _)| parameter.is_input() || callee.routine.is_procedure) {
        if std::mem::replace(&mut has_variadic, parameter.mode == ParameterMode::Variadic) {
            return Err(invalid("VARIADIC parameter must be the last input parameter"));
        }
        let pattern = pattern_of(declared, parameter.mode, &EnumTypes::default());
        let pattern = pattern.ok_or_else(|| invalid("VARIADIC parameter must be an array"))?;
        inputs.extend(parameter.is_input().then_some(pattern));
    }
    let results = callee.columns().into_iter().map(|(_, result)| result).collect::<Vec<_>>();
    let is_determined = |result: TypePattern| {
        inputs.iter().any(|input| input.family() == result.family() && input.is_range() >= result.is_range())
    };
    if !results.iter().chain(&callee.state).filter_map(datum::DatumType::polymorphic).all(is_determined) {
        return Err(invalid("cannot determine result data type").with_detail(
            "A polymorphic result needs a polymorphic input of the same family, and a range needs a range.",
        ));
    }
    // The last release cannot resolve these signatures (R43).
    let is_new = |declared: &datum::DatumType| {
        declared.polymorphic().is_some()
            || declared.name.as_deref().and_then(|name| SummaryType::of_path(name.trim_end_matches("[]"))).is_some()
            || declared.name.as_deref() == Some(CatalogType::Refcursor.name())
            || matches!(&declared.sql, SqlType::Array(element) if element.record().is_some_and(|row| row.oid == 0))
    };
    if has_variadic || callee.types.iter().chain(&results).any(is_new) {
        catalog.view.cluster_version().require(ClusterVersion::SECOND, "a routine with this signature")?;
    }
    Ok(())
}

fn check_replacement(old: &ResolvedRoutine, new: &ResolvedRoutine) -> Result<(), SqlError> {
    if old.routine.word() != new.routine.word() {
        return Err(SqlError::new(WRONG_OBJECT_TYPE, "cannot change routine kind"));
    }
    if (&old.result, old.routine.returns_set) != (&new.result, new.routine.returns_set) {
        return Err(invalid("cannot change return type of existing function").with_hint("Drop it first."));
    }
    Ok(())
}

fn conflicting_routine(
    object: &SchemaObject,
    routine: &RoutineDefinition,
    catalog: &StatementCatalog,
) -> Option<Arc<SchemaObject>> {
    catalog.routines(&routine.name).into_iter().find(|other| other.name == object.name)
}

fn owned_routine(catalog: &StatementCatalog, name: &RoutineName) -> Result<Arc<SchemaObject>, SqlError> {
    let object = catalog.find_routine(name)?;
    if name.is_procedure.is_some() && !name.is_aggregate && definition_of(&object)?.aggregate.is_some() {
        return Err(SqlError::new(WRONG_OBJECT_TYPE, format!("\"{}\" is an aggregate function", name.name.name))
            .with_hint("Use DROP, ALTER or COMMENT with the word AGGREGATE."));
    }
    catalog.check_owner(object.oid, name.word(), &name.name.name).map(|()| object)
}

fn exists(routine: &RoutineDefinition) -> SqlError {
    SqlError::new(
        DUPLICATE_FUNCTION,
        format!("function \"{}\" already exists with same argument types", routine.name.name),
    )
}

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(INVALID_FUNCTION_DEFINITION, message)
}
