//! The collation of an expression, which follows from those of its operands
//! (<https://www.postgresql.org/docs/15/collation.html#COLLATION-CONCEPTS>).
//!
//! Unlike in PostgreSQL, collations that sort by bytes never conflict, since released versions let them meet.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_proto::collation::Collation;
use meridian_proto::sqlstate::{COLLATION_MISMATCH, INDETERMINATE_COLLATION};

use crate::Result;

/// A later variant overrides an earlier one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DerivedCollation {
    /// That of the database. Values that are no strings have it too.
    #[default]
    Default,
    /// That of a column or a type.
    Implicit(Arc<Collation>),
    /// Two implicit ones have met. That is an error only where a collation is needed.
    Conflict(Arc<[Arc<Collation>; 2]>),
    /// That of a COLLATE clause.
    Explicit(Arc<Collation>),
}

impl DerivedCollation {
    /// The collation of a column that is declared with this one.
    #[must_use]
    pub fn declared(collation: Option<Arc<Collation>>) -> Self {
        collation.filter(|collation| !collation.is_default()).map_or(Self::Default, Self::Implicit)
    }

    /// The collation that operands have together. Fails if two COLLATE clauses disagree.
    pub fn combined<'a>(operands: impl IntoIterator<Item = &'a Self>) -> Result<Self> {
        operands.into_iter().try_fold(Self::Default, Self::merge)
    }

    fn merge(self, other: &Self) -> Result<Self> {
        Ok(match (&self, other) {
            (Self::Explicit(one), Self::Explicit(other)) if !agree(one, other) => {
                return Err(mismatch("explicit", one, other));
            }
            (Self::Implicit(one), Self::Implicit(other)) if !agree(one, other) => {
                Self::Conflict(Arc::new([Arc::clone(one), Arc::clone(other)]))
            }
            (_, Self::Default)
            | (Self::Explicit(_), _)
            | (Self::Conflict(_) | Self::Implicit(_), Self::Implicit(_)) => self,
            _ => other.clone(),
        })
    }

    /// The collation that a query's reader sees. A COLLATE clause does not reach that far.
    #[must_use]
    pub fn of_result(&self) -> Self {
        match self {
            Self::Explicit(collation) => Self::declared(Some(Arc::clone(collation))),
            other => other.clone(),
        }
    }

    /// `None` for that of the database, and for a conflict.
    #[must_use]
    pub fn named(&self) -> Option<&Arc<Collation>> {
        match self {
            Self::Implicit(collation) | Self::Explicit(collation) if !collation.is_default() => Some(collation),
            _ => None,
        }
    }

    /// Like [`Self::named`], for an operation such as "string comparison" that needs a collation.
    pub fn needed_for(&self, operation: &str) -> Result<Option<&Arc<Collation>>> {
        if let Self::Conflict(_) = self {
            let message = format!("could not determine which collation to use for {operation}");
            return Err(SqlError::new(INDETERMINATE_COLLATION, message)
                .with_hint("Use the COLLATE clause to set the collation explicitly."));
        }
        Ok(self.named())
    }

    /// Rejects a conflict in a sort key.
    pub fn check_sortable(&self) -> Result<()> {
        let Self::Conflict(both) = self else { return Ok(()) };
        Err(mismatch("implicit", &both[0], &both[1])
            .with_hint("You can choose the collation by applying the COLLATE clause to one or both expressions."))
    }
}

fn agree(one: &Collation, other: &Collation) -> bool {
    one == other || (one.order().is_none() && other.order().is_none())
}

fn mismatch(strength: &str, one: &Collation, other: &Collation) -> SqlError {
    let message = format!("collation mismatch between {strength} collations \"{}\" and \"{}\"", one.name, other.name);
    SqlError::new(COLLATION_MISMATCH, message)
}
