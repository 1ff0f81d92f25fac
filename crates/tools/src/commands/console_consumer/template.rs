//! The format strings of `milena consume -f`, with the placeholders that kcat and rpk share.

use milena_client::ConsumerRecord;

#[derive(Debug, Clone)]
pub(crate) struct Template(Vec<Part>);

#[derive(Debug, Clone, Copy)]
enum Part {
    Literal(char),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Headers,
    Key,
    KeyLength,
    Value,
    ValueLength,
}

impl Template {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (mut parts, mut chars) = (Vec::new(), text.chars().peekable());
        while let Some(first) = chars.next() {
            let part = match (first, chars.next_if(|_| first == '%' || first == '\\')) {
                ('%', Some('t')) => Part::Topic,
                ('%', Some('p')) => Part::Partition,
                ('%', Some('o')) => Part::Offset,
                ('%', Some('T' | 'd')) => Part::Timestamp,
                ('%', Some('h')) => Part::Headers,
                ('%', Some('k')) => Part::Key,
                ('%', Some('K')) => Part::KeyLength,
                ('%', Some('v' | 's')) => Part::Value,
                ('%', Some('V' | 'S')) => Part::ValueLength,
                ('%', Some(literal @ ('%' | '{' | '}'))) | ('\\', Some(literal @ '\\')) => Part::Literal(literal),
                ('\\', Some('n')) => Part::Literal('\n'),
                ('\\', Some('r')) => Part::Literal('\r'),
                ('\\', Some('t')) => Part::Literal('\t'),
                ('%' | '\\', second) => return Err(format!("{first}{} is no placeholder or escape", String::from_iter(second))),
                _ => Part::Literal(first),
            };
            if !matches!(part, Part::Literal(_)) && chars.peek() == Some(&'{') {
                return Err("placeholders take no modifiers; write %{ for a brace, or use --output json".to_owned());
            }
            parts.push(part);
        }
        Ok(Self(parts))
    }

    /// A null prints as nothing, and its length as -1.
    pub(super) fn format(&self, record: &ConsumerRecord, [key, value]: [Option<&[u8]>; 2], out: &mut Vec<u8>) {
        let length = |bytes: Option<&[u8]>| bytes.map_or_else(|| "-1".to_owned(), |bytes| bytes.len().to_string());
        for part in &self.0 {
            match part {
                Part::Literal(literal) => out.extend_from_slice(literal.encode_utf8(&mut [0; 4]).as_bytes()),
                Part::Topic => out.extend_from_slice(record.topic().as_bytes()),
                Part::Partition => out.extend(record.partition().to_string().bytes()),
                Part::Offset => out.extend(record.offset().to_string().bytes()),
                Part::Timestamp => out.extend(record.timestamp().to_string().bytes()),
                Part::Headers => {
                    let pairs: Vec<_> = record.headers().map(|(name, value)| [name, b"=", value.unwrap_or_default()].concat()).collect();
                    out.extend(pairs.join(&b','));
                }
                Part::Key => out.extend_from_slice(key.unwrap_or_default()),
                Part::KeyLength => out.extend(length(key).bytes()),
                Part::Value => out.extend_from_slice(value.unwrap_or_default()),
                Part::ValueLength => out.extend(length(value).bytes()),
            }
        }
    }
}
