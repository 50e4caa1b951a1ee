//! Commands and categories of Redis and Valkey that quorate does not have.
//!
//! ACL rules that were written for Redis may name them. Such a rule is kept and has no effect. Any other unknown name
//! is refused, so that a misspelled `-flushal` is not mistaken for a working ban.

const COMMANDS: &str = "\
    client|capa client|import-source client|pause cluster|addslots cluster|addslotsrange \
    cluster|bumpepoch cluster|count-failure-reports cluster|delslots cluster|delslotsrange \
    cluster|flushslots cluster|forget cluster|meet cluster|migration \
    cluster|replicate cluster|reset cluster|saveconfig cluster|set-config-epoch cluster|setslot \
    cluster|slot-stats cluster|syncslots commandlog commandlog|get commandlog|help \
    commandlog|len commandlog|reset delifeq function|dump function|restore hexpire hexpireat \
    hexpiretime hgetdel hgetex hpersist hpexpire hpexpireat hpexpiretime hpttl hsetex httl latency|graph \
    lolwut memory|malloc-stats migrate module|load module|loadex module|unload msetex \
    psync replconf replicaof restore-asking script|show sentinel slaveof sync trimslots vadd vcard vdim \
    vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim xackdel xcfgset xdelex";

/// The modules that come with Redis 8, as (ACL category, prefix of the command names).
const MODULES: [(&str, &str); 8] = [
    ("bloom", "bf."),
    ("cms", "cms."),
    ("cuckoo", "cf."),
    ("json", "json."),
    ("search", "ft."),
    ("tdigest", "tdigest."),
    ("timeseries", "ts."),
    ("topk", "topk."),
];

/// Whether `rule` names a command, subcommand or category that quorate does not have. `rule` is in lower case, without
/// its `+` or `-`.
pub(super) fn is_named(rule: &str) -> bool {
    let is_command = |name: &str| COMMANDS.split(' ').any(|absent| absent == name);
    let is_word = |word: &str| {
        !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    match rule.strip_prefix('@') {
        Some(category) => MODULES.iter().any(|(module, _)| *module == category),
        None => {
            is_command(rule)
                || MODULES.iter().any(|(_, start)| rule.strip_prefix(start).is_some_and(is_word))
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::command::Spec;

    /// A rule that names a listed command has no effect, so a ban of it would be ignored.
    #[test]
    fn no_command_that_exists_is_listed() {
        let listed: Vec<_> =
            Spec::all().map(|spec| spec.name).filter(|name| super::is_named(name)).collect();
        assert!(listed.is_empty(), "{listed:?}");
    }
}
