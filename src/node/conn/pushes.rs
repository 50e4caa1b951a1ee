//! Push messages: the Pub/Sub messages of a connection's subscriptions, and the invalidations of CLIENT TRACKING.
//!
//! This module has the part that the connection itself needs. Its owner decides what is pushed.

use super::{
    Connection, Done, Host,
    listening::{Pushes, Tracking},
    parsed::Parsed,
};
use base::{
    limits::Limits,
    probe::{Flaw, flawed},
    proto::{Args, Style, reply::ReplyWriter},
    record::Db,
};
use data::command::{CommandError, Selected, Spec, Subscribe, TrackingMode};

pub(crate) const NO_TRACKING_HERE: &str = "ERR CLIENT TRACKING needs a strong database: no node sees all changes of \
    databases 1 and 2 in time; use 0 or 3 to 15, or run quorate strong-databases all";
const NO_CACHING: &str = "ERR CLIENT CACHING can be called only when the client is in tracking \
    mode with OPTIN or OPTOUT mode enabled";
const NO_OPT_IN: &str =
    "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.";
const NO_OPT_OUT: &str =
    "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.";

impl Connection {
    /// Returns the Pub/Sub and tracking state, or `None` if the client has never used either.
    pub(crate) fn pushes(&self) -> Option<&Pushes> {
        self.pushes.as_deref()
    }

    pub(crate) fn change_pushes(&mut self, change: impl FnOnce(&mut Pushes)) {
        change(self.pushes.get_or_insert_default());
    }

    pub(crate) fn tracking(&self) -> Option<&Tracking> {
        self.pushes()?.tracking.as_ref()
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        self.pushes().is_some_and(Pushes::is_subscribed)
    }

    #[inline]
    pub(super) fn has_pushes(&self) -> bool {
        self.pushes().is_some_and(Pushes::is_on)
    }

    pub(super) fn is_subscribing(&self) -> bool {
        self.pushes().is_some_and(|pushes| pushes.is_subscribing)
    }

    /// Whether a change of subscriptions has yet to be confirmed. The reply to UNSUBSCRIBE tells a client that it has
    /// received all earlier messages. So messages are delivered until then, even if the connection is being closed.
    pub(super) fn owes_confirmation(&self) -> bool {
        self.is_subscribing() && self.has_open() && !flawed(Flaw::ConfirmsOverGap)
    }

    /// Executes SUBSCRIBE or a related command. Their replies are push messages, so CLIENT REPLY does not suppress
    /// them.
    pub(super) fn subscribe(&mut self, wish: Subscribe<'_>, style: Style, host: &mut impl Host) {
        let (pushes, ticket) = (self.pushes.get_or_insert_default(), self.replies.next());
        pushes.is_plain = style == Style::Plain;
        self.replies.set_silent(false);
        self.replies.answer(style, |mut reply| {
            let done = host.subscribe(wish, ticket, &mut pushes.subscriptions, &mut reply);
            pushes.is_subscribing |= matches!(done, Done::Later(_));
            done
        });
    }

    #[inline]
    pub(crate) fn push_style(&self) -> Style {
        let is_plain = self.pushes().is_some_and(|pushes| pushes.is_plain);
        if is_plain { Style::Plain } else { self.spoken(Style::Resp) }
    }

    /// Whether a request has yet to be answered.
    pub(crate) fn has_open(&self) -> bool {
        self.replies.has_open()
    }

    /// Sends a push message after the replies to all requests so far.
    pub(crate) fn push_last(&mut self, bytes: &[u8]) {
        if self.finishing.is_some() {
            self.push_message(bytes);
        } else if !self.closing {
            self.replies.set_silent(false);
            self.replies.say(Style::Resp, |reply| reply.written(bytes));
        }
    }

    /// The variant of [`Connection::request`] for a connection that has subscriptions or tracks keys.
    #[cold]
    pub(super) fn request_with_pushes(
        &mut self,
        called: &'static Spec,
        request: &Parsed<'_>,
        limits: &Limits,
        host: &mut impl Host,
    ) -> bool {
        let Parsed { args, command, style, .. } = *request;
        let has_open = self.has_open();
        self.change_pushes(|pushes| pushes.is_subscribing &= has_open);
        if self.is_subscribing() && !called.name.ends_with("subscribe") && called.name != "ping" {
            self.pause_until_answered();
            return false;
        }
        let is_restricted = self.is_subscribed() && style != Style::Resp3;
        let is_malformed = matches!(command, Err(CommandError::Arity { .. }));
        if is_restricted && !is_malformed && !is_for_subscribers(called) {
            self.answer_subscriber((called, args), style, host);
            return true;
        } else if self.tracking().is_some() && self.selects_level(called, args) {
            self.begin_reply();
            self.multi.mark_broken();
            self.replies.say(style, |reply| reply.error(NO_TRACKING_HERE));
            host.on_level_refusal();
            host.refuse(Some(called), self.replies.last().failed);
            return true;
        }
        self.track((called, args), host);
        let is_taken = self.route(request, limits, host);
        if is_taken && !self.multi.is_open() && !called.name.starts_with("client") {
            let tracking = self.pushes.as_mut().and_then(|pushes| pushes.tracking.as_mut());
            tracking.into_iter().for_each(|tracking| tracking.is_chosen = false);
        }
        is_taken
    }

    /// Executes CLIENT CACHING.
    pub(super) fn choose_caching(&mut self, yes: bool, style: Style) {
        let tracking = self.pushes.as_mut().and_then(|pushes| pushes.tracking.as_mut());
        let error = match (tracking, yes) {
            (None, _) => NO_CACHING,
            (Some(Tracking { mode: TrackingMode::OptIn, is_chosen, .. }), true)
            | (Some(Tracking { mode: TrackingMode::OptOut, is_chosen, .. }), false) => {
                *is_chosen = true;
                return self.replies.ok(style);
            }
            (Some(_), true) => NO_OPT_IN,
            (Some(_), false) => NO_OPT_OUT,
        };
        self.replies.say(style, |reply| reply.error(error));
    }

    /// Returns the reply to CLIENT GETREDIR.
    pub(crate) fn redirect(&self) -> i64 {
        self.tracking().map_or(-1, |tracking| tracking.redirect.unwrap_or(0) as i64)
    }

    /// Answers CLIENT TRACKINGINFO.
    pub(super) fn tell_tracking(&mut self, style: Style) {
        let redirect = self.redirect();
        let tracking = self.pushes.as_ref().and_then(|pushes| pushes.tracking.as_ref());
        let flags = tracking.map_or_else(|| vec!["off"], Tracking::flags);
        let prefixes = tracking.map_or(&[][..], |tracking| &tracking.prefixes);
        self.replies.say(style, |reply| {
            reply.map(3);
            reply.bulk(b"flags");
            reply.set(flags.len());
            flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
            reply.bulk(b"redirect");
            reply.integer(redirect);
            reply.bulk(b"prefixes");
            reply.array(prefixes.len());
            prefixes.iter().for_each(|prefix| reply.bulk(prefix));
        });
    }

    /// Answers a request of a subscribed client that does not use RESP3. Such a client could mistake a reply for a
    /// message, so PING is answered in the format of a message, and other commands are refused.
    fn answer_subscriber(
        &mut self,
        (called, args): (&'static Spec, Args<'_>),
        style: Style,
        host: &mut impl Host,
    ) {
        self.begin_reply();
        let pong = |reply: &mut ReplyWriter<'_>| match (style, args.get(1)) {
            (Style::Plain, None) => reply.simple("PONG"),
            (Style::Plain, Some(text)) => reply.words(&[b"PONG", text]),
            (_, text) => {
                reply.array(2);
                reply.bulk(b"pong");
                reply.bulk(text.unwrap_or_default());
            }
        };
        if called.name == "ping" {
            self.replies.say(style, pong);
            self.last.0 = Some(called);
            return host.end(called, args, None);
        }
        let code = if called.name == "exec" {
            "EXECABORT Transaction discarded because of:"
        } else {
            "ERR"
        };
        self.replies.say(style, |reply| {
            reply.error(format_args!(
                "{code} Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are \
                 allowed in this context",
                called.name
            ));
        });
        host.refuse(Some(called), self.replies.last().failed);
    }

    fn selects_level(&self, called: &Spec, args: Args<'_>) -> bool {
        let word = args.get(1).filter(|_| called.name == "select");
        let selected = word.map(|word| Selected::of(word, self.strong.context.all_are_strong));
        matches!(selected, Some(Ok(Selected::Level(db))) if db != Db::STRONG)
    }

    /// Whether the client may cache what its next request reads.
    #[inline]
    pub(super) fn is_tracked(&self) -> bool {
        self.tracking().is_some_and(|tracking| match tracking.mode {
            TrackingMode::Broadcast => false,
            TrackingMode::OptIn => tracking.is_chosen,
            TrackingMode::OptOut => !tracking.is_chosen,
            TrackingMode::Reads => true,
        })
    }

    /// Tracks the keys that a request will read. This happens before the read, so that no change can come in between.
    /// The keys that a script reads are not known yet: the log will name them.
    fn track(&self, (called, args): (&'static Spec, Args<'_>), host: &mut impl Host) {
        let is_tracked = self.is_tracked();
        let queued = self.multi.requests().filter(|_| called.name == "exec");
        let alone = (!self.multi.is_open()).then_some(args);
        let all = queued.into_iter().flat_map(|all| all.iter()).chain(alone);
        for args in all.take_while(|_| is_tracked) {
            let Ok(called) = Spec::of(args) else { continue };
            if called.is("readonly") && !called.runs_script() {
                let sees =
                    |key| self.login.limited().is_none_or(|user| user.sees(self.db_number(), key));
                let keys = called.keys_of(args).into_iter().filter(|(key, _)| sees(key));
                keys.for_each(|(key, _)| host.track(key));
            }
        }
    }
}

fn is_for_subscribers(called: &Spec) -> bool {
    called.name.ends_with("subscribe") || matches!(called.name, "quit" | "reset")
}
