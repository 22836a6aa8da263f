//! Stages of a query that run on all data nodes, and the shuffles between them.
