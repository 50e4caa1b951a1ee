//! What each oracle checks, in a sentence for the page.

use crate::oracle::{Failure, Kind};

pub(super) fn promise(failure: &Failure) -> &'static str {
    match failure.oracle {
        "acknowledged" => {
            "A write that was acknowledged exists, or a later one has replaced it. Readers on the \
             node that acknowledged it find it or something newer."
        }
        "audit" => "What a node claims about itself is true, and it keeps its own rules.",
        "backup" => {
            "A backup of the running cluster has every write that was acknowledged before it began."
        }
        "chosen" => "The newest record of any majority at the end is one that a read may return.",
        "convergence" => "Once no faults and writes occur any more, all replicas become identical.",
        "disk" => {
            "A disk fails only because of a fault. A node reports damaged and lost data, and each \
             incarnation begins above the versions of earlier ones."
        }
        "flushed" => "What was flushed stays flushed.",
        "growth" => {
            "A version names one value. A replica's version of a key never goes down, and a \
             removed record never comes back."
        }
        "handover" => {
            "While nodes stop one after the other and nothing else goes wrong, no request to \
             another node fails in the strong database."
        }
        "held" => "What a node believes to be on a majority is there.",
        "limits" => "Buffers keep their limits.",
        "linear" => {
            "The requests on this key took effect one after the other, each at one moment between \
             its start and its reply."
        }
        "maps" => "An epoch has one map of the members.",
        "panic" => "No node panics.",
        "recovery" => {
            "The keys that are recovered from before an entry are those that the members had there."
        }
        "replies" => "Each reply fits its request.",
        "returned" => {
            "A key stays deleted, also if its tombstone was removed while members were away."
        }
        "scan" => {
            "A scan of a node's keys returns each key that exists all the time, and none \
             that nobody wrote."
        }
        "serial" => {
            "All requests to database 0 took effect one after the other, each as a whole at one \
             moment between its start and its reply."
        }
        "service" => {
            "Once no faults occur any more, every core node serves every database within a limited time."
        }
        "shown" => "Reads on a node are monotonic: it never returns an older version than before.",
        "spin" => "A node finishes its work without time passing.",
        "thin air" => "Every value that is read or stored was written by a client.",
        "log" => {
            "A term has one leader, what is committed stays, and all members have the same keys after it."
        }
        "together" => "Transactions are atomic.",
        "two runs differ" => "A case determines its run completely.",
        "waited" => "WAIT counts only nodes that have the writes.",
        _ => match failure.kind {
            Kind::Harness => "The simulator itself works.",
            Kind::Liveness => "Everything that must happen does so in time.",
            Kind::Nondeterminism => "Two runs of a case are identical.",
            Kind::Safety => "Nothing happens that must never happen.",
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_oracle_has_its_own_sentence() {
        let general = promise(&Failure::new(Kind::Safety, "some other", ""));
        let sources = [
            include_str!("../oracle/acknowledged.rs"),
            include_str!("../oracle/audit.rs"),
            include_str!("../oracle/flushed.rs"),
            include_str!("../oracle/version_monotonicity.rs"),
            include_str!("../oracle/orderly_stop.rs"),
            include_str!("../oracle/majority_evidence.rs"),
            include_str!("../oracle/linear.rs"),
            include_str!("../oracle/scan.rs"),
            include_str!("../oracle/monotonic_reads.rs"),
            include_str!("../oracle/thin_air.rs"),
            include_str!("../oracle/atomic_batch.rs"),
            include_str!("../oracle/wait.rs"),
            include_str!("../oracle/backup.rs"),
            include_str!("../oracle/configurations.rs"),
            include_str!("../oracle/raft_log.rs"),
            include_str!("../oracle/recovery.rs"),
            include_str!("../oracle/serial.rs"),
        ];
        let named = sources.iter().flat_map(|source| source.split("const ORACLE").skip(1));
        let names: Vec<&str> = named.filter_map(|after| after.split('"').nth(1)).collect();
        assert_eq!(names.len(), 18, "{names:?}");
        for name in names {
            let failure = Failure { oracle: name, ..Failure::new(Kind::Safety, "", "") };
            assert_ne!(promise(&failure), general, "{name}");
        }
    }
}
