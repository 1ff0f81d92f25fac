//! Compares date patterns with the JDK's answers, which `tests/connect/DatePatterns.java` records.

use super::*;

/// 2026-06-15T12:00:00Z, the time that the recording assumes for years of two digits.
const NOW: i64 = 1_781_524_800_000;

#[test]
fn patterns_are_written_and_read_as_the_jdk_does() {
    let lines = include_str!("jdk.tsv").lines().filter(|line| !line.starts_with('#'));
    let differences = lines.filter_map(|line| {
        let [operation, pattern, input, expected] = Vec::from_iter(line.split('\t'))[..] else { panic!("malformed line {line}") };
        let actual = match TimeFormat::from_pattern(pattern) {
            None => "invalid".to_owned(),
            Some(format) if operation == "format" => format.format(input.parse().unwrap()).unwrap(),
            Some(format) => parse::parse(&format.0, input, NOW).map_or_else(|_| "error".to_owned(), |millis| millis.to_string()),
        };
        (actual != expected).then(|| format!("{line}\t{actual}\n"))
    });
    let differences: String = differences.collect();
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn every_spelling_of_an_offset_is_read() {
    for pattern in ["HH Z", "HH XX", "HH XXX"] {
        let format = TimeFormat::from_pattern(pattern).unwrap();
        assert_eq!(["02 +0130", "02 +01:30", "00 Z"].map(|text| format.parse(text).unwrap()), [1_800_000, 1_800_000, 0]);
    }
}

#[test]
fn no_text_or_time_causes_a_panic() {
    let format = TimeFormat::from_pattern("G yyyyMMdd Y w W F E hh a zzz X").unwrap();
    for millis in [i64::MIN, -1, 0, i64::MAX] {
        let text = format.format(millis).unwrap();
        for end in 0..text.len() {
            assert!(format.parse(&format!("{}é", &text[..end])).is_err());
        }
    }
    assert!(TimeFormat::from_pattern("y M d H").unwrap().parse("2147483647 2147483647 2147483647 2147483647").is_err());
}

#[test]
fn strict_reading_takes_exactly_the_dates_of_the_calendar() {
    let format = TimeFormat::from_pattern("yyyy-MM-dd").unwrap();
    for year in [1900, 2000, 2024, 2026] {
        for (month, day) in (0..=13).flat_map(|month| (0..=32).map(move |day| (month, day))) {
            let valid = chrono::NaiveDate::from_ymd_opt(year, month, day).map(|date| date.and_time(chrono::NaiveTime::MIN));
            let read = format.parse_strictly(&format!("{year}-{month:02}-{day:02}")).ok();
            assert_eq!(read, valid.map(|time| time.and_utc().timestamp_millis()), "{year}-{month}-{day}");
        }
    }
    let invalid = [("HH:mm", "24:00"), ("HH:mm", "10:60"), ("ss.SSS", "01.123456"), ("hh a", "13 PM"), ("yyyy-DDD", "2026-366")];
    for (pattern, text) in invalid.into_iter().chain([("EEE yyyy-MM-dd", "Mon 2026-01-01"), ("YYYY-MM-dd", "2026-06-15")]) {
        let format = TimeFormat::from_pattern(pattern).unwrap();
        assert!(format.parse(text).is_ok() && format.parse_strictly(text).is_err(), "{pattern} {text}");
    }
}

#[test]
fn strict_reading_takes_whatever_a_pattern_writes() {
    let patterns = ["G yyyy-MM-dd HH:mm:ss.SSS Z", "EEE, d MMM yyyy hh:mm a", "YYYY-'W'ww-u", "yyyyDDD kk", "yyyy MM W F E K a", "HH:mm"];
    for format in patterns.map(|pattern| TimeFormat::from_pattern(pattern).unwrap()) {
        for millis in (0..2000).map(|step| NOW + step * 37_000_123) {
            let text = format.format(millis).unwrap();
            assert_eq!(format.parse_strictly(&text), format.parse(&text), "{text}");
        }
    }
    let zoned = TimeFormat::from_pattern("yyyy-MM-dd HH:mm XXX").unwrap();
    assert_eq!(zoned.parse_strictly("1970-01-01 00:30 +01:00"), Ok(-1_800_000));
}
