//! The kind by which statements and messages name an object of the catalog.

use meridian_planner_syntax::statement::Dropped;
use meridian_proto::object::{Object, ObjectKind};

pub(crate) fn kind_of(object: &Object) -> Dropped {
    match object.kind {
        ObjectKind::View(_) => Dropped::View,
        ObjectKind::Sequence(_) => Dropped::Sequence,
        ObjectKind::Schema => Dropped::Schema,
        ObjectKind::Enum(_) | ObjectKind::Composite(_) => Dropped::Type,
        ObjectKind::Domain(_) => Dropped::Domain,
        ObjectKind::Routine(_) => Dropped::Function,
        ObjectKind::Trigger(_) => Dropped::Trigger,
    }
}
