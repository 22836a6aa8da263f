//! Decides which policies of row-level security hold for a statement. A chunk has those of its hypertable, and the
//! stored rows of a continuous aggregate inherit those of its sources.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_logical::relations::AppliedPolicies;
use meridian_planner_physical::table::TableReader;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::trees::parse_query_text;
use meridian_proto::catalog::Table;
use meridian_proto::continuous::INTERNAL;
use meridian_proto::object::SchemaObject;
use meridian_proto::role::EVERYBODY;
use meridian_proto::row_security::Policy;
use meridian_proto::sqlstate::INSUFFICIENT_PRIVILEGE;

use crate::actor::EffectiveRole;
use crate::continuous::ResolvedAggregate;
use crate::relation::TableOrChunk;
use crate::statement_catalog::{PUBLIC, PolicySubject, StatementCatalog};

impl StatementCatalog {
    pub(crate) fn applied_policies(&self, name: &QualifiedName) -> Result<Option<AppliedPolicies>, SqlError> {
        let Some(subject) = self.subject().filter(|subject| !subject.bypasses_row_security) else { return Ok(None) };
        let table = match self.named_chunk(name) {
            Some(TableOrChunk::Chunk(table, _)) => Some(table),
            _ => self.storage(name),
        };
        let Some(table) = table.filter(|table| self.hides_rows_from(subject, table)) else { return Ok(None) };
        if !self.settings().is_on("row_security") {
            let message = format!("query would be affected by row-level security policy for table \"{}\"", table.name);
            return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message));
        }
        let own = self.restricts(subject, &table).then(|| policies_for(subject, &table).cloned().collect());
        let mut aggregate = None;
        if let Some(stored) = self.stored_aggregate(&table).filter(|stored| self.inherits(subject, stored)) {
            aggregate = Some((parse_query_text(&stored.query)?, self.within_policy().unchecked()));
        }
        Ok(Some(AppliedPolicies { table, own, relations: Box::new(self.within_policy()), aggregate }))
    }

    /// Whether policies restrict the statement's own role on a table.
    pub fn hides_rows(&self, table: &Table) -> bool {
        self.hides_rows_from(&self.actor, table)
    }

    /// The OIDs of the role's policies, on which a cached plan depends; `None` if the role is exempt.
    pub fn policy_oids(&self, table: &Table) -> Option<Vec<u32>> {
        let subject = self.subject().filter(|subject| self.hides_rows_from(subject, table))?;
        Some(policies_for(subject, table).map(|policy| policy.oid).collect())
    }

    /// The catalog of a policy's condition. Its subqueries have the privileges and policies of the same role.
    #[must_use]
    pub fn within_policy(&self) -> Self {
        let view_owner = self.subject().filter(|subject| subject.role != self.actor.role).cloned();
        let policy_subject = PolicySubject::Privileged;
        Self { search_path: vec![PUBLIC.to_owned()], is_in_view: true, view_owner, policy_subject, ..self.clone() }
    }

    #[must_use]
    pub fn without_policies(self) -> Self {
        Self { policy_subject: PolicySubject::Exempt, ..self }
    }

    /// A refresh runs the functions of the aggregate's owner on all rows, so no policy may keep rows from that role.
    pub fn check_aggregate_owner(&self, aggregate: &ResolvedAggregate) -> Result<(), SqlError> {
        let owner = self.owner_of(&aggregate.object);
        let is_foreign =
            |table: &Arc<Table>| !owner.bypasses_row_security && !owner.owns(&self.view.access(table.id.0));
        let Some(source) = self.protected_sources(aggregate)?.into_iter().find(is_foreign) else { return Ok(()) };
        let message = format!(
            "the owner of continuous aggregate \"{}\" must own table \"{}\", which has row-level security",
            aggregate.object.name, source.name
        );
        Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message)
            .with_hint("Use REASSIGN OWNED, or give the aggregate to a superuser first."))
    }

    /// Rejects a change by which an aggregate fails [`Self::check_aggregate_owner`], unless it did so `before`.
    pub fn check_aggregate_owners(&self, before: &Self) -> Result<(), SqlError> {
        if !self.has_row_security() {
            return Ok(());
        }
        let [after, before] = [self, before].map(Self::untracked);
        let has_failed =
            |oid| before.aggregate_by_oid(oid).is_some_and(|old| before.check_aggregate_owner(&old).is_err());
        for aggregate in after.objects().iter().filter_map(|object| after.aggregate_of(object)) {
            if let Err(error) = after.check_aggregate_owner(&aggregate)
                && !has_failed(aggregate.object.oid)
            {
                return Err(error);
            }
        }
        Ok(())
    }

    pub(crate) fn reader_of(&self, table: &Table) -> TableReader {
        TableReader { hides_rows: self.hides_rows(table), ..self.reader() }
    }

    pub(crate) fn subject_within(&self, view: &SchemaObject) -> PolicySubject {
        match self.subject() {
            None => PolicySubject::Exempt,
            Some(reader) if view.continuous().is_some() => PolicySubject::Reader(Arc::clone(reader)),
            Some(_) => PolicySubject::Privileged,
        }
    }

    fn subject(&self) -> Option<&Arc<EffectiveRole>> {
        match &self.policy_subject {
            PolicySubject::Privileged | PolicySubject::ExemptOn(_) => self.view_owner.as_ref().or(Some(&self.actor)),
            PolicySubject::Reader(reader) => Some(reader),
            PolicySubject::Exempt => None,
        }
    }

    fn hides_rows_from(&self, role: &EffectiveRole, table: &Table) -> bool {
        !role.bypasses_row_security
            && (self.restricts(role, table)
                || self.stored_aggregate(table).is_some_and(|stored| self.inherits(role, &stored)))
    }

    /// Whether the table's own policies hold for a role without BYPASSRLS.
    fn restricts(&self, role: &EffectiveRole, table: &Table) -> bool {
        table.row_security.is_enabled
            && (table.row_security.is_forced || !role.owns(&self.view.access(table.id.0)))
            && !matches!(self.policy_subject, PolicySubject::ExemptOn(id) if id == table.id)
    }

    fn inherits(&self, role: &EffectiveRole, aggregate: &ResolvedAggregate) -> bool {
        !self.protected_sources(aggregate).is_ok_and(|sources| sources.iter().all(|table| !self.restricts(role, table)))
    }

    fn stored_aggregate(&self, table: &Table) -> Option<ResolvedAggregate> {
        (table.namespace == INTERNAL).then(|| self.untracked().aggregate_in(table.id))?
    }

    /// The tables with row-level security that an aggregate reads, also through the aggregates below it.
    fn protected_sources(&self, aggregate: &ResolvedAggregate) -> Result<Vec<Arc<Table>>, SqlError> {
        let mut protected = Vec::new();
        if self.has_row_security() {
            let catalog = self.within_policy().untracked();
            for table in aggregate.relations()?.iter().filter_map(|name| catalog.storage(name)) {
                if let Some(below) = self.stored_aggregate(&table) {
                    protected.extend(self.protected_sources(&below)?);
                }
                protected.extend(Some(table).filter(|table| table.row_security.is_enabled));
            }
        }
        Ok(protected)
    }

    fn has_row_security(&self) -> bool {
        self.view.tables().chain(self.overlay.altered.values()).any(|table| table.row_security.is_enabled)
    }
}

fn policies_for<'a>(role: &'a EffectiveRole, table: &'a Table) -> impl Iterator<Item = &'a Policy> {
    table
        .row_security
        .policies
        .iter()
        .filter(|policy| policy.roles.iter().any(|named| *named == EVERYBODY || role.acts_as(*named)))
}
