//! Tests of the rules on constructed views.
