//! Secrets of any length or type, in pages like those of [`super::SecretMemory`].

use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;

use zeroize::Zeroize as _;

use super::{PAGE_BYTES_MIN, Pages, Protection};

/// Secret bytes, which end at a guard page and are wiped when they are dropped.
pub(crate) struct SecretSlice {
    pages: Pages,
    length: usize,
}

impl SecretSlice {
    pub(crate) fn zeroed(length: usize) -> SecretSlice {
        SecretSlice { pages: Pages::new(Protection::Secret, length), length }
    }

    /// A copy of `bytes`; the caller wipes the original.
    pub(crate) fn copied_from(bytes: &[u8]) -> SecretSlice {
        let mut secret = SecretSlice::zeroed(bytes.len());
        secret.copy_from_slice(bytes);
        secret
    }

    pub(crate) fn protection(&self) -> Protection {
        self.pages.protection
    }

    fn place(&self) -> NonNull<[u8]> {
        NonNull::slice_from_raw_parts(self.pages.end(self.length), self.length)
    }
}

impl Deref for SecretSlice {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the pages are mapped for as long as `self` lives, and were zero when they came.
        // `&self` keeps writers away.
        unsafe { self.place().as_ref() }
    }
}

impl DerefMut for SecretSlice {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as for `deref`; `&mut self` excludes every other reference.
        unsafe { self.place().as_mut() }
    }
}

impl Drop for SecretSlice {
    fn drop(&mut self) {
        self[..].zeroize();
    }
}

/// A secret value that wipes itself when it is dropped.
pub(crate) struct SecretBox<T> {
    /// The value is at their end.
    pages: Pages,
    value: PhantomData<T>,
}

impl<T> SecretBox<T> {
    /// Move a value there. That leaves copies on the stack: call this inside `stack::wiped`.
    pub(crate) fn new(value: T) -> SecretBox<T> {
        const { assert!(align_of::<T>() <= PAGE_BYTES_MIN, "the end of a page has to be aligned") };
        let pages = Pages::new(Protection::Secret, size_of::<T>());
        // SAFETY: the new pages have room for it. They end at a multiple of its alignment, of which
        // its size is a multiple too.
        unsafe { pages.end(size_of::<T>()).cast::<T>().write(value) };
        SecretBox { pages, value: PhantomData }
    }
}

impl<T> Deref for SecretBox<T> {
    type Target = T;

    fn deref(&self) -> &T {
        // SAFETY: `new` has written it there, and only `drop` changes it.
        unsafe { self.pages.end(size_of::<T>()).cast::<T>().as_ref() }
    }
}

impl<T> Drop for SecretBox<T> {
    fn drop(&mut self) {
        // SAFETY: `new` has written it there, and nothing reads it afterwards.
        unsafe { self.pages.end(size_of::<T>()).cast::<T>().drop_in_place() };
    }
}
