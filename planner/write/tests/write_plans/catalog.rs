//! A catalog in memory. Each table has the integer columns `id` and `v`, and its name tells what else it has.
//!
//! The routines `reads`, `writes` and `harmless` are volatile, and take one integer. `reads` reads every table.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_binder::catalog::{BinderCatalog, ResolvedRelation, TablePolicies, TargetCatalog};
use meridian_planner_binder::registry::{
    self, FunctionImpl, FunctionKind, FunctionOverload, OpaqueHandle, TypePattern, Volatility,
};
use meridian_planner_binder::tree::{BoundExpr, BoundTable};
use meridian_planner_binder::types::{BoundField, DomainType, ExprType};
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_write::catalog::{RoutineEffects, RowRoutine, WriteCatalog};
use meridian_proto::catalog::{Hypertable, Table, TableKind};
use meridian_proto::constraint::{
    Constraint, ConstraintKind, ConstraintTiming, ForeignKey, KeyConstraint, ReferenceAction,
};
use meridian_proto::object::{Trigger, TriggerEvent};
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::{CatalogVersion, ColumnId, DatabaseId, GroupId, SchemaVersion, SqlType, TableId};

const ID: ColumnId = ColumnId(1);
const V: ColumnId = ColumnId(2);
const PARENT: TableId = TableId(1);
const TREE: TableId = TableId(2);
const CASCADING: TableId = TableId(3);

pub struct MemoryCatalog(Vec<Arc<Table>>);

impl MemoryCatalog {
    pub fn new() -> Self {
        let partial = KeyConstraint { condition: Some("v > 0".to_owned()), ..KeyConstraint::default() };
        let computed = KeyConstraint { parts: vec!["abs(id)".to_owned()], ..KeyConstraint::default() };
        let tables = [
            ("parent", None, vec![primary_key()]),
            ("tree", None, vec![primary_key(), foreign_key(TREE)]),
            ("cascading", None, vec![primary_key()]),
            ("writing_child", Some("writes(0)"), vec![foreign_key(CASCADING)]),
            ("expression_key", None, vec![constraint(ID, ConstraintKind::Key(computed))]),
            ("child", None, vec![primary_key(), foreign_key(PARENT)]),
            ("plain", None, vec![]),
            ("keyed", None, vec![primary_key()]),
            ("partial_key", None, vec![constraint(ID, ConstraintKind::Key(partial))]),
            ("hyper", None, vec![primary_key()]),
            ("triggered", None, vec![primary_key()]),
            ("reading_trigger", None, vec![]),
            ("constant_default", Some("7"), vec![]),
            ("reading_default", Some("reads(0)"), vec![]),
            ("writing_default", Some("writes(0)"), vec![]),
        ];

        let tables = (1..).zip(tables).map(|(id, (name, default, constraints))| Table {
            id: TableId(id),
            database: DatabaseId(1),
            namespace: "public".to_owned(),
            name: name.to_owned(),
            schema: TableSchema {
                version: SchemaVersion(1),
                columns: vec![column(ID, "id", None), column(V, "v", default)],
            },
            kind: if name == "hyper" { TableKind::Hypertable(hypertable()) } else { TableKind::Reference },
            group: GroupId(1),
            replication_factor: 1,
            in_sync_min: 1,
            created: CatalogVersion(1),
            constraints,
            last_column: V,
            generated: Vec::new(),
            skips_foreign_keys: false,
            row_security: Box::default(),
        });
        Self(tables.map(Arc::new).collect())
    }

    pub fn table(&self, name: &str) -> &Arc<Table> {
        self.0.iter().find(|table| table.name == name).unwrap_or_else(|| panic!("there is no table {name}"))
    }
}

impl WriteCatalog for MemoryCatalog {
    fn is_referenced(&self, table: &Table) -> bool {
        [PARENT, TREE, CASCADING].contains(&table.id)
    }

    fn find_references_to(&self, referenced: TableId) -> Vec<(Arc<Table>, Constraint)> {
        let mut found = Vec::new();
        for table in &self.0 {
            let refers = |constraint: &&Constraint| constraint.foreign().is_some_and(|key| key.table == referenced);
            found.extend(table.constraints.iter().filter(refers).map(|key| (Arc::clone(table), key.clone())));
        }
        found
    }

    fn has_any_routine(&self) -> bool {
        true
    }

    fn has_any_trigger(&self) -> bool {
        true
    }

    fn has_policies(&self, _table: &Table) -> bool {
        false
    }

    /// The only such expression is the condition of the partial key.
    fn reads_column(&self, _table: &Table, _expression: &str, test: &dyn Fn(usize) -> bool) -> bool {
        test(1)
    }

    fn has_triggers(&self, table: &Table) -> bool {
        table.name.contains("trigger")
    }

    fn has_row_triggers(&self, table: &Table, _event: TriggerEvent) -> bool {
        self.has_triggers(table)
    }

    fn has_transition_tables(&self, _table: &Table, _event: TriggerEvent) -> bool {
        false
    }

    fn triggers_read(&self, table: &Table, event: TriggerEvent, _assigned: &[usize]) -> bool {
        self.triggers_may_reach(table, event)
    }

    fn triggers_may_reach(&self, table: &Table, _event: TriggerEvent) -> bool {
        table.name == "reading_trigger"
    }

    fn triggers_read_sequences(&self, _table: &Table, _event: TriggerEvent) -> bool {
        false
    }

    fn before_triggers_may_reach(&self, table: &Table, _other: &Table) -> bool {
        table.name == "reading_trigger"
    }

    fn trigger_may_reach(&self, _trigger: &Trigger, _table: &Table) -> bool {
        false
    }

    fn reads_table(&self, code: RowRoutine<'_>, _table: &Table) -> bool {
        calls(code, "reads")
    }

    fn effects_of(&self, code: RowRoutine<'_>) -> RoutineEffects {
        if calls(code, "writes") { RoutineEffects::Writes } else { RoutineEffects::None }
    }
}

impl TargetCatalog for MemoryCatalog {
    fn target(&self, name: &QualifiedName) -> Result<Arc<Table>, SqlError> {
        Ok(Arc::clone(self.table(&name.name)))
    }

    fn scan(&self, _name: &QualifiedName, table: &Arc<Table>) -> Result<OpaqueHandle, SqlError> {
        Ok(Arc::new(table.id))
    }

    fn column(&self, column: &Column) -> BoundField {
        BoundField::of_arrow(&column.field(), |_| None)
    }
}

impl BinderCatalog for MemoryCatalog {
    fn relation(&self, name: &QualifiedName) -> Result<ResolvedRelation<'_>, SqlError> {
        let table = self.table(&name.name);
        Ok(ResolvedRelation::Table(BoundTable {
            name: QualifiedName { schema: Some(table.namespace.clone()), name: table.name.clone() },
            columns: table.schema.columns.iter().map(|column| self.column(column)).collect(),
            domains: Vec::new(),
            key: Vec::new(),
            is_hypertable: table.hypertable().is_some(),
            policy: None,
            handle: self.scan(name, table)?,
        }))
    }

    fn policies(&self, _table: &QualifiedName) -> Result<Option<TablePolicies<'_>>, SqlError> {
        Ok(None)
    }

    fn user_type(&self, _name: &QualifiedName) -> Option<ExprType> {
        None
    }

    fn domain(&self, _name: &QualifiedName) -> Option<(Arc<DomainType>, BoundField)> {
        None
    }

    fn domain_by_oid(&self, _oid: u32) -> Option<(Arc<DomainType>, BoundField)> {
        None
    }

    fn routines(&self, name: &QualifiedName) -> Result<Vec<Arc<FunctionOverload>>, SqlError> {
        if !["reads", "writes", "harmless"].contains(&name.name.as_str()) {
            return Ok(Vec::new());
        }

        let takes_integer =
            |function: &&Arc<FunctionOverload>| matches!(function.result, TypePattern::Exact(ExprType::Int4));
        let model = registry::find("abs").iter().find(takes_integer).unwrap();
        Ok(vec![Arc::new(FunctionOverload {
            name: name.name.clone(),
            schema: Some("public".to_owned()),
            volatility: Volatility::Effects,
            implementation: FunctionImpl::Routine(Arc::new(())),
            ..FunctionOverload::clone(model)
        })])
    }

    fn derive(&self, _kernel: &str, _kind: FunctionKind, _arguments: &[BoundExpr]) -> Option<ExprType> {
        None
    }
}

fn calls(code: RowRoutine<'_>, name: &str) -> bool {
    matches!(code, RowRoutine::Routine(text) | RowRoutine::Expression(text) if text.starts_with(name))
}

fn column(id: ColumnId, name: &str, default: Option<&str>) -> Column {
    Column {
        id,
        name: name.to_owned(),
        sql_type: SqlType::Int4,
        not_null: false,
        default: default.map(str::to_owned),
        modifier: None,
        missing: None,
        collation: None,
    }
}

fn constraint(column: ColumnId, kind: ConstraintKind) -> Constraint {
    Constraint { oid: 0, name: format!("on_{}", column.0), columns: vec![column], kind }
}

fn primary_key() -> Constraint {
    constraint(ID, ConstraintKind::Key(KeyConstraint { is_primary: true, ..KeyConstraint::default() }))
}

fn foreign_key(table: TableId) -> Constraint {
    let key = ForeignKey {
        table,
        columns: vec![ID],
        on_delete: if table == CASCADING { ReferenceAction::SetDefault } else { ReferenceAction::NoAction },
        on_update: ReferenceAction::NoAction,
        timing: ConstraintTiming::default(),
        is_full: false,
        set_on_delete: Vec::new(),
    };
    constraint(V, ConstraintKind::Foreign(key))
}

fn hypertable() -> Hypertable {
    Hypertable {
        id: 1,
        time_column: ID,
        chunk_interval_us: 1000,
        past_intervals: Vec::new(),
        integer_now: None,
        space: Vec::new(),
        past_slots: Vec::new(),
        chosen: meridian_proto::chosen_slots::ChosenSlots::default(),
        declared: Vec::new(),
        compression: None,
        series: None,
    }
}
