//! The store on a directory and in memory. `faulty` is a backend that fails, and `runners` a simulation on it.

mod faulty;
mod samples;

mod backups;
mod locations;
mod objects;
mod index;
mod runners;
