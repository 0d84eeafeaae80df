//! Arguments of `stator ca`.

use clap::Subcommand;

#[derive(Subcommand, Debug)]
pub enum CaCommand {
    /// Rotate the cluster CA without downtime. Certificates from the old CA stop being trusted
    Rotate,
}
