//! The simulations. They are one executable, so that it is linked once and no core waits for the last test of a file.

mod backups;
mod blind_writes;
mod claims;
mod engine;
mod following;
mod interleavings;
mod model;
mod rounds;
mod oracle;
mod row_locks;
mod seeds;
mod slots;
mod slow_nodes;
mod steps;
mod tier;
mod timelines;
mod waves;
