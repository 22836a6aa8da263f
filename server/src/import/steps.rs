//! The statements of an import's plan: those that create objects, and those that create roles and give them access.

use serde::{Deserialize, Serialize};
use tokio_postgres::Row;

#[derive(Default)]
pub struct ImportStep {
    pub statement: String,
    pub kind: StepKind,
    /// Whether the import ends if the target rejects the statement.
    pub is_required: bool,
    /// The object that the statement creates, as GRANT names it.
    pub object: Option<String>,
    /// The table or aggregate with which the statement's effect ends.
    pub relation: Option<String>,
    /// The tables that a foreign key refers to, or that a continuous aggregate reads. Before the rows, the types that
    /// the statement alters or needs, each as `TYPE name`.
    pub referenced: Vec<String>,
    /// The statement that takes the effect back.
    pub undo: Option<String>,
    /// The statement that brings the object of an earlier run up to date.
    pub amendment: Option<String>,
    /// The quoted role that runs the statement, if the importing role does not.
    pub role: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepKind {
    /// Any other statement that precedes the rows.
    Definition,
    Collation,
    Enum,
    Routine,
    Table,
    /// A space key that the import has chosen.
    SpaceKey,
    /// A key, check, index or policy. Its time grows with the rows, or a query needs it.
    Key,
    ForeignKey,
    Aggregate,
    View,
    Compression,
    /// A policy that neither adds nor deletes rows of a table.
    HarmlessJob,
    /// A statement that waits until the source no longer changes.
    #[default]
    Late,
}

/// A setting of the database or of a role, with the statement that resets it.
pub struct ImportSetting {
    pub statement: String,
    pub undo: String,
}

/// A privilege on the database or a schema that PUBLIC lacks in the source.
pub struct PublicClosing {
    pub statement: String,
    /// A query that gives a row if PUBLIC has the privilege in the target.
    pub probe: String,
}

/// A statement that gives a role an object, a privilege or a group.
pub struct ImportGrant {
    pub statement: String,
    /// The object of a step, without which the statement is left out.
    pub object: Option<String>,
    pub undo: Option<String>,
    pub phase: GrantPhase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrantPhase {
    /// Lets an owner read its table while the follower holds it.
    Following,
    Always,
    Finished,
    /// A default privilege. It comes with the end of the ledger, since it would open the objects of a resumed run.
    Last,
}

/// A role that the target must have.
pub struct ImportRole {
    pub name: String,
    pub quoted: String,
    /// Its attributes; `None` for a role that is only created to own objects.
    pub options: Option<String>,
    pub verifier: Option<String>,
    pub is_superuser: bool,
    pub bypasses_row_security: bool,
    pub creates_roles: bool,
    pub is_owner: bool,
    pub has_members: bool,
    pub groups: Vec<String>,
}

impl ImportStep {
    pub fn required(statement: String) -> Self {
        Self { statement, is_required: true, ..Self::default() }
    }

    pub fn optional(statement: String) -> Self {
        Self { statement, ..Self::default() }
    }

    pub fn from_row(row: &Row) -> Self {
        let kind = serde_json::Value::String(row.get("kind"));
        Self {
            statement: row.get("statement"),
            kind: serde_json::from_value(kind).expect("the plan's queries name known kinds"),
            is_required: row.get("is_required"),
            object: row.get("object"),
            relation: row.get("relation"),
            referenced: row.get("referenced"),
            undo: row.get("undo"),
            amendment: row.get("amendment"),
            role: None,
        }
    }

    /// The statement, with those that must share its transaction.
    pub fn script(&self) -> String {
        let statement = &self.statement;
        match (&self.role, self.kind, &self.object) {
            (Some(role), ..) => format!("SET ROLE {role};\n{statement};\nSET ROLE NONE"),
            // Every role may call a new routine.
            (None, StepKind::Routine, Some(routine)) => format!("{statement};\nREVOKE ALL ON {routine} FROM PUBLIC"),
            _ => statement.clone(),
        }
    }

    /// The name under which the ledger knows an object whose statement may change between runs.
    pub fn lasting_object(&self) -> Option<&str> {
        match self.kind {
            StepKind::Collation | StepKind::Enum | StepKind::Routine | StepKind::Table => self.object.as_deref(),
            _ => None,
        }
    }
}

impl ImportGrant {
    pub fn from_row(row: &Row) -> Self {
        let phase = match row.get("phase") {
            "following" => GrantPhase::Following,
            "always" => GrantPhase::Always,
            "last" => GrantPhase::Last,
            _ => GrantPhase::Finished,
        };
        Self { statement: row.get("statement"), object: row.get("object"), undo: row.get("undo"), phase }
    }
}

impl ImportRole {
    pub fn from_row(row: &Row) -> Self {
        Self {
            name: row.get("name"),
            quoted: row.get("quoted"),
            options: row.get("options"),
            verifier: None,
            is_superuser: row.get("rolsuper"),
            bypasses_row_security: row.get("rolbypassrls"),
            creates_roles: row.get("rolcreaterole"),
            is_owner: row.get("is_owner"),
            has_members: row.get("is_group"),
            groups: row.get("groups"),
        }
    }

    /// The statement that creates the role. It has no password, so that it can be printed.
    pub fn creation(&self) -> String {
        match &self.options {
            Some(options) => format!("CREATE ROLE {} {options}", self.quoted),
            None => format!("CREATE ROLE {}", self.quoted),
        }
    }
}
