//! Whether a statement may use the plan cache, and the keys of a write's entries there.

use meridian_cluster::DefinitionsVersion;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::evaluation::SharedEvaluation;
use meridian_planner_base::settings::SessionSettings;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_generic::generic_rows::is_short;
use meridian_planner_generic::key::{push_settings, push_text};
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_proto::SqlType;

use crate::plan_cache::EntryKey;
use crate::session::Session;
use crate::state::nesting::CacheOrigin;

/// Room for a usual key, so that it is allocated once.
const KEY_BYTES: usize = 128;

pub(crate) const NO_FINGERPRINT: &str = "the text is too long, or has a string with a prefix or in dollar quotes";

impl Session {
    pub(crate) fn caches_plans(&self) -> bool {
        caches_plans(&self.settings(), &self.evaluation)
    }

    /// An entry must not depend on anything that only one transaction has created or changed.
    pub(crate) fn may_use_cache(&self, catalog: &StatementCatalog) -> bool {
        self.caches_plans() && catalog.overlay.is_empty()
    }

    /// The key has the state of the session that the binder reads. The shape has the variables of a routine.
    pub(crate) fn make_write_key<'a>(
        &self,
        syntax: WriteSyntax<'a>,
        catalog: &StatementCatalog,
        environment: &StatementEnvironment,
    ) -> Option<EntryKey<'a>> {
        let shape = syntax.shape()?;
        if self.observed_plans.is_explained || !self.may_use_cache(catalog) {
            return None;
        }

        Some(EntryKey { shape, variant: make_session_key(environment, catalog) })
    }

    /// `None` if the routines that are compiled now serve no later statement.
    pub(crate) fn find_cache_origin(&self, catalog: &StatementCatalog) -> Option<CacheOrigin> {
        // No statement that reads a transition table is compiled.
        if !self.caches_plans() || !catalog.overlay.has_shared_definitions() {
            return None;
        }
        let session_key = make_session_key(&self.environment(), catalog);
        Some(CacheOrigin { definitions: DefinitionsVersion::of(&catalog.view), session_key })
    }

    /// The key of the types of a write's parameters and columns. Many drivers ask for those before each execution.
    pub(super) fn make_description_key<'a>(
        &self,
        syntax: WriteSyntax<'a>,
        declared: &[Option<SqlType>],
        catalog: &StatementCatalog,
        environment: &StatementEnvironment,
    ) -> Option<EntryKey<'a>> {
        let mut key = self.make_write_key(syntax, catalog, environment)?;
        match syntax {
            WriteSyntax::Insert(insert) => insert.simple_values()?.push_layout(&mut key.variant)?,
            WriteSyntax::Other(_) => push_text(&mut key.variant, syntax.fingerprint()?.text()),
        }
        key.variant.extend(declared.iter().flat_map(|declared| format!("{declared:?}").into_bytes()));
        Some(key)
    }
}

/// The reason for which no plan of a statement may be cached or taken from the cache.
pub(crate) fn refusal_of(environment: &StatementEnvironment, catalog: &StatementCatalog) -> Option<&'static str> {
    if !environment.settings().is_on("meridian.enable_plan_cache") {
        Some("meridian.enable_plan_cache is off")
    } else if !environment.evaluation.is_eager() {
        Some("the plan evaluates only the rows that are read")
    } else if !catalog.overlay.has_shared_definitions() {
        Some("the transaction has a catalog of its own")
    } else if !catalog.transition_tables().iter().all(is_short) {
        Some("a transition table has many rows")
    } else {
        None
    }
}

fn make_session_key(environment: &StatementEnvironment, catalog: &StatementCatalog) -> Vec<u8> {
    let mut key = Vec::with_capacity(KEY_BYTES);
    push_text(&mut key, &environment.user);
    push_text(&mut key, catalog.overlay.temporary.as_deref().unwrap_or_default());
    push_settings(&mut key, environment, catalog);
    key
}

fn caches_plans(settings: &SessionSettings, evaluation: &SharedEvaluation) -> bool {
    settings.is_on("meridian.enable_plan_cache") && evaluation.is_eager()
}
