//! CPU time of processes, as reported by the kernel.

use crate::Error;

/// Length of a clock tick in `/proc/PID/stat`, in microseconds. It is the same on all supported architectures.
const TICK_US: u64 = 10_000;

/// Returns the total user and system CPU time of the given processes, in microseconds.
pub fn used_us(pids: &[u32]) -> Result<u64, Error> {
    pids.iter().map(|pid| read_us(&format!("/proc/{pid}/stat"), used_ticks)).sum()
}

/// Returns the user and system CPU time of the current process, in microseconds.
pub fn own_us() -> Result<u64, Error> {
    read_us("/proc/self/stat", used_ticks)
}

/// Returns the CPU steal time (time withheld by the hypervisor) since boot, summed over all processors, in
/// microseconds.
pub fn stolen_us() -> Result<u64, Error> {
    read_us("/proc/stat", stolen_ticks)
}

fn read_us(path: &str, ticks: fn(&str) -> Option<u64>) -> Result<u64, Error> {
    let text = std::fs::read_to_string(path).map_err(Error::io(format!("read {path}")))?;
    let ticks = ticks(&text).ok_or_else(|| Error::Arguments(format!("{path} has an unexpected format: {text:?}")))?;
    Ok(ticks * TICK_US)
}

/// Returns the sum of fields 14 and 15 (user and system time) of `/proc/PID/stat`. Field 2 is the program name in
/// parentheses, and may itself contain spaces and parentheses.
fn used_ticks(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace().skip(11);
    Some(fields.next()?.parse::<u64>().ok()? + fields.next()?.parse::<u64>().ok()?)
}

/// Returns the steal time from `/proc/stat`: the eighth number of the first line, which covers all processors.
fn stolen_ticks(stat: &str) -> Option<u64> {
    stat.strip_prefix("cpu ")?.split_ascii_whitespace().nth(7)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_times_are_parsed_from_proc() {
        let stat = "42 (a b) c) S 1 42 42 0 -1 4194560 1 2 3 4 70 30 5 6 20 0 1 0 9 8 7";
        assert_eq!(used_ticks(stat), Some(100));
        assert_eq!(used_ticks("42 (a) S 1"), None);
        assert_eq!(stolen_ticks("cpu  1 2 3 4 5 6 7 88 9 10\ncpu0 1 2 3 4 5 6 7 8 9 10"), Some(88));
        assert_eq!(stolen_ticks("cpu 1 2"), None);
        assert!(own_us().is_ok() && stolen_us().is_ok());
        assert!(used_us(&[u32::MAX]).is_err());
    }
}
