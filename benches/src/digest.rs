//! Digest of a query's answer: the number of rows and a sum of their hashes. It does not depend on the order of the
//! rows, and the answers need not be kept for a comparison.

use std::hash::{DefaultHasher, Hasher};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResultDigest {
    pub rows: u64,
    sum: u64,
}

impl ResultDigest {
    pub fn add(&mut self, row: &[u8]) {
        // The hasher's keys are fixed, so the result is the same in every process.
        let mut hasher = DefaultHasher::new();
        hasher.write(row);
        self.rows += 1;
        self.sum = self.sum.wrapping_add(hasher.finish());
    }

    /// Fails if the answer differs from the expected one.
    ///
    /// # Errors
    /// Names the query in `what`.
    pub fn check(self, expected: Self, what: &str) -> Result<(), String> {
        if self == expected {
            return Ok(());
        }
        let (found, wanted) = (self.rows, expected.rows);
        Err(format!(
            "{what}: another answer than before ({found} rows, expected {wanted}; digests {self:x?}, {expected:x?})"
        ))
    }
}

impl<R: AsRef<[u8]>> FromIterator<R> for ResultDigest {
    fn from_iter<I: IntoIterator<Item = R>>(rows: I) -> Self {
        let mut digest = Self::default();
        rows.into_iter().for_each(|row| digest.add(row.as_ref()));
        digest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_depends_on_rows_not_order() {
        let digest = |rows: &[&str]| rows.iter().collect::<ResultDigest>();
        assert_eq!(digest(&["a", "b"]), digest(&["b", "a"]));
        for other in [&["a", "c"][..], &["a"], &["a", "b", "b"]] {
            assert!(digest(other).check(digest(&["a", "b"]), "rows").is_err(), "{other:?}");
        }
    }
}
