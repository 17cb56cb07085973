//! Containers for secrets of any length or type. Like [`super::SecretMemory`], each has pages of
//! its own between two guard pages, hidden from core dumps and, where the kernel allows, from swap.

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

    fn slice_ptr(&self) -> NonNull<[u8]> {
        NonNull::slice_from_raw_parts(self.pages.last_bytes(self.length), self.length)
    }
}

impl Deref for SecretSlice {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the pages are mapped for as long as `self` lives, and were zeroed when they were
        // mapped. `&self` keeps writers away.
        unsafe { self.slice_ptr().as_ref() }
    }
}

impl DerefMut for SecretSlice {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as for `deref`; `&mut self` excludes every other reference.
        unsafe { self.slice_ptr().as_mut() }
    }
}

impl Drop for SecretSlice {
    fn drop(&mut self) {
        self[..].zeroize();
    }
}

/// A box for a secret value. The box does not wipe the value: `T` must wipe itself when it is
/// dropped.
pub(crate) struct SecretBox<T> {
    /// The value is stored in the last bytes of these pages.
    pages: Pages,
    value: PhantomData<T>,
}

impl<T> SecretBox<T> {
    /// Move `value` into new pages. The move leaves copies on the stack: call this inside
    /// `stack::wiped`.
    pub(crate) fn new(value: T) -> SecretBox<T> {
        const { assert!(align_of::<T>() <= PAGE_BYTES_MIN, "the end of a page has to be aligned") };
        let pages = Pages::new(Protection::Secret, size_of::<T>());
        // SAFETY: the new pages have room for a `T`. Their end address and the size of `T` are both
        // multiples of the alignment of `T`.
        unsafe { pages.last_bytes(size_of::<T>()).cast::<T>().write(value) };
        SecretBox { pages, value: PhantomData }
    }
}

impl<T> Deref for SecretBox<T> {
    type Target = T;

    fn deref(&self) -> &T {
        // SAFETY: `new` has written the value at this address, and only `drop` changes it.
        unsafe { self.pages.last_bytes(size_of::<T>()).cast::<T>().as_ref() }
    }
}

impl<T> Drop for SecretBox<T> {
    fn drop(&mut self) {
        // SAFETY: `new` has written the value at this address, and nothing reads it afterwards.
        unsafe { self.pages.last_bytes(size_of::<T>()).cast::<T>().drop_in_place() };
    }
}
