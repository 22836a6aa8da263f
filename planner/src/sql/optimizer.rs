//! The rules that optimize a logical plan: DataFusion's, with ours where those give wrong results.

use std::sync::Arc;

use datafusion::optimizer::{Optimizer, OptimizerRule};

use super::dependencies::guard_of;
use super::group_conditions::FilterPushDown;
use super::null_keys::StrictKeys;

type Rule = Arc<dyn OptimizerRule + Send + Sync>;

pub(super) fn optimizer_rules() -> Vec<Rule> {
    let ours: [Rule; 2] = [Arc::new(FilterPushDown::default()), Arc::new(StrictKeys::default())];
    let mut rules = Vec::new();
    for rule in Optimizer::new().rules {
        rules.extend(guard_of(rule.name()));
        rules.push(ours.iter().find(|own| own.name() == rule.name()).map_or(rule, Arc::clone));
    }
    rules
}
