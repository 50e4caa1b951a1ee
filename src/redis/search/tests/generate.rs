//! Generates a schema, documents and requests from a seed.
//!
//! They stay clear of the differences from Redis that `docs/reference/search.md` lists. Those that are compared with
//! Redis combine no stemmed words: in Redis Stack 7.4, `-(-city)` finds fewer documents than `city`.

use base::rng::Rng;

const WORDS: &str = "red Green blue run runs running runner walked walking city cities hello help held w1 w22 b\\-c";
const TAGS: &str = "alpha Alpha alps beta gamma 12 x_y";
const SCORERS: &str = "TFIDF TFIDF.DOCNORM BM25 BM25STD DISMAX DOCSCORE";

pub(crate) struct Generator {
    rng: Rng,
    is_on_json: bool,
    dialect: u64,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed), is_on_json: seed % 2 == 1, dialect: 2 }
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.rng.below(bound)
    }

    pub(crate) fn create(&mut self) -> String {
        let fields = [
            ("id", "NUMERIC SORTABLE".to_owned()),
            ("x", format!("TEXT {}", self.pick(" SORTABLE"))),
            ("y", format!("TEXT WEIGHT {}", self.pick("1 3 10"))),
            ("t", format!("TAG {} INDEXMISSING", self.pick(" CASESENSITIVE"))),
            ("c", format!("TAG {}", self.pick(" SORTABLE"))),
            ("n", "NUMERIC".to_owned()),
            ("m", format!("NUMERIC {}", self.pick(" SORTABLE"))),
            ("g", "GEO".to_owned()),
            (
                "v",
                format!(
                    "VECTOR FLAT 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC {}",
                    self.pick("L2 IP COSINE")
                ),
            ),
        ];
        let (on, root) = if self.is_on_json { ("JSON", "$.") } else { ("HASH", "") };
        let fields = fields.map(|(name, kind)| format!("{root}{name} AS {name} {kind}"));
        format!("FT.CREATE i ON {on} SCHEMA {}", fields.join(" "))
    }

    pub(crate) fn write(&mut self, id: u64) -> String {
        let text = |this: &mut Self| {
            this.several(4, " ", &|this| format!("{}{}", this.pick(WORDS), this.pick("   , .the")))
        };
        let (x, y, tags) =
            (text(self), text(self), self.several(3, ",", &|this| this.pick(TAGS).to_owned()));
        let point = format!("{},{}", self.number(), self.number());
        let mut fields = vec![("id", id.to_string()), ("m", self.number()), ("x", self.string(&x))];
        let category = self.pick(TAGS);
        let mut optional = vec![("c", self.string(category)), ("g", self.string(&point))];
        if self.is_on_json {
            optional.push(("y", format!("{:?}", [y, text(self)])));
            optional.push(("t", format!("{:?}", Vec::from_iter(tags.split(',')))));
            optional.push(("n", format!("[{}]", self.several(3, ",", &Self::number))));
            optional.push(("v", format!("[{}]", self.vector())));
        } else {
            optional.extend([("y", self.string(&y)), ("t", tags), ("n", self.number())]);
            optional.push(("v", format!("f32:{}", self.vector())));
        }
        fields.extend(optional.into_iter().filter(|_| self.below(6) > 0));
        if self.below(20) == 0 {
            fields[1].1 = self.string("malformed");
        }
        if self.is_on_json {
            let members =
                Vec::from_iter(fields.iter().map(|(name, value)| format!("{name:?}:{value}")));
            return format!("JSON.SET d{id:02} $ `{{{}}}`", members.join(","));
        }
        fields
            .iter()
            .fold(format!("HSET d{id:02}"), |line, (name, value)| format!("{line} {name} {value}"))
    }

    /// Returns a request whose reply has no scores, and an order that does not depend on them.
    pub(crate) fn unscored(&mut self) -> String {
        self.dialect = 1 + self.below(3).min(1);
        let (query, vector, dialect) = (self.query(2), self.vector(), self.dialect);
        let page =
            format!("{} LIMIT {} {}", self.pick("ASC DESC"), self.below(3), 1 + self.below(6));
        let knn =
            format!("`({query})=>[KNN {} @v $b AS d]` PARAMS 2 b f32:{vector}", 1 + self.below(6));
        let request = match self.below(if dialect == 1 { 7 } else { 10 }) {
            0 | 1 => format!("SEARCH i `{query}` NOCONTENT SORTBY id LIMIT 0 99"),
            2 => format!(
                "SEARCH i `{query}` RETURN 3 c m x WITHSORTKEYS SORTBY {} {page}",
                self.pick("c m x")
            ),
            3 => {
                let (a, b, slop) =
                    (self.pick("red running"), self.pick("city hello"), self.below(4));
                format!(
                    "SEARCH i `{a} {b}` SLOP {slop} {} NOCONTENT SORTBY id",
                    self.pick(" INORDER")
                )
            }
            4 => format!(
                "SEARCH i `{query}` FILTER m {} inf INFIELDS 1 x NOCONTENT SORTBY id",
                self.number()
            ),
            5 => {
                let reducer = self.pick("SUM AVG MIN STDDEV COUNT_DISTINCT");
                let reducers = format!(
                    "REDUCE COUNT 0 REDUCE {reducer} 1 @m REDUCE FIRST_VALUE 4 @m BY @id DESC AS f"
                );
                format!("AGGREGATE i `{query}` GROUPBY 1 @c {reducers} SORTBY 2 @c {page}")
            }
            6 => {
                let value = format!(
                    "{}(@m) {} (@id + 1)",
                    self.pick("abs floor ceil"),
                    self.pick("+ - * /")
                );
                format!(
                    "AGGREGATE i `{query}` LOAD 3 @id @m @__key APPLY `{value}` AS r SORTBY 3 @r @id {page}"
                )
            }
            7 => format!("SEARCH i {knn} RETURN 1 d SORTBY id {page}"),
            8 => format!("AGGREGATE i {knn} GROUPBY 1 @c REDUCE AVG 1 @d SORTBY 1 @c"),
            _ => {
                let range = "@v:[VECTOR_RANGE 0.8 $b]=>{$YIELD_DISTANCE_AS: d}";
                format!(
                    "SEARCH i `{range} ({query})` PARAMS 2 b f32:{vector} RETURN 1 d SORTBY d {page}"
                )
            }
        };
        format!("FT.{request} DIALECT {dialect}").replacen("` ", "` VERBATIM ", 1)
    }

    /// Returns a search with scores, for a query of one or two terms.
    pub(crate) fn scored(&mut self) -> String {
        let (a, b) = (self.pick("red green runner"), self.pick("blue hello held"));
        let query = match self.below(6) {
            0 => format!("{}{}", self.pick(" @x:"), self.pick(WORDS)),
            1 => format!("{a} {b}"),
            2 => format!("red|{b}"),
            3 => format!("{a} ~{b}"),
            4 => format!("@x:{a} @c:{{alpha}}"),
            _ => format!("@t:{{{}}}", self.pick(TAGS)),
        };
        format!(
            "FT.SEARCH i `{query}` NOCONTENT WITHSCORES SCORER {} SORTBY id DIALECT 2",
            self.pick(SCORERS)
        )
    }

    /// Returns a request whose order Redis leaves to its history.
    pub(crate) fn unordered(&mut self) -> String {
        self.dialect = 2;
        let (query, vector) = (self.query(2), self.vector());
        let reducers = "REDUCE TOLIST 1 @t REDUCE FIRST_VALUE 1 @x REDUCE RANDOM_SAMPLE 2 @id 2 REDUCE MAX 1 @m";
        let sum =
            "APPLY `exp(@m * 9) * @m` AS e GROUPBY 0 REDUCE SUM 1 @e REDUCE QUANTILE 2 @m 0.3";
        let request = match self.below(8) {
            0 | 1 => {
                format!("SEARCH i `{query}` WITHSCORES SCORER {} LIMIT 2 5", self.pick(SCORERS))
            }
            2 => format!("SEARCH i `({query})=>[KNN 7 @v $b]` PARAMS 2 b f32:{vector} LIMIT 1 3"),
            3 => format!("AGGREGATE i `{query}` ADDSCORES LOAD * LIMIT 1 4"),
            4 => format!("AGGREGATE i `{query}` FILTER @m>1"),
            5 => format!("AGGREGATE i `{query}` GROUPBY 1 @c {reducers}"),
            6 => format!("AGGREGATE i `{query}` {sum}"),
            _ => return "FT.TAGVALS i t".to_owned(),
        };
        format!("FT.{request} DIALECT 2")
    }

    /// Returns a request that shows the scores of any query, fails for some documents, or opens a cursor.
    pub(crate) fn revealing(&mut self) -> String {
        self.dialect = 2;
        let (query, scorer) = (self.query(2), self.pick(SCORERS));
        let operands = self.several(4, " ", &|this| {
            let operand =
                if this.below(3) == 0 { this.condition() } else { this.pick(WORDS).into() };
            format!("{}({operand})", this.pick("    ~ ~ -"))
        });
        let scores = format!("NOCONTENT WITHSCORES SCORER {scorer} LIMIT 0 99");
        let request = match self.below(8) {
            0..3 => format!("SEARCH i `{operands}` {scores}"),
            3 => format!("SEARCH i `{query}` {scores}"),
            4 => format!("SEARCH i `{query}` INKEYS 6 d01 d02 d03 d04 d10 d11 {scores}"),
            5 => format!("SEARCH i `{query}` LIMIT 0 0"),
            6 => format!("AGGREGATE i `{query}` APPLY `@c + 1` AS sum"),
            _ => format!("AGGREGATE i `{query}` ADDSCORES LOAD 1 @id WITHCURSOR COUNT 2"),
        };
        format!("FT.{request} DIALECT 2")
    }

    pub(crate) fn query(&mut self, depth: u64) -> String {
        if depth == 0 {
            return self.condition();
        }
        let operand = |this: &mut Self| format!("{}({})", this.pick("   -"), this.query(depth - 1));
        let mut query = operand(self);
        for _ in 0..self.below(3) {
            query = format!("{query} {}{}", self.pick(" |"), operand(self));
        }
        query
    }

    fn condition(&mut self) -> String {
        let field = self.pick(" @x: @y: @x|y:");
        match self.below(if self.dialect == 1 { 9 } else { 12 }) {
            0 | 1 => format!("{field}{}", self.pick(WORDS)),
            2 => format!("{field}{}", self.pick("ru* hel* *ing *alke* %helo% %%greeen%%")),
            3 => {
                format!("{field}\"{} {}\"", self.pick("red blue run"), self.pick("city hello help"))
            }
            4 => format!("@t:{{{}}}", self.several(3, "|", &|this| this.pick(TAGS).to_owned())),
            5 => format!("@c:{{{}}}", self.pick("al* *ta *mm* ALPHA")),
            6 => format!("@n:[{}{} +inf]", self.pick(" ("), self.number()),
            7 => format!("@m:[-3 {}{}]", self.pick(" ("), self.number()),
            8 => format!("@g:[{} {} 250 {}]", self.number(), self.number(), self.pick("km mi")),
            9 => "ismissing(@t)".to_owned(),
            10 => format!("@m{}{}", self.pick("== != < <= > >="), self.number()),
            _ => format!("{field}w'{}'", self.pick("hel? r*g c?t*")),
        }
    }

    fn string(&self, text: &str) -> String {
        if self.is_on_json { format!("{text:?}") } else { format!("`{text}`") }
    }

    fn number(&mut self) -> String {
        ((self.below(30) as f64 - 10.0) / 4.0).to_string()
    }

    fn vector(&mut self) -> String {
        [(); 3].map(|()| ((self.below(2000) as f64 - 1000.0) / 1000.0).to_string()).join(",")
    }

    fn several(
        &mut self,
        count_max: u64,
        separator: &str,
        one: &dyn Fn(&mut Self) -> String,
    ) -> String {
        Vec::from_iter((0..=self.below(count_max)).map(|_| one(self))).join(separator)
    }

    /// Picks one of the choices between single spaces, which may be empty.
    fn pick(&mut self, choices: &'static str) -> &'static str {
        let choices = Vec::from_iter(choices.split(' '));
        choices[self.below(choices.len() as u64) as usize]
    }
}
