//! Whole clusters on simulated time. One program, as each would compile the product's generic code anew.

mod clocks;
mod cold_rows;
mod deleted_tables;
mod function_logs;
mod indexes;
mod placement;
mod progress;
mod regions;
mod scaling;
mod schedules;
mod simulation;
mod status;
mod streams;
mod throttling;
mod transactions;
