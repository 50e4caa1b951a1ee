//! The Pub/Sub commands.
//!
//! Commands that publish or count subscribers go through the Raft log, whichever database is selected. Commands that
//! subscribe are handled by the node that the client is connected to.

use super::{
    error::CommandError::{self, Fixed},
    glob,
    parse::{optional_word, word},
    request::Subscribe,
    run::words::Done,
    spec::{Group, Run::Function, Spec, specs},
};
use crate::{
    messages::{CHANNEL_SIZE_MAX, Message, PATTERN_SIZE_MAX, Topic},
    tx::Tx,
};
use base::proto::{Args, reply::ReplyWriter};

const LONG_CHANNEL: &str = "ERR a channel has at most 131072 bytes";
const LONG_PATTERN: &str = "ERR a pattern has at most 4096 bytes";
const _: () = assert!(CHANNEL_SIZE_MAX == 131_072 && PATTERN_SIZE_MAX == 4096);

pub(super) const ROWS: &[Spec] = &specs! {
    "subscribe" -2 Messages [] "pubsub noscript loading stale" "pubsub"
        "SUBSCRIBE channel [channel ...]" "Receive the messages of channels";
    "unsubscribe" -1 Messages [] "pubsub noscript loading stale" "pubsub"
        "UNSUBSCRIBE [channel ...]" "Stop receiving the messages of these channels, or of all";
    "publish" 3 Messages [] "pubsub loading stale fast" "pubsub"
        "PUBLISH channel message" "Send a message, and return how many subscribers of all nodes get it"
        => Function(|tx, a, reply| publish(Topic::Channel, tx, a, reply));
    "psubscribe" -2 Messages [] "pubsub noscript loading stale" "pubsub"
        "PSUBSCRIBE pattern [pattern ...]" "Receive the messages of the channels that match";
    "punsubscribe" -1 Messages [] "pubsub noscript loading stale" "pubsub"
        "PUNSUBSCRIBE [pattern ...]" "Stop receiving the messages of these patterns, or of all";
    "ssubscribe" -2 Messages [] "pubsub noscript loading stale" "pubsub"
        "SSUBSCRIBE channel [channel ...]" "Receive the messages that SPUBLISH sends to channels";
    "sunsubscribe" -1 Messages [] "pubsub noscript loading stale" "pubsub"
        "SUNSUBSCRIBE [channel ...]" "Stop receiving the messages of these shard channels, or of all";
    "spublish" 3 Messages [] "pubsub loading stale fast" "pubsub"
        "SPUBLISH channel message" "Send a message to a shard channel, and return how many subscribers get it"
        => Function(|tx, a, reply| publish(Topic::Shard, tx, a, reply));
    "pubsub" -2 Messages [] "" ""
        "PUBSUB CHANNELS|NUMSUB|NUMPAT|..." "Show the subscriptions of all nodes";
};

pub(super) const SUBCOMMANDS: &[Spec] = &specs! {
    "pubsub|channels" -2 Messages [] "pubsub loading stale" "pubsub"
        "PUBSUB CHANNELS [pattern]" "List the channels that have subscribers"
        => Function(|tx, a, reply| channels(Topic::Channel, tx, a, reply));
    "pubsub|help" 2 Messages [] "loading stale" ""
        "PUBSUB HELP" "Print this help";
    "pubsub|numpat" 2 Messages [] "pubsub loading stale" "pubsub"
        "PUBSUB NUMPAT" "Count the patterns that have subscribers"
        => Function(patterns);
    "pubsub|numsub" -2 Messages [] "pubsub loading stale" "pubsub"
        "PUBSUB NUMSUB [channel ...]" "Count the subscribers of each channel"
        => Function(|tx, a, reply| subscribers(Topic::Channel, tx, a, reply));
    "pubsub|shardchannels" -2 Messages [] "pubsub loading stale" "pubsub"
        "PUBSUB SHARDCHANNELS [pattern]" "List the shard channels that have subscribers"
        => Function(|tx, a, reply| channels(Topic::Shard, tx, a, reply));
    "pubsub|shardnumsub" -2 Messages [] "pubsub loading stale" "pubsub"
        "PUBSUB SHARDNUMSUB [channel ...]" "Count the subscribers of each shard channel"
        => Function(|tx, a, reply| subscribers(Topic::Shard, tx, a, reply));
};

impl<'a> Subscribe<'a> {
    /// Parses the request of a command for which [`Spec::changes_subscriptions`] holds.
    ///
    /// # Errors
    /// If a channel or pattern is too long.
    pub fn parse(called: &Spec, args: Args<'a>) -> Result<Self, CommandError<'a>> {
        let topic = match called.name {
            "psubscribe" | "punsubscribe" => Topic::Pattern,
            "ssubscribe" | "sunsubscribe" => Topic::Shard,
            _ => Topic::Channel,
        };
        let names = args.from(1);
        names.iter().try_for_each(|name| checked(topic, name).map(drop))?;
        Ok(Self { topic, is_on: !called.name.ends_with("unsubscribe"), names })
    }

    /// Returns the change of subscriptions that a request makes, or `None` if it makes none or is malformed.
    #[must_use]
    pub fn of(args: Args<'a>) -> Option<Self> {
        Self::parse(Spec::of(args).ok().filter(|called| called.changes_subscriptions())?, args).ok()
    }
}

impl Spec {
    /// Whether this is SUBSCRIBE, UNSUBSCRIBE, or one of their variants.
    #[must_use]
    pub fn changes_subscriptions(&self) -> bool {
        self.name.ends_with("subscribe")
    }

    /// Returns the channels or patterns in `request` for which the user needs ACL permission.
    #[must_use]
    pub fn topics_of<'a>(&self, request: Args<'a>) -> (Topic, Args<'a>) {
        let names = request.from(1);
        match self.name {
            _ if !self.is_about_messages => (Topic::Channel, Args::NONE),
            "psubscribe" => (Topic::Pattern, names),
            "publish" | "spublish" => (Topic::Channel, names.first(1)),
            "ssubscribe" | "subscribe" => (Topic::Channel, names),
            _ => (Topic::Channel, Args::NONE),
        }
    }
}

const fn checked(topic: Topic, name: &[u8]) -> Result<&[u8], CommandError<'_>> {
    match topic {
        Topic::Pattern if name.len() > PATTERN_SIZE_MAX => Err(Fixed(LONG_PATTERN)),
        _ if name.len() > CHANNEL_SIZE_MAX => Err(Fixed(LONG_CHANNEL)),
        _ => Ok(name),
    }
}

fn publish<'a>(
    topic: Topic,
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: &mut ReplyWriter<'_>,
) -> Done<'a> {
    let (channel, payload) = (checked(topic, word(args, 1))?, word(args, 2));
    reply.integer(tx.publish(Message { topic, channel, payload }) as i64);
    Ok(())
}

fn channels<'a>(
    topic: Topic,
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: &mut ReplyWriter<'_>,
) -> Done<'a> {
    let pattern = optional_word(args)?.unwrap_or(b"*");
    let (audience, meter) = tx.audience();
    let all = audience.into_iter().flat_map(|audience| audience.names(topic));
    let (mut found, mut seen) = (Vec::new(), 0);
    for name in all {
        seen += 1;
        if pattern == b"*" || glob::matches_metered(pattern, name, meter) {
            meter.allocate(2 * size_of::<&[u8]>())?;
            found.push(name);
        }
    }
    meter.result()?;
    reply.array(found.len());
    found.into_iter().for_each(|name| reply.key(name));
    tx.outcome.charge(seen, 0);
    Ok(())
}

fn patterns<'a>(tx: &mut Tx<'_>, _: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    reply.integer(tx.audience().0.map_or(0, |audience| audience.len(Topic::Pattern) as i64));
    Ok(())
}

fn subscribers<'a>(
    topic: Topic,
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: &mut ReplyWriter<'_>,
) -> Done<'a> {
    let (audience, names) = (tx.audience().0, args.from(2));
    reply.array(2 * names.len());
    for name in names.iter() {
        reply.key(name);
        reply.integer(audience.map_or(0, |audience| audience.get(topic, name) as i64));
    }
    Ok(())
}
