//! The types that callers may pass as a key, a value or a prefix.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::Value;

/// Any bytes, as a key, a value or a prefix: text, slices, vectors, [`Bytes`], or references to them.
///
/// Owned bytes move without a copy. Borrowed bytes are copied, so the reference may have any lifetime.
///
/// ```
/// # mod raftkv { pub use raftkv_api as api; }
/// # use raftkv::api::IntoBytes;
/// # use bytes::Bytes;
/// # fn put(key: impl IntoBytes, value: impl IntoBytes) -> (Bytes, Bytes) { (key.into_bytes(), value.into_bytes()) }
/// let user = String::from("ada");
/// put(format!("users/{user}"), &user);
/// put(user.as_str(), [0xff, 0x00]);
/// ```
///
/// # In place of `impl Into<Bytes>`
///
/// The standard `Into<Bytes>` accepts borrowed text and slices only if they live for the whole program. If your own
/// function takes `impl Into<Bytes>` and passes its parameter to a client, write `impl IntoBytes` instead. Rust offers
/// no way to accept both traits: for a `&str`, the compiler couldn't choose between them. If your own type converts
/// into [`Bytes`], implement this trait for it, or pass `Bytes::from(key)`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` can't be used as a key or a value",
    label = "not bytes",
    note = "in a function that takes `impl Into<Bytes>`, write `impl raftkv::api::IntoBytes` instead",
    note = "for a type that converts into `Bytes`, pass `Bytes::from(...)`"
)]
pub trait IntoBytes {
    fn into_bytes(self) -> Bytes;
}

impl<T: AsRef<[u8]> + ?Sized> IntoBytes for &T {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(self.as_ref())
    }
}

impl<T: AsRef<[u8]> + ?Sized> IntoBytes for &mut T {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice((*self).as_ref())
    }
}

impl<const LENGTH: usize> IntoBytes for [u8; LENGTH] {
    fn into_bytes(self) -> Bytes {
        Bytes::copy_from_slice(&self)
    }
}

impl IntoBytes for Arc<[u8]> {
    fn into_bytes(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl IntoBytes for Arc<str> {
    fn into_bytes(self) -> Bytes {
        Arc::<[u8]>::from(self).into_bytes()
    }
}

impl IntoBytes for Box<str> {
    fn into_bytes(self) -> Bytes {
        self.into_string().into()
    }
}

impl IntoBytes for Cow<'_, [u8]> {
    fn into_bytes(self) -> Bytes {
        match self {
            Cow::Borrowed(bytes) => bytes.into_bytes(),
            Cow::Owned(bytes) => bytes.into(),
        }
    }
}

impl IntoBytes for Cow<'_, str> {
    fn into_bytes(self) -> Bytes {
        match self {
            Cow::Borrowed(text) => text.into_bytes(),
            Cow::Owned(text) => text.into(),
        }
    }
}

macro_rules! without_a_copy {
    ($($owned:ty)*) => { $(
        impl IntoBytes for $owned {
            fn into_bytes(self) -> Bytes {
                self.into()
            }
        }
    )* };
}

without_a_copy! { Bytes BytesMut Vec<u8> String Box<[u8]> Value }
