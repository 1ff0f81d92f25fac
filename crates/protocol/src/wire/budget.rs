//! A limit on the memory that handling a decoded message may need.
//!
//! An array element of a few bytes becomes hundreds of bytes of handler state and response, and each result may quote the name of the
//! topic or group that encloses it. The frame size therefore does not bound memory. A [`Budget`] estimates that cost during decoding, so
//! that an array is refused from its length prefix, before anything is allocated for it.

use super::DecodeProblem;

/// The estimated memory that a message may still claim. See [`Cursor::with_budget`](super::Cursor::with_budget).
///
/// - Every array element, at any depth, costs [`Budget::ELEMENT_BYTES`].
/// - Every owned string costs [`Budget::TEXT_COPIES`] times its length. Strings that a view borrows are free, as are byte fields.
/// - The first owned string of a message or array element is its name, and is charged again for each element nested below it.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    left: usize,
    pub(super) scope: Scope,
}

/// The cost of the names above the current position.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scope {
    name_bytes: usize,
    /// Whether the current struct has contributed its name.
    is_named: bool,
}

impl Scope {
    pub(super) fn nested(self) -> Self {
        Self { is_named: false, ..self }
    }
}

impl Budget {
    /// The estimate for one element: its decoded form, handler state, result and encoded result.
    pub const ELEMENT_BYTES: usize = 1024;
    /// A string may exist in the request, a lookup table, the result and the encoded response at once.
    pub const TEXT_COPIES: usize = 4;

    #[must_use]
    pub const fn new(bytes: usize) -> Self {
        Self { left: bytes, scope: Scope { name_bytes: 0, is_named: false } }
    }

    /// Charges `count` elements.
    ///
    /// Errors: they do not fit; nothing is charged.
    #[inline]
    pub fn charge_elements(&mut self, count: usize) -> Result<(), DecodeProblem> {
        self.charge(count.saturating_mul(Self::ELEMENT_BYTES.saturating_add(self.scope.name_bytes)))
    }

    pub(super) fn charge_text(&mut self, length: usize) -> Result<(), DecodeProblem> {
        let bytes = length.saturating_mul(Self::TEXT_COPIES);
        if !self.scope.is_named {
            self.scope = Scope { name_bytes: self.scope.name_bytes.saturating_add(bytes), is_named: true };
        }
        self.charge(bytes)
    }

    #[inline]
    fn charge(&mut self, wanted: usize) -> Result<(), DecodeProblem> {
        self.left = self.left.checked_sub(wanted).ok_or(DecodeProblem::Memory { wanted, left: self.left })?;
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::expect_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
    use crate::messages::fetch_request::{FetchPartition, FetchRequest, FetchRequestView, FetchTopic};
    use crate::{Cursor, DecodeError, Encoder};

    fn assert_costs(bytes: &[u8], cost: usize, decode: impl Fn(&mut Cursor<'_>) -> Result<(), DecodeError>) {
        assert_eq!(decode(&mut Cursor::new(bytes).with_budget(Budget::new(cost))), Ok(()));
        let refused = decode(&mut Cursor::new(bytes).with_budget(Budget::new(cost - 1)));
        assert!(matches!(refused, Err(DecodeError { problem: DecodeProblem::Memory { .. }, .. })), "{refused:?}");
    }

    fn election(topics: &[(&str, usize)]) -> Vec<u8> {
        let topic =
            |&(name, count): &(&str, usize)| TopicPartitions { topic: name.to_owned(), partitions: vec![0; count], ..Default::default() };
        let request = ElectLeadersRequest { topic_partitions: Some(topics.iter().map(topic).collect()), ..Default::default() };
        let mut encoder = Encoder::new();
        request.encode(&mut encoder, 2).expect("encodes");
        encoder.buf
    }

    #[test]
    fn views_count_elements_across_all_arrays() {
        let topic = FetchTopic { topic: "orders".to_owned(), partitions: vec![FetchPartition::default(); 4], ..Default::default() };
        let request = FetchRequest { topics: vec![topic; 3], ..Default::default() };
        for version in [4, 12] {
            let mut encoder = Encoder::new();
            request.encode(&mut encoder, version).expect("encodes");
            assert_costs(&encoder.buf, 15 * Budget::ELEMENT_BYTES, |cursor| FetchRequestView::decode(cursor, version).map(drop));
        }
    }

    #[test]
    fn a_name_is_charged_for_its_own_elements_only() {
        let cost = (2 + 3 + 5) * Budget::ELEMENT_BYTES + (6 * (1 + 3) + 2 * (1 + 5)) * Budget::TEXT_COPIES;
        assert_costs(&election(&[("orders", 3), ("ab", 5)]), cost, |cursor| ElectLeadersRequest::decode(cursor, 2).map(drop));
    }

    #[test]
    fn refusal_comes_at_the_length_prefix_and_only_with_a_budget() {
        let bytes = election(&[("t", 1_100_000)]);
        let refused = ElectLeadersRequest::decode(&mut Cursor::new(&bytes).with_budget(Budget::new(1 << 30)), 2);
        assert_eq!(refused.map(drop).map_err(|error| error.at), Err(7));
        assert!(ElectLeadersRequest::decode(&mut Cursor::new(&bytes), 2).is_ok());
    }
}
