//! Keeps a request from starting if its client is going to repeat it, or is about to be closed.

use super::{
    call::{Call, Request},
    pause,
};

const REST_OF_PIPELINE: &str =
    "NOREPLICAS an earlier request of this pipeline was refused; nothing read or written";

/// Refuses a request whose pipeline has got LOADING, because the client may send the whole pipeline again. Returns
/// whether it did.
///
/// Reads of keys are refused too. The pipeline ends only when all its requests are answered, which might otherwise
/// never happen on a connection that many threads share. WATCH is let through, because it protects the next EXEC.
#[cold]
pub(super) fn refuse_rest_of_pipeline(call: &mut Call<'_>, request: Request<'_>) -> bool {
    let reads_keys = !request.called.keys.is_empty() && request.called.name != "watch";
    if (reads_keys || request.called.is_audited) && !call.connection().multi.is_open() {
        call.connection().begin_reply();
        call.fail(request, REST_OF_PIPELINE);
        return true;
    }
    pause::refuse_write(call, request, REST_OF_PIPELINE)
}

/// Holds a request that could hand out a job during a [wind-down](clients::wind_down), until the connection is closed.
/// Returns whether it did.
#[cold]
pub(super) fn hold_late_pop(call: &mut Call<'_>, request: Request<'_>) -> bool {
    let now = call.now.mono;
    let client = call.client();
    let connection = &mut client.connection;

    // After the close, the client may repeat its whole pipeline. So the request runs if an earlier one may have
    // written. A request within a transaction is only queued.
    let is_repeatable = !connection.has_open()
        && !connection.replies.pipeline.may_have_written()
        && !connection.multi.is_open();
    client.jobs.is_held = is_repeatable && client.jobs.is_too_late_for(now, request.called);
    if client.jobs.is_held {
        connection.defer();
    }
    client.jobs.is_held
}
