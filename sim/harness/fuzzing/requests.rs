//! Fuzzes the request parser. It must find the same requests and errors however the input is split into chunks.

use base::{
    buffer::OutBuf,
    limits::Limits,
    proto::{
        Args, Dialect, Progress, Skip, Skipped, Step, Style, Workspace, next_request,
        reply::ReplyWriter, resp,
    },
};

/// Small limits, so that a fuzzer's short inputs reach them.
pub(crate) const LIMITS: Limits = Limits {
    args_max: 16,
    line_size_max: 64,
    line_dropped_max: 128,
    request_size_max: 256,
    output_pause: 64,
    ..Limits::DEFAULT
};

/// Runs one input in the dialects in which `*` starts an array. Its first byte chooses the chunk size.
pub fn resp(data: &[u8]) {
    compare_cuts(data, Dialect::Detect);
    compare_cuts(data, Dialect::Resp);
}

/// Like `resp`, but in the text dialect, where every request is a line.
pub fn text(data: &[u8]) {
    compare_cuts(data, Dialect::Text);
}

fn compare_cuts(data: &[u8], dialect: Dialect) {
    let Some((cut, bytes)) = data.split_first() else { return };
    let whole = parse(bytes, dialect, bytes.len());
    assert_eq!(whole, parse(bytes, dialect, usize::from(*cut) + 1));
    assert_eq!(whole, parse(bytes, dialect, 1));
}

/// Returns what the parser finds in `input` when it arrives in chunks of `piece` bytes.
fn parse(input: &[u8], dialect: Dialect, piece: usize) -> Vec<String> {
    let (mut workspace, mut progress) = (Workspace::new(), Progress::default());
    let (mut found, mut start, mut end) = (Vec::new(), 0, piece.min(input.len()));
    loop {
        let (buf, eof) = (&input[start..end], end == input.len());
        let step = next_request(buf, dialect, eof, &LIMITS, &mut workspace, &mut progress);
        if let Step::Incomplete { need } = step {
            assert!(need > buf.len(), "it waits for bytes that it has");
            if eof {
                return found;
            }
            end = (end + piece).min(input.len());
            continue;
        }
        found.push(format!("{step:?}"));
        let consumed = match step {
            Step::Complete { args, consumed, .. } => {
                read_back(args);
                Some(consumed)
            }
            Step::Reject { consumed, .. } | Step::Skip { consumed } => Some(consumed),
            Step::TooLarge { consumed, skip, .. } => {
                skipped(skip, &input[start + consumed..], piece).map(|rest| consumed + rest)
            }
            Step::Overlong => {
                input[start..].iter().position(|byte| *byte == b'\n').map(|at| at + 1)
            }
            Step::Broken { .. } | Step::Incomplete { .. } => None,
        };
        let Some(consumed) = consumed else { return found };
        assert!(consumed > 0, "the parser stands still");
        start += consumed;
        end = end.max(start);
    }
}

/// Returns the number of remaining bytes of a rejected array, or `None` if its end cannot be found.
fn skipped(mut skip: Skip, input: &[u8], piece: usize) -> Option<usize> {
    let (mut start, mut end) = (0, 0);
    loop {
        end = (end + piece).min(input.len());
        match skip.take(&input[start..end]) {
            Skipped::Done(size) => return Some(start + size),
            Skipped::More(size) if end < input.len() => start += size,
            Skipped::More(_) | Skipped::Lost => return None,
        }
    }
}

/// Checks that the pipeline parser reads the same arguments after they are written as a RESP array.
fn read_back(args: Args<'_>) {
    let (mut out, mut workspace) = (OutBuf::new(), Workspace::new());
    let mut writer = ReplyWriter::new(&mut out, Style::Resp);
    writer.array(args.len());
    args.iter().for_each(|argument| writer.bulk(argument));
    let mut requests = resp::pipeline(out.pending(), 1, &Limits::DEFAULT, &mut workspace);
    let (again, size) = requests.next().expect("a valid array");
    assert!(again.iter().eq(args.iter()) && size == out.pending().len());
}
