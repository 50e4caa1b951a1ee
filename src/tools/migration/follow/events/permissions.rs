//! Checks that the source's user may run all that a copy by events needs, before the target changes.

use client::Remote;
use tool::runtime;

use crate::follow::halt::Halt;

/// A request for each of the commands. `K` stands for a key that does not exist.
const REQUESTS: &str = "INFO server,PING,SELECT 0,SCAN 0 COUNT 1,TYPE K,PTTL K,STRLEN K,GET K,GETRANGE K 0 0,LLEN K,\
    LRANGE K 0 0,HLEN K,HSCAN K 0,HGET K f,HEXISTS K f,SCARD K,SSCAN K 0,SISMEMBER K m,ZCARD K,ZSCAN K 0,ZSCORE K m,\
    XLEN K,XRANGE K - +,XINFO STREAM K,XINFO GROUPS K,XINFO CONSUMERS K g,XPENDING K g";
/// The same for the commands that older servers lack.
const NEWER_REQUESTS: &str = "PEXPIRETIME K,HPEXPIRETIME K FIELDS 1 f";

pub(super) fn check(primary: &mut Remote) -> Result<(), Halt> {
    let key = format!("{:016x}", runtime::random());
    for (requests, must_exist) in [(REQUESTS, true), (NEWER_REQUESTS, false)] {
        for request in requests.split(',') {
            let words =
                Vec::from_iter(request.split(' ').map(|it| if it == "K" { &key } else { it }));
            if let Err(why) = primary.ask(&words).map_err(Halt::lost)?
                && (why.starts_with("NOPERM")
                    || must_exist && why.starts_with("ERR unknown command"))
            {
                return Err(Halt::refused(format!(
                    "{}; without PSYNC, the user needs ~* &* +@read +@pubsub +info +ping +select +function|list",
                    primary.refusal(&words[..1], &why)
                )));
            }
        }
    }
    Ok(())
}
