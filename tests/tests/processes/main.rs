//! Tests of real `stator` processes.

mod edge;
mod faults;
mod sdk;
