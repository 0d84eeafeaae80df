//! Nearest-neighbour search in a vector index.
//!
//! The search compares every vector in the requested range, so the result is exact. AWS's result is approximate.

mod read;
