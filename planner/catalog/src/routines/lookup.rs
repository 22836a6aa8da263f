//! Finds routines, triggers and the types of declarations in a statement's catalog.

use std::sync::Arc;

use arrow::datatypes::Field;
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::missing::unknown_type;
use meridian_planner_base::summary_types::SummaryType;
use meridian_planner_binder::registry::{self, TypePattern};
use meridian_planner_binder::types::{self, EnumTypes};
use meridian_planner_logical::relations::RelationProvider;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::qualified;
use meridian_planner_syntax::routines::routine::{RoutineDefinition, RoutineName};
use meridian_planner_syntax::trees::parse_expression;
use meridian_planner_syntax::types::modifier;
use meridian_planner_syntax::types::sql_type;
use meridian_proto::ColumnId;
use meridian_proto::catalog::Table;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::object::{ObjectKind, SchemaObject, Trigger};
use meridian_proto::role::{ObjectClass, Privileges};
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{
    AMBIGUOUS_FUNCTION, DATATYPE_MISMATCH, SYNTAX_ERROR, UNDEFINED_FUNCTION, WRONG_OBJECT_TYPE,
};
use meridian_proto::types::ARRAY_OID_BIT;
use meridian_proto::{SqlType, TableId};
use sqlparser::ast;

use super::callee::{DeclarationType, INTERNAL, ResolvedRoutine};
use super::datum::{DatumFields, DatumType};
use crate::actor::{EffectiveRole, denied};
use crate::statement_catalog::{PUBLIC, StatementCatalog};

pub const DISTRIBUTED_EXEC: &str = "distributed_exec";

impl StatementCatalog {
    pub fn has_any_routine(&self) -> bool {
        self.overlay.objects_of(&self.view).any(|object| matches!(object.kind, ObjectKind::Routine(_)))
    }

    /// Whether any schema has a routine of this name.
    pub fn has_routine(&self, name: &str) -> bool {
        name == DISTRIBUTED_EXEC
            || registry::find(name).iter().any(|function| function.runs_in_session())
            || self.overlay.objects_of(&self.view).any(|object| is_routine(object, name))
    }

    /// The routines of a name. One in an earlier schema hides those with the same types.
    pub fn routines(&self, name: &QualifiedName) -> Vec<Arc<SchemaObject>> {
        let mut found: Vec<Arc<SchemaObject>> = Vec::new();
        // As in PostgreSQL, a temporary function must be named with its schema.
        let is_searched =
            |namespace: &&str| name.schema.is_some() || self.overlay.temporary.as_deref() != Some(*namespace);
        for namespace in self.namespaces(name).filter(is_searched) {
            for object in self.overlay.objects_of(&self.view) {
                if object.namespace == namespace
                    && is_routine(object, &name.name)
                    && found.iter().all(|other| other.name != object.name)
                {
                    found.push(Arc::clone(object));
                }
            }
        }
        found
    }

    pub fn find_routine(&self, named: &RoutineName) -> Result<Arc<SchemaObject>, SqlError> {
        let (mut found, word, mut shown) =
            (self.routines(&named.name), named.word(), format!("\"{}\"", named.name.name));
        if let Some(types) = &named.types {
            let types = types.iter().map(|name| self.stored_type_name(name)).collect::<Result<Vec<_>, _>>()?;
            shown = format!("{}({})", quote_identifier(&named.name.name), types.join(","));
            // Released versions stored json as jsonb.
            let older =
                types.iter().map(|type_name| if type_name == "json" { "jsonb" } else { type_name }).collect::<Vec<_>>();
            let older = format!("{}({})", quote_identifier(&named.name.name), older.join(","));
            let wanted = if found.iter().any(|object| object.name == shown) { &shown } else { &older };
            found.retain(|object| object.name == *wanted);
        }
        match found.as_slice() {
            [] => Err(SqlError::new(UNDEFINED_FUNCTION, format!("{word} {shown} does not exist"))),
            [object] if named.is_procedure == Some(!definition_of(object)?.is_procedure) => {
                Err(SqlError::new(WRONG_OBJECT_TYPE, format!("{} is not a {word}", object.name)))
            }
            [object] if named.is_aggregate && definition_of(object)?.aggregate.is_none() => {
                Err(SqlError::new(WRONG_OBJECT_TYPE, format!("function {} is not an aggregate", object.name)))
            }
            [object] => Ok(Arc::clone(object)),
            _ => Err(SqlError::new(AMBIGUOUS_FUNCTION, format!("{word} name {shown} is not unique"))
                .with_hint("Add the types of its arguments.")),
        }
    }

    /// Finds a routine by the text of a `regproc`, which may be an OID.
    pub(crate) fn routine_of_text(&self, text: &str) -> Result<Arc<ResolvedRoutine>, SqlError> {
        match text.parse() {
            Ok(oid) => self.callee_by_oid(oid),
            Err(_) => self.callee(&*self.find_routine(&RoutineName::parse(text)?)?),
        }
    }

    /// The routine that a user's job calls.
    pub fn job_routine(&self, path: &str) -> Result<Arc<ResolvedRoutine>, SqlError> {
        let callee = self.routine_of_text(&format!("{path}(integer, jsonb)"))?;
        self.check_execute(&callee, &self.actor.name).map(|()| callee)
    }

    pub(crate) fn object_by_oid(&self, oid: u32) -> Option<&Arc<SchemaObject>> {
        self.overlay.objects_of(&self.view).find(|object| object.oid == oid)
    }

    pub fn callee_by_oid(&self, oid: u32) -> Result<Arc<ResolvedRoutine>, SqlError> {
        let missing = || SqlError::new(UNDEFINED_FUNCTION, format!("function with OID {oid} does not exist"));
        self.callee(self.object_by_oid(oid).ok_or_else(missing)?)
    }

    pub fn callee(&self, object: &SchemaObject) -> Result<Arc<ResolvedRoutine>, SqlError> {
        self.resolve_types(object.oid, definition_of(object)?).map(Arc::new)
    }

    pub fn resolve_types(&self, oid: u32, routine: RoutineDefinition) -> Result<ResolvedRoutine, SqlError> {
        let (mut types, mut outputs) = (Vec::new(), Vec::new());
        for parameter in &routine.parameters {
            let parameter_type = self.parameter_type(&parameter.type_name)?;
            if parameter.is_output() {
                outputs.push((
                    parameter.name.clone().unwrap_or_else(|| format!("column{}", outputs.len() + 1)),
                    parameter_type.clone(),
                ));
            }
            types.push(parameter_type);
        }
        let result = match outputs.as_slice() {
            [] => self.declared(routine.returns.as_deref().unwrap_or("void"))?,
            [(_, value_type)] if !routine.is_procedure => DeclarationType::Value(value_type.clone()),
            _ => DeclarationType::Row(outputs.into()),
        };
        let owner = self.view.access(oid).owner;
        let state = routine.aggregate.as_ref().map(|options| self.parameter_type(&options.state_type)).transpose()?;
        Ok(ResolvedRoutine { oid, owner, routine, types, result, state, collation: None })
    }

    /// A row of a table is passed as a value of a composite type with the table's columns.
    pub(super) fn parameter_type(&self, name: &str) -> Result<DatumType, SqlError> {
        let declared = self.declared(name)?;
        match (declared, QualifiedName::parse(name).ok().and_then(|name| self.resolve(&name))) {
            (DeclarationType::Value(value_type), _) => Ok(DatumType { modifier: None, ..value_type }),
            (DeclarationType::Row(_), Some(table)) => {
                Ok(SqlType::Record(self.record_type(0, &table.namespace, &table.name, &table.schema.columns)).into())
            }
            _ => Err(SqlError::unsupported(format!("parameters of type {name} are not supported"))
                .with_hint("Create a composite type, or pass jsonb.")),
        }
    }

    /// The routines of a name. The built-in `distributed_exec` is a procedure or a function, as the caller needs it.
    pub(crate) fn callees(
        &self,
        name: &QualifiedName,
        is_procedure: bool,
    ) -> Result<Vec<Arc<ResolvedRoutine>>, SqlError> {
        if name.name == DISTRIBUTED_EXEC && name.schema.as_deref().is_none_or(|schema| schema == PUBLIC) {
            return Ok(vec![Arc::new(self.resolve_types(0, distributed_exec(is_procedure)?)?)]);
        }
        self.routines(name).iter().map(|object| self.callee(object)).collect()
    }

    /// Checks that a role may look up a routine and call it.
    pub fn check_execute(&self, callee: &ResolvedRoutine, role: &str) -> Result<(), SqlError> {
        if callee.oid != 0 {
            self.check_schema(callee.routine.name.schema.as_deref().unwrap_or(PUBLIC), Privileges::USAGE)?;
        }
        self.check_call(callee, role)
    }

    /// Checks a call in a query. Within a view, the reader needs EXECUTE, but no USAGE on the routine's schema.
    pub fn check_call(&self, callee: &ResolvedRoutine, role: &str) -> Result<(), SqlError> {
        if callee.oid == 0 {
            return Ok(());
        }
        let RoutineDefinition { name, .. } = &callee.routine;
        self.check_lookup(name.schema.as_deref().unwrap_or(PUBLIC))?;
        self.check_past_routine(callee.oid)?;
        let actor = EffectiveRole::find(&self.view, role).unwrap_or_else(|| EffectiveRole::nobody(role));
        let (held, _) = actor.privileges(&self.view.access(callee.oid), ObjectClass::Routine);
        if held.has(Privileges::EXECUTE) { Ok(()) } else { Err(denied(callee.routine.word(), &name.name)) }
    }

    pub fn triggers(&self) -> impl Iterator<Item = (&Arc<SchemaObject>, &Trigger)> {
        self.overlay.objects_of(&self.view).filter_map(|object| match &object.kind {
            ObjectKind::Trigger(trigger) => Some((object, trigger)),
            _ => None,
        })
    }

    pub fn has_triggers(&self, table: TableId) -> bool {
        self.triggers().any(|(_, trigger)| trigger.table == table)
    }

    /// The meaning of a type's name, or of `table%ROWTYPE` or `table.column%TYPE`.
    pub fn declared(&self, text: &str) -> Result<DeclarationType, SqlError> {
        if let Some((name, kind)) = text.rsplit_once('%').filter(|(_, kind)| !kind.contains('"')) {
            return self.declared_like(name, kind.trim());
        }
        // A name may have quotes around each of its parts.
        let lower = match QualifiedName::parse(text) {
            Ok(QualifiedName { schema, name }) if schema.as_deref().is_none_or(|schema| schema == "pg_catalog") => name,
            _ => text.to_lowercase(),
        };
        let sql = match lower.strip_prefix("pg_catalog.").unwrap_or(&lower) {
            "void" => return Ok(DeclarationType::Void),
            "trigger" => return Ok(DeclarationType::Trigger),
            "record" => return Ok(DeclarationType::Record),
            "name" => SqlType::Text,
            "name[]" | "regclass[]" => SqlType::Array(Box::new(SqlType::Text)),
            name if TypePattern::polymorphic(name).is_some() => {
                return Ok(DeclarationType::Value(DatumType::named(name)));
            }
            name @ ("event_trigger" | "internal" | "cstring") => {
                return Err(SqlError::unsupported(format!("type {name} is not supported in routines")));
            }
            _ => return self.declared_by_name(text),
        };
        Ok(DeclarationType::Value(sql.into()))
    }

    /// The type of a variable that is declared with COLLATE.
    pub fn collated_variable(
        &self,
        declared: DeclarationType,
        name: &QualifiedName,
    ) -> Result<DeclarationType, SqlError> {
        match declared {
            DeclarationType::Value(own) if own.bound("", &self.enums()).value_type.is_collatable() => {
                Ok(DeclarationType::Value(DatumType { collation: Some(self.find_collation(name)?), ..own }))
            }
            _ => Err(SqlError::new(DATATYPE_MISMATCH, "collations are only supported by string types")),
        }
    }

    fn declared_by_name(&self, text: &str) -> Result<DeclarationType, SqlError> {
        let built_in = match parse_expression(&format!("CAST(NULL AS {text})")) {
            Ok(ast::Expr::Cast { data_type, kind: _, expr: _, format: _ })
                if let Some(TypeModifier::Numeric { .. }) = modifier(&data_type)? =>
            {
                Ok(DatumType {
                    sql: SqlType::Numeric(None),
                    name: Some(data_type.to_string().to_lowercase().into()),
                    collation: None,
                    modifier: None,
                })
            }
            Ok(ast::Expr::Cast { data_type, kind: _, expr: _, format: _ }) => match CatalogType::of_cast(&data_type) {
                Some(enum_type) => Ok(DatumType::named(enum_type.name())),
                None => {
                    let modifier = modifier(&data_type)?;
                    sql_type(&data_type).map(|sql| DatumType { modifier, ..sql.into() })
                }
            },
            _ => Err(unknown_type(text)),
        };
        built_in.map(DeclarationType::Value).or_else(|error| {
            let element =
                text.strip_suffix("[]").and_then(|rest| QualifiedName::parse(rest.trim_end_matches("[]")).ok());
            if let Some(enum_type) = element.as_ref().and_then(|name| self.enums().by_name(name).cloned()) {
                return Ok(DeclarationType::Value(DatumType::of_labels(&enum_type)));
            }
            let named = element.clone().or_else(|| QualifiedName::parse(text).ok());
            if let Some(name) = &named
                && let Some(object) = self
                    .object(name)
                    .filter(|object| matches!(object.kind, ObjectKind::Domain(_) | ObjectKind::Composite(_)))
            {
                return self.declared_by_users(&object, name, element.is_some()).map(DeclarationType::Value);
            }
            if named.is_some_and(|name| self.finds_citext(&name) && self.object(&name).is_none()) {
                let citext = if element.is_some() { types::CITEXT.array() } else { types::CITEXT };
                return Ok(DeclarationType::Value(DatumType::of_bound(&citext, None)));
            }
            let summary = |name: &QualifiedName| {
                let summary = types::ExprType::Summary(SummaryType::find(name.schema.as_deref(), &name.name)?);
                Some(DeclarationType::Value(DatumType::of_bound(
                    &if element.is_some() { summary.array() } else { summary },
                    None,
                )))
            };
            if let Some(table) = element.as_ref().and_then(|name| self.resolve(name)) {
                let row = SqlType::Record(self.record_type(0, &table.namespace, &table.name, &table.schema.columns));
                return Ok(DeclarationType::Value(SqlType::Array(Box::new(row)).into()));
            }
            let Ok(name) = QualifiedName::parse(text) else { return element.as_ref().and_then(summary).ok_or(error) };
            match self.enums().by_name(&name) {
                Some(enum_type) => {
                    Ok(DeclarationType::Value(DatumType::named(&qualified(&enum_type.namespace, &enum_type.name))))
                }
                None => {
                    self.fields_of_relation(&name).map(DeclarationType::Row).or_else(|_| summary(&name).ok_or(error))
                }
            }
        })
    }

    /// A domain or a composite type, or an array of one.
    fn declared_by_users(
        &self,
        object: &SchemaObject,
        name: &QualifiedName,
        is_array: bool,
    ) -> Result<DatumType, SqlError> {
        let (sql_type, brackets) =
            if is_array { (SqlType::Array(Box::new(SqlType::Text)), "[]") } else { (SqlType::Text, "") };
        let mut column = Column {
            id: ColumnId(0),
            name: String::new(),
            sql_type,
            not_null: false,
            default: None,
            modifier: None,
            missing: None,
            collation: None,
        };
        self.resolve_type(&mut column, name)?;
        let sql = self.type_of(&column);
        if sql.record().is_none() && column.modifier.and_then(TypeModifier::type_oid).is_some() {
            return Err(SqlError::unsupported("a domain over an enum type is not supported in routines"));
        }
        Ok(DatumType {
            sql,
            name: Some((qualified(&object.namespace, &object.name) + brackets).into()),
            collation: column.collation,
            modifier: None,
        })
    }

    fn type_of_field(&self, field: &Field, enums: &EnumTypes) -> Result<DatumType, SqlError> {
        let held = DatumType::of_field(field, enums)?;
        let composite =
            TypeModifier::of_field(field).and_then(|modifier| self.composite(modifier.type_oid()? & !ARRAY_OID_BIT));
        Ok(composite.map(|record| held.sql.with_record(record).into()).unwrap_or(held))
    }

    fn declared_like(&self, name: &str, kind: &str) -> Result<DeclarationType, SqlError> {
        if kind.eq_ignore_ascii_case("rowtype") {
            return self.fields_of_relation(&QualifiedName::parse(name)?).map(DeclarationType::Row);
        }
        let invalid = || SqlError::new(SYNTAX_ERROR, format!("invalid type name \"{name}%{kind}\""));
        let (table, column) =
            name.rsplit_once('.').filter(|_| kind.eq_ignore_ascii_case("type")).ok_or_else(invalid)?;
        let (fields, column) =
            (self.fields_of_relation(&QualifiedName::parse(table)?)?, QualifiedName::parse(column)?.name);
        fields
            .iter()
            .find(|(name, _)| *name == column)
            .map(|(_, value_type)| DeclarationType::Value(value_type.clone()))
            .ok_or_else(invalid)
    }

    /// The name of a parameter's type in the catalog. It has no limits, and does not depend on the search path.
    pub fn stored_type_name(&self, text: &str) -> Result<String, SqlError> {
        Ok(match self.declared(text)? {
            DeclarationType::Value(value_type) => match value_type.sql {
                _ if value_type.name.as_ref().is_some_and(|name| name.contains('.')) => value_type.shown(),
                _ if value_type.sql.has_bits() => value_type.sql.without_bit_length().to_string(),
                SqlType::Numeric(_) => "numeric".to_owned(),
                SqlType::Varchar(_) | SqlType::Char(_) => "character varying".to_owned(),
                _ => value_type.shown(),
            },
            DeclarationType::Row(_) => {
                let name = QualifiedName::parse(text)?;
                self.namespace_of(&name).map_or_else(|| text.to_owned(), |namespace| qualified(namespace, &name.name))
            }
            DeclarationType::Record => "record".to_owned(),
            DeclarationType::Void => "void".to_owned(),
            DeclarationType::Trigger => "trigger".to_owned(),
        })
    }

    pub fn fields_of_relation(&self, name: &QualifiedName) -> Result<DatumFields, SqlError> {
        if let Some(fields) =
            self.object(name).and_then(|object| DatumType::from(SqlType::Record(self.composite(object.oid)?)).fields())
        {
            return Ok(fields);
        }
        if let Some((view, _)) = RelationProvider::view(self, name.schema.as_deref(), &name.name)? {
            let collations = view.collations.into_iter().chain(std::iter::repeat(None));
            let types = view.types.into_iter().zip(collations);
            let types = types.map(|(sql_type, collation)| DatumType { collation, ..sql_type.into() });
            return Ok(view.columns.into_iter().zip(types).collect());
        }
        let schema = self.find(name.schema.as_deref(), &name.name).ok_or_else(|| name.not_found())?.schema();
        let enums = self.enums();
        schema.fields().iter().map(|field| Ok((field.name().clone(), self.type_of_field(field, &enums)?))).collect()
    }

    pub fn fields_of_table(&self, table: &Table) -> Result<DatumFields, SqlError> {
        let (shown, enums) = (table.schema.columns.iter().filter(|column| !column.is_hidden()), self.enums());
        shown.map(|column| Ok((column.name.clone(), self.type_of_field(&column.field(), &enums)?))).collect()
    }
}

pub fn definition_of(object: &SchemaObject) -> Result<RoutineDefinition, SqlError> {
    match &object.kind {
        ObjectKind::Routine(stored) => RoutineDefinition::parse(&stored.definition),
        _ => Err(SqlError::new(WRONG_OBJECT_TYPE, format!("\"{}\" is not a function", object.name))),
    }
}

fn is_routine(object: &SchemaObject, name: &str) -> bool {
    matches!(&object.kind, ObjectKind::Routine(routine) if routine.name == name)
}

/// TimescaleDB's procedure, or the function that returns the results instead of discarding them.
fn distributed_exec(is_procedure: bool) -> Result<RoutineDefinition, SqlError> {
    let head = format!("{DISTRIBUTED_EXEC}(query text, node_list text[] = NULL, transactional boolean = true)");
    let head = match is_procedure {
        true => format!("PROCEDURE {head}"),
        false => format!(
            "FUNCTION {head} RETURNS TABLE(node_name text, status text, result jsonb, sqlstate text, error text)"
        ),
    };
    RoutineDefinition::parse(&format!("{head} LANGUAGE {INTERNAL} AS ''"))
}
