//! Exact decimal amounts. Arithmetic is checked, and rounds half to even. JSON carries decimal strings, because its numbers are
//! exact only up to 2^53.

use crate::base::quote::shown;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

macro_rules! decimal {
    ($(#[$doc:meta])* $name:ident, $decimals:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub i128);

        impl $name {
            /// The number of decimal places that this fixed-point type stores.
            pub const DECIMALS: u32 = $decimals;
            /// The amount 0.
            pub const ZERO: Self = Self(0);
            /// The amount 1.
            pub const ONE: Self = Self(10_i128.pow($decimals));

            /// Converts an integer to a fixed-point amount.
            pub const fn whole(units: i64) -> Self {
                Self(units as i128 * Self::ONE.0)
            }

            /// Whether the amount is 0.
            pub const fn is_zero(self) -> bool {
                self.0 == 0
            }

            /// Adds two amounts. Returns `None` on overflow.
            pub fn checked_add(self, other: Self) -> Option<Self> {
                self.0.checked_add(other.0).map(Self)
            }

            /// Subtracts `other` from this amount. Returns `None` on overflow.
            pub fn checked_sub(self, other: Self) -> Option<Self> {
                self.0.checked_sub(other.0).map(Self)
            }

            /// Multiplies the amount by a fraction. Returns `None` on overflow, or if the denominator is zero.
            pub fn scale(self, numerator: i128, denominator: i128) -> Option<Self> {
                mul_div(self.0, numerator, denominator).map(Self)
            }

            /// Rounds the amount half to even, to `decimals` places. Returns `None` on overflow.
            pub fn round(self, decimals: u32) -> Option<Self> {
                let step = 10_i128.pow(Self::DECIMALS.saturating_sub(decimals));
                mul_div(self.0, 1, step)?.checked_mul(step).map(Self)
            }

            /// Formats the exact value with at least this many decimals, as in `1.50`.
            pub fn fixed(self, decimals: u32) -> String {
                text(self.0, Self::DECIMALS, decimals)
            }

            /// Parses a decimal number, and rounds away the decimals that this type cannot store. Refuses a nonzero
            /// number that would round to zero.
            pub fn parse_rounded(text: &str) -> Result<Self, String> {
                match parse(text, Self::DECIMALS)? {
                    (0, false) => Err(too_fine(text, Self::DECIMALS)),
                    (units, _) => Ok(Self(units)),
                }
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let (units, is_exact) = parse(text, Self::DECIMALS)?;
                if is_exact { Ok(Self(units)) } else { Err(too_fine(text, Self::DECIMALS)) }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.fixed(0))
            }
        }

        debug_as_display!($name);

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                if to.is_human_readable() { to.collect_str(self) } else { to.serialize_i128(self.0) }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                if !from.is_human_readable() {
                    return i128::deserialize(from).map(Self);
                }
                match serde_json::Value::deserialize(from)? {
                    serde_json::Value::String(text) => text.parse(),
                    other => other.to_string().parse(),
                }
                .map_err(de::Error::custom)
            }
        }
    };
}

decimal!(
    /// An amount in 10⁻¹² units of the cluster's currency.
    Money,
    12
);
decimal!(
    /// An amount of usage in 10⁻⁹ units of its meter.
    Quantity,
    9
);

/// Computes `a * b / c`, rounded half to even. The intermediate product may exceed `i128`. Returns `None` if the result
/// overflows, or if `c` is zero.
pub fn mul_div(a: i128, b: i128, c: i128) -> Option<i128> {
    let (quotient, remainder) = mul_div_rem(a, b, c)?;
    let remainder = remainder.unsigned_abs();
    let is_rounded_away = match remainder.cmp(&(c.unsigned_abs() - remainder)) {
        Ordering::Less => false,
        Ordering::Equal => quotient % 2 != 0,
        Ordering::Greater => true,
    };
    quotient.checked_add(i128::from(is_rounded_away) * a.signum() * b.signum() * c.signum())
}

/// The quotient of `a * b / c`, rounded towards zero, and the remainder, which has the product's sign.
pub fn mul_div_rem(a: i128, b: i128, c: i128) -> Option<(i128, i128)> {
    if let Some(product) = a.checked_mul(b) {
        return product.checked_div(c).zip(product.checked_rem(c));
    }
    let (mut remainder, low) = wide_product(a.unsigned_abs(), b.unsigned_abs());
    let divisor = c.unsigned_abs();
    if remainder >= divisor {
        return None;
    }
    // Bitwise long division of the 256-bit product. The remainder stays below the divisor, which is at most 2^127, so
    // doubling it cannot overflow.
    let mut quotient = 0_u128;
    for bit in (0..128).rev() {
        remainder = remainder << 1 | (low >> bit) & 1;
        if remainder >= divisor {
            remainder -= divisor;
            quotient |= 1 << bit;
        }
    }
    let sign = a.signum() * b.signum();
    Some((i128::try_from(quotient).ok()? * sign * c.signum(), i128::try_from(remainder).ok()? * sign))
}

/// Multiplies two 128-bit numbers, and returns the high and the low half of the 256-bit product.
fn wide_product(a: u128, b: u128) -> (u128, u128) {
    const LOW: u128 = u64::MAX as u128;
    let (a1, a0, b1, b0) = (a >> 64, a & LOW, b >> 64, b & LOW);
    let first = a1 * b0 + ((a0 * b0) >> 64);
    let second = a0 * b1 + (first & LOW);
    (a1 * b1 + (first >> 64) + (second >> 64), a.wrapping_mul(b))
}

/// Parses a decimal number into units of `10^-decimals`, rounded half to even. Also returns whether no rounding was
/// needed.
fn parse(text: &str, decimals: u32) -> Result<(i128, bool), String> {
    let invalid = || format!("{} is not a decimal number; write it like 1234.5, with a point and no unit", shown(text));
    let too_large = || format!("{} is too large", shown(text));
    let trimmed = text.trim();
    let (number, exponent) = trimmed.split_once(['e', 'E']).unwrap_or((trimmed, "0"));
    let exponent = exponent.parse::<i16>().map_err(|_| invalid())?;
    let unsigned = number.strip_prefix(['-', '+']).unwrap_or(number);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let digits = || whole.bytes().chain(fraction.bytes());
    if digits().next().is_none() || !digits().all(|digit| digit.is_ascii_digit()) {
        return Err(invalid());
    }
    let kept = whole.len() as i64 + i64::from(exponent) + i64::from(decimals);
    let mut rest = digits().map(|digit| i128::from(digit - b'0'));
    let mut units = 0_i128;
    for _ in 0..kept {
        units = units.checked_mul(10).and_then(|it| it.checked_add(rest.next().unwrap_or(0))).ok_or_else(too_large)?;
    }
    let next = if kept < 0 { 0 } else { rest.next().unwrap_or(0) };
    let has_more = rest.any(|digit| digit != 0);
    let is_rounded_up = next > 5 || next == 5 && (has_more || units % 2 == 1);
    let units = units.checked_add(is_rounded_up.into()).ok_or_else(too_large)?;
    Ok((if number.starts_with('-') { -units } else { units }, next == 0 && !has_more))
}

fn too_fine(text: &str, decimals: u32) -> String {
    format!("{} has more than {decimals} decimals; use a larger unit", shown(text))
}

fn text(units: i128, decimals: u32, least: u32) -> String {
    let (sign, one) = (if units < 0 { "-" } else { "" }, 10_u128.pow(decimals));
    let fraction = format!("{:01$}", units.unsigned_abs() % one, decimals as usize);
    let fraction = format!("{:0<1$}", fraction.trim_end_matches('0'), least as usize);
    let point = if fraction.is_empty() { "" } else { "." };
    format!("{sign}{}{point}{fraction}", units.unsigned_abs() / one)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn money(text: &str) -> Money {
        text.parse().unwrap()
    }

    #[test]
    fn amounts_are_read_in_every_decimal_spelling_and_written_in_one() {
        for (written, shown) in [("0.0025", "0.0025"), ("+1.50", "1.5"), ("-.5", "-0.5"), ("1.5E-7", "0.00000015")] {
            assert_eq!(money(written).to_string(), shown);
        }
        assert_eq!([money("1e3").fixed(2), money("-0.125").fixed(2)], ["1000.00", "-0.125"]);
        assert_eq!(serde_json::from_str::<[Money; 2]>(r#"[0.0013, "7"]"#).unwrap(), [money("0.0013"), money("7")]);
        for wrong in ["", ".", "1,5", "$1", "1e", "--1", "NaN", "1e27", "1e-13", "1e-400"] {
            assert!(wrong.parse::<Money>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn halves_round_to_even_and_nothing_is_read_as_zero() {
        let cents = ["0.125", "0.135", "-0.125", "-0.135", "0.125000000001"].map(|it| money(it).round(2).unwrap());
        assert_eq!(cents, ["0.12", "0.14", "-0.12", "-0.14", "0.13"].map(money));
        assert_eq!(Quantity::parse_rounded("0.30000000000000004"), "0.3".parse());
        assert_eq!(Quantity::parse_rounded("0.0000000025"), Ok(Quantity(2)));
        assert!(Quantity::parse_rounded("1e-10").is_err());
        assert_eq!([mul_div(1, 1, 0), mul_div(i128::MAX, 2, 1), mul_div(i128::MAX, 4, 0)], [None; 3]);
    }

    proptest! {
        #[test]
        fn a_wide_product_divides_like_a_narrow_one(a: i64, b: i64, c: i64, factor in 1..i64::MAX) {
            let [a, b, c, factor] = [a, b, c, factor].map(i128::from);
            prop_assert_eq!(mul_div(a * factor, b, c * factor), mul_div(a, b, c));
        }

        #[test]
        fn text_keeps_every_digit(units in -i128::MAX..i128::MAX) {
            prop_assert_eq!(money(&Money(units).to_string()), Money(units));
        }
    }
}
