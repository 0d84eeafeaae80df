//! Human-readable byte sizes, such as `4GiB`, `512 MB` or `1000`.

use bytesize::ByteSize;
use std::{fmt, str::FromStr};

/// A number of bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Size(pub u64);

impl FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Size, String> {
        // Reject `512M`: bytesize reads it as decimal, but Docker and systemd read it as binary.
        let is_ambiguous = text.trim_end().to_ascii_lowercase().ends_with(['k', 'm', 'g', 't', 'p', 'e']);
        // bytesize saturates on overflow.
        let bytes = text.trim().parse().ok().map(|ByteSize(bytes)| bytes).filter(|bytes| *bytes < u64::MAX);
        let wrong = || "expected a number and a unit, such as 4GiB, 512MiB or 800MB".to_owned();
        bytes.filter(|_| !is_ambiguous).map(Size).ok_or_else(wrong)
    }
}

impl fmt::Display for Size {
    /// Formats the size in the largest binary unit for which the value is at least 1.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&ByteSize(self.0).to_string().replace(".0 ", " "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_parses_valid_units_and_rejects_invalid_text() {
        let check = |text: &str, bytes: Option<u64>| assert_eq!(text.parse().ok(), bytes.map(Size), "{text}");
        check("4GiB", Some(4 << 30));
        check(" 512 mib ", Some(512 << 20));
        check("800MB", Some(800_000_000));
        check("1000", Some(1_000));
        check("7b", Some(7));
        check("1.5GiB", Some(3 << 29));
        for wrong in
            ["", "GiB", "-1", "512M", "4 GiB x", "4gibibytes", "99999999999999999999", "18446744073709551615TiB"]
        {
            check(wrong, None);
        }
    }

    #[test]
    fn size_is_displayed_in_largest_binary_unit() {
        let check = |bytes: u64, text: &str| assert_eq!(Size(bytes).to_string(), text);
        check(0, "0 B");
        check(1_023, "1023 B");
        check(4 << 30, "4 GiB");
        check(1_500_000, "1.4 MiB");
    }
}
