//! The numbers of `random()` after `setseed`. They are PostgreSQL's: xoroshiro128**, seeded
//! through SplitMix64 (<https://prng.di.unimi.it/>).

/// Bits of a double's fraction.
const FRACTION_BITS: u32 = 52;

#[derive(Clone, Copy, Debug)]
pub struct SessionRandom([u64; 2]);

impl SessionRandom {
    /// `seed` lies between -1 and 1.
    pub fn seeded(seed: f64) -> Self {
        let mut state = ((seed * ((1_u64 << FRACTION_BITS) - 1) as f64) as i64).cast_unsigned();
        Self([(); 2].map(|()| {
            state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (state ^ state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
            mixed ^ mixed >> 31
        }))
    }

    pub fn unseeded() -> Self {
        Self::seeded(rand::random())
    }

    /// The next number from 0 up to 1.
    pub fn draw(&mut self) -> f64 {
        let [first, second] = self.0;
        let (bits, both) = (first.wrapping_mul(5).rotate_left(7).wrapping_mul(9), first ^ second);
        self.0 = [first.rotate_left(24) ^ both ^ both << 16, both.rotate_left(37)];
        (bits >> (64 - FRACTION_BITS)) as f64 / (1_u64 << FRACTION_BITS) as f64
    }
}
