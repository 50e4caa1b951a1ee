//! `bit`: operations on 32-bit integers, as in LuaBitOp.

use mlua::Result;

use crate::lua::native::{Arguments, Library};

pub(super) fn install(bit: &Library<'_>) -> Result<()> {
    let unary = |name, op: fn(i32) -> i32| bit.add(name, move |args| bits(args, 1).map(op));
    unary("tobit", |x| x)?;
    unary("bnot", |x| !x)?;
    unary("bswap", i32::swap_bytes)?;
    let fold = |name, op: fn(i32, i32) -> i32| {
        bit.add(name, move |args| {
            (2..=args.len()).try_fold(bits(args, 1)?, |all, at| Ok(op(all, bits(args, at)?)))
        })
    };
    fold("band", |x, y| x & y)?;
    fold("bor", |x, y| x | y)?;
    fold("bxor", |x, y| x ^ y)?;
    let shift = |name, op: fn(i32, u32) -> i32| {
        bit.add(name, move |args| Ok(op(bits(args, 1)?, bits(args, 2)? as u32 % 32)))
    };
    shift("lshift", |x, by| x << by)?;
    shift("rshift", |x, by| (x as u32 >> by) as i32)?;
    shift("arshift", |x, by| x >> by)?;
    shift("rol", i32::rotate_left)?;
    shift("ror", i32::rotate_right)?;
    bit.add("tohex", |args| {
        let (value, digits) = (bits(args, 1)?, if args.len() > 1 { bits(args, 2)? } else { 8 });
        let mut all = if digits < 0 { format!("{value:08X}") } else { format!("{value:08x}") };
        Ok(all.split_off(8 - digits.unsigned_abs().min(8) as usize))
    })
}

/// Converts argument `at` to 32 bits. Adding 2^52 + 2^51 rounds a number and moves it into the lowest bits of the sum.
/// LuaBitOp converts numbers that way, so those beyond 2^51 get the same bits as in Redis.
fn bits(args: &Arguments<'_>, at: usize) -> Result<i32> {
    Ok((args.number(at)? + (3_u64 << 51) as f64).to_bits() as i32)
}
