//! `hashtext` and `hashtextextended`, with the values of PostgreSQL on a little-endian machine. Programs store them and
//! derive the keys of advisory locks from them. The hash is a variant of Bob Jenkins's lookup3.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int32Array, Int64Array};
use arrow::datatypes::Int64Type;
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;

use crate::form::{FormType, FunctionForm, functions as of_forms};

/// Bytes that one round consumes: a word for each of the state's three.
const BLOCK_BYTES: usize = 12;
const INITIAL: u32 = 0x9e37_79b9 + 3_923_095;
const MIX_ROTATIONS: [u32; 6] = [4, 6, 8, 16, 19, 4];
const FINAL_ROTATIONS: [u32; 7] = [14, 11, 25, 16, 4, 14, 24];

type State = [u32; 3];

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{BigInt, Integer, Text};
    static SHORT: &[FunctionForm] = &[FunctionForm::new(&[Text], Integer, short_hashes).total()];
    static SEEDED: &[FunctionForm] = &[FunctionForm::new(&[Text, BigInt], BigInt, seeded_hashes).total()];
    of_forms(&[("hashtext", SHORT), ("hashtextextended", SEEDED)])
}

fn short_hashes(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let hashes = columns[0].as_string::<i32>().iter().map(|text| Some(hash(text?.as_bytes(), 0)[2].cast_signed()));
    Ok(Arc::new(hashes.collect::<Int32Array>()))
}

fn seeded_hashes(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let hashes =
        columns[0].as_string::<i32>().iter().zip(columns[1].as_primitive::<Int64Type>()).map(|(text, seed)| {
            let [_, high, low] = hash(text?.as_bytes(), seed?.cast_unsigned());
            Some(((u64::from(high) << 32) | u64::from(low)).cast_signed())
        });
    Ok(Arc::new(hashes.collect::<Int64Array>()))
}

fn hash(bytes: &[u8], seed: u64) -> State {
    let mut state = [INITIAL.wrapping_add(bytes.len() as u32); 3];
    if seed != 0 {
        state = mixed(added(state, [(seed >> 32) as u32, seed as u32, 0]));
    }
    let (blocks, rest) = bytes.as_chunks::<BLOCK_BYTES>();
    state = blocks.iter().fold(state, |state, block| mixed(added(state, words(block))));
    let mut padded = [0; BLOCK_BYTES];
    padded[..rest.len()].copy_from_slice(rest);
    // The lowest byte of the last word stays free, where an earlier version of the hash had the length.
    let [first, second, third] = words(&padded);
    finished(added(state, [first, second, third << 8]))
}

fn words(block: &[u8; BLOCK_BYTES]) -> State {
    std::array::from_fn(|index| u32::from_le_bytes(block.as_chunks().0[index]))
}

fn added(state: State, words: State) -> State {
    std::array::from_fn(|index| state[index].wrapping_add(words[index]))
}

fn mixed(state: State) -> State {
    MIX_ROTATIONS
        .into_iter()
        .fold(state, |[a, b, c], bits| [b, c.wrapping_add(b), a.wrapping_sub(c) ^ c.rotate_left(bits)])
}

fn finished(mut state: State) -> State {
    for (step, bits) in FINAL_ROTATIONS.into_iter().enumerate() {
        let (source, target) = (state[(step + 1) % 3], &mut state[(step + 2) % 3]);
        *target = (*target ^ source).wrapping_sub(source.rotate_left(bits));
    }
    state
}
