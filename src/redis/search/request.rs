//! The arguments of FT.SEARCH and FT.AGGREGATE.
//!
//! They are parsed without the definition of the index, because the node that merges the parts needs them too.

use base::{meter::Meter, proto::Args, time::Millis};

use crate::{
    aggregate::{
        expression::Expression,
        groups::Grouping,
        steps::{Page, Step},
    },
    error::{Error, Result, at_most, fault, shown},
    limits::{CURSOR_IDLE_MS_MAX, FIELDS_MAX, RESULTS_MAX, STEPS_MAX},
    matching::scorer::Scorer,
    query::tree::Options,
    text::Language,
    value::Name,
    words::{Words, keyword, property},
};

/// How many rows a cursor gives at a time without COUNT.
const DEFAULT_CURSOR_COUNT: usize = 1000;
/// The most bytes that the tree of an expression takes for each byte of its text.
const MEMORY_PER_EXPRESSION_BYTE: usize = 64;

/// A property in RETURN or LOAD.
#[derive(Clone, Debug)]
pub(crate) struct Wanted<'a> {
    pub(crate) identifier: &'a [u8],
    pub(crate) name: Name,
}

#[derive(Debug, Default)]
pub(crate) struct Search<'a> {
    pub(crate) options: Options<'a>,
    pub(crate) scorer: Scorer,
    pub(crate) page: Page,
    /// Empty stands for the whole document.
    pub(crate) returned: Vec<Wanted<'a>>,
    pub(crate) with_content: bool,
    pub(crate) with_payloads: bool,
    pub(crate) with_scores: bool,
    pub(crate) with_sort_keys: bool,
}

impl<'a> Search<'a> {
    pub(crate) fn parse(args: Args<'a>) -> Result<Self> {
        let mut words = Words(args.from(2));
        let mut search =
            Self { options: start_options(&mut words)?, with_content: true, ..Self::default() };
        while let Some(word) = words.next() {
            let option = keyword(word);
            match option.as_str() {
                "FILTER" => search.options.filters.push(words.take(3, &option)?),
                "GEOFILTER" => search.options.filters.push(words.take(5, &option)?),
                "LIMIT" => search.page.parse_limit(&mut words)?,
                "NOCONTENT" => search.with_content = false,
                "RETURN" => {
                    parse_wanted(&mut words, &option, &mut search.returned)?;
                    search.with_content &= !search.returned.is_empty();
                }
                "SCORER" => search.scorer = Scorer::parse(words.word(&option)?)?,
                "SORTBY" => {
                    let name = property(words.word(&option)?).into();
                    search.page.order = vec![(name, !words.eat("ASC") && words.eat("DESC"))];
                }
                "WITHPAYLOADS" => search.with_payloads = true,
                "WITHSCORES" => search.with_scores = true,
                "WITHSORTKEYS" => search.with_sort_keys = true,
                _ if parse_option(&option, &mut words, &mut search.options)? => {}
                _ => return Err(unknown(word, args, words)),
            }
        }
        if search.page.offset.max(search.page.count) > RESULTS_MAX {
            return Err(fault!("LIMIT exceeds maximum of {RESULTS_MAX}"));
        }
        Ok(search)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Aggregation<'a> {
    pub(crate) options: Options<'a>,
    pub(crate) scorer: Scorer,
    pub(crate) loaded: Vec<Wanted<'a>>,
    pub(crate) loads_all: bool,
    pub(crate) adds_scores: bool,
    pub(crate) steps: Vec<Step>,
    pub(crate) cursor: Option<CursorOptions>,
}

impl<'a> Aggregation<'a> {
    pub(crate) fn parse(args: Args<'a>, meter: &Meter) -> Result<Self> {
        let expression = |text: &[u8]| {
            meter.allocate_each(text.len(), MEMORY_PER_EXPRESSION_BYTE)?;
            meter.spend(text.len())?;
            Expression::parse(text)
        };
        let mut words = Words(args.from(2));
        let mut request = Self { options: start_options(&mut words)?, ..Self::default() };
        while let Some(word) = words.next() {
            let option = keyword(word);
            match option.as_str() {
                "ADDSCORES" => request.adds_scores = true,
                "APPLY" => {
                    let text = words.word(&option)?;
                    let name = if words.eat("AS") { words.word("AS")? } else { text };
                    request.steps.push(Step::Apply(expression(text)?, name.into()));
                }
                "FILTER" => request.steps.push(Step::Filter(expression(words.word(&option)?)?)),
                "GROUPBY" => request.steps.push(Step::Group(Grouping::parse(&mut words)?)),
                "LIMIT" => request.change_page(&mut |page| page.parse_limit(&mut words))?,
                "LOAD" if request.steps.iter().any(|step| matches!(step, Step::Group(_))) => {
                    return Err(fault!("LOAD cannot be applied after projectors or reducers"));
                }
                "LOAD" if words.eat("*") => request.loads_all = true,
                "LOAD" => parse_wanted(&mut words, &option, &mut request.loaded)?,
                "SCORER" => request.scorer = Scorer::parse(words.word(&option)?)?,
                "SORTBY" => request.change_page(&mut |page| page.parse_order(&mut words))?,
                "WITHCURSOR" => request.cursor = Some(CursorOptions::parse(&mut words)?),
                _ if parse_option(&option, &mut words, &mut request.options)? => {}
                _ => return Err(unknown(word, args, words)),
            }
            at_most(request.steps.len(), STEPS_MAX, "steps in an aggregation")?;
        }
        Ok(request)
    }

    /// Returns the leading steps that look at one row at a time, and the others.
    pub(crate) fn split_steps(&self) -> (&[Step], &[Step]) {
        self.steps.split_at(self.steps.iter().take_while(|step| step.is_per_row()).count())
    }

    fn change_page(&mut self, change: &mut dyn FnMut(&mut Page) -> Result<()>) -> Result<()> {
        if let Some(Step::Page(page)) = self.steps.iter_mut().rfind(|step| !step.is_per_row()) {
            return change(page);
        }
        let mut page = Page::default();
        change(&mut page)?;
        self.steps.push(Step::Page(page));
        Ok(())
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct CursorOptions {
    pub(crate) count: usize,
    pub(crate) idle_ms: u64,
}

impl CursorOptions {
    fn parse(words: &mut Words<'_>) -> Result<Self> {
        let mut options = Self { count: DEFAULT_CURSOR_COUNT, idle_ms: CURSOR_IDLE_MS_MAX };
        loop {
            if words.eat("COUNT") {
                options.parse_count(words)?;
            } else if !words.eat("MAXIDLE") {
                return Ok(options);
            } else if let idle_ms @ 1..CURSOR_IDLE_MS_MAX = words.number("MAXIDLE")? as u64 {
                options.idle_ms = idle_ms;
            }
        }
    }

    pub(crate) fn parse_count(&mut self, words: &mut Words<'_>) -> Result<()> {
        if let count @ 1.. = words.count("COUNT")? {
            self.count = count;
        }
        Ok(())
    }
}

fn start_options<'a>(words: &mut Words<'a>) -> Result<Options<'a>> {
    Ok(Options { text: words.word("the query")?, ..Options::default() })
}

/// Parses an option that both commands have. Returns false if it is none.
fn parse_option<'a>(
    option: &str,
    words: &mut Words<'a>,
    options: &mut Options<'a>,
) -> Result<bool> {
    match option {
        "DIALECT" => match words.count(option) {
            Ok(dialect @ 1..=4) => options.dialect = Some(dialect),
            _ => return Err(fault!("DIALECT requires a non negative integer >=1 and <= 4")),
        },
        "INFIELDS" => options.in_fields = Some(words.list(option)?),
        "INKEYS" => options.in_keys = Some(words.list(option)?),
        "INORDER" => options.proximity.is_ordered = true,
        "LANGUAGE" => options.language = Some(Language::parse(words.word(option)?)?),
        "NOSTOPWORDS" => options.keeps_stop_words = true,
        "PARAMS" => {
            let list = words.list(option)?;
            if list.len() % 2 == 1 {
                return Err(fault!("Parameters must be specified in PARAM VALUE pairs"));
            }
            for (name, value) in list.pairs() {
                if options.parameters.insert(name, value).is_some() {
                    return Err(fault!("Duplicate parameter `{}`", shown(name)));
                }
            }
        }
        "SLOP" => {
            options.proximity.slop = if words.eat("-1") { None } else { Some(words.count(option)?) }
        }
        "TIMEOUT" => options.timeout = Millis(words.count(option)? as u64),
        "VERBATIM" => options.is_verbatim = true,
        // The total is always exact.
        "WITHCOUNT" | "WITHOUTCOUNT" => {}
        _ => return Ok(false),
    }
    Ok(true)
}

fn parse_wanted<'a>(words: &mut Words<'a>, option: &str, out: &mut Vec<Wanted<'a>>) -> Result<()> {
    let mut list = Words(words.list(option)?);
    while let Some(word) = list.next() {
        let identifier = if option == "LOAD" { property(word) } else { word };
        let name = if list.eat("AS") { list.word("AS")? } else { identifier };
        out.push(Wanted { identifier, name: name.into() });
        at_most(out.len(), FIELDS_MAX, "properties in RETURN or LOAD")?;
    }
    Ok(())
}

fn unknown(word: &[u8], args: Args<'_>, rest: Words<'_>) -> Error {
    let position = args.len() - rest.0.len() - 3;
    fault!("Unknown argument `{}` at position {position} for <main>", shown(word))
        .unless_missing(word)
}
