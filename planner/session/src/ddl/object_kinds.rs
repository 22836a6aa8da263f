//! The kind by which statements and messages name an object of the catalog.

use meridian_planner_syntax::statement::SchemaObjectKind;
use meridian_proto::object::{ObjectKind, SchemaObject};

pub(crate) fn kind_of(object: &SchemaObject) -> SchemaObjectKind {
    match object.kind {
        ObjectKind::View(_) => SchemaObjectKind::View,
        ObjectKind::Sequence(_) => SchemaObjectKind::Sequence,
        ObjectKind::Schema => SchemaObjectKind::Schema,
        ObjectKind::Enum(_) | ObjectKind::Composite(_) => SchemaObjectKind::Type,
        ObjectKind::Domain(_) => SchemaObjectKind::Domain,
        ObjectKind::Collation(_) => SchemaObjectKind::Collation,
        ObjectKind::Routine(_) => SchemaObjectKind::Function,
        ObjectKind::Trigger(_) => SchemaObjectKind::Trigger,
    }
}
