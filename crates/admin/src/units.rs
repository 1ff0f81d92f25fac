//! Durations such as `7d` and sizes such as `1GiB`, for options that Kafka defines as plain numbers.

/// In lower case. `1G` is absent because tools disagree on whether it is a power of 1000 or of 1024.
#[rustfmt::skip]
const SIZES: [(&str, i64); 9] = [
    ("b", 1), ("kb", 1000), ("mb", 1_000_000), ("gb", 1_000_000_000), ("tb", 1_000_000_000_000),
    ("kib", 1 << 10), ("mib", 1 << 20), ("gib", 1 << 30), ("tib", 1 << 40),
];

/// The milliseconds of `90s` or `1h30m`. `None` for a number without a unit, for a fraction of a millisecond, and on overflow.
pub fn millis(text: &str) -> Option<i64> {
    // The library reads `1M` as a month, which a user may mean as a minute.
    let duration = humantime::parse_duration(text.trim()).ok().filter(|_| !text.contains('M'))?;
    duration.as_millis().try_into().ok().filter(|_| duration.subsec_nanos().is_multiple_of(1_000_000))
}

/// The bytes of `10MB` or `1.5GiB`, if they are a whole number.
pub fn bytes(text: &str) -> Option<i64> {
    let text = text.trim().to_lowercase();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic)?);
    let (_, factor) = SIZES.iter().find(|(name, _)| *name == unit)?;
    let (whole, fraction) = number.trim_end().split_once('.').unwrap_or((number.trim_end(), ""));
    let digits = Some(format!("{whole}{fraction}")).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    let product = digits.parse::<i128>().ok()?.checked_mul((*factor).into())?;
    let scale = 10_i128.checked_pow(fraction.len().try_into().ok()?)?;
    (product % scale == 0).then(|| (product / scale).try_into().ok())?
}

/// `value` as a plain number, if it has a unit that suits the option `name`. Any other value is left for its receiver to validate.
pub fn expand(name: &str, value: &str) -> String {
    let name = name.trim();
    let is_size = [".bytes", ".size", ".memory", "_byte_rate", ".throttled.rate", ".bytes.per.second"].iter().any(|it| name.ends_with(it));
    let number = if name.ends_with(".ms") { millis(value) } else { bytes(value).filter(|_| is_size) };
    number.map_or_else(|| value.to_owned(), |number| number.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_units_that_suit_the_option_are_converted() {
        for (name, value, expected) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "7 days", "604800000"),
            ("retention.ms", "1h30m", "5400000"),
            ("retention.ms", "1.5s", "1500"),
            ("retention.ms", "1.5d", "129600000"),
            ("retention.ms", "1w 1week 2weeks 1day", "2505600000"),
            ("retention.ms", "1hour 2hours 1minute 2minutes 1min", "11040000"),
            ("retention.ms", "1sec 1second 2seconds 5ms", "4005"),
            ("retention.bytes", "1GiB", "1073741824"),
            ("producer_byte_rate", "1.5 MB", "1500000"),
        ] {
            assert_eq!(expand(name, value), expected);
        }
        for value in ["-1", "1000", "", "d", "1M", "1h30", "-1d", "0.5ms", "1,5h", "1GiB", "99999999999999999d", "1é"] {
            assert_eq!(expand("retention.ms", value), value);
        }
        assert_eq!([expand("retention.bytes", "1G"), expand("retention.bytes", "7d"), expand("client.id", "1kB")], ["1G", "7d", "1kB"]);
    }
}
