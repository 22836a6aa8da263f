//! Random expressions. They do not fail: only constants divide, and texts are not read as numbers.

use super::select::{Column, Generator, Scope};
use super::tables::Kind;

impl Generator {
    /// An expression of a kind.
    pub fn value(&mut self, kind: Kind, scope: &Scope) -> String {
        match self.choices.pick(10) {
            0..=3 => self.simple(kind, scope),
            4 if scope.grouped.is_some() => self.aggregate(kind, scope),
            4 => kind.literal(&mut self.choices),
            5 => {
                let (condition, then) = (self.condition(scope), self.simple(kind, scope));
                let otherwise = self.simple(kind, scope);
                format!("CASE WHEN {condition} THEN {then} ELSE {otherwise} END")
            }
            6 => format!("coalesce({}, {})", self.simple(kind, scope), self.simple(kind, scope)),
            7 | 8 if self.may_nest() => self.scalar_subquery(kind, scope),
            _ => self.computed(kind, scope),
        }
    }

    /// A column of the kind, seldom an outer one, or a literal.
    fn simple(&mut self, kind: Kind, scope: &Scope) -> String {
        if scope.grouped.is_some() && self.choices.chance(50) {
            return self.aggregate(kind, scope);
        }
        let columns: &[Column] =
            if !scope.outer.is_empty() && self.choices.chance(25) { &scope.outer } else { &scope.own };
        self.column_or_literal(kind, columns)
    }

    fn computed(&mut self, kind: Kind, scope: &Scope) -> String {
        let value = self.simple(kind, scope);
        match kind {
            Kind::Int => match self.choices.pick(9) {
                0 => format!("({value} + {})", self.simple(kind, scope)),
                1 => format!("({value} - {})", self.simple(kind, scope)),
                2 => format!("(- {value} * 2)"),
                3 => format!("length({})", self.simple(Kind::Text, scope)),
                4 => format!("(~ {value} + 1)"),
                5 => format!("(@ {value} - 3)"),
                6 => format!("({})[{value} - 1]", self.simple(Kind::Ints, scope)),
                7 => format!("nullif({value}, {})", self.simple(kind, scope)),
                _ => format!("({value} % 3)"),
            },
            Kind::Text => match self.choices.pick(5) {
                0 => format!("({value} || 'x')"),
                1 => format!("upper({value})"),
                2 => format!("(left({value}, 1) || 'b')"),
                3 => format!("({} ->> 'a')", self.simple(Kind::Json, scope)),
                _ => format!("({value} || {})", self.simple(kind, scope)),
            },
            Kind::Numeric if self.choices.chance(30) => format!("({value} / 4)"),
            Kind::Float if self.choices.chance(30) => format!("(- {value} ^ 2)"),
            Kind::Numeric | Kind::Float | Kind::Small | Kind::Big | Kind::Real | Kind::Unlimited => {
                format!("({value} + {})", self.simple(kind, scope))
            }
            Kind::Bool => self.condition(scope),
            Kind::Date => format!("({value} + 1)"),
            Kind::Time | Kind::Local => format!("({value} + interval '1 day')"),
            Kind::Interval => format!("(- {value})"),
            Kind::Json => format!("({value} -> 'a')"),
            Kind::Ints | Kind::Bytes => format!("({value} || {})", self.simple(kind, scope)),
            Kind::Varchar | Kind::Char | Kind::Clock | Kind::Uuid => {
                format!("greatest({value}, {})", self.simple(kind, scope))
            }
        }
    }

    /// An aggregate over the rows of the query's own groups.
    fn aggregate(&mut self, kind: Kind, scope: &Scope) -> String {
        let rows = scope.grouped.as_deref().unwrap_or(&scope.own);
        // Of a column of its own: an aggregate of outer columns only would belong to the outer query.
        let any = self.choices.one_of(rows).text.clone();
        let same: Vec<_> = rows.iter().filter(|column| column.kind == kind).collect();
        let same = if same.is_empty() { None } else { Some(self.choices.one_of(&same).text.clone()) };
        match (kind, same) {
            (Kind::Int, Some(value)) => match self.choices.pick(5) {
                0 => "count(*)::int".to_owned(),
                1 => format!("max({value})"),
                2 => format!("sum({value})::int"),
                3 => format!("count(DISTINCT {any})::int"),
                _ => format!("min({value})"),
            },
            (Kind::Int, None) => format!("count({any})::int"),
            (Kind::Bool, Some(value)) => format!("bool_or({value})"),
            (Kind::Numeric | Kind::Float | Kind::Real | Kind::Unlimited, Some(value)) if self.choices.chance(50) => {
                format!("sum({value})")
            }
            (_, Some(value)) if kind.has_extremes() => format!("max({value})"),
            (Kind::Bool, None) => format!("(count({any}) > 1)"),
            _ => kind.literal(&mut self.choices),
        }
    }

    /// What subqueries of a query can name.
    fn visible(scope: &Scope) -> Vec<Column> {
        [scope.own.as_slice(), scope.outer.as_slice()].concat()
    }

    fn scalar_subquery(&mut self, kind: Kind, scope: &Scope) -> String {
        let visible = Self::visible(scope);
        if self.choices.chance(40) || !(kind.has_extremes() || kind == Kind::Bool) {
            return format!("({} ORDER BY 1 LIMIT 1)", self.plain_select(kind, &visible));
        }
        let function = if kind == Kind::Bool { "bool_or" } else { *self.choices.one_of(&["max", "min"]) };
        let inner = self.plain_select(kind, &visible);
        if kind == Kind::Int && self.choices.chance(40) {
            return format!("(SELECT count(*)::int FROM ({inner}) q)");
        }
        format!("(SELECT {function}(q.k) FROM ({inner}) q)")
    }

    /// `SELECT one column`, without an order.
    fn plain_select(&mut self, kind: Kind, visible: &[Column]) -> String {
        self.depth += 1;
        let text = self.select(&[kind], visible);
        self.depth -= 1;
        text
    }

    pub fn condition(&mut self, scope: &Scope) -> String {
        match self.choices.pick(14) {
            0..=3 => self.comparison(scope),
            4 => {
                let kind = Kind::pick(&mut self.choices);
                let word = *self.choices.one_of(&["IS NULL", "IS NOT NULL", "ISNULL", "NOTNULL"]);
                format!("{} {word}", self.simple(kind, scope))
            }
            5 => format!("({} AND {})", self.comparison(scope), self.condition(scope)),
            6 => format!("({} OR {})", self.comparison(scope), self.condition(scope)),
            7 => format!("NOT ({})", self.condition(scope)),
            8 => {
                let list = format!("{}, {}", self.simple(Kind::Int, scope), self.choices.pick(5));
                let word = ["IN", "NOT IN"][self.choices.pick(2)];
                format!("{} {word} ({list})", self.simple(Kind::Int, scope))
            }
            9 | 10 if self.may_nest() => self.subquery_condition(scope),
            11 => {
                let value = self.simple(Kind::Int, scope);
                format!("{value} BETWEEN {} AND {}", self.simple(Kind::Int, scope), self.choices.pick(5))
            }
            12 => {
                let test = *self.choices.one_of(&["IS TRUE", "IS NOT TRUE", "IS FALSE", "IS UNKNOWN"]);
                format!("({}) {test}", self.comparison(scope))
            }
            _ => format!("coalesce({}, {})", self.comparison(scope), ["true", "false"][self.choices.pick(2)]),
        }
    }

    fn comparison(&mut self, scope: &Scope) -> String {
        const OPERATORS: [&str; 8] = ["=", "<", ">", "<=", ">=", "<>", "IS DISTINCT FROM", "IS NOT DISTINCT FROM"];
        let kind = Kind::pick(&mut self.choices);
        let (left, operator) = (self.simple(kind, scope), *self.choices.one_of(&OPERATORS));
        format!("{left} {operator} {}", self.simple(kind, scope))
    }

    fn subquery_condition(&mut self, scope: &Scope) -> String {
        let visible = Self::visible(scope);
        let kind = Kind::pick(&mut self.choices);
        match self.choices.pick(6) {
            0 => format!("EXISTS ({})", self.query(&[kind], &visible)),
            1 => format!("NOT EXISTS ({})", self.query(&[kind], &visible)),
            2 => format!("{} IN ({})", self.simple(kind, scope), self.query(&[kind], &visible)),
            3 => format!("{} NOT IN ({})", self.simple(kind, scope), self.query(&[kind], &visible)),
            4 => {
                let operator = *self.choices.one_of(&["= ANY", "< ANY", "> ALL", "<> ALL"]);
                format!("{} {operator} ({})", self.simple(kind, scope), self.query(&[kind], &visible))
            }
            _ => {
                let row = format!("({}, {})", self.simple(Kind::Int, scope), self.simple(kind, scope));
                let word = ["IN", "NOT IN"][self.choices.pick(2)];
                format!("{row} {word} ({})", self.query(&[Kind::Int, kind], &visible))
            }
        }
    }
}
