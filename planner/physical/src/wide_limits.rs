//! DataFusion's messages hold 32 bits for the limit of a filter or a partition, and 64 bits for a global limit. A
//! fragment has one partition, so a global limit can take the place of the others.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use meridian_fragment::TreeWalk;
use meridian_fragment::join::ExecPlanRef;

pub(crate) fn with_wide_limits(fragment: &ExecPlanRef) -> Result<ExecPlanRef> {
    let widened = Arc::clone(fragment).transform_up(|node| {
        let fetch = node.fetch().filter(|rows| u32::try_from(*rows).is_err());
        let input = match fetch {
            Some(_) if node.is::<LocalLimitExec>() => Some(Arc::clone(node.children()[0])),
            Some(_) if node.is::<FilterExec>() => node.with_fetch(None),
            _ => None,
        };
        let Some(input) = input else { return Ok(Transformed::no(node)) };
        let fetch = fetch.map(|rows| rows.min(i64::MAX as usize));
        Ok(Transformed::yes(Arc::new(GlobalLimitExec::new(input, 0, fetch)) as ExecPlanRef))
    });
    widened.data()
}
