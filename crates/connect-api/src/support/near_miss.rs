//! Tells a misspelt name from another name.

/// Bounds the time of a comparison.
const MAX_NAME_BYTES: usize = 256;

/// Whether `name` is probably a misspelling of `real`. Short names, and names with other digits, are often meant to differ.
pub fn is_near_miss(name: &str, real: &str) -> bool {
    let tolerance = match real.len().min(name.len()) {
        ..5 => 0,
        5..10 => 1,
        _ => 2,
    };
    if name == real || real.len() > MAX_NAME_BYTES || name.len().abs_diff(real.len()) > tolerance {
        return false;
    }
    let has_same_digits = name.bytes().filter(u8::is_ascii_digit).eq(real.bytes().filter(u8::is_ascii_digit));
    has_same_digits && strsim::damerau_levenshtein(&name.to_lowercase(), &real.to_lowercase()) <= tolerance
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slips_are_near_and_other_names_are_not() {
        for (name, real) in [("emial", "email"), ("SSN", "ssn"), ("colum.exclude.lists", "column.exclude.list")] {
            assert!(is_near_miss(name, real), "{name}");
        }
        for (name, real) in [("email", "email"), ("ip", "id"), ("email2", "email"), ("phone", "photo"), ("", "a")] {
            assert!(!is_near_miss(name, real), "{name}");
        }
    }
}
