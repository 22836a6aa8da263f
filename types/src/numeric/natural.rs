//! Natural numbers of any size. Small ones are kept in 128 bits, larger ones in limbs of nine decimal digits. With
//! decimal limbs, strings, scales and roundings need no division.

use std::cmp::Ordering;

const BASE: u64 = 1_000_000_000;
const LIMB_DIGITS: usize = 9;
/// Number of limbs whose value always fits 128 bits.
const SMALL_LIMBS: usize = 4;
/// The greatest power of ten within 128 bits.
const POWER_MAX: u32 = 38;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BigNatural(Size);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Size {
    Small(u128),
    /// Limbs from the least to the greatest, the last one not zero. Only for values that do not fit 128 bits.
    Large(Vec<u32>),
}

impl From<u128> for BigNatural {
    fn from(value: u128) -> Self {
        Self(Size::Small(value))
    }
}

impl Ord for BigNatural {
    fn cmp(&self, other: &Self) -> Ordering {
        match (&self.0, &other.0) {
            (Size::Small(a), Size::Small(b)) => a.cmp(b),
            (Size::Small(_), Size::Large(_)) => Ordering::Less,
            (Size::Large(_), Size::Small(_)) => Ordering::Greater,
            (Size::Large(a), Size::Large(b)) => compare(a, b),
        }
    }
}

impl PartialOrd for BigNatural {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl BigNatural {
    #[must_use]
    pub fn zero() -> Self {
        Self::from(0)
    }

    /// Builds a number from decimal digits with values from 0 to 9, the highest first.
    #[must_use]
    pub fn of_digits(digits: &[u8]) -> Self {
        let limb = |digits: &[u8]| digits.iter().fold(0, |limb, digit| limb * 10 + u32::from(*digit));
        Self::of_limbs(digits.rchunks(LIMB_DIGITS).map(limb).collect())
    }

    fn of_limbs(mut limbs: Vec<u32>) -> Self {
        while limbs.last() == Some(&0) {
            limbs.pop();
        }
        if limbs.len() > SMALL_LIMBS + 1 {
            return Self(Size::Large(limbs));
        }
        let small = limbs.iter().rev().try_fold(0_u128, |value, limb| {
            value.checked_mul(BASE.into()).and_then(|value| value.checked_add(u128::from(*limb)))
        });
        Self(small.map_or(Size::Large(limbs), Size::Small))
    }

    fn limbs(&self) -> Vec<u32> {
        match &self.0 {
            Size::Large(limbs) => limbs.clone(),
            Size::Small(value) => {
                let (mut rest, mut limbs) = (*value, Vec::with_capacity(SMALL_LIMBS + 1));
                while rest > 0 {
                    limbs.push((rest % u128::from(BASE)) as u32);
                    rest /= u128::from(BASE);
                }
                limbs
            }
        }
    }

    #[must_use]
    pub fn is_zero(&self) -> bool {
        self.0 == Size::Small(0)
    }

    #[must_use]
    pub fn to_u128(&self) -> Option<u128> {
        match self.0 {
            Size::Small(value) => Some(value),
            Size::Large(_) => None,
        }
    }

    /// Number of decimal digits; 0 for zero.
    #[must_use]
    pub fn digit_count(&self) -> usize {
        match &self.0 {
            Size::Small(value) => value.checked_ilog10().map_or(0, |log| log as usize + 1),
            Size::Large(limbs) => {
                let highest = limbs.last().and_then(|limb| limb.checked_ilog10()).unwrap_or(0);
                (limbs.len() - 1) * LIMB_DIGITS + highest as usize + 1
            }
        }
    }

    /// The decimal digits as values from 0 to 9, the highest first. Empty for zero.
    #[must_use]
    pub fn to_digits(&self) -> Vec<u8> {
        let mut digits = vec![0; self.digit_count()];
        let mut places = digits.iter_mut().rev();
        if let Size::Small(value) = self.0
            && let Ok(mut rest) = u64::try_from(value)
        {
            for place in places {
                *place = (rest % 10) as u8;
                rest /= 10;
            }
            return digits;
        }
        for limb in self.limbs() {
            let mut rest = limb;
            for place in places.by_ref().take(LIMB_DIGITS) {
                *place = (rest % 10) as u8;
                rest /= 10;
            }
        }
        digits
    }

    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        if let (Size::Small(a), Size::Small(b)) = (&self.0, &other.0)
            && let Some(sum) = a.checked_add(*b)
        {
            return Self::from(sum);
        }
        let (a, b) = (self.limbs(), other.limbs());
        let (mut longer, shorter) = if a.len() >= b.len() { (a, b) } else { (b, a) };
        let mut carry = 0;
        for (place, limb) in longer.iter_mut().enumerate() {
            let sum = u64::from(*limb) + u64::from(shorter.get(place).copied().unwrap_or(0)) + carry;
            *limb = (sum % BASE) as u32;
            carry = sum / BASE;
        }
        longer.push(carry as u32);
        Self::of_limbs(longer)
    }

    /// The difference. `other` must not be greater.
    #[must_use]
    pub fn minus(&self, other: &Self) -> Self {
        debug_assert!(self >= other, "a difference below zero");
        if let (Size::Small(a), Size::Small(b)) = (&self.0, &other.0) {
            return Self::from(a.saturating_sub(*b));
        }
        let (mut limbs, subtracted) = (self.limbs(), other.limbs());
        let mut borrowed = 0;
        for (place, limb) in limbs.iter_mut().enumerate() {
            let less = u64::from(subtracted.get(place).copied().unwrap_or(0)) + borrowed;
            borrowed = u64::from(u64::from(*limb) < less);
            *limb = (u64::from(*limb) + borrowed * BASE - less) as u32;
        }
        Self::of_limbs(limbs)
    }

    #[must_use]
    pub fn times(&self, other: &Self) -> Self {
        if let (Size::Small(a), Size::Small(b)) = (&self.0, &other.0)
            && let Some(product) = a.checked_mul(*b)
        {
            return Self::from(product);
        }
        let (a, b) = (self.limbs(), other.limbs());
        let mut product = vec![0_u32; a.len() + b.len()];
        for (start, left) in a.iter().enumerate() {
            let mut carry = 0;
            for (offset, right) in b.iter().enumerate() {
                let place = &mut product[start + offset];
                // The sum is below (10^9)^2 + 2 x 10^9, so it fits 64 bits.
                let sum = u64::from(*left) * u64::from(*right) + u64::from(*place) + carry;
                *place = (sum % BASE) as u32;
                carry = sum / BASE;
            }
            product[start + b.len()] = carry as u32;
        }
        Self::of_limbs(product)
    }

    /// 10^`exponent`.
    #[must_use]
    pub fn power_of_ten(exponent: u32) -> Self {
        if exponent <= POWER_MAX {
            return Self::from(10_u128.pow(exponent));
        }
        let (zeros, rest) = (exponent as usize / LIMB_DIGITS, exponent % LIMB_DIGITS as u32);
        let mut limbs = vec![0; zeros];
        limbs.push(10_u32.pow(rest));
        Self::of_limbs(limbs)
    }

    /// Times 10^`exponent`.
    #[must_use]
    pub fn times_power(&self, exponent: u32) -> Self {
        if exponent == 0 || self.is_zero() { self.clone() } else { self.times(&Self::power_of_ten(exponent)) }
    }

    /// Quotient and remainder. The divisor must not be zero.
    #[must_use]
    pub fn divided_by(&self, divisor: &Self) -> (Self, Self) {
        debug_assert!(!divisor.is_zero(), "a division by zero");
        if let (Size::Small(a), Size::Small(b)) = (&self.0, &divisor.0) {
            return (Self::from(a.checked_div(*b).unwrap_or(0)), Self::from(a.checked_rem(*b).unwrap_or(0)));
        }
        if self < divisor {
            return (Self::zero(), self.clone());
        }
        let (quotient, rest) = divide(self.limbs(), divisor.limbs());
        (Self::of_limbs(quotient), Self::of_limbs(rest))
    }

    /// The quotient rounded to the nearest, halves up.
    #[must_use]
    pub fn divided_to_nearest(&self, divisor: &Self) -> Self {
        let (quotient, rest) = self.divided_by(divisor);
        if rest.plus(&rest) >= *divisor { quotient.plus(&Self::from(1)) } else { quotient }
    }

    /// The whole part of the square root, by Newton's method from above.
    #[must_use]
    pub fn square_root(&self) -> Self {
        if let Size::Small(value) = self.0 {
            return Self::from(value.isqrt());
        }

        // The root of the leading digits has 18 correct ones, and each step doubles them.
        let zeros = (self.digit_count() as u32 - POWER_MAX).div_ceil(2);
        let leading = self.divided_by(&Self::power_of_ten(2 * zeros)).0;
        let mut root = leading.square_root().plus(&Self::from(1)).times_power(zeros);
        loop {
            let next = root.plus(&self.divided_by(&root).0).divided_by(&Self::from(2)).0;
            if next >= root {
                return root;
            }
            root = next;
        }
    }
}

fn compare(a: &[u32], b: &[u32]) -> Ordering {
    a.len().cmp(&b.len()).then_with(|| a.iter().rev().cmp(b.iter().rev()))
}

fn scaled(limbs: &[u32], by: u64) -> Vec<u32> {
    let mut carry = 0;
    let mut scaled: Vec<u32> = Vec::with_capacity(limbs.len() + 1);
    for limb in limbs {
        let product = u64::from(*limb) * by + carry;
        scaled.push((product % BASE) as u32);
        carry = product / BASE;
    }
    scaled.push(carry as u32);
    scaled
}

fn divide_by_limb(limbs: &[u32], divisor: u32) -> (Vec<u32>, u32) {
    let (mut quotient, mut rest) = (vec![0; limbs.len()], 0);
    for (place, limb) in limbs.iter().enumerate().rev() {
        let dividend = rest * BASE + u64::from(*limb);
        quotient[place] = (dividend / u64::from(divisor)) as u32;
        rest = dividend % u64::from(divisor);
    }
    (quotient, rest as u32)
}

/// Long division (Knuth, The Art of Computer Programming, volume 2, algorithm D). The dividend must have at least as
/// many limbs as the divisor.
fn divide(dividend: Vec<u32>, divisor: Vec<u32>) -> (Vec<u32>, Vec<u32>) {
    if let [divisor] = divisor[..] {
        let (quotient, rest) = divide_by_limb(&dividend, divisor);
        return (quotient, vec![rest]);
    }
    let length = divisor.len();
    // After scaling, the divisor's first limb is at least half of the base. Guesses are then at most two too high.
    let factor = BASE / (u64::from(divisor[length - 1]) + 1);
    let (mut rest, mut divisor) = (scaled(&dividend, factor), scaled(&divisor, factor));
    divisor.pop();
    let mut quotient = vec![0; rest.len() - length];
    for place in (0..quotient.len()).rev() {
        let guess = guess(&rest[place..], &divisor);
        quotient[place] = subtract_product(&mut rest[place..=place + length], &divisor, guess);
    }
    rest.truncate(length);
    (quotient, divide_by_limb(&rest, factor as u32).0)
}

/// Guesses the next limb of a quotient. The guess may be one too high.
fn guess(rest: &[u32], divisor: &[u32]) -> u64 {
    let length = divisor.len();
    let (first, second) = (u64::from(divisor[length - 1]), u64::from(divisor[length - 2]));
    let highest = u64::from(rest[length]) * BASE + u64::from(rest[length - 1]);
    let (mut guess, mut left) = (highest / first, highest % first);
    while guess >= BASE || guess * second > left * BASE + u64::from(rest[length - 2]) {
        guess -= 1;
        left += first;
        if left >= BASE {
            break;
        }
    }
    guess
}

/// Subtracts `times` x `divisor` from the rest, or one time less if that is too much. Returns the number of times.
fn subtract_product(rest: &mut [u32], divisor: &[u32], times: u64) -> u32 {
    let mut carry = 0;
    for (place, limb) in rest.iter_mut().enumerate() {
        let product = u64::from(divisor.get(place).copied().unwrap_or(0)) * times + carry;
        let less = product % BASE;
        carry = product / BASE + u64::from(u64::from(*limb) < less);
        *limb = ((u64::from(*limb) + BASE - less) % BASE) as u32;
    }
    if carry == 0 {
        return times as u32;
    }
    let mut carry = 0;
    for (place, limb) in rest.iter_mut().enumerate() {
        let sum = u64::from(*limb) + u64::from(divisor.get(place).copied().unwrap_or(0)) + carry;
        *limb = (sum % BASE) as u32;
        carry = sum / BASE;
    }
    (times - 1) as u32
}
