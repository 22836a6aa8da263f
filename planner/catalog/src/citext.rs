//! The extension citext, whose type lies in the schema `public`. Users' types of the same name come first, since they
//! could be created before it existed.

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::packed::citext::{LETTERS, NAME};
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::DUPLICATE_OBJECT;

use crate::statement_catalog::{PUBLIC, StatementCatalog};

impl StatementCatalog {
    /// Whether the database has the extension.
    pub(crate) fn has_citext(&self) -> bool {
        self.database_now().extensions.iter().any(|name| name == NAME)
    }

    /// Whether the name of a type means citext, unless a user's type has it. The name with its schema needs no
    /// extension, so that a restored table or routine keeps working.
    pub(crate) fn finds_citext(&self, name: &QualifiedName) -> bool {
        name.name == NAME
            && self.has_letters_of_citext()
            && name.schema.as_deref().map_or_else(|| self.has_citext(), |schema| schema == PUBLIC)
    }

    /// Checks whether CREATE EXTENSION may add citext to the database.
    pub fn check_takes_citext(&self) -> Result<(), SqlError> {
        self.view.cluster_version().require(ClusterVersion::THIRD, "extension \"citext\"")?;
        if !self.has_letters_of_citext() {
            return Err(SqlError::unsupported(
                "extension \"citext\" is not supported with the locale of this database",
            )
            .with_hint("Use a database without a locale, or with one such as en_US.UTF-8."));
        }

        let taken = self.check_free(PUBLIC, NAME);
        taken.map_err(|_| SqlError::new(DUPLICATE_OBJECT, "type \"citext\" already exists"))
    }

    /// PostgreSQL brings a citext to lower case by the database's locale, and our values know only one.
    fn has_letters_of_citext(&self) -> bool {
        self.database_collation().is_none_or(|collation| collation.letters() == LETTERS)
    }
}
