//! Tests corner cases of Lua's libraries against the replies of Redis 8.8 on x86-64. `tests/cluster/lua.txt` has the
//! cases on which all versions of Redis agree.

use super::{eval, host::Host};

#[test]
fn odd_arguments_have_the_results_of_redis() {
    for (script, expected) in [
        ("return select('#', unpack({1}, -1, -1.5))", ":1"),
        (r"return (pcall(cjson.decode, '1\0')) or 'refused'", "$7 refused"),
        ("return (pcall(struct.unpack, ' ', 'abc', 100)) or 'refused'", "$7 refused"),
        (r"return struct.pack('I', 1e100) == '\0\0\0\0'", ":1"),
        (r"return struct.pack('>L', 0/0) == '\128\0\0\0\0\0\0\0'", ":1"),
        ("return redis.call('echo', -2^63)", "$20 -9223372036854776000"),
    ] {
        assert_eq!(Host::new(4, 1).lead(&eval(script)).text(), expected, "{script}");
    }
}
