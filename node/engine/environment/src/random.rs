//! Random numbers for IDs, jitter and secrets.

/// A source of random bytes. Production uses the operating system's generator, which is suitable for secrets. The
/// simulation derives the bytes from its seed.
pub trait Random: Send + Sync + 'static {
    /// Fills `bytes` with random data.
    fn fill(&self, bytes: &mut [u8]);

    /// Returns a random 64-bit number.
    fn next_u64(&self) -> u64 {
        let mut bytes = [0; 8];
        self.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    /// Returns a random 128-bit number, which is wide enough to serve as a unique ID.
    fn next_u128(&self) -> u128 {
        let mut bytes = [0; 16];
        self.fill(&mut bytes);
        u128::from_le_bytes(bytes)
    }
}

/// The operating system's randomness (getrandom).
pub struct SystemRandom;

impl Random for SystemRandom {
    fn fill(&self, bytes: &mut [u8]) {
        // This fails only on a system without a generator, where no secret could be created safely.
        getrandom::fill(bytes).expect("the operating system should provide random bytes");
    }
}
