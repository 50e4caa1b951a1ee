//! The scripts of lock libraries are recognized, and similar ones are not.

use super::*;
use crate::command::{Command, Script, op::Op};
use base::{
    limits::Limits,
    proto::{Dialect, Progress, Step, Workspace, next_request},
};

const UNTIL_THEN: &str = "local token = redis.call('get', KEYS[1])
    if not token or token ~= ARGV[1] then
        return 0
    end";

#[track_caller]
fn check(scripts: &[(&str, KnownScript)]) {
    for (script, wanted) in scripts {
        assert_eq!(recognize(script.as_bytes()), Some(*wanted), "{script}");
    }
}

/// From the documentation of SET, ioredis, Go libraries and others.
#[test]
fn compare_and_do_something() {
    check(&[
        (
            r#"if redis.call("get",KEYS[1]) == ARGV[1]
               then return redis.call("del",KEYS[1]) else return 0 end"#,
            KnownScript::Release,
        ),
        (
            "-- Free.\nif (redis.call('GET', KEYS[1]) == ARGV[1]) then\n\t\
             return redis.call('DEL', KEYS[1]);\nelse\n\treturn 0;\nend;\n",
            KnownScript::Release,
        ),
        (
            "if redis.call('get', KEYS[1]) == ARGV[1] then redis.call('del', KEYS[1])
             return 1 end --[[ not\nours ]] return 0",
            KnownScript::Release,
        ),
        (
            r#"if redis.call("GET", KEYS[1]) == ARGV[1]
               then return redis.call("PEXPIRE", KEYS[1], ARGV[2]) else return 0 end"#,
            KnownScript::Expire { unit: 1, keeps: false },
        ),
        (
            r#"if redis.call("get", KEYS[1]) == ARGV[1]
               then return redis.call("expire", KEYS[1], ARGV[2]) else return 0 end"#,
            KnownScript::Expire { unit: 1000, keeps: false },
        ),
    ]);
}

#[test]
fn the_scripts_of_redis_py() {
    let release = format!("\n{UNTIL_THEN}\n redis.call('del', KEYS[1])\n return 1\n");
    let renew = format!("{UNTIL_THEN} redis.call('pexpire', KEYS[1], ARGV[2]) return 1");
    let extend = format!(
        "{UNTIL_THEN}
        local expiration = redis.call('pttl', KEYS[1])
        if not expiration then
            expiration = 0
        end
        if expiration < 0 then
            return 0
        end

        local newttl = ARGV[2]
        if ARGV[3] == \"0\" then
            newttl = ARGV[2] + expiration
        end
        redis.call('pexpire', KEYS[1], newttl)
        return 1"
    );
    check(&[
        (&release, KnownScript::Release),
        (&renew, KnownScript::Expire { unit: 1, keeps: false }),
        (&extend, KnownScript::Add { keeps: false }),
    ]);
    let set = "redis.call('pexpire', KEYS[1], ARGV[2])";
    let renew = renew.replace(set, &format!("if tonumber(ARGV[2]) > 0 then {set} end"));
    let set = "redis.call('pexpire', KEYS[1], newttl)";
    let extend = extend.replace(set, &format!("if tonumber(newttl) <= 0 then return 1 end {set}"));
    check(&[
        (&renew, KnownScript::Expire { unit: 1, keeps: true }),
        (&extend, KnownScript::Add { keeps: true }),
    ]);
}

/// Also that of rslock.
#[test]
fn the_scripts_of_node_redlock() {
    let loops = |check: &str| {
        format!(
            "for i, key in ipairs(KEYS) do {check} return 0 end end
             -- And now all of them.
             for i, key in ipairs(KEYS) do
               redis.call(\"set\", key, ARGV[1], \"PX\", ARGV[2])
             end
             return #KEYS"
        )
    };
    let release = r#"local count = 0
        for i, key in ipairs(KEYS) do
          -- Only ours.
          if redis.call("get", key) == ARGV[1] then
            redis.pcall("del", key)
            count = count + 1
          end
        end
        return count"#;
    let rslock = r#"if redis.call("get", KEYS[1]) ~= ARGV[1] then
          return 0
        else
          if redis.call("set", KEYS[1], ARGV[1], "PX", ARGV[2]) ~= nil then
            return 1
          else
            return 0
          end
        end"#;
    check(&[
        (&loops(r#"if redis.call("exists", key) == 1 then"#), KnownScript::Acquire),
        (&loops(r#"if redis.call("get", key) ~= ARGV[1] then"#), KnownScript::Renew),
        (release, KnownScript::Release),
        (rslock, KnownScript::Renew),
    ]);
}

#[test]
fn similar_scripts_are_refused() {
    let release = "if redis.call(\"get\",KEYS[1]) == ARGV[1] then return \
                   redis.call(\"del\",KEYS[1]) else return 0 end";
    assert_eq!(recognize(release.as_bytes()), Some(KnownScript::Release));
    let changes = [
        ("ARGV[1]", "ARGV[2]"),
        ("KEYS[1]) else", "KEYS[2]) else"),
        ("==", "~="),
        ("return 0", "return 1"),
        ("return 0", "return 0.5"),
        ("return 0", "return -0"),
        ("\"get\"", "\"getdel\""),
        ("\"del\"", "\"unlink\""),
        ("\"get\"", "\"\\103et\""),
        ("\"get\"", "\"get' , KEYS1 ) \""),
        ("redis.call(\"del\"", "call(\"del\""),
        ("redis.call(\"del\"", "redis.del(\"del\""),
        ("if ", "if not "),
        (" end", " end return 1"),
        (" end", " end --[[ it never ends"),
        ("if ", "--[==[ if "),
        ("if ", "\u{a0}if "),
        ("redis.call", "redis. --[[x]] calls"),
    ];
    for (from, to) in changes {
        let script = release.replacen(from, to, 1);
        assert_ne!(script, release);
        assert_eq!(recognize(script.as_bytes()), None, "{script}");
    }
    assert_eq!(recognize(b"return 1"), None);
    assert_eq!(recognize(b""), None);
    assert_eq!(recognize(b"\xff"), None);
    assert_eq!(recognize("end ".repeat(10_000).as_bytes()), None);
    // The other name is a variable of its own.
    let other = UNTIL_THEN.replacen("or token", "or tokens", 1);
    assert_eq!(recognize(format!("{other} redis.call('del', KEYS[1]) return 1").as_bytes()), None);
}

/// With and without the check that the key exists.
#[test]
fn the_scripts_of_django_redis() {
    let held = "
                    local exists = redis.call('EXISTS', KEYS[1])
                    if (exists == 1) then
                        return redis.call('INCRBY', KEYS[1], ARGV[1])
                    else return false end
                    ";
    let any = "
                    return redis.call('INCRBY', KEYS[1], ARGV[1])
                    ";
    check(&[(held, KnownScript::Count { held: true }), (any, KnownScript::Count { held: false })]);
    for (from, to) in [("== 1", "== 0"), ("INCRBY", "DECRBY"), ("false", "nil"), ("EXISTS", "GET")]
    {
        let script = held.replacen(from, to, 1);
        assert_ne!(script, held);
        assert_eq!(recognize(script.as_bytes()), None, "{script}");
    }
    assert_eq!(shown(KnownScript::Count { held: true }, "1 n -7"), "IncrementHeld { by: -7 }");
    assert_eq!(shown(KnownScript::Count { held: false }, "1 n 7"), "Increment { by: 7 }");
    assert_eq!(shown(KnownScript::Count { held: true }, "1 n 1.5"), Unfit::Number.error());
    assert_eq!(shown(KnownScript::Count { held: true }, "1 n"), Unfit::Arguments.error());
}

/// The operation that a script does, or the error.
fn shown(known: KnownScript, rest: &str) -> String {
    let line = format!("EVALSHA 0 {rest}\n");
    let (mut workspace, mut progress) = (Workspace::new(), Progress::default());
    let step = next_request(
        line.as_bytes(),
        Dialect::Detect,
        false,
        &Limits::DEFAULT,
        &mut workspace,
        &mut progress,
    );
    let Step::Complete { args, .. } = step else { panic!("{step:?}") };
    let Ok(Command::Eval(eval)) = Command::parse(args) else { panic!("{line}") };
    assert_eq!(eval.script, Script::Hash(b"0"));
    let (keys, arguments) = eval.operands();
    match known.action(keys, arguments) {
        Ok(action) => {
            let mut bytes = Vec::new();
            Op::new(keys.get(0).unwrap_or_default(), action).encode(&mut bytes);
            format!("{:?}", Op::decode(&bytes).expect("as written").action)
        }
        Err(unfit) => unfit.error().to_owned(),
    }
}

#[test]
fn scripts_become_operations() {
    assert_eq!(
        shown(KnownScript::Release, "1 lock me"),
        "DeleteIf { condition: Equal([109, 101]) }"
    );
    let extend = |by, add, ends| {
        format!("Extend {{ value: [109, 101], by: {by}, add: {add}, ends: {ends}, keeps: false }}")
    };
    assert_eq!(
        shown(KnownScript::Expire { unit: 1000, keeps: false }, "1 lock me 7"),
        extend(7000, false, false)
    );
    assert_eq!(shown(KnownScript::Add { keeps: false }, "1 lock me 7 0"), extend(7, true, true));
    assert_eq!(shown(KnownScript::Add { keeps: false }, "1 lock me 7 1"), extend(7, false, true));
    assert!(shown(KnownScript::Acquire, "1 lock me 7").contains("Absent"));
    assert!(shown(KnownScript::Renew, "1 lock me 7").contains("Equal([109, 101])"));
    for (known, rest) in [
        (KnownScript::Release, "0 me"),
        (KnownScript::Release, "1 lock"),
        (KnownScript::Release, "2 lock other me"),
        (KnownScript::Acquire, "1 lock me"),
        (KnownScript::Add { keeps: false }, "1 lock me 7"),
    ] {
        assert_eq!(shown(known, rest), Unfit::Arguments.error(), "{rest}");
    }
    for rest in ["1 lock me x", "1 lock me 9223372036854775807"] {
        assert_eq!(
            shown(KnownScript::Expire { unit: 1000, keeps: false }, rest),
            Unfit::Number.error(),
            "{rest}"
        );
    }
    assert_eq!(shown(KnownScript::Acquire, "1 lock me 0"), Unfit::Number.error());
}
