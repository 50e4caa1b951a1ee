//! Groups the kinds of messages that the page can show and hide.

/// In the order of the page.
pub(super) const GROUPS: [&str; 6] =
    ["replication", "leadership", "requests", "repair", "links", "clients"];

/// The group of a kind, as an index of [`GROUPS`]. Unknown kinds belong to links.
pub(super) fn group(kind: &str) -> usize {
    match kind {
        "Ack" | "Begin" | "Drop" | "Fill" | "Watermark" | "Flush" | "Logged" | "Record"
        | "SlotClean" | "AtomicBatch" => 0,
        "Backing" | "PreVote" | "Confirm" | "Confirmed" | "Fetch" | "Lead" | "Nack" | "Prepare"
        | "Promise" | "Pull" | "Records" | "Survey" | "Surveyed" | "Transfer" | "Versions" => 1,
        "Answer" | "Answers" | "Stopping" | "FlushSlots" | "Forward" | "FullAnswers" | "Locate"
        | "Located" | "Query" | "QueryFull" | "SlotsFlushed" => 2,
        "DisasterStart" | "DisasterStarting" | "Compare" | "Copy" | "Differ" | "Flushed"
        | "Formation" | "Formed" | "Gather" | "Known" | "Offer" | "Recover" | "State"
        | "Waiting" | "Want" | "Horizon" | "Round" | "Prepared" | "RoundOver" | "ShowAll" => 3,
        "Request" | "Reply" => 5,
        _ => 4,
    }
}
