//! What `stator regions` takes.

use super::{anti_entropy, host_and_port, lifetime};
use clap::Subcommand;
use std::{path::PathBuf, time::Duration};

#[derive(Subcommand, Debug)]
pub enum RegionsCommand {
    /// Prints a new region secret, with which one other cluster may be linked with this one
    Secret {
        /// For how long it is good: a number and s, m, h or d
        #[arg(long, default_value = "24h", value_name = "TIME", value_parser = lifetime)]
        expires: Duration,
        /// Has both clusters copy each other's access keys, once; `add` has to say so, too
        #[arg(long)]
        with_keys: bool,
    },
    /// Links with another cluster, both ways, and with all that are linked there
    Add {
        /// The --peer-listen of one of its nodes, or a balancer before them
        #[arg(value_name = "HOST:PORT", value_parser = host_and_port)]
        address: String,
        /// A file with what `stator regions secret` printed there [default: what STATOR_REGION_SECRET holds]
        #[arg(long, env = "STATOR_REGION_SECRET_FILE", value_name = "FILE")]
        secret_file: Option<PathBuf>,
        /// Copies the access keys of both clusters to the other one, once, if the secret was made for that
        #[arg(long)]
        with_keys: bool,
    },
    /// Lists the linked regions, and asks each whether it answers
    List {
        /// For programs
        #[arg(long)]
        json: bool,
    },
    /// Shows writes to a global table that were lost to later ones of this region
    Conflicts {
        table: String,
        /// Goes on showing new ones
        #[arg(long)]
        follow: bool,
        /// Shows the items that were lost, too
        #[arg(long)]
        values: bool,
        /// For programs: one object a line
        #[arg(long)]
        json: bool,
    },
    /// Compares a global table between its regions now, and repairs the differences that versions decide
    Verify(anti_entropy::Verify),
    /// Lists the items that differ between regions and wait for your choice
    Differences {
        table: String,
        /// For programs
        #[arg(long)]
        json: bool,
    },
    /// Keeps or deletes such items in all regions
    Resolve(anti_entropy::Resolve),
    /// Has this cluster and that region forget each other
    Remove { name: String },
}
