//! The names in a certificate. Subjects are written in RFC 2253 form exactly as Java writes them, because existing ACLs contain them.

use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate, X509Name};

/// Any other attribute is written as its OID and the hexadecimal encoding of its value.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

#[derive(Debug, Clone)]
pub(super) struct Identity {
    pub(super) subject: String,
    pub(super) alternative_names: Vec<String>,
    /// Seconds since 1970.
    pub(super) expires_at: i64,
}

impl Identity {
    pub(super) fn of(der: &[u8]) -> Option<Self> {
        let certificate = parse(der)?;
        let names = certificate.subject_alternative_name().ok()?.map(|extension| &extension.value.general_names);
        Some(Self {
            subject: rfc2253(certificate.subject())?,
            alternative_names: names.into_iter().flatten().map(ToString::to_string).collect(),
            expires_at: certificate.validity().not_after.timestamp(),
        })
    }
}

pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

/// The quoted subject of a certificate, or its first alternative name if the subject is empty. Safe to log.
pub(super) fn describe(der: &[u8]) -> String {
    match Identity::of(der) {
        Some(Identity { subject, alternative_names, .. }) => {
            format!("{:?}", abbreviated(alternative_names.first().filter(|_| subject.is_empty()).unwrap_or(&subject)))
        }
        None => "with an unreadable name".to_owned(),
    }
}

pub(super) fn describe_name(name: &X509Name<'_>) -> String {
    format!("{:?}", abbreviated(&rfc2253(name).unwrap_or_default()))
}

/// Bounds the text that a peer can put into a log line.
pub(super) fn abbreviated(text: &str) -> String {
    const MAX_CHARS: usize = 256;
    text.char_indices().nth(MAX_CHARS).map_or_else(|| text.to_owned(), |(end, _)| format!("{}...", &text[..end]))
}

fn rfc2253(name: &X509Name<'_>) -> Option<String> {
    let parts = name.iter().map(|part| Some(part.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+")));
    let mut parts = parts.collect::<Option<Vec<_>>>()?;
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let Some((keyword, text)) = keyword.zip(text(attribute.attr_value())) {
        return Some(format!("{keyword}={}", escape(&text)));
    }
    let hex = hex::encode(attribute.attr_value().to_der_vec().ok()?);
    Some(format!("{}=#{hex}", keyword.unwrap_or(&oid)))
}

fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => String::from_utf8(value.data.to_vec()).ok(),
        Tag::TeletexString => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => match value.data.as_chunks::<2>() {
            (units, []) => char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok(),
            _ => None,
        },
        _ => None,
    }
}

fn escape(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(BLANKS).len()..text.trim_end_matches(BLANKS).len();
    let mut escaped = String::new();
    for (index, c) in text.char_indices() {
        match c {
            '\0' => escaped.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&index) => escaped.extend(['\\', c]),
            _ => escaped.push(c),
        }
    }
    escaped
}
