//! Roots, logarithms, powers and angles of double precision numbers, and their forms for numerics. They fail in the
//! same cases as PostgreSQL's (float.c): for arguments without a defined result, and for results that are too large or
//! too small for a double.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Float64Array};
use arrow::compute::kernels::arity::try_binary;
use arrow::datatypes::Float64Type;
use arrow::error::ArrowError;
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::ScalarUDF;
use meridian_types::nan::CanonicalNan;
use meridian_types::sqlstate::{
    DIVISION_BY_ZERO, INVALID_ARGUMENT_FOR_LOGARITHM, INVALID_ARGUMENT_FOR_POWER_FUNCTION, NUMERIC_VALUE_OUT_OF_RANGE,
};

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, functions as of_forms};
use crate::number::numerics;
use crate::number::powers::{self, rows};

/// PostgreSQL's SQLSTATE and message.
type Fault = (&'static str, &'static str);
type Outcome = std::result::Result<f64, Fault>;

const OVERFLOW: Fault = (NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow");
const UNDERFLOW: Fault = (NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: underflow");
const OUT_OF_RANGE: Fault = (NUMERIC_VALUE_OUT_OF_RANGE, "input is out of range");

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Double, Exact, Fractional, Unlimited};
    macro_rules! of_one {
        ($function:expr) => {{
            static FORMS: &[FunctionForm] = &[FunctionForm::new(&[Double], Double, |columns| each(columns, $function))];
            FORMS
        }};
        ($function:expr, $exact:expr) => {{
            static FORMS: &[FunctionForm] = &[
                FunctionForm::new(&[Fractional], Unlimited, |columns| rows(columns, $exact)),
                FunctionForm::new(&[Double], Double, |columns| each(columns, $function)),
            ];
            FORMS
        }};
    }
    macro_rules! of_two {
        ($function:expr) => {{
            static FORMS: &[FunctionForm] =
                &[FunctionForm::new(&[Double, Double], Double, |columns| pairs(columns, $function))];
            FORMS
        }};
    }
    static LOG: &[FunctionForm] = &[
        FunctionForm::new(&[Fractional], Unlimited, |columns| rows(columns, powers::common_logarithm)),
        FunctionForm::new(&[Exact, Exact], Unlimited, |columns| rows(columns, powers::logarithm)),
        FunctionForm::new(&[Double], Double, |columns| each(columns, common_logarithm)),
        FunctionForm::new(&[Double, Double], Double, |columns| pairs(columns, logarithm)),
    ];
    static POWER: &[FunctionForm] = &[
        FunctionForm::new(&[Fractional, Exact], Unlimited, |columns| rows(columns, powers::power)),
        FunctionForm::new(&[Exact, Fractional], Unlimited, |columns| rows(columns, powers::power)),
        FunctionForm::new(&[Double, Double], Double, |columns| pairs(columns, power)),
    ];
    static SQRT: &[FunctionForm] = &[
        FunctionForm::new(&[Fractional], Unlimited, |columns| {
            numerics::each(&columns[0], |value| value.square_root(), |value| value.square_root())
        }),
        FunctionForm::new(&[Double], Double, |columns| each(columns, square_root)),
    ];
    of_forms(&[
        ("sqrt", SQRT),
        ("exp", of_one!(exponential, powers::exponential)),
        ("ln", of_one!(|value| defined_logarithm(value).map(f64::ln), powers::natural_logarithm)),
        ("log10", of_one!(common_logarithm, powers::common_logarithm)),
        ("log", LOG),
        ("power", POWER),
        ("pow", POWER),
        ("sin", of_one!(|angle| finite(angle).map(f64::sin))),
        ("cos", of_one!(|angle| finite(angle).map(f64::cos))),
        ("tan", of_one!(|angle| finite(angle).map(f64::tan))),
        ("cot", of_one!(|angle| finite(angle).map(|angle| angle.tan().recip()))),
        ("asin", of_one!(|value| within_one(value).map(f64::asin))),
        ("acos", of_one!(|value| within_one(value).map(f64::acos))),
        ("acosh", of_one!(|value| if value < 1.0 { Err(OUT_OF_RANGE) } else { Ok(area(value, f64::acosh)) })),
        ("asinh", of_one!(|value| Ok(area(value, f64::asinh)))),
        ("atanh", of_one!(|value| within_one(value).map(f64::atanh))),
        ("degrees", of_one!(|angle| scaled(angle, angle.to_degrees()))),
        ("sind", of_one!(|angle| finite(angle).map(sine_of_degrees))),
        ("cosd", of_one!(|angle| finite(angle).map(|angle| sine_of_degrees(90.0 - angle.abs() % 360.0)))),
        ("tand", of_one!(|angle| finite(angle).map(tangent_of_degrees))),
        ("cotd", of_one!(|angle| finite(angle).map(cotangent_of_degrees))),
        ("asind", of_one!(|value| within_one(value).map(|value| exact_degrees(value.asin())))),
        ("acosd", of_one!(|value| within_one(value).map(|value| exact_degrees(value.acos())))),
        ("atand", of_one!(|value| Ok(exact_degrees(value.atan())))),
        ("atan2d", of_two!(|y, x| Ok(exact_degrees(y.atan2(x))))),
        ("radians", of_one!(|angle| scaled(angle, angle.to_radians()))),
    ])
}

fn each(columns: &[ArrayRef], function: fn(f64) -> Outcome) -> Result<ArrayRef> {
    let [values] = columns else { return internal_err!("a function of one number") };
    let fallible = |value: f64| function(value).map_err(|(sqlstate, message)| function_error(sqlstate, message));
    let results: Float64Array = values.as_primitive::<Float64Type>().try_unary(fallible)?;
    Ok((Arc::new(results) as ArrayRef).with_one_nan())
}

fn pairs(columns: &[ArrayRef], function: fn(f64, f64) -> Outcome) -> Result<ArrayRef> {
    let [left, right] = columns else { return internal_err!("a function of two numbers") };
    let (left, right) = (left.as_primitive::<Float64Type>(), right.as_primitive::<Float64Type>());
    let fallible = |a: f64, b: f64| {
        function(a, b).map_err(|(sqlstate, message)| ArrowError::from(function_error(sqlstate, message)))
    };
    let results: Float64Array = try_binary(left, right, fallible)?;
    Ok((Arc::new(results) as ArrayRef).with_one_nan())
}

fn square_root(value: f64) -> Outcome {
    if value < 0.0 {
        Err((INVALID_ARGUMENT_FOR_POWER_FUNCTION, "cannot take square root of a negative number"))
    } else {
        Ok(value.sqrt())
    }
}

fn exponential(value: f64) -> Outcome {
    let result = value.exp();
    if value.is_infinite() { Ok(result) } else { ranged(result) }
}

/// Checks that a value has a logarithm.
fn defined_logarithm(value: f64) -> Outcome {
    if value == 0.0 {
        return Err((INVALID_ARGUMENT_FOR_LOGARITHM, "cannot take logarithm of zero"));
    }
    if value < 0.0 {
        Err((INVALID_ARGUMENT_FOR_LOGARITHM, "cannot take logarithm of a negative number"))
    } else {
        Ok(value)
    }
}

fn common_logarithm(value: f64) -> Outcome {
    defined_logarithm(value).map(f64::log10)
}

/// The logarithm of `value` to `base`.
fn logarithm(base: f64, value: f64) -> Outcome {
    let (base, value) = (defined_logarithm(base)?, defined_logarithm(value)?);
    if base == 1.0 { Err((DIVISION_BY_ZERO, "division by zero")) } else { Ok(logarithm_to(base, value)) }
}

/// Uses the standard library's more exact functions for the bases 2 and 10.
fn logarithm_to(base: f64, value: f64) -> f64 {
    if base == 2.0 {
        value.log2()
    } else if base == 10.0 {
        value.log10()
    } else {
        value.log(base)
    }
}

fn power(base: f64, exponent: f64) -> Outcome {
    if base == 0.0 && exponent < 0.0 {
        return Err((INVALID_ARGUMENT_FOR_POWER_FUNCTION, "zero raised to a negative power is undefined"));
    }
    if base < 0.0 && exponent.floor() != exponent && !exponent.is_nan() {
        return Err((
            INVALID_ARGUMENT_FOR_POWER_FUNCTION,
            "a negative number raised to a non-integer power yields a complex result",
        ));
    }
    let result = base.powf(exponent);
    if base.is_finite() && exponent.is_finite() && base != 0.0 { ranged(result) } else { Ok(result) }
}

/// Rejects an infinite or zero result. The arguments are finite and not 0, so that result is an overflow or underflow.
fn ranged(result: f64) -> Outcome {
    if result.is_infinite() {
        return Err(OVERFLOW);
    }
    if result == 0.0 { Err(UNDERFLOW) } else { Ok(result) }
}

fn finite(angle: f64) -> Outcome {
    if angle.is_infinite() { Err(OUT_OF_RANGE) } else { Ok(angle) }
}

fn within_one(value: f64) -> Outcome {
    if value.abs() > 1.0 { Err(OUT_OF_RANGE) } else { Ok(value) }
}

/// The sine of an angle in degrees. It is exact for the results 0, a half and 1.
fn sine_of_degrees(angle: f64) -> f64 {
    let angle = angle % 360.0;
    let turned = if angle < 0.0 { angle + 360.0 } else { angle };
    let (sign, half) = if turned > 180.0 { (-1.0, turned - 180.0) } else { (1.0, turned) };
    let acute = if half > 90.0 { 180.0 - half } else { half };
    // Near 90 degrees, the cosine of the complement is more precise.
    let sine = if acute == 30.0 {
        0.5
    } else if acute > 45.0 {
        (90.0 - acute).to_radians().cos()
    } else {
        acute.to_radians().sin()
    };
    sign * sine
}

fn tangent_of_degrees(angle: f64) -> f64 {
    // Adding zero turns minus zero into zero.
    sine_of_degrees(angle) / sine_of_degrees(90.0 - angle.abs() % 360.0) + 0.0
}

/// At a pole the sign is that of the cosine, or the opposite for a negative angle.
fn cotangent_of_degrees(angle: f64) -> f64 {
    let cotangent = sine_of_degrees(90.0 - angle.abs() % 360.0) / sine_of_degrees(angle.abs());
    (if angle < 0.0 { -cotangent } else { cotangent }) + 0.0
}

/// The standard library's `asinh` and `acosh` overflow for large numbers, where both are the logarithm of the double.
fn area(value: f64, function: fn(f64) -> f64) -> f64 {
    if value.abs() > 1e150 { (value.abs().ln() + std::f64::consts::LN_2).copysign(value) } else { function(value) }
}

/// An angle in degrees. A result that is almost a whole number is rounded, since the conversion from radians adds an
/// error in the last digits.
fn exact_degrees(radians: f64) -> f64 {
    let degrees = radians.to_degrees();
    if degrees.abs() > 0.5 && (degrees - degrees.round()).abs() < 1e-13 { degrees.round() } else { degrees }
}

/// An angle after a conversion of units. Rejects an overflow or underflow.
fn scaled(angle: f64, result: f64) -> Outcome {
    if angle == 0.0 || angle.is_infinite() { Ok(result) } else { ranged(result) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_without_a_root_or_logarithm_are_rejected() {
        assert_eq!(square_root(4.0), Ok(2.0));
        assert!(square_root(-1.0).is_err() && square_root(f64::NAN).unwrap().is_nan());
        assert_eq!(defined_logarithm(0.0), Err(("2201E", "cannot take logarithm of zero")));
        assert_eq!(defined_logarithm(-1.0), Err(("2201E", "cannot take logarithm of a negative number")));
        assert_eq!((logarithm(2.0, 64.0), logarithm(1.0, 5.0)), (Ok(6.0), Err(("22012", "division by zero"))));
    }

    #[test]
    fn powers_are_those_of_real_numbers() {
        assert_eq!((power(2.0, 10.0), power(-2.0, 3.0), power(0.0, 0.0)), (Ok(1024.0), Ok(-8.0), Ok(1.0)));
        assert!(power(0.0, -1.0).is_err() && power(-8.0, 1.0 / 3.0).is_err());
        assert_eq!((power(10.0, 400.0), power(10.0, -400.0)), (Err(OVERFLOW), Err(UNDERFLOW)));
        assert_eq!((power(f64::INFINITY, -1.0), power(1.0, f64::NAN)), (Ok(0.0), Ok(1.0)));
        assert!(power(-1.0, f64::NAN).unwrap().is_nan());
    }

    #[test]
    fn special_angles_are_exact() {
        assert_eq!([30.0, 90.0, 180.0, 210.0, 390.0, -30.0].map(sine_of_degrees), [0.5, 1.0, 0.0, -0.5, 0.5, -0.5]);
        assert_eq!([45.0, 135.0, 0.0].map(tangent_of_degrees), [1.0, -1.0, 0.0]);
        assert_eq!((exact_degrees(0.5_f64.asin()), exact_degrees(1.0_f64.atan())), (30.0, 45.0));
    }

    #[test]
    fn results_stay_within_doubles() {
        assert_eq!((exponential(1000.0), exponential(-1000.0)), (Err(OVERFLOW), Err(UNDERFLOW)));
        assert_eq!((exponential(f64::INFINITY), exponential(f64::NEG_INFINITY)), (Ok(f64::INFINITY), Ok(0.0)));
        assert_eq!((scaled(1e308, 1e308_f64.to_degrees()), scaled(0.0, 0.0)), (Err(OVERFLOW), Ok(0.0)));
        assert_eq!((finite(f64::INFINITY), within_one(1.5)), (Err(OUT_OF_RANGE), Err(OUT_OF_RANGE)));
    }
}
