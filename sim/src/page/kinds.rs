//! Groups the kinds of messages that the page can show and hide.

/// In the order of the page.
pub(super) const GROUPS: [&str; 6] =
    ["replication", "leadership", "requests", "repair", "links", "clients"];

/// The group of a kind, as an index of [`GROUPS`]. Unknown kinds belong to links.
pub(super) fn group(kind: &str) -> usize {
    match kind {
        "Ack" | "Append" | "AppendAck" | "Begin" | "Flush" | "Logged" | "Part" | "Record"
        | "Watermark" => 0,
        "Busy" | "Campaign" | "Heartbeat" | "Outdated" | "PreCampaign" | "PreVote" | "Stand"
        | "Suggest" | "Transfer" | "Vote" => 1,
        "Answer" | "Answers" | "Ask" | "Clients" | "Forward" | "FullAnswers" | "Gone"
        | "ListClients" | "Locate" | "Located" | "Query" | "QueryFull" | "ReadIndex" | "Relay"
        | "Replies" | "Subscriptions" | "Used" | "Waits" => 2,
        "Compare" | "Copy" | "Declined" | "Differ" | "DisasterStart" | "DisasterStarting"
        | "Flushed" | "Formation" | "Formed" | "Horizon" | "Known" | "Offer" | "Prepared"
        | "Recorded" | "Recover" | "Round" | "RoundOver" | "ShowAll" | "Snapshot"
        | "SnapshotAck" | "Waiting" | "Want" => 3,
        "Request" | "Reply" => 5,
        _ => 4,
    }
}
