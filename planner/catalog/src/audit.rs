//! The lines of the audit log for effects that no command tag tells of. A line is written before its effect, since a
//! statement that fails or is canceled afterwards may leave the effect behind.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use datafusion::scalar::ScalarValue;
use meridian_planner_base::environment::StatementEnvironment;
use tracing::info;

use crate::audited_call::AuditedCall;
use crate::statement_catalog::StatementCatalog;

impl StatementCatalog {
    /// Writes a line with the client's statement. Within a routine, its constants may be secrets, and are hidden.
    pub fn audit(&self, event: &str, object: Option<&str>, environment: &StatementEnvironment) {
        let statement = self.activity.note(environment.pid, |client| client.logged_statement(self.overlay.is_nested));
        let settings = environment.settings();
        info!(
            target: "audit",
            user = settings.login(),
            role = environment.user,
            pid = environment.pid,
            database = environment.database,
            application = settings.text("application_name"),
            object,
            statement,
            "{event}"
        );
    }

    /// The catalog of one call of a built-in function.
    pub(crate) fn for_call(
        &self,
        function: &'static str,
        arguments: &[ScalarValue],
        environment: &Arc<StatementEnvironment>,
    ) -> Self {
        let object = arguments.first().filter(|first| !first.is_null()).map(ScalarValue::to_string);
        let call = AuditedCall { function, object, environment: Arc::clone(environment), is_logged: false.into() };
        let mut catalog = self.clone();
        Arc::make_mut(&mut catalog.overlay).call = Some(Arc::new(call));
        catalog
    }

    /// Writes the line of the running call. `object` takes the place of its first argument.
    pub(crate) fn audit_call(&self, object: Option<&str>) {
        if let Some(call) = &self.overlay.call
            && !call.is_logged.swap(true, Ordering::Relaxed)
        {
            self.audit(call.function, object.or(call.object.as_deref()), &call.environment);
        }
    }
}
