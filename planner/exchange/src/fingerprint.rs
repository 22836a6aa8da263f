//! Tells whether two processes can take part in one shuffle (R73). DataFusion does not promise that its hash is the
//! same in every build and on every processor. With another hash, equal keys would reach different tasks.

use std::sync::{Arc, LazyLock};

use arrow::array::{ArrayRef, BinaryArray, Decimal128Array, Float64Array, Int32Array, Int64Array, StringArray};
use datafusion::common::hash_utils::create_hashes;
use datafusion::physical_plan::repartition::REPARTITION_RANDOM_STATE;
use meridian_fragment::fragment_version;
use meridian_proto::release::Release;

/// The release of this process, and the hashes that its shuffles give to some fixed keys.
pub(crate) static FINGERPRINT: LazyLock<String> = LazyLock::new(|| {
    // Strings of different lengths take different paths through the hash function.
    let long = "a key that is longer than the blocks of the hash function ".repeat(8);
    let keys: [ArrayRef; 6] = [
        Arc::new(Int32Array::from(vec![Some(-1), None, Some(7)])),
        Arc::new(Int64Array::from(vec![i64::MIN, 0, 1 << 40])),
        Arc::new(Float64Array::from(vec![-0.0, f64::NAN, 1.5])),
        Arc::new(Decimal128Array::from(vec![i128::MAX, -1, 0])),
        Arc::new(StringArray::from(vec!["", "device-1", long.as_str()])),
        Arc::new(BinaryArray::from_vec(vec![b"\xff", &[1; 20], &[2; 40]])),
    ];

    let mut hashes = [0; 3];
    create_hashes(&keys, REPARTITION_RANDOM_STATE.random_state(), &mut hashes).expect("these types have hashes");
    format!("{} {} {hashes:x?}", Release::own().number, fragment_version())
});
