//! Random expressions. They do not fail: only constants divide, and strings are not read as numbers.

use super::kinds::RandomType;
use super::select::{GeneratorScope, QueryGenerator, VisibleColumn};

const COMPARISONS: [&str; 8] = ["=", "<", ">", "<=", ">=", "<>", "IS DISTINCT FROM", "IS NOT DISTINCT FROM"];
const RANGES: [RandomType; 4] =
    [RandomType::IntRange, RandomType::NumRange, RandomType::DateRange, RandomType::TimeRange];

impl QueryGenerator {
    /// An expression of a kind.
    pub fn value(&mut self, kind: RandomType, scope: &GeneratorScope) -> String {
        match self.choices.pick(12) {
            1..=3 if scope.own.iter().all(|column| column.kind != kind) => self.converted(kind, scope),
            0..=3 => self.simple(kind, scope),
            4 if scope.grouped.is_some() => self.aggregate(kind, scope),
            4 => kind.literal(&mut self.choices),
            5 if self.choices.chance(25) => {
                let tested = self.kind_in(scope);
                let (value, when) = (self.simple(tested, scope), self.comparable(tested, scope));
                format!("CASE {value} WHEN {when} THEN {} END", self.simple(kind, scope))
            }
            5 => {
                let (condition, then) = (self.condition(scope), self.simple(kind, scope));
                let otherwise = self.fitting(kind, scope);
                format!("CASE WHEN {condition} THEN {then} ELSE {otherwise} END")
            }
            6 => {
                let function = *self.choices.one_of(&["coalesce", "greatest", "least"]);
                format!("{function}({}, {})", self.fitting(kind, scope), self.simple(kind, scope))
            }
            7 | 8 if self.may_nest() => self.scalar_subquery(kind, scope),
            9 | 10 => self.converted(kind, scope),
            _ => self.computed(kind, scope),
        }
    }

    /// A column of the kind, seldom an outer one, or a literal.
    pub fn simple(&mut self, kind: RandomType, scope: &GeneratorScope) -> String {
        if scope.grouped.is_some() && self.choices.chance(50) {
            return self.aggregate(kind, scope);
        }
        let columns: &[VisibleColumn] =
            if !scope.outer.is_empty() && self.choices.chance(25) { &scope.outer } else { &scope.own };
        self.column_or_literal(kind, columns)
    }

    /// Mostly the kind of a column, so that expressions are more than constants.
    pub fn kind_in(&mut self, scope: &GeneratorScope) -> RandomType {
        let kinds = scope.own.iter().map(|column| column.kind).filter(|kind| *kind != RandomType::Document);
        let kinds: Vec<_> = kinds.collect();
        if kinds.is_empty() || self.choices.chance(15) {
            RandomType::pick(&mut self.choices)
        } else {
            *self.choices.one_of(&kinds)
        }
    }

    /// A value that takes the kind from its neighbour: a bare literal, NULL, or one of a narrower kind.
    pub fn fitting(&mut self, kind: RandomType, scope: &GeneratorScope) -> String {
        match self.choices.pick(10) {
            // Values of char(n) that meet are padded alike, as docs/reference/sql.md says.
            7 | 8 if kind != RandomType::Char => kind.bare_literal(&mut self.choices),
            9 => "NULL".to_owned(),
            _ => {
                let kind = kind.narrower(&mut self.choices);
                self.simple(kind, scope)
            }
        }
    }

    /// A value that one of the kind can be compared with.
    fn comparable(&mut self, kind: RandomType, scope: &GeneratorScope) -> String {
        if self.choices.chance(15) {
            return kind.bare_literal(&mut self.choices);
        }
        let related: Vec<_> = scope.own.iter().filter(|column| kind.common(column.kind).is_some()).collect();
        if !related.is_empty() && self.choices.chance(30) {
            return self.choices.one_of(&related).text.clone();
        }
        let kind = kind.relative(&mut self.choices);
        if self.choices.chance(20) { self.converted(kind, scope) } else { self.simple(kind, scope) }
    }

    /// A function that returns a few integers.
    pub fn set_function(&mut self, scope: &GeneratorScope) -> String {
        if self.choices.chance(40) {
            return format!("unnest({})", self.simple(RandomType::Ints, scope));
        }
        format!("generate_series(1, least({}, 3))", self.simple(RandomType::Int, scope))
    }

    /// One of the forms, with a value of each of its kinds in place of each `#`.
    fn one_form(&mut self, forms: &[(&str, &[RandomType])], scope: &GeneratorScope) -> String {
        let reads_column =
            |(_, kinds): &(&str, &[RandomType])| scope.own.iter().any(|column| kinds.contains(&column.kind));
        let reading: Vec<_> = forms.iter().copied().filter(reads_column).collect();
        let forms = if reading.is_empty() || self.choices.chance(15) { forms } else { &reading };
        let (form, kinds) = *self.choices.one_of(forms);
        let mut parts = form.split('#');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for (part, kind) in parts.zip(kinds) {
            let value = self.simple(*kind, scope);
            // A cast binds more tightly than a sign, and a literal text needs a type before an overloaded function.
            let is_plain = !value.starts_with(['-', '\'']);
            let typed = if *kind == RandomType::Text { format!("{value}::text") } else { format!("({value})") };
            text = format!("{text}{}{part}", if is_plain { value } else { typed });
        }
        text
    }

    /// A value of the kind that is made of values of other kinds.
    fn converted(&mut self, kind: RandomType, scope: &GeneratorScope) -> String {
        match kind {
            RandomType::Text if self.choices.chance(20) => self.row_as_text(scope),
            RandomType::Text if self.choices.chance(15) => {
                let kind = *self.choices.one_of(&[
                    RandomType::Small,
                    RandomType::Int,
                    RandomType::Big,
                    RandomType::Numeric,
                    RandomType::Real,
                ]);
                let form = *self.choices.one_of(&["# + #", "coalesce(#, #)", "# * #", "nullif(#, #)"]);
                let kinds = [kind, kind.relative(&mut self.choices)];
                format!("pg_typeof({})::text", self.one_form(&[(form, &kinds)], scope))
            }
            _ => match super::forms::of(kind) {
                [] => self.computed(kind, scope),
                forms => self.one_form(forms, scope),
            },
        }
    }

    /// The name of a table in FROM, which stands for its whole row, or else a row of two values.
    fn row(&mut self, scope: &GeneratorScope) -> String {
        let stored: Vec<_> = scope.own.iter().filter_map(|column| column.stored.as_ref()).collect();
        if scope.grouped.is_none() && !stored.is_empty() && self.choices.chance(60) {
            let relation = &self.choices.one_of(&stored).0;
            return if self.choices.chance(25) { format!("ROW({relation}.*)") } else { relation.clone() };
        }
        self.one_form(
            &[("ROW(#, #)", &[RandomType::Int, RandomType::Text]), ("(#, #)", &[RandomType::Time, RandomType::Bool])],
            scope,
        )
    }

    fn row_as_text(&mut self, scope: &GeneratorScope) -> String {
        let row = self.row(scope);
        match self.choices.pick(4) {
            0 => format!("{row}::text"),
            1 => format!("row_to_json({row})::text"),
            2 => format!("(to_jsonb({row}) ->> 'k')"),
            _ if row.ends_with(')') => format!("({row}).f1::text"),
            _ => format!("({row}).k::text"),
        }
    }

    fn computed(&mut self, kind: RandomType, scope: &GeneratorScope) -> String {
        let value = self.simple(kind, scope);
        match kind {
            RandomType::Int => match self.choices.pick(9) {
                0 => format!("({value} + {})", self.simple(kind, scope)),
                1 => format!("({value} - {})", self.simple(kind, scope)),
                2 => format!("(- {value} * 2)"),
                3 => format!("length({})", self.simple(RandomType::Text, scope)),
                4 => format!("(~ {value} + 1)"),
                5 => format!("(@ {value} - 3)"),
                6 => format!("({})[{value} - 1]", self.simple(RandomType::Ints, scope)),
                7 => format!("nullif({value}, {})", self.simple(kind, scope)),
                _ => format!("({value} % 3)"),
            },
            RandomType::Text => match self.choices.pick(5) {
                0 => format!("({value} || 'x')"),
                1 => format!("upper({value})"),
                2 => format!("(left({value}, 1) || 'b')"),
                3 => format!("({} ->> 'a')", self.simple(RandomType::Json, scope)),
                _ => format!("({value} || {})", self.simple(kind, scope)),
            },
            RandomType::Numeric if self.choices.chance(30) => format!("({value} / 4)"),
            RandomType::Float if self.choices.chance(30) => format!("(- {value} ^ 2)"),
            RandomType::Numeric
            | RandomType::Float
            | RandomType::Small
            | RandomType::Big
            | RandomType::Real
            | RandomType::Unlimited
            | RandomType::Wide => {
                format!("({value} + {})", self.fitting(kind, scope))
            }
            RandomType::Bool => self.condition(scope),
            RandomType::Date => format!("({value} + 1)"),
            RandomType::Time | RandomType::Local => {
                let step = *self.choices.one_of(&["1 day", "69 days", "1651 hours", "2 months 9 days"]);
                format!("({value} + interval '{step}')")
            }
            RandomType::Interval => format!("(- {value})"),
            RandomType::Json => format!("({value} -> 'a')"),
            RandomType::Ints | RandomType::Bytes => format!("({value} || {})", self.simple(kind, scope)),
            RandomType::IntRange | RandomType::NumRange | RandomType::DateRange | RandomType::TimeRange => {
                format!("({value} * {})", self.simple(kind, scope))
            }
            _ => format!("greatest({value}, {})", self.simple(kind, scope)),
        }
    }

    /// An aggregate over the rows of the query's own groups.
    fn aggregate(&mut self, kind: RandomType, scope: &GeneratorScope) -> String {
        let rows = scope.grouped.as_deref().unwrap_or(&scope.own);
        // Of a column of its own: an aggregate of outer columns only would belong to the outer query.
        let any = self.choices.one_of(rows).text.clone();
        let same: Vec<_> = rows.iter().filter(|column| column.kind == kind).collect();
        let same = if same.is_empty() { None } else { Some(self.choices.one_of(&same).text.clone()) };
        let ungrouped = GeneratorScope { own: rows.to_vec(), outer: scope.outer.clone(), grouped: None };
        match (kind, same) {
            (RandomType::Int, _) if self.choices.chance(15) => {
                format!("count({any}) FILTER (WHERE {})::int", self.comparison(&ungrouped))
            }
            (RandomType::Text, Some(value)) if self.choices.chance(30) => {
                format!("string_agg({value}, ',' ORDER BY {value} DESC)")
            }
            (_, Some(value)) if !matches!(kind, RandomType::Ints | RandomType::Moods) && self.choices.chance(15) => {
                match self.choices.pick(3) {
                    0 => format!("(array_agg({value} ORDER BY {value}))[2]"),
                    1 => format!("percentile_disc(0.5) WITHIN GROUP (ORDER BY {value})"),
                    _ => format!("mode() WITHIN GROUP (ORDER BY {value})"),
                }
            }
            (RandomType::Int, Some(value)) => match self.choices.pick(5) {
                0 => "count(*)::int".to_owned(),
                1 => format!("max({value})"),
                2 => format!("sum({value})::int"),
                3 => format!("count(DISTINCT {any})::int"),
                _ => format!("min({value})"),
            },
            (RandomType::Int, None) => format!("count({any})::int"),
            (RandomType::Bool, Some(value)) => format!("bool_or({value})"),
            (RandomType::Numeric | RandomType::Float | RandomType::Real | RandomType::Unlimited, Some(value))
                if self.choices.chance(50) =>
            {
                format!("sum({value})")
            }
            (_, Some(value)) if kind.has_extremes() => format!("max({value})"),
            (RandomType::Bool, None) => format!("(count({any}) > 1)"),
            _ => kind.literal(&mut self.choices),
        }
    }

    /// The columns that a query's subqueries can name.
    fn visible(scope: &GeneratorScope) -> Vec<VisibleColumn> {
        [scope.own.as_slice(), scope.outer.as_slice()].concat()
    }

    fn scalar_subquery(&mut self, kind: RandomType, scope: &GeneratorScope) -> String {
        let visible = Self::visible(scope);
        if self.choices.chance(40) || !(kind.has_extremes() || kind == RandomType::Bool) {
            return format!("({} ORDER BY 1 LIMIT 1)", self.plain_select(kind, &visible));
        }
        let function = if kind == RandomType::Bool { "bool_or" } else { *self.choices.one_of(&["max", "min"]) };
        let inner = self.plain_select(kind, &visible);
        if kind == RandomType::Int && self.choices.chance(40) {
            return format!("(SELECT count(*)::int FROM ({inner}) q)");
        }
        format!("(SELECT {function}(q.k) FROM ({inner}) q)")
    }

    /// `SELECT one column`, without an order.
    fn plain_select(&mut self, kind: RandomType, visible: &[VisibleColumn]) -> String {
        self.depth += 1;
        let text = self.select(&[kind], visible);
        self.depth -= 1;
        text
    }

    pub fn condition(&mut self, scope: &GeneratorScope) -> String {
        match self.choices.pick(18) {
            0..=3 => self.comparison(scope),
            4 => {
                let kind = self.kind_in(scope);
                let word = *self.choices.one_of(&["IS NULL", "IS NOT NULL", "ISNULL", "NOTNULL"]);
                format!("{} {word}", self.simple(kind, scope))
            }
            5 => format!("({} AND {})", self.comparison(scope), self.condition(scope)),
            6 => format!("({} OR {})", self.comparison(scope), self.condition(scope)),
            7 => format!("NOT ({})", self.condition(scope)),
            8 => {
                let kind = self.kind_in(scope);
                let list = format!("{}, {}", self.fitting(kind, scope), self.comparable(kind, scope));
                let word = ["IN", "NOT IN"][self.choices.pick(2)];
                format!("{} {word} ({list})", self.simple(kind, scope))
            }
            9 | 10 if self.may_nest() => self.subquery_condition(scope),
            11 => {
                let value = self.simple(RandomType::Int, scope);
                format!("{value} BETWEEN {} AND {}", self.simple(RandomType::Int, scope), self.choices.pick(5))
            }
            12 => {
                let test = *self.choices.one_of(&["IS TRUE", "IS NOT TRUE", "IS FALSE", "IS UNKNOWN"]);
                format!("({}) {test}", self.comparison(scope))
            }
            13 => self.row_condition(scope),
            14 if scope.own.iter().any(|column| column.kind.element().is_some()) => self.range_condition(scope),
            15 | 16 => self.one_form(super::forms::of(RandomType::Bool), scope),
            _ => format!("coalesce({}, {})", self.comparison(scope), ["true", "false"][self.choices.pick(2)]),
        }
    }

    fn comparison(&mut self, scope: &GeneratorScope) -> String {
        let kind = self.kind_in(scope);
        let (left, operator) = (self.simple(kind, scope), *self.choices.one_of(&COMPARISONS));
        format!("{left} {operator} {}", self.comparable(kind, scope))
    }

    fn row_condition(&mut self, scope: &GeneratorScope) -> String {
        if self.choices.chance(30) {
            return format!("{} {}", self.row(scope), self.choices.one_of(&["IS NULL", "IS NOT NULL"]));
        }
        let kind = self.kind_in(scope);
        let left = format!("({}, {})", self.simple(RandomType::Int, scope), self.simple(kind, scope));
        let right = format!("({}, {})", self.comparable(RandomType::Int, scope), self.comparable(kind, scope));
        if self.choices.chance(20) {
            return format!("{left} IN ({right}, (1, {}))", kind.literal(&mut self.choices));
        }
        format!("{left} {} {right}", self.choices.one_of(&COMPARISONS))
    }

    fn range_condition(&mut self, scope: &GeneratorScope) -> String {
        let kind = *self.choices.one_of(&RANGES);
        let range = self.simple(kind, scope);
        match kind.element() {
            Some(element) if self.choices.chance(40) => format!("{range} @> {}", self.simple(element, scope)),
            _ => {
                let operator = *self.choices.one_of(&["&&", "@>", "<@", "<<", ">>", "&<", "&>", "-|-"]);
                format!("{range} {operator} {}", self.simple(kind, scope))
            }
        }
    }

    fn subquery_condition(&mut self, scope: &GeneratorScope) -> String {
        let visible = Self::visible(scope);
        let kind = self.kind_in(scope);
        let inner = kind.relative(&mut self.choices);
        match self.choices.pick(6) {
            0 => format!("EXISTS ({})", self.query(&[kind], &visible)),
            1 => format!("NOT EXISTS ({})", self.query(&[kind], &visible)),
            2 => format!("{} IN ({})", self.simple(kind, scope), self.query(&[inner], &visible)),
            3 => format!("{} NOT IN ({})", self.simple(kind, scope), self.query(&[inner], &visible)),
            4 => {
                let operator = *self.choices.one_of(&["= ANY", "< ANY", "> ALL", "<> ALL"]);
                format!("{} {operator} ({})", self.simple(kind, scope), self.query(&[inner], &visible))
            }
            _ => {
                let row = format!("({}, {})", self.simple(RandomType::Int, scope), self.simple(kind, scope));
                let word = ["IN", "NOT IN"][self.choices.pick(2)];
                format!("{row} {word} ({})", self.query(&[RandomType::Int, inner], &visible))
            }
        }
    }
}
