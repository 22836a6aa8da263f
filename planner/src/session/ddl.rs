//! CREATE TABLE, DROP TABLE and create_hypertable. Outside of a transaction a command is proposed to the catalog at
//! once. Inside one, commands are collected until COMMIT, and proposed as a single entry.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, Int32Array, RecordBatch, StringArray};
use datafusion::scalar::ScalarValue;
use futures::StreamExt;
use meridian_client::cluster::Sealed;
use meridian_proto::catalog::{Hypertable, SpaceDimension, Table, TableKind, table_of_batch};
use meridian_proto::command::{Command, CreateHypertable, CreateTable as CreateTableCommand, DimensionChange, Reply};
use meridian_proto::constraint::{Constraint, ConstraintKind};
use meridian_proto::object::{Object, ObjectKind, Sequence};
use meridian_proto::role::{ObjectClass, ObjectName, Privileges};
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::time::US_PER_DAY;
use meridian_proto::{CatalogVersion, ChunkId, ColumnId, Epoch, GroupId, Refusal, SchemaVersion, SqlType, TableId};
use tokio_util::sync::CancellationToken;

use super::Session;
use super::constraints::add_constraints;
use super::query::{PlannedQuery, types_of};
use super::statement::schema_of;
use super::transaction::meta_deadline;
use crate::error::SqlError;
use crate::exec::catalog::{Found, PUBLIC, Pending, StatementCatalog};
use crate::exec::stream::{cancellable, check, ready, start};
use crate::outcome::{Outcome, record_field};
use crate::sql::constraints::SpecKind;
use crate::sql::parse::parse_query_text;
use crate::sql::statement::{ChunkInterval, CreateTable, CreateTableAs, HypertableCall, Insert, InsertSource, Name};

/// Maximum number of attempts to seal the chunks of a table that is being written to.
const SEAL_TRIES_MAX: u32 = 5;
pub(super) fn done(tag: &str) -> Outcome {
    Outcome::Done { tag: tag.to_owned() }
}

impl StatementCatalog {
    /// The schema in which a new object is created.
    pub(super) fn namespace_for_new(&self, name: &Name) -> Result<String, SqlError> {
        let namespace = name.schema.as_deref().unwrap_or(PUBLIC);
        let is_it = |object: &Arc<Object>| matches!(object.kind, ObjectKind::Schema) && object.name == namespace;
        if namespace == PUBLIC || self.objects().iter().any(is_it) {
            return Ok(namespace.to_owned());
        }
        Err(SqlError::new("3F000", format!("schema \"{namespace}\" does not exist")))
    }
}

/// Creates the sequences of serial and identity columns, and makes them the columns' DEFAULT.
fn owned_sequences(
    create: &CreateTable,
    command: &mut CreateTableCommand,
    table: TableId,
    catalog: &StatementCatalog,
) -> Vec<Object> {
    let mut made: Vec<Object> = Vec::new();
    for (column, sequence) in &create.sequences {
        let definition = &mut command.columns[usize::from(column.0) - 1];
        let base = format!("{}_{}_seq", command.name, definition.name);
        let is_free = |name: &String| {
            let name = Name { schema: Some(command.namespace.clone()), name: name.clone() };
            catalog.object(&name).is_none() && made.iter().all(|other| other.name != name.name)
        };
        let names = std::iter::once(base.clone()).chain((1..).map(|number| format!("{base}{number}")));
        let name = names.into_iter().find(is_free).unwrap_or(base);
        let path = format!("{}.{}", quoted(&command.namespace), quoted(&name));
        definition.default = Some(format!("nextval('{}')", path.replace('\'', "''")));
        let kind = ObjectKind::Sequence(Sequence { owner: Some((table, *column)), ..sequence.clone() });
        made.push(Object { oid: 0, namespace: command.namespace.clone(), name, kind });
    }
    made
}

/// Quotes an identifier where that is needed to parse it again.
pub(super) fn quoted(name: &str) -> String {
    let is_plain = name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
        && !name.starts_with(|c: char| c.is_ascii_digit());
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

impl Session {
    pub(super) async fn create_table(
        &mut self,
        create: &CreateTable,
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        self.check_may_write("CREATE TABLE")?;
        let catalog = if self.transaction.is_some() {
            let moment = self.moment(cancel).await?;
            self.statement_catalog(&moment)
        } else {
            // The catalog itself refuses a name that is taken. An up-to-date catalog is needed only to resolve
            // references.
            let refers = create.constraints.iter().any(|spec| matches!(spec.kind, SpecKind::Foreign { .. }));
            let is_elsewhere = create.table.schema.as_deref().is_some_and(|schema| schema != PUBLIC);
            self.describing_catalog(refers || is_elsewhere || !create.sequences.is_empty()).await?
        };
        let namespace = catalog.namespace_for_new(&create.table)?;
        catalog.check_schema(&namespace, Privileges::CREATE)?;
        let mut command = CreateTableCommand {
            namespace: namespace.clone(),
            name: create.table.name.clone(),
            columns: create.columns.clone(),
            if_not_exists: create.if_not_exists,
            constraints: Vec::new(),
            generated: create.generated.clone(),
        };
        if self.transaction.is_some() && catalog.overlay.find(&catalog.view, &namespace, &command.name).is_some() {
            let message = format!("relation \"{}\" already exists", command.name);
            if !create.if_not_exists {
                return Err(SqlError::new("42P07", message));
            }
            self.notice("NOTICE", "42P07", format!("{message}, skipping"));
            return Ok(done("CREATE TABLE"));
        }
        let created = self.created_tables();
        let table_id = table_of_batch(created);
        let sequences = owned_sequences(create, &mut command, table_id, &catalog);
        command.constraints = self.check_definition(create, &command, &catalog)?;
        let relation = |name: &String| ObjectName::Relation { namespace: namespace.clone(), name: name.clone() };
        let mut access = Self::ownership(&catalog, &relation(&command.name), ObjectClass::Relation);
        for sequence in &sequences {
            access.extend(Self::ownership(&catalog, &relation(&sequence.name), ObjectClass::Sequence));
        }
        if self.transaction.is_none() {
            let create = |object| Command::CreateObject { object, replaces: false, if_not_exists: true };
            let mut commands = vec![Command::CreateTable(command)];
            commands.extend(sequences.into_iter().map(create));
            commands.append(&mut access);
            self.propose(Command::Batch(commands), cancel).await?;
            return Ok(done("CREATE TABLE"));
        }
        for object in sequences {
            self.keep_object(object, false);
        }
        if let Some(open) = &mut self.transaction {
            let mut table = pending_table(table_id, &command);
            for constraint in &mut table.constraints {
                if let ConstraintKind::Foreign(foreign) = &mut constraint.kind
                    && foreign.table == TableId(0)
                {
                    foreign.table = table.id;
                }
            }
            open.overlay.created.push(Pending { table: Arc::new(table), rows: vec![] });
            // Inserted before the commands for its sequences, which refer to the table.
            let place = open.ddl.len() - create.sequences.len();
            open.ddl.insert(place, Command::CreateTable(command));
            open.ddl.append(&mut access);
        }
        Ok(done("CREATE TABLE"))
    }

    /// Creates a table with the columns of a query, and inserts the query's rows.
    pub(super) async fn create_table_as(
        &mut self,
        create: &CreateTableAs,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let (_, found) = self.describe_query(&create.query, &types_of(parameters)).await?;
        if create.columns.len() > found.len() {
            return Err(SqlError::new("42601", "too many column names were specified"));
        }
        let named = found.iter().enumerate().map(|(index, column)| Column {
            id: ColumnId(index as u16 + 1),
            name: create.columns.get(index).unwrap_or(&column.name).clone(),
            sql_type: column.sql_type.clone(),
            not_null: false,
            default: None,
            modifier: None,
        });
        let table = CreateTable {
            table: create.table.clone(),
            columns: named.collect(),
            constraints: Vec::new(),
            sequences: Vec::new(),
            generated: Vec::new(),
            if_not_exists: false,
        };
        if create.if_not_exists {
            let moment = self.moment(cancel).await?;
            if self.statement_catalog(&moment).resolve(&create.table).is_some() {
                self.notice("NOTICE", "42P07", format!("relation \"{}\" already exists, skipping", create.table.name));
                return Ok(done("CREATE TABLE AS"));
            }
        }
        self.create_table(&table, cancel).await?;
        if !create.has_rows {
            return Ok(done("CREATE TABLE AS"));
        }
        let source = InsertSource::Query(Arc::clone(&create.query));
        let insert =
            Insert { table: create.table.clone(), columns: Vec::new(), source, conflict: None, returning: None };
        match self.insert(&insert, parameters, cancel).await {
            Ok(Outcome::Done { tag }) => Ok(Outcome::Done { tag: tag.replace("INSERT 0", "SELECT") }),
            Ok(outcome) => Ok(outcome),
            Err(error) => {
                if self.transaction.is_none() {
                    let names = std::slice::from_ref(&create.table);
                    self.drop_tables(names, true, false, &CancellationToken::new()).await?;
                }
                Err(error)
            }
        }
    }

    /// Number of tables that the transaction has created, dropped ones included.
    fn created_tables(&self) -> usize {
        let ddl = self.transaction.as_ref().map_or(&[][..], |open| &open.ddl);
        ddl.iter().filter(|command| matches!(command, Command::CreateTable(_))).count()
    }

    /// Adds an object to the open transaction: for its later statements, and for its commit.
    pub(super) fn keep_object(&mut self, mut object: Object, replaces: bool) {
        object.oid = match &object.kind {
            ObjectKind::Sequence(sequence) => self.gateway.sequences.begin_pending(sequence.clone()),
            ObjectKind::View(_) | ObjectKind::Schema => self.gateway.sequences.number_of_pending(),
        };
        if let Some(open) = &mut self.transaction {
            let is_same = |other: &Arc<Object>| other.namespace == object.namespace && other.name == object.name;
            open.overlay.objects.retain(|other| !(replaces && is_same(other)));
            open.overlay.objects.push(Arc::new(object.clone()));
            open.ddl.push(Command::CreateObject { object, replaces, if_not_exists: false });
        }
    }

    /// Resolves constraints to ids of the catalog. Also compiles DEFAULT and CHECK, so that an invalid expression is
    /// refused now and not at the first row.
    fn check_definition(
        &self,
        create: &CreateTable,
        command: &CreateTableCommand,
        catalog: &StatementCatalog,
    ) -> Result<Vec<Constraint>, SqlError> {
        let mut table = pending_table(TableId(0), command);
        add_constraints(&mut table, &create.constraints, catalog)?;
        let constraints = table.constraints.clone();
        let planning = crate::sql::plan::Planning::new(&self.gateway.base, self.environment(), catalog);
        super::rows::RowMaker::new(Arc::new(table), vec![], &planning, &self.gateway.base)?;
        Ok(constraints)
    }

    pub(super) async fn drop_tables(
        &mut self,
        names: &[Name],
        if_exists: bool,
        cascade: bool,
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        self.check_may_write("DROP TABLE")?;
        let moment = self.moment(cancel).await?;
        let catalog = self.statement_catalog(&moment);
        let mut found = Vec::new();
        for name in names {
            match catalog.resolve(name) {
                Some(table) => found.push(table),
                None if if_exists => {
                    self.notice("NOTICE", "00000", format!("table \"{}\" does not exist, skipping", name.name));
                }
                None => return Err(SqlError::new("42P01", format!("table \"{}\" does not exist", name.name))),
            }
        }
        let tables: Vec<Arc<Table>> = found.iter().map(|found| catalog.table_of(found)).collect();
        tables.iter().try_for_each(|table| catalog.check_table_owner(table))?;
        let mut commands = self.without_references(&tables, cascade, &catalog);
        commands.extend(tables.iter().map(|table| Command::DropTable {
            namespace: table.namespace.clone(),
            name: table.name.clone(),
            if_exists,
        }));
        let Some(open) = &mut self.transaction else {
            if !commands.is_empty() {
                self.propose(Command::Batch(commands), cancel).await?;
            }
            return Ok(done("DROP TABLE"));
        };
        let mut indices = Vec::new();
        for found in found {
            match found {
                Found::Stored(table) => open.overlay.dropped.push(table.id),
                Found::Pending(index) => indices.push(index),
            }
        }
        indices.sort_unstable();
        for index in indices.into_iter().rev() {
            open.overlay.created.remove(index);
        }
        commands.into_iter().for_each(|command| open.push(&catalog.view, command));
        Ok(done("DROP TABLE"))
    }

    /// Removes foreign keys to tables that are to be dropped: those of the dropped tables themselves, and with CASCADE
    /// those of all others.
    fn without_references(
        &mut self,
        dropped: &[Arc<Table>],
        cascade: bool,
        catalog: &StatementCatalog,
    ) -> Vec<Command> {
        let goes = |id: TableId| dropped.iter().any(|table| table.id == id);
        let mut commands = Vec::new();
        for table in catalog.tables() {
            let is_dropped = goes(table.id);
            let points = |constraint: &Constraint| {
                constraint.foreign().is_some_and(|foreign| foreign.table != table.id && goes(foreign.table))
            };
            if !table.constraints.iter().any(points) || !(cascade || is_dropped) {
                continue;
            }
            for constraint in table.constraints.iter().filter(|constraint| points(constraint) && !is_dropped) {
                let message = format!("drop cascades to constraint {} on table {}", constraint.name, table.name);
                self.notice("NOTICE", "00000", message);
            }
            let mut altered = Table::clone(&table);
            altered.constraints.retain(|constraint| !points(constraint));
            commands.push(Command::AlterTable { table: Box::new(altered), from: table.schema.version });
        }
        commands
    }

    /// Proposes a command, and sends the notices of its reply to the client.
    pub(super) async fn propose(&mut self, command: Command, cancel: &CancellationToken) -> Result<Reply, SqlError> {
        let gateway = Arc::clone(&self.gateway);
        let proposed = gateway.cluster.meta.propose(command, meta_deadline());
        // Not cancelled once it is sent, since it may be applied all the same.
        check(cancel)?;
        let (reply, _) = proposed.await?;
        self.tell_skipped(&reply);
        Ok(reply)
    }

    fn tell_skipped(&mut self, reply: &Reply) {
        match reply {
            Reply::Skipped(text) => self.notice("NOTICE", "42P07", text.clone()),
            Reply::Batch(replies) => replies.iter().for_each(|reply| self.tell_skipped(reply)),
            _ => {}
        }
    }

    pub(super) async fn create_hypertable(
        &mut self,
        call: &HypertableCall,
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        self.check_may_write(call.function)?;
        let moment = self.moment(cancel).await?;
        let catalog = self.statement_catalog(&moment);
        let (found, table) = catalog.target(&call.table)?;
        catalog.check_table_owner(&table)?;
        if let Some(hypertable) = table.hypertable() {
            let message = format!("table \"{}\" is already a hypertable", table.name);
            if !call.if_not_exists {
                return Err(SqlError::new("TS110", message));
            }
            self.notice("NOTICE", "TS110", format!("{message}, skipping"));
            return answer(call, &table, hypertable.id, false);
        }
        let command = command_of(call, &table)?;
        if self.has_rows(&catalog, &found, &moment, cancel).await? {
            return Err(not_empty(call, &table.name));
        }
        let time = table.schema.columns.iter().find(|column| column.name == call.time_column);
        if time.is_some_and(|column| !column.not_null) {
            let message = format!("adding not-null constraint to column \"{}\"", call.time_column);
            self.notice("NOTICE", "00000", message);
        }
        if self.transaction.is_none() {
            let sealed = |sealed| Command::CreateHypertable(CreateHypertable { sealed, ..command.clone() });
            let not_empty = || not_empty(call, &table.name);
            let reply = self.propose_sealed(&table, sealed, not_empty, moment.version, cancel).await?;
            let (id, created) = match reply {
                Reply::Hypertable { id, created, .. } => (id, created),
                _ => (0, false),
            };
            return answer(call, &table, id, created);
        }
        // The catalog numbers hypertables in order. So their ids can be predicted before the commit.
        let pending_hypertables = catalog.overlay.created.iter().filter(|p| p.table.hypertable().is_some()).count();
        let highest = moment.view.tables().filter_map(|t| t.hypertable().map(|h| h.id)).max().unwrap_or(0);
        let id = highest + 1 + pending_hypertables as u32;
        if let Some(open) = &mut self.transaction {
            if let Found::Pending(index) = found {
                let table = pending_hypertable(&table, id, &command);
                open.overlay.created[index].table = Arc::new(table);
            }
            open.ddl.push(Command::CreateHypertable(command));
        }
        answer(call, &table, id, true)
    }

    /// Proposes new dimensions of a table, which drop its chunks. A row that is acknowledged after the check for rows
    /// must not be deleted with its chunk (R17). So the chunks are sealed first, and the catalog accepts the change
    /// only while exactly those seals hold.
    pub(super) async fn propose_sealed(
        &mut self,
        table: &Table,
        command: impl Fn(Vec<(ChunkId, Epoch)>) -> Command,
        not_empty: impl Fn() -> SqlError,
        mut version: CatalogVersion,
        cancel: &CancellationToken,
    ) -> Result<Reply, SqlError> {
        let gateway = Arc::clone(&self.gateway);
        let cluster = &gateway.cluster;
        for _ in 0..SEAL_TRIES_MAX {
            check(cancel)?;
            let sealed = match cluster.seal_table(table.id, version, meta_deadline()).await? {
                Sealed::Empty(sealed) => sealed,
                Sealed::Rows => return Err(not_empty()),
                Sealed::Undecided => {
                    let message = format!("table \"{}\" has rows of transactions that are not over", table.name);
                    return Err(SqlError::new("55006", message));
                }
            };
            let proposed = cluster.meta.propose(command(sealed.clone()), meta_deadline()).await;
            // Chunks that still exist are opened again. If the outcome is unknown, their nodes do that.
            let is_applied = matches!(proposed, Ok((Reply::Hypertable { .. } | Reply::Done, _)));
            if !is_applied && !matches!(proposed, Err(Refusal::OutcomeUnknown(_))) {
                cluster.reopen(sealed);
            }
            match proposed {
                Ok((reply, _)) => {
                    self.tell_skipped(&reply);
                    return Ok(reply);
                }
                // Since the seal, a chunk was created or its node was restarted.
                Err(Refusal::Conflict(_)) => (_, version) = cluster.meta.timestamp(meta_deadline()).await?,
                Err(refusal) => return Err(refusal.into()),
            }
        }
        let message = format!("could not serialize access: table \"{}\" is being written to", table.name);
        Err(SqlError::new("40001", message))
    }

    /// Seals the chunks of tables whose dimensions a transaction's DDL changes, before the DDL is proposed (R17).
    /// Returns the chunks to reopen if the proposal is refused.
    pub(super) async fn seal_for(&self, ddl: &mut [Command]) -> Result<Vec<(ChunkId, Epoch)>, Refusal> {
        let mut all = Vec::new();
        if !ddl.iter().any(|command| matches!(command, Command::CreateHypertable(_) | Command::ChangeDimensions(_))) {
            return Ok(all);
        }
        let cluster = &self.gateway.cluster;
        let (_, version) = cluster.meta.timestamp(meta_deadline()).await?;
        let view = cluster.catalog.wait_for(version, meta_deadline()).await?;
        let mut made = Vec::new();
        for command in ddl {
            let (namespace, name, seals, is_new) = match command {
                Command::CreateTable(create) => {
                    made.push((create.namespace.clone(), create.name.clone()));
                    continue;
                }
                Command::CreateHypertable(create) => (&create.namespace, &create.table, &mut create.sealed, true),
                Command::ChangeDimensions(change) if matches!(change.change, DimensionChange::Space(_)) => {
                    (&change.namespace, &change.table, &mut change.sealed, false)
                }
                _ => continue,
            };
            let table = view.table_by_name(namespace, name);
            let is_made_here = made.contains(&(namespace.clone(), name.clone()));
            let is_concerned = |table: &&Arc<Table>| !is_made_here && table.hypertable().is_none() == is_new;
            let Some(table) = table.filter(is_concerned) else { continue };
            match cluster.seal_table(table.id, version, meta_deadline()).await {
                Ok(Sealed::Empty(sealed)) => {
                    all.extend_from_slice(&sealed);
                    *seals = sealed;
                }
                other => {
                    cluster.reopen(all);
                    // The table was empty when the statement checked it.
                    let filled = Refusal::Conflict(format!("rows have come into table \"{}\"", table.name));
                    return Err(other.err().unwrap_or(filled));
                }
            }
        }
        Ok(all)
    }

    /// Whether a query returns a row.
    pub(super) async fn finds_row(&mut self, text: &str, cancel: &CancellationToken) -> Result<bool, SqlError> {
        let PlannedQuery { plan, .. } = self.plan_query(parse_query_text(text)?.as_ref(), &[], cancel).await?;
        let mut rows = start(plan, &self.gateway, cancel)?;
        while let Some(batch) = cancellable(cancel, async { rows.next().await.transpose() }).await? {
            if batch.num_rows() > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn not_empty(call: &HypertableCall, table: &str) -> SqlError {
    let error = SqlError::unsupported(format!("table \"{table}\" is not empty"));
    if call.migrate_data {
        return error.with_detail("migrate_data is not supported.");
    }
    error.with_hint("Create the hypertable first, then INSERT ... SELECT the rows into it.")
}

fn command_of(call: &HypertableCall, table: &Table) -> Result<CreateHypertable, SqlError> {
    let missing = |name: &str| SqlError::new("42703", format!("column \"{name}\" does not exist"));
    let time = table.schema.columns.iter().find(|column| column.name == call.time_column);
    let time = time.ok_or_else(|| missing(&call.time_column))?;
    if !time.sql_type.is_time() {
        let message = format!("invalid type for dimension \"{}\"", call.time_column);
        return Err(SqlError::new("42804", message).with_hint("Use an integer, timestamp, or date type."));
    }
    for (name, _) in &call.space {
        table.schema.position(name).ok_or_else(|| missing(name))?;
    }
    let replication_factor = match call.replication_factor {
        None => None,
        Some(factor) => Some(u16::try_from(factor).ok().filter(|factor| *factor > 0).ok_or_else(|| {
            SqlError::new("22023", "invalid replication factor")
                .with_hint("A hypertable's replication factor must be at least 1.")
        })?),
    };
    Ok(CreateHypertable {
        namespace: table.namespace.clone(),
        table: table.name.clone(),
        time_column: call.time_column.clone(),
        space: call.space.clone(),
        chunk_interval_us: call.interval.map(|interval| interval_of(interval, &time.sql_type)).transpose()?,
        replication_factor,
        data_nodes: call.data_nodes.clone(),
        if_not_exists: call.if_not_exists,
        sealed: Vec::new(),
    })
}

/// The chunk interval in units of the time column.
fn interval_of(interval: ChunkInterval, time: &SqlType) -> Result<i64, SqlError> {
    let is_integer = matches!(time, SqlType::Int2 | SqlType::Int4 | SqlType::Int8);
    let width = match interval {
        ChunkInterval::Us(_) if is_integer => {
            return Err(SqlError::new("22023", format!("invalid interval type for {time} dimension"))
                .with_hint("Use an interval of type integer."));
        }
        ChunkInterval::Us(us) | ChunkInterval::Integer(us) => us,
    };
    let limit = match time {
        SqlType::Int2 => i64::from(i16::MAX),
        SqlType::Int4 => i64::from(i32::MAX),
        _ => i64::MAX,
    };
    if width < 1 || width > limit {
        return Err(SqlError::new("22023", format!("invalid interval: must be between 1 and {limit}")));
    }
    if *time == SqlType::Date && width % US_PER_DAY != 0 {
        return Err(SqlError::new("22023", "invalid interval: must be a multiple of one day"));
    }
    Ok(width)
}

/// A table that its own transaction can use before the commit.
fn pending_table(id: TableId, command: &CreateTableCommand) -> Table {
    let mut columns = command.columns.clone();
    for (index, column) in columns.iter_mut().enumerate() {
        column.id = ColumnId(index as u16 + 1);
    }
    Table {
        id,
        namespace: command.namespace.clone(),
        name: command.name.clone(),
        schema: TableSchema { version: SchemaVersion(1), columns },
        kind: TableKind::Reference,
        group: GroupId(0),
        replication_factor: 1,
        created: CatalogVersion(0),
        last_column: ColumnId(command.columns.len() as u16),
        constraints: command.constraints.clone(),
        generated: command.generated.clone(),
    }
}

fn pending_hypertable(table: &Table, id: u32, command: &CreateHypertable) -> Table {
    let mut table = table.clone();
    let column = |name: &str| table.schema.columns.iter().find(|column| column.name == name).map(|column| column.id);
    let space = command
        .space
        .iter()
        .filter_map(|(name, cells)| column(name).map(|column| SpaceDimension { column, cells: cells.unwrap_or(1) }));
    let kind = TableKind::Hypertable(Hypertable {
        id,
        time_column: column(&command.time_column).unwrap_or_default(),
        chunk_interval_us: command.chunk_interval_us.unwrap_or(1),
        past_intervals: vec![],
        space: space.collect(),
        compression: None,
    });
    table.kind = kind;
    table
}

/// The row that TimescaleDB's function returns.
fn answer(call: &HypertableCall, table: &Table, id: u32, created: bool) -> Result<Outcome, SqlError> {
    let columns = call.columns();
    let schema = Arc::new(schema_of(&columns));
    let id_value = i32::try_from(id).unwrap_or(i32::MAX);
    let text = |text: &str| -> ArrayRef { Arc::new(StringArray::from(vec![text])) };
    let arrays: Vec<ArrayRef> = if call.as_table {
        let id: ArrayRef = Arc::new(Int32Array::from(vec![id_value]));
        let created: ArrayRef = Arc::new(BooleanArray::from(vec![created]));
        if call.generalized { vec![id, created] } else { vec![id, text(&table.namespace), text(&table.name), created] }
    } else {
        let flag = if created { "t" } else { "f" };
        let record = if call.generalized {
            format!("({id},{flag})")
        } else {
            format!("({id},{},{},{flag})", record_field(&table.namespace), record_field(&table.name))
        };
        vec![text(&record)]
    };
    let batch = RecordBatch::try_new(Arc::clone(&schema), arrays)?;
    Ok(Outcome::Rows { columns, schema, rows: ready(batch), tag: "SELECT" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_intervals_are_in_the_units_of_the_time_column() {
        let of = |interval, time: &SqlType| interval_of(interval, time).map_err(|error| error.sqlstate);
        assert_eq!(of(ChunkInterval::Us(US_PER_DAY), &SqlType::Timestamptz), Ok(US_PER_DAY));
        assert_eq!(of(ChunkInterval::Integer(5), &SqlType::Int8), Ok(5));
        assert_eq!(of(ChunkInterval::Us(5), &SqlType::Int8), Err("22023".to_owned()));
        assert_eq!(of(ChunkInterval::Integer(100_000), &SqlType::Int2), Err("22023".to_owned()));
        assert_eq!(of(ChunkInterval::Integer(0), &SqlType::Timestamp), Err("22023".to_owned()));
        assert_eq!(of(ChunkInterval::Us(1), &SqlType::Date), Err("22023".to_owned()));
    }
}
