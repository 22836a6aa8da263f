//! LIKE with a pattern of the form `%one%two%`. The first part is sought in the bytes of a whole vector at once.

use arrow::array::{Array, BooleanArray, BooleanBufferBuilder, StringArray};
use datafusion::physical_expr::expressions::{LikeExpr, Literal};
use memchr::memmem::Finder;

use crate::join::{JoinExprRef, position_of};

pub(super) struct SubstringPattern {
    pub column: usize,
    parts: Vec<Finder<'static>>,
    is_negated: bool,
}

impl SubstringPattern {
    pub fn of(expr: &JoinExprRef) -> Option<Self> {
        let like = expr.downcast_ref::<LikeExpr>().filter(|like| !like.case_insensitive())?;
        let pattern = like.pattern().downcast_ref::<Literal>()?.value().try_as_str()??;
        let inner = pattern.strip_circumfix('%', '%').filter(|inner| !inner.contains(['_', '\\']))?;
        let parts: Vec<_> =
            inner.split('%').filter(|part| !part.is_empty()).map(|part| Finder::new(part).into_owned()).collect();
        (!parts.is_empty()).then_some(Self { column: position_of(like.expr())?, parts, is_negated: like.negated() })
    }

    pub fn test(&self, strings: &StringArray) -> BooleanArray {
        let offsets = strings.value_offsets();
        let bytes = &strings.value_data()[..offsets[strings.len()] as usize];
        let (mut answers, mut row) = (BooleanBufferBuilder::new(strings.len()), 0);
        answers.append_n(strings.len(), self.is_negated);
        while let Some(distance) = self.parts[0].find(&bytes[offsets[row] as usize..]) {
            let start = offsets[row] as usize + distance;
            row += offsets[row + 1..].iter().take_while(|end| **end as usize <= start).count();
            // A match that ends in the next row leaves no rest, and no room for another one in this row.
            let rest = bytes.get(start + self.parts[0].needle().len()..offsets[row + 1] as usize);
            if rest.is_some_and(|rest| self.has_other_parts(rest)) {
                answers.set_bit(row, !self.is_negated);
            }
            row += 1;
        }
        BooleanArray::new(answers.finish(), strings.nulls().cloned())
    }

    fn has_other_parts(&self, rest: &[u8]) -> bool {
        self.parts[1..]
            .iter()
            .try_fold(rest, |rest, part| Some(&rest[part.find(rest)? + part.needle().len()..]))
            .is_some()
    }
}
