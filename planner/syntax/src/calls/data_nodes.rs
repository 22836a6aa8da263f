//! Parameters of TimescaleDB's functions for data nodes and for the copies of chunks.

use super::Otherwise::{Null, Refuse};
use super::{Callable, Shape};

pub(super) const CALLABLES: &[Callable] = &[
    Callable {
        name: "add_data_node",
        shape: Shape::Record,
        parameters: &[
            ("node_name", Refuse),
            ("host", Refuse),
            ("database", Null),
            ("port", Null),
            ("if_not_exists", Null),
            ("bootstrap", Null),
            ("password", Null),
        ],
    },
    Callable {
        name: "alter_data_node",
        shape: Shape::Record,
        parameters: &[("node_name", Refuse), ("host", Null), ("database", Null), ("port", Null), ("available", Null)],
    },
    Callable {
        name: "delete_data_node",
        shape: Shape::Scalar,
        parameters: &[
            ("node_name", Refuse),
            ("if_exists", Null),
            ("force", Null),
            ("repartition", Null),
            ("drop_database", Null),
        ],
    },
    Callable {
        name: "attach_data_node",
        shape: Shape::Record,
        parameters: &[("node_name", Refuse), ("hypertable", Refuse), ("if_not_attached", Null), ("repartition", Null)],
    },
    Callable {
        name: "detach_data_node",
        shape: Shape::Scalar,
        parameters: &[
            ("node_name", Refuse),
            ("hypertable", Null),
            ("if_attached", Null),
            ("force", Null),
            ("repartition", Null),
            ("drop_remote_data", Null),
        ],
    },
    Callable { name: "ping_data_node", shape: Shape::Scalar, parameters: &[("node_name", Refuse), ("timeout", Null)] },
    Callable {
        name: "set_replication_factor",
        shape: Shape::Scalar,
        parameters: &[("hypertable", Refuse), ("replication_factor", Refuse)],
    },
];

/// The functions of the schema `timescaledb_experimental`.
pub(super) const EXPERIMENTAL: &[Callable] = &[
    Callable {
        name: "block_new_chunks",
        shape: Shape::Scalar,
        parameters: &[("data_node_name", Refuse), ("hypertable", Null), ("force", Null)],
    },
    Callable {
        name: "allow_new_chunks",
        shape: Shape::Scalar,
        parameters: &[("data_node_name", Refuse), ("hypertable", Null)],
    },
    Callable {
        name: "move_chunk",
        shape: Shape::Procedure,
        parameters: &[("chunk", Refuse), ("source_node", Null), ("destination_node", Null), ("operation_id", Null)],
    },
    Callable {
        name: "copy_chunk",
        shape: Shape::Procedure,
        parameters: &[("chunk", Refuse), ("source_node", Null), ("destination_node", Null), ("operation_id", Null)],
    },
    Callable { name: "cleanup_copy_chunk_operation", shape: Shape::Procedure, parameters: &[("operation_id", Refuse)] },
];
