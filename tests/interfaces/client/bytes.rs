//! The types that can be a key, a value or a prefix. Most of these tests pass if they compile.
#![allow(clippy::needless_borrows_for_generic_args)] // these tests are about references

use std::borrow::Cow;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftkv::api::IntoBytes;
use raftkv::client::{Client, ClientSettings, Error};

use crate::client::shelf::Shelf;

/// All these calls compiled when the parameters were `impl Into<Bytes>`. Programs rely on them.
#[test]
fn everything_that_converts_into_bytes_is_accepted() {
    let client = &mut Shelf::default().client();
    client.put("k", "v").unwrap();
    client.put("k", vec![1, 2]).unwrap();
    client.put(vec![b'k'], &[1, 2][..]).unwrap();
    client.put(String::from("k"), format!("{}", 1)).unwrap();
    client.put(Bytes::from_static(b"k"), BytesMut::from("v")).unwrap();
    client.put(b"k".as_slice(), vec![0; 3].into_boxed_slice()).unwrap();
    client.put("k", Bytes::new()).unwrap();
    client.put("k", Vec::new()).unwrap();
    let found = client.get("k").unwrap().unwrap();
    client.put("copy", found.value).unwrap();
    assert_eq!(client.list("", None, 0).unwrap().keys, ["copy", "k"]);
    assert_eq!(client.list("", Some("copy".into()), 0).unwrap().keys.len(), 2);
    assert_eq!(client.list_all("c", None, None).map(|page| page.unwrap().keys.len()).sum::<usize>(), 1);
    assert!(client.delete("k").unwrap());
    let get: fn(&mut Client, &'static str) -> _ = Client::get;
    assert_eq!(get(client, "k"), Ok(None));
    assert_eq!(["k", "copy"].map(|key| client.get(key).unwrap().is_some()), [false, true]);
}

#[test]
fn bytes_of_any_lifetime_are_accepted() {
    fn calls(client: &mut Client, text: &str, slice: &[u8], text_mut: &mut String) {
        client.put(text, slice).unwrap();
        client.put(&text, &slice).unwrap();
        client.put(&text.to_string(), &slice.to_vec()).unwrap();
        client.put(text_mut, b"array").unwrap();
        client.put([b'k', 1], &[1, 2]).unwrap();
        client.put(&Bytes::from("k"), &BytesMut::from("v")).unwrap();
        client.put(Cow::Borrowed(text), Cow::Borrowed(slice)).unwrap();
        client.put(String::from_utf8_lossy(slice), Cow::<[u8]>::Owned(vec![1])).unwrap();
        client.put(Box::<str>::from(text), &Box::<[u8]>::from(slice)).unwrap();
        client.put(Arc::<str>::from(text), Arc::<[u8]>::from(slice)).unwrap();
        let found = client.get(text).unwrap().unwrap();
        client.put(text, &found.value).unwrap();
        for word in text.split(' ') {
            client.get(word).unwrap();
            client.delete(word.trim()).unwrap();
            client.list(word, None, 0).unwrap();
            assert!(client.list_all(&word[..1], None, None).all(|page| page.is_ok()));
        }
    }
    let (text, slice) = (String::from("two words"), vec![b'v']);
    calls(&mut Shelf::default().client(), &text, &slice, &mut String::from("k"));
}

#[test]
fn owned_bytes_are_not_copied() {
    fn pointer_after<T: IntoBytes>(owned: T, pointer: *const u8) -> bool {
        owned.into_bytes().as_ptr() == pointer
    }
    let (vector, text, boxed) = (vec![1; 100], "v".repeat(100), vec![1; 100].into_boxed_slice());
    let (bytes, shared) = (Bytes::from(vec![1; 100]), Arc::<[u8]>::from(vec![1; 100]));
    let pointers = [vector.as_ptr(), text.as_ptr(), boxed.as_ptr(), bytes.as_ptr(), shared.as_ptr()];
    assert!(
        pointer_after(vector, pointers[0]) && pointer_after(text, pointers[1]) && pointer_after(boxed, pointers[2])
    );
    assert!(pointer_after(bytes, pointers[3]) && pointer_after(shared, pointers[4]));
    let cow = Cow::<str>::Owned("v".repeat(100));
    let pointer = cow.as_ptr();
    assert!(pointer_after(cow, pointer));
}

/// A program's own function can accept the same types as the client.
#[test]
fn a_generic_function_passes_its_parameter_on() {
    fn rename(client: &mut Client, from: impl IntoBytes, to: impl IntoBytes) -> Result<(), Error> {
        let from = from.into_bytes();
        if let Some(found) = client.get(&from)? {
            client.put(to, found.value)?;
            client.delete(from)?;
        }
        Ok(())
    }
    let client = &mut Shelf::default().client();
    client.put("a", "v").unwrap();
    rename(client, &String::from("a"), "b").unwrap();
    assert_eq!(client.list("", None, 0).unwrap().keys, ["b"]);
}

#[test]
fn a_client_can_go_wherever_it_could_before() {
    fn goes_anywhere<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + 'static>(_: &T) {}
    goes_anywhere(&Shelf::default().client());
}

/// Programs write `Duration::MAX` for "no timeout".
#[test]
fn a_timeout_without_end_is_accepted() {
    let settings = ClientSettings { timeout: Duration::MAX, dial_timeout: Duration::MAX, ..ClientSettings::default() };
    let client = &mut Shelf::default().client_with(settings);
    client.put("k", "v").unwrap();
    assert_eq!(client.get("k").unwrap().unwrap().value, "v");
    assert!(client.cluster_status().leader().is_some());
}
