//! Lets the watchers of one page share its encoded bytes. Pure.
//!
//! The first watcher of each protocol encodes the page, and the others copy the bytes. The copies of the page hold only a weak
//! reference. So a watcher that reads nothing keeps no encoding in memory.

#![allow(clippy::disallowed_types, reason = "a cached encoding changes no result")]

use std::sync::{Arc, OnceLock, Weak};

use bytes::{Bytes, BytesMut};

use crate::ChangePage;

#[derive(Clone, Copy, Debug)]
pub enum PageForm {
    Protobuf,
    Lines,
    ServerSentEvents,
}

/// The encodings of a page, one for each [`PageForm`].
#[derive(Debug, Default)]
pub struct PageEncodings([OnceLock<Bytes>; 3]);

/// The encodings are no part of a page's content, so all links are equal.
#[derive(Clone, Debug, Default)]
pub(crate) struct EncodingsLink(Weak<PageEncodings>);

impl PartialEq for EncodingsLink {
    fn eq(&self, _: &EncodingsLink) -> bool {
        true
    }
}

impl Eq for EncodingsLink {}

impl ChangePage {
    /// The later copies of this page share their encodings as long as the result lives. Code that changes such a copy must
    /// call [`ChangePage::unshare`].
    #[doc(hidden)]
    pub fn share(&mut self) -> Arc<PageEncodings> {
        let encodings = Arc::default();
        self.encodings = EncodingsLink(Arc::downgrade(&encodings));
        encodings
    }

    #[doc(hidden)]
    pub fn unshare(&mut self) {
        self.encodings = EncodingsLink::default();
    }

    /// The bytes that `encode` writes for this page. `None`: the page is not shared, and `encode` has not run.
    pub(crate) fn shared_encoding(&self, form: PageForm, encode: impl FnOnce(&mut BytesMut)) -> Option<Bytes> {
        let encodings = self.encodings.0.upgrade()?;
        let encoded = encodings.0[form as usize].get_or_init(|| {
            let mut encoded = BytesMut::new();
            encode(&mut encoded);
            encoded.freeze()
        });
        Some(encoded.clone())
    }

    /// Appends the bytes that `encode` writes for this page.
    #[doc(hidden)]
    pub fn write_as(&self, form: PageForm, out: &mut BytesMut, encode: impl Fn(&mut BytesMut)) {
        match self.shared_encoding(form, &encode) {
            Some(encoded) => out.extend_from_slice(&encoded),
            None => encode(out),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output for `page`, if its encoder writes `text`.
    fn written(page: &ChangePage, form: PageForm, text: &str) -> BytesMut {
        let mut out = BytesMut::new();
        page.write_as(form, &mut out, |out| out.extend_from_slice(text.as_bytes()));
        out
    }

    #[test]
    fn the_copies_of_a_shared_page_are_encoded_once_in_each_form() {
        let mut page = ChangePage::default();
        let _encodings = page.share();
        let copy = page.clone();
        assert_eq!(written(&page, PageForm::Lines, "first"), "first");
        assert_eq!(written(&copy, PageForm::Lines, "second"), "first");
        assert_eq!(written(&copy, PageForm::ServerSentEvents, "third"), "third");
    }

    #[test]
    fn a_copy_keeps_no_encoding_alive() {
        let mut page = ChangePage::default();
        let encodings = page.share();
        assert_eq!(written(&page, PageForm::Lines, "first"), "first");
        drop(encodings);
        assert_eq!(written(&page, PageForm::Lines, "second"), "second");
    }
}
