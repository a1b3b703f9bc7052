//! Reads the compressed headers of a server, by libnghttp2.
#![allow(unsafe_code, reason = "the library has an interface in C")]

use std::collections::BTreeMap;
use std::{mem, ptr, slice};

use libnghttp2_sys as sys;

pub struct Inflater(*mut sys::nghttp2_hd_inflater);

impl Inflater {
    pub fn new() -> Inflater {
        let mut inflater = ptr::null_mut();
        // SAFETY: the library only writes the pointer.
        assert_eq!(unsafe { sys::nghttp2_hd_inflate_new(&mut inflater) }, 0);
        Inflater(inflater)
    }

    /// Takes the blocks of one connection in their order.
    pub fn headers(&mut self, mut block: &[u8]) -> BTreeMap<String, String> {
        let mut headers = BTreeMap::new();
        let mut flags = 0;
        while flags & sys::NGHTTP2_HD_INFLATE_FINAL as i32 == 0 {
            // SAFETY: the inflater is live. An emitted pair is valid until the next call, and is copied before that.
            unsafe {
                let mut pair: sys::nghttp2_nv = mem::zeroed();
                let taken = sys::nghttp2_hd_inflate_hd3(self.0, &mut pair, &mut flags, block.as_ptr(), block.len(), 1);
                block = &block[usize::try_from(taken).expect("the server's headers are valid")..];
                if flags & sys::NGHTTP2_HD_INFLATE_EMIT as i32 != 0 {
                    let text = |start, length| String::from_utf8_lossy(slice::from_raw_parts(start, length)).into();
                    headers.insert(text(pair.name, pair.namelen), text(pair.value, pair.valuelen));
                }
            }
        }
        // SAFETY: the inflater is live.
        unsafe { sys::nghttp2_hd_inflate_end_headers(self.0) };
        headers
    }
}

impl Drop for Inflater {
    fn drop(&mut self) {
        // SAFETY: this is the last use of the inflater.
        unsafe { sys::nghttp2_hd_inflate_del(self.0) };
    }
}
