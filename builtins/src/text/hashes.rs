//! The SHA-2 hashes of bytes.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BinaryArray};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

use crate::form::{FormType, FunctionForm, functions as of_forms};

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::Bytes;
    static SHA224: &[FunctionForm] = &[FunctionForm::new(&[Bytes], Bytes, hashes::<Sha224>).total()];
    static SHA256: &[FunctionForm] = &[FunctionForm::new(&[Bytes], Bytes, hashes::<Sha256>).total()];
    static SHA384: &[FunctionForm] = &[FunctionForm::new(&[Bytes], Bytes, hashes::<Sha384>).total()];
    static SHA512: &[FunctionForm] = &[FunctionForm::new(&[Bytes], Bytes, hashes::<Sha512>).total()];
    of_forms(&[("sha224", SHA224), ("sha256", SHA256), ("sha384", SHA384), ("sha512", SHA512)])
}

fn hashes<D: Digest>(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let values = columns[0].as_binary::<i32>().iter();
    Ok(Arc::new(values.map(|bytes| bytes.map(|bytes| D::digest(bytes).to_vec())).collect::<BinaryArray>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_hashed_and_null_stays() {
        let hashed = hashes::<Sha256>(&[Arc::new(BinaryArray::from(vec![Some(b"abc".as_slice()), None]))]).unwrap();
        assert_eq!(hashed.as_binary::<i32>().value(0)[..4], [0xba, 0x78, 0x16, 0xbf]);
        assert!(hashed.is_null(1));
    }
}
