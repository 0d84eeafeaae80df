//! Runs libFuzzer on the target named by `STATOR_FUZZ`. All targets share one binary, because linking takes longer than
//! the rest of the build.

#![no_main]

use libfuzzer_sys::fuzz_target;
use std::{env, sync::OnceLock};

static TARGET: OnceLock<fn(&[u8])> = OnceLock::new();

fuzz_target!(
    init: {
        let name = env::var("STATOR_FUZZ").unwrap_or_default();
        let Some(target) = stator_fuzz::target(&name) else { panic!("STATOR_FUZZ={name} is not a known fuzz target") };
        TARGET.get_or_init(|| target.run);
    },
    |input: &[u8]| {
        if let Some(run) = TARGET.get() {
            run(input);
        }
    }
);
