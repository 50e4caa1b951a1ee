//! Tests of search through its public interface, without a node.

mod approximate;
mod differential;
mod examples;
mod fuzzing;
mod fuzzy;
mod generate;
mod hidden;
mod properties;
mod server;
mod slices;
