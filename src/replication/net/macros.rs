//! The macros that derive a message's type and codec from one line of a table.
//!
//! On the wire an enum is its kind (u8) followed by the fields of that variant, and a struct is its fields. Fields are
//! sent in the order of the table, each in an [encoding](crate::encoding). A kind is never reused, and the fields of a
//! kind never change: [`assert_golden!`](crate::assert_golden) checks that.

/// Declares enums and structs, each with its [`Plain`](crate::encoding::Plain) encoding and with `encode` and `decode`
/// methods.
///
/// ```text
/// messages! {
///     enum Request<'a> {
///         1 Ping,
///         2 Get { id: u64, key: &'a [u8] as Rest },   // `as` names an encoding
///         3 Wait(ms: u64 where ms < 1000),            // other values are malformed
///         4 [u64::MAX] CancelAll,                     // a constant after the kind, which takes precedence over ...
///         4 Cancel(id: u64),                          // ... a later line of the same kind
///         10..=19 Admin(request: AdminRequest),       // a nested enum, whose kind is also that of the request
///         Put { ttl: Option<u64> } = {                // a variant with several kinds: see `codec!`
///             5 () => Request::Put { ttl: None },
///             6 (ttl) => Request::Put { ttl: Some(ttl) },
///         },
///     }
/// }
/// ```
#[macro_export]
macro_rules! messages {
    ($($(#[$meta:meta])* $vis:vis $keyword:ident $name:ident $(<$life:lifetime>)? { $($body:tt)* })+) => {$(
        $crate::declare! { $(#[$meta])* $vis $keyword $name $(<$life>)? { $($body)* } }

        impl<'a> $name $(<$life>)? {
            /// Appends the message to `out`.
            #[inline]
            $vis fn encode(&self, out: &mut Vec<u8>) {
                use $crate::encoding::{Body, Encoding, Plain};
                <Plain as Encoding<'a, Self>>::write(self, Body::of(out));
            }

            /// Decodes a message, which must take up all of `bytes`.
            #[inline]
            $vis fn decode(bytes: &'a [u8]) -> Option<Self> {
                $crate::encoding::decode::<$crate::encoding::Plain, _>(bytes)
            }
        }
    )+};
}

/// Implements an encoding for types that are declared elsewhere.
///
/// Each line lists the fields on the wire, and then the value that they stand for. That value is used as a pattern for
/// writing, and as an expression for reading. The lines after `else` map values without a kind to those that are sent
/// in their place.
///
/// ```text
/// codec! {
///     struct Script as Plain {
///         (is_loaded, text as Long) => Script { is_loaded, text },
///     }
///     enum Expiry as Plain {
///         1 () => Expiry::Never,
///         2 (time) => Expiry::At(time),
///     } else {
///         Expiry::Keep => Expiry::Never,
///     }
/// }
/// ```
#[macro_export]
macro_rules! codec {
    () => {};
    (enum $type:ty as $encoding:ty { $($lines:tt)* } else { $($others:tt)* } $($more:tt)*) => {
        $crate::derive_codec! { enum $type, $encoding, {} { $($lines)* } { $($others)* } }
        $crate::codec! { $($more)* }
    };
    (enum $type:ty as $encoding:ty { $($lines:tt)* } $($more:tt)*) => {
        $crate::codec! { enum $type as $encoding { $($lines)* } else {} $($more)* }
    };
    (struct $type:ty as $encoding:ty { $fields:tt => $name:ident $body:tt, } $($more:tt)*) => {
        $crate::encodings! {
            $type as $encoding:
                |value, out| {
                    let $name $body = value;
                    $crate::derive_codec!(write out $fields)
                },
                |fields| {
                    $crate::derive_codec!(read fields $fields);
                    Some($name $body)
                };
        }
        $crate::codec! { $($more)* }
    };
}

/// Declares one type of `messages!` and its encoding, without methods.
#[doc(hidden)]
#[macro_export]
macro_rules! declare {
    ($(#[$meta:meta])* $vis:vis enum $name:ident $(<$life:lifetime>)? {$(
        $(#[$doc:meta])*
        $($kind:literal $(..= $last:literal)? $([$marker:expr])?)?
        $variant:ident
        $({$(
            $(#[$field_doc:meta])* $field:ident: $type:ty $(as $encoding:ty)? $(where $check:expr)?
        ),+ $(,)?})?
        $(($($item:ident: $item_type:ty $(as $item_encoding:ty)? $(where $item_check:expr)?),+))?
        $(= { $($lines:tt)* })?,
    )+}) => {
        $(#[$meta])*
        $vis enum $name $(<$life>)? {$(
            $(#[$doc])*
            $variant $({ $($(#[$field_doc])* $field: $type),+ })? $(($($item_type),+))?,
        )+}

        $crate::derive_codec! {
            enum $name $(<$life>)?, $crate::encoding::Plain,
            {$(
                [$($kind $(..= $last)? $([$marker])?)?]
                (
                    $($($field $(as $encoding)? $(where $check)?),+)?
                    $($($item $(as $item_encoding)? $(where $item_check)?),+)?
                )
                ($name::$variant $({ $($field),+ })? $(($($item),+))?)
            )+}
            { $($($($lines)*)?)+ }
            {}
        }
    };
    ($(#[$meta:meta])* $vis:vis struct $name:ident $(<$life:lifetime>)? {$(
        $(#[$doc:meta])* $field_vis:vis $field:ident: $type:ty $(as $encoding:ty)? $(where $check:expr)?,
    )+}) => {
        $(#[$meta])*
        $vis struct $name $(<$life>)? {
            $($(#[$doc])* $field_vis $field: $type,)+
        }

        $crate::codec! {
            struct $name $(<$life>)? as $crate::encoding::Plain {
                ($($field $(as $encoding)? $(where $check)?),+) => $name { $($field),+ },
            }
        }
    };
}

/// Generates the code for `codec!` and `declare!`.
#[doc(hidden)]
#[macro_export]
macro_rules! derive_codec {
    // Brings the lines of `codec!` into the form of those of `declare!`: `[kind] (fields) (value)`.
    (enum $type:ty, $encoding:ty, { $($ready:tt)* } {$(
        $kind:literal $fields:tt => $($path:ident)::+ $({ $($named:tt)* })? $(($($items:tt)*))?,
    )+} $others:tt) => {
        $crate::derive_codec! {
            enum $type, $encoding,
            { $($ready)* $([$kind] $fields ($($path)::+ $({ $($named)* })? $(($($items)*))?))+ }
            {}
            $others
        }
    };
    (enum $type:ty, $encoding:ty, {$(
        [$($kind:literal $(..= $last:literal)? $([$marker:expr])?)?] $fields:tt $value:tt
    )+} {} { $($other:pat => $instead:expr,)* }) => {
        impl<'a> $crate::encoding::Encoding<'a, $type> for $encoding {
            const KINDS: &'static [std::ops::RangeInclusive<u8>] =
                &[$($($crate::derive_codec!(range $kind $($last)?),)?)+];

            #[inline]
            fn write<'o>(value: &$type, out: $crate::encoding::Body<'o>) -> $crate::encoding::Body<'o> {
                match value {
                    $($($crate::derive_codec!(value $value) => {
                        let out = $crate::derive_codec!(kind out $kind $($last)?);
                        $(let out = <$crate::encoding::Plain>::write(&$marker, out);)?
                        $crate::derive_codec!(write out $fields)
                    })?)+
                    $($other => <Self as $crate::encoding::Encoding<'a, $type>>::write(&$instead, out),)*
                }
            }

            #[inline]
            fn read(fields: &mut $crate::encoding::Fields<'a>) -> Option<$type> {
                let _start = fields.clone();
                match fields.u8()? {
                    $($($kind $(..= $last)? $(if $crate::encoding::skip(fields, $marker))? => {
                        // A nested enum reads the kind again.
                        $(let _: u8 = $last; *fields = _start;)?
                        $crate::derive_codec!(read fields $fields);
                        Some($value)
                    })?)+
                    _ => None,
                }
            }
        }
    };
    (write $out:ident ($($field:ident $(as $encoding:ty)? $(where $check:expr)?),*)) => {{
        $(let $out = <$crate::derive_codec!(encoding $($encoding)?)>::write($field, $out);)*
        $out
    }};
    (read $fields:ident ($($field:ident $(as $encoding:ty)? $(where $check:expr)?),*)) => {$(
        let $field = <$crate::derive_codec!(encoding $($encoding)?)>::read($fields)?;
        $($check.then_some(())?;)?
    )*};
    (value ($($value:tt)+)) => { $($value)+ };
    (encoding) => { $crate::encoding::Plain };
    (encoding $encoding:ty) => { $encoding };
    (kind $out:ident $kind:literal) => { $out.u8($kind) };
    (kind $out:ident $first:literal $last:literal) => { $out };
    (range $kind:literal) => { $kind..=$kind };
    (range $first:literal $last:literal) => { $first..=$last };
}
