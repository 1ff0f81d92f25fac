//! Exact decimal numbers.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::fmt;
use std::str::FromStr;

use num_bigint::{BigInt, Sign};

use crate::{Error, Result};

/// The limit on digits and on the scale. It covers PostgreSQL's `numeric`, and bounds the quadratic cost of changing the radix.
const MAX_DIGITS: usize = 150_000;

/// An integer of any size, divided by ten to the power of `scale`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decimal {
    unscaled: Box<BigInt>,
    scale: i32,
}

impl Decimal {
    /// `unscaled` is big-endian two's complement, as in Kafka's `Decimal` logical type.
    pub fn from_bytes(unscaled: &[u8], scale: i32) -> Result<Self> {
        if unscaled.is_empty() || unscaled.len() > MAX_DIGITS / 2 {
            return Err(Error::data(format_args!("a decimal takes 1 to {} bytes, found {}", MAX_DIGITS / 2, unscaled.len())));
        }
        Self::new(BigInt::from_signed_bytes_be(unscaled), scale.into())
    }

    /// The unscaled value in big-endian two's complement.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.unscaled.to_signed_bytes_be()
    }

    pub fn scale(&self) -> i32 {
        self.scale
    }

    /// The same number with another scale. Fails if digits would be lost.
    pub fn with_scale(&self, scale: i32) -> Result<Self> {
        let Self { unscaled, .. } = Self::new((*self.unscaled).clone(), scale.into())?;
        let factor = BigInt::from(10).pow(scale.abs_diff(self.scale));
        if scale >= self.scale {
            return Self::new(*unscaled * factor, scale.into());
        }
        if (&*unscaled % &factor).sign() != Sign::NoSign {
            return Err(Error::data(format_args!("a decimal with scale {} does not fit scale {scale}", self.scale)));
        }
        Self::new(*unscaled / factor, scale.into())
    }

    fn new(unscaled: BigInt, scale: i64) -> Result<Self> {
        match i32::try_from(scale) {
            Ok(scale) if scale.unsigned_abs() as usize <= MAX_DIGITS => Ok(Self { unscaled: Box::new(unscaled), scale }),
            _ => Err(Error::data(format_args!("the scale {scale} of a decimal is beyond the limit of {MAX_DIGITS}"))),
        }
    }
}

impl FromStr for Decimal {
    type Err = Error;

    /// Parses `-12.50` or `1.25e3`.
    fn from_str(text: &str) -> Result<Self> {
        let invalid = || Error::data(format_args!("expected a decimal number of at most {MAX_DIGITS} digits"));
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let mut digits = whole.strip_prefix(['-', '+']).unwrap_or(whole).bytes().chain(fraction.bytes());
        if mantissa.len() > MAX_DIGITS || !digits.all(|byte| byte.is_ascii_digit()) {
            return Err(invalid());
        }
        let exponent: i32 = exponent.parse().map_err(|_| invalid())?;
        Self::new(format!("{whole}{fraction}").parse().map_err(|_| invalid())?, fraction.len() as i64 - i64::from(exponent))
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.unscaled.sign() == Sign::Minus { "-" } else { "" };
        let (digits, places) = (self.unscaled.magnitude().to_string(), self.scale.unsigned_abs() as usize);
        match self.scale {
            0 => write!(f, "{sign}{digits}"),
            ..0 => write!(f, "{sign}{digits}E+{places}"),
            _ => {
                let (whole, fraction) = digits.split_at(digits.len().saturating_sub(places));
                write!(f, "{sign}{}.{}{fraction}", if whole.is_empty() { "0" } else { whole }, "0".repeat(places - fraction.len()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_bytes_round_trip() {
        for text in ["0", "0.00", "-0.05", "12.50", "-128", "123456789012345678901234567890.000000001", "5E+3"] {
            let decimal: Decimal = text.parse().unwrap();
            assert_eq!(Decimal::from_bytes(&decimal.to_bytes(), decimal.scale()).unwrap().to_string(), text);
        }
        assert_eq!("1.56".parse::<Decimal>().unwrap().to_bytes(), [0, 156]);
    }

    #[test]
    fn rescaling_never_rounds() {
        let decimal: Decimal = "1.250".parse().unwrap();
        assert_eq!(decimal.with_scale(2).unwrap().to_string(), "1.25");
        assert_eq!(decimal.with_scale(5).unwrap().to_string(), "1.25000");
        assert!(decimal.with_scale(1).is_err());
    }

    #[test]
    fn malformed_and_huge_numbers_are_refused() {
        for text in ["", ".", "-", "1_0", "1.-2", "1e", "1e999999999", "NaN", &"9".repeat(MAX_DIGITS + 1)] {
            assert!(text.parse::<Decimal>().is_err(), "{:.20}", text);
        }
    }
}
