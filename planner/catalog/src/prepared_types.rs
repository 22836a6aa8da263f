//! Resolves the users' types that a PREPARE declares, so that a later search path does not change them.

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::columns::user_type;
use meridian_planner_syntax::statements::prepare::PreparedBody;
use meridian_planner_syntax::type_names::rename_type;
use meridian_planner_syntax::types::element_type;
use meridian_proto::SqlType;
use meridian_proto::object::ObjectKind;

use crate::statement_catalog::StatementCatalog;

impl StatementCatalog {
    /// The statement to prepare. Among the types `passed`, a domain gets its base type.
    pub fn typed_statement(&self, body: &PreparedBody, passed: &mut [Option<SqlType>]) -> Result<Statement, SqlError> {
        let mut types = body.user_types.clone();
        for (declared, passed) in types.iter_mut().zip(passed) {
            let Some(declared) = declared else { continue };
            let Some(name) = user_type(declared) else { continue };
            let Some(schema) = self.namespace_of(&name).map(str::to_owned) else { continue };
            if let Some(object) = self.object(&name).filter(|_| element_type(declared).is_none())
                && let ObjectKind::Domain(domain) = &object.kind
            {
                *passed = Some(domain.value.sql_type.clone());
            }
            rename_type(declared, &QualifiedName { schema: Some(schema), ..name });
        }
        body.with_casts(&types)
    }
}
