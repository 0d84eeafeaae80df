//! Admin calls behind `stator insights` and `stator tail`.

pub mod insights;
pub mod tail;
