//! Reads XML within bounds. The library's parser is recursive, so a deep document would overflow its stack.

use crate::refusal::Refusal;
use bytes::Bytes;
use farshore_server::RequestBody;
use http::StatusCode;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use xml::reader::{ParserConfig, XmlEvent};
use xmltree::Element;

/// Most bytes of a request's document, and its most levels.
const BYTES_MAX: usize = 64 << 10;
const DEPTH_MAX: usize = 32;

fn is_within_bounds(text: &[u8]) -> bool {
    let (mut reader, mut depth) = (ParserConfig::new().create_reader(text), 0);
    loop {
        match reader.next() {
            Ok(XmlEvent::StartElement { .. }) if depth < DEPTH_MAX => depth += 1,
            // A document type can define entities that multiply.
            Ok(XmlEvent::StartElement { .. } | XmlEvent::Doctype { .. }) => return false,
            Ok(XmlEvent::EndElement { .. }) => depth -= 1,
            // A parser gets no further than this one.
            Ok(XmlEvent::EndDocument) | Err(_) => return true,
            Ok(_) => {}
        }
    }
}

pub(crate) fn parse(text: &[u8]) -> Option<Element> {
    is_within_bounds(text).then(|| Element::parse(text).ok())?
}

/// Returns a request's body, and its document if it is one.
pub(crate) async fn receive(body: RequestBody) -> Result<(Bytes, Option<Element>), Refusal> {
    let text = match Limited::new(body, BYTES_MAX).collect().await {
        Ok(collected) => collected.to_bytes(),
        Err(error) if error.is::<LengthLimitError>() => {
            return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, format!("a document has at most {BYTES_MAX} bytes")));
        }
        Err(error) => return Err(Refusal::bad_request(format!("the document was cut off: {error}"))),
    };
    if !is_within_bounds(&text) {
        return Err(Refusal::bad_request(format!("a document has at most {DEPTH_MAX} levels, and no document type")));
    }
    let document = Element::parse(&text[..]).ok();
    Ok((text, document))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deep_document_and_one_with_entities_are_not_parsed() {
        let nested = |levels: usize| "<a>".repeat(levels) + &"</a>".repeat(levels);
        assert!(parse(nested(DEPTH_MAX).as_bytes()).is_some());
        assert!(parse(nested(DEPTH_MAX + 1).as_bytes()).is_none() && parse("<a>".repeat(20_000).as_bytes()).is_none());
        assert!(parse(br#"<!DOCTYPE a [<!ENTITY b "c">]><a>&b;</a>"#).is_none());
    }
}
