//! `candlestick_agg`: the first, highest, lowest and last price of trades, and their volume.

use std::cmp::{max_by, min_by};

use prost::Message;

use super::points::Point;

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Candle {
    #[prost(message, required, tag = "1")]
    pub open: Point,
    #[prost(message, required, tag = "2")]
    pub high: Point,
    #[prost(message, required, tag = "3")]
    pub low: Point,
    #[prost(message, required, tag = "4")]
    pub close: Point,
    /// `None` if a trade has no volume.
    #[prost(double, optional, tag = "5")]
    pub volume: Option<f64>,
    /// Sum of price times volume.
    #[prost(double, tag = "6")]
    turnover: f64,
}

impl Candle {
    pub(super) fn of(price: Point, volume: Option<f64>) -> Self {
        Self {
            open: price,
            high: price,
            low: price,
            close: price,
            volume,
            turnover: price.value * volume.unwrap_or(0.0),
        }
    }

    /// Ties are broken by time and price, so that the order of the rows does not matter.
    pub(super) fn merged(self, other: Self) -> Self {
        let by_time = |a: &Point, b: &Point| a.time.cmp(&b.time).then(a.value.total_cmp(&b.value));
        Self {
            open: min_by(self.open, other.open, by_time),
            high: max_by(self.high, other.high, |a, b| a.value.total_cmp(&b.value).then(by_time(b, a))),
            low: min_by(self.low, other.low, |a, b| a.value.total_cmp(&b.value).then(by_time(a, b))),
            close: max_by(self.close, other.close, by_time),
            volume: self.volume.zip(other.volume).map(|(own, more)| own + more),
            turnover: self.turnover + other.turnover,
        }
    }

    /// The average price, weighted by volume.
    pub(super) fn vwap(self) -> Option<f64> {
        self.volume.filter(|volume| *volume > 0.0).map(|volume| self.turnover / volume)
    }
}
