//! Values as bytes, little endian. A list is its length as u32, and its items.

use crate::ids::{Gid, Incarnation, MemberId, MessageId};
use bytes::{Buf, BufMut};

/// A value that can be sent or stored.
pub trait Codec: Sized {
    /// Appends the value.
    fn put(&self, out: &mut impl BufMut);
    /// Takes a value from the front of bytes that nobody has checked.
    fn get(bytes: &mut &[u8]) -> Option<Self>;

    /// The value alone.
    fn encoded(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put(&mut out);
        out
    }

    /// Reverses [`Codec::encoded`].
    fn decoded(mut bytes: &[u8]) -> Option<Self> {
        Self::get(&mut bytes).filter(|_| bytes.is_empty())
    }
}

macro_rules! integers {
    ($($type:ty: $put:ident, $get:ident;)*) => {$(
        impl Codec for $type {
            fn put(&self, out: &mut impl bytes::BufMut) {
                out.$put(*self);
            }
            fn get(bytes: &mut &[u8]) -> Option<Self> {
                bytes.$get().ok()
            }
        }
    )*};
}

integers! {
    u8: put_u8, try_get_u8;
    u16: put_u16_le, try_get_u16_le;
    u32: put_u32_le, try_get_u32_le;
    i32: put_i32_le, try_get_i32_le;
    u64: put_u64_le, try_get_u64_le;
    i64: put_i64_le, try_get_i64_le;
    u128: put_u128_le, try_get_u128_le;
}

/// Implements [`Codec`] for a struct: its fields in this order.
#[macro_export]
macro_rules! fields {
    ($type:ident { $($field:tt),* }) => {
        impl $crate::codec::Codec for $type {
            fn put(&self, out: &mut impl bytes::BufMut) {
                $( $crate::codec::Codec::put(&self.$field, out); )*
            }
            fn get(bytes: &mut &[u8]) -> Option<Self> {
                Some($type { $( $field: $crate::codec::Codec::get(bytes)? ),* })
            }
        }
    };
}
pub use fields;

/// Implements [`Codec`] for an enum: the number of the variant as u8, then its fields in this
/// order.
#[macro_export]
macro_rules! variants {
    ($type:ident { $($number:literal => $variant:ident $(($only:ident))? $({ $($field:ident),* })?),* $(,)? }) => {
        impl $crate::codec::Codec for $type {
            fn put(&self, out: &mut impl bytes::BufMut) {
                match self {$(
                    $type::$variant $(($only))? $({ $($field),* })? => {
                        out.put_u8($number);
                        $( $crate::codec::Codec::put($only, out); )?
                        $($( $crate::codec::Codec::put($field, out); )*)?
                    }
                )*}
            }
            fn get(bytes: &mut &[u8]) -> Option<Self> {
                match <u8 as $crate::codec::Codec>::get(bytes)? {
                    $( $number => {
                        $( let $only = $crate::codec::Codec::get(bytes)?; )?
                        $($( let $field = $crate::codec::Codec::get(bytes)?; )*)?
                        Some($type::$variant $(($only))? $({ $($field),* })?)
                    } )*
                    _ => None,
                }
            }
        }
    };
}
pub use variants;

fields!(Gid { 0 });
fields!(MemberId { 0 });
fields!(Incarnation { 0 });
fields!(MessageId {
    member,
    incarnation,
    number
});

impl Codec for bool {
    fn put(&self, out: &mut impl BufMut) {
        out.put_u8((*self).into());
    }
    fn get(bytes: &mut &[u8]) -> Option<Self> {
        u8::get(bytes)
            .filter(|byte| *byte < 2)
            .map(|byte| byte == 1)
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn put(&self, out: &mut impl BufMut) {
        self.0.put(out);
        self.1.put(out);
    }
    fn get(bytes: &mut &[u8]) -> Option<Self> {
        Some((A::get(bytes)?, B::get(bytes)?))
    }
}

impl<T: Codec> Codec for Option<T> {
    fn put(&self, out: &mut impl BufMut) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }
    fn get(bytes: &mut &[u8]) -> Option<Self> {
        if bool::get(bytes)? {
            T::get(bytes).map(Some)
        } else {
            Some(None)
        }
    }
}

impl<const N: usize> Codec for [u32; N] {
    fn put(&self, out: &mut impl BufMut) {
        self.iter().for_each(|item| item.put(out));
    }
    fn get(bytes: &mut &[u8]) -> Option<Self> {
        let mut items = [0; N];
        for item in &mut items {
            *item = u32::get(bytes)?;
        }
        Some(items)
    }
}

macro_rules! lists {
    ($($list:ty, [$($bounds:tt)*], |$item:ident| $put:expr;)*) => {$(
        impl<$($bounds)*> Codec for $list {
            fn put(&self, out: &mut impl bytes::BufMut) {
                (self.len() as u32).put(out);
                for $item in self {
                    $put.put(out);
                }
            }
            // Memory grows with the items that are there, whatever the length says.
            fn get(bytes: &mut &[u8]) -> Option<Self> {
                (0..u32::get(bytes)?).map(|_| Codec::get(bytes)).collect()
            }
        }
    )*};
}

lists! {
    Vec<T>, [T: Codec], |item| item;
    std::collections::BTreeMap<K, V>, [K: Codec + Ord + Copy, V: Codec + Copy], |item| (*item.0, *item.1);
}
