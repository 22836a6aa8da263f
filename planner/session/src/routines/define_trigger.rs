//! CREATE, ALTER and DROP of triggers, and the effect of column changes on them.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_binder::types::ExprType;
use meridian_planner_catalog::definition_printer::DefinitionPrinter;
use meridian_planner_catalog::routines::callee::DeclarationType;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::stored::ExpressionScope;
use meridian_planner_plpgsql::frame::{CallFrame, FrameVariable};
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::program::EmbeddedSql;
use meridian_planner_syntax::routines::routine::RoutineName;
use meridian_planner_syntax::routines::statement::TriggerChange;
use meridian_planner_syntax::routines::trigger::CreateTrigger;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::object::{ObjectKind, SchemaObject, Trigger, TriggerEvent};
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::{
    DATATYPE_MISMATCH, DUPLICATE_OBJECT, INSUFFICIENT_PRIVILEGE, INVALID_OBJECT_DEFINITION, UNDEFINED_OBJECT,
};
use meridian_proto::table_lock::LockMode;

use super::executor::interpreter;
use crate::ddl::named_column;
use crate::session::Session;
use meridian_planner_write::executors::has_references;

impl Session {
    pub(super) async fn create_trigger(
        &mut self,
        create: &CreateTrigger,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let table = catalog.target(&create.table).map_err(|error| {
            let is_view =
                catalog.object(&create.table).is_some_and(|object| matches!(object.kind, ObjectKind::View(_)));
            if is_view && !create.trigger.is_for_rows {
                SqlError::unsupported("triggers on views are not supported")
            } else {
                error
            }
        })?;
        catalog.check_table(&table, Privileges::TRIGGER)?;
        if create.trigger.has_transition_tables() {
            catalog.view.cluster_version().require(ClusterVersion::THIRD, "a transition table")?;
        }
        let function = RoutineName {
            is_procedure: None,
            is_aggregate: false,
            name: create.function.clone(),
            types: Some(Vec::new()),
        };
        let callee = catalog.callee(&*catalog.find_routine(&function)?)?;
        catalog.check_execute(&callee, &self.role_name())?;
        if callee.result != DeclarationType::Trigger {
            return Err(SqlError::new(
                INVALID_OBJECT_DEFINITION,
                format!("function {} must return type trigger", create.function.name),
            ));
        }
        if catalog.overlay.temporary == callee.routine.name.schema
            && catalog.overlay.temporary.as_ref() != Some(&table.namespace)
        {
            return Err(SqlError::unsupported("a trigger of a permanent table cannot call a temporary function"));
        }
        let mut trigger = Trigger { table: table.id, function: callee.oid, ..create.trigger.clone() };
        trigger.columns.iter().try_for_each(|name| named_column(&table, name).map(drop))?;
        if let Some(text) = &mut trigger.condition {
            let scope = ExpressionScope::Trigger(Arc::clone(&table));
            *text = DefinitionPrinter::new(&self.planning(catalog), catalog).routine_expression(text, &scope)?;
        }
        self.check_condition(&trigger, &table, catalog)?;
        self.lock_definition(&table, LockMode::ShareRowExclusive, catalog, &self.routine_state.cancel()).await?;
        match find(catalog, &table, &trigger.name) {
            Some(oid) if create.replaces => self.queue_ddl(MetaCommand::AlterObject(stored(oid, trigger, &table))),
            Some(_) => Err(exists(&trigger.name, &table)),
            None => self.ddl().queue_new_object(stored(0, trigger, &table), catalog).await.map(drop),
        }
    }

    fn check_condition(
        &mut self,
        trigger: &Trigger,
        table: &Table,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let Some(condition) = trigger.condition.as_deref().map(EmbeddedSql::expression) else { return Ok(()) };
        let frame = rows_frame(table, catalog)?;
        let mut interpreter = interpreter(self);
        let names = &interpreter.parsed(&condition)?.names;
        for (row, event) in [("OLD", TriggerEvent::Insert), ("NEW", TriggerEvent::Delete)] {
            let is_named = names.iter().any(|name| name[0] == row.to_ascii_lowercase());
            if is_named && (trigger.fires_on(event) || !trigger.is_for_rows) {
                return Err(SqlError::new(
                    INVALID_OBJECT_DEFINITION,
                    format!("this trigger's WHEN condition cannot reference {row} values"),
                ));
            }
        }
        match interpreter.describe(&frame, &condition).map_err(SqlError::without_place)?.as_deref() {
            Some([column]) if column.value_type == ExprType::Bool => Ok(()),
            _ => Err(SqlError::new(DATATYPE_MISMATCH, "argument of WHEN must be type boolean")),
        }
    }

    pub(super) async fn alter_triggers(
        &mut self,
        table: &QualifiedName,
        name: Option<&str>,
        change: &TriggerChange,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let if_exists = matches!(change, TriggerChange::Drop { if_exists: true });
        let table = match catalog.target(table) {
            Ok(table) => table,
            Err(error) => return self.skip_if(if_exists, error),
        };
        catalog.check_table_owner(&table)?;
        if let Some(name) = name.filter(|name| find(catalog, &table, name).is_none()) {
            let message = format!("trigger \"{name}\" for table \"{}\" does not exist", table.name);
            return self.skip_if(if_exists, SqlError::new(UNDEFINED_OBJECT, message));
        }
        let mode = match change {
            TriggerChange::Comment(_) => None,
            TriggerChange::Enable { .. } => Some(LockMode::ShareRowExclusive),
            TriggerChange::Drop { .. } | TriggerChange::Rename(_) => Some(LockMode::AccessExclusive),
        };
        if let Some(mode) = mode {
            self.lock_definition(&table, mode, catalog, &self.routine_state.cancel()).await?;
        }
        if let TriggerChange::Enable { is_on, is_all: true } = change {
            self.switch_foreign_keys(&table, *is_on, catalog).await?;
        }
        for (object, trigger) in catalog
            .triggers()
            .filter(|(_, trigger)| trigger.table == table.id && name.is_none_or(|name| name == trigger.name))
        {
            let altered = |trigger| MetaCommand::AlterObject(stored(object.oid, trigger, &table));
            match change {
                TriggerChange::Drop { .. } => self.queue_ddl(MetaCommand::DropObject { oid: object.oid }),
                TriggerChange::Comment(text) => self.keep_comment(object.oid, text),
                TriggerChange::Enable { is_on: is_enabled, .. } => {
                    self.queue_ddl(altered(Trigger { is_enabled: *is_enabled, ..trigger.clone() }))
                }
                TriggerChange::Rename(name) if find(catalog, &table, name).is_some() => Err(exists(name, &table)),
                TriggerChange::Rename(name) => {
                    self.queue_ddl(altered(Trigger { name: name.clone(), ..trigger.clone() }))
                }
            }?;
        }
        Ok(())
    }

    /// PostgreSQL enforces foreign keys by triggers, which only a superuser may switch.
    async fn switch_foreign_keys(
        &mut self,
        table: &Table,
        is_on: bool,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let has_keys = has_references(table, catalog);
        if has_keys && !catalog.actor.is_superuser {
            let message = format!("permission denied: the foreign keys of \"{}\" are system triggers", table.name);
            return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message).with_hint("Use USER in place of ALL."));
        }
        let skips_foreign_keys = has_keys && !is_on;
        if skips_foreign_keys == table.skips_foreign_keys {
            return Ok(());
        }
        let (table, _) = self.definition(table.id).await?;
        self.queue_table(Table { skips_foreign_keys, ..table })
    }
}

fn rows_frame(table: &Table, catalog: &StatementCatalog) -> Result<CallFrame, SqlError> {
    let fields = catalog.fields_of_table(table)?;
    let variables = ["old", "new"].map(|name| FrameVariable::new(name, DeclarationType::Row(Arc::clone(&fields))));
    Ok(CallFrame { variables: variables.into(), ..CallFrame::default() })
}

fn find(catalog: &StatementCatalog, table: &Table, name: &str) -> Option<u32> {
    catalog
        .triggers()
        .find(|(_, trigger)| trigger.table == table.id && trigger.name == name)
        .map(|(object, _)| object.oid)
}

fn stored(oid: u32, trigger: Trigger, table: &Table) -> SchemaObject {
    let name = trigger.object_name();
    SchemaObject {
        oid,
        database: table.database,
        namespace: table.namespace.clone(),
        name,
        kind: ObjectKind::Trigger(trigger),
    }
}

fn exists(name: &str, table: &Table) -> SqlError {
    SqlError::new(DUPLICATE_OBJECT, format!("trigger \"{name}\" for relation \"{}\" already exists", table.name))
}
