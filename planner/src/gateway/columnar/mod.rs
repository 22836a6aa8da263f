//! Arrow data of clients: its messages (`ipc`), its conversion to SQL types (`import`), and results (`export`).

pub mod import;
pub mod ipc;

pub mod export;
