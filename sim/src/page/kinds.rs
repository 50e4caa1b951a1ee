//! Sorts message kinds into the groups that the page can show and hide.

/// The names of the groups, in the order in which the page lists them.
pub(super) const GROUPS: [&str; 6] =
    ["replication", "leadership", "requests", "repair", "links", "clients"];

/// Returns the group of a message kind, as an index into [`GROUPS`]. Unknown kinds belong to `links`.
pub(super) fn group(kind: &str) -> usize {
    match kind {
        "Ack" | "Append" | "AppendAck" | "Begin" | "Durable" | "Flush" | "Logged" | "Part"
        | "Record" | "Watermark" => 0,
        "Campaign" | "Heartbeat" | "Outdated" | "PreCampaign" | "PreVote" | "Stand" | "Suggest"
        | "TermStarts" | "Transfer" | "Vote" => 1,
        "Answer" | "Answers" | "Ask" | "AskWeakerKeys" | "WeakerKeys" | "Clients" | "Forward"
        | "FullAnswers" | "Gone" | "ListClients" | "Locate" | "Located" | "Query" | "QueryFull"
        | "ReadIndex" | "Relay" | "Replies" | "Subscriptions" | "Used" | "Waits" => 2,
        "Compare" | "Copy" | "Declined" | "Differ" | "DisasterStart" | "DisasterStarting"
        | "Flushed" | "Formation" | "Formed" | "Horizon" | "Known" | "Offer" | "Prepared"
        | "Recorded" | "Recover" | "Round" | "RoundOver" | "ShowAll" | "Snapshot"
        | "SnapshotAck" | "Waiting" | "Want" => 3,
        "Request" | "Reply" => 5,
        _ => 4,
    }
}
