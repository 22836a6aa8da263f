//! `candlestick_agg`: the first, highest, lowest and last price of trades, and their volume.

use prost::Message;

use super::points::TimePoint;

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct CandlestickSummary {
    #[prost(message, required, tag = "1")]
    pub open: TimePoint,
    #[prost(message, required, tag = "2")]
    pub high: TimePoint,
    #[prost(message, required, tag = "3")]
    pub low: TimePoint,
    #[prost(message, required, tag = "4")]
    pub close: TimePoint,
    /// `None` if a trade has no volume.
    #[prost(double, optional, tag = "5")]
    pub volume: Option<f64>,
    /// Sum of price times volume.
    #[prost(double, tag = "6")]
    turnover: f64,
}

impl CandlestickSummary {
    pub(super) fn of(price: TimePoint, volume: Option<f64>) -> Self {
        Self {
            open: price,
            high: price,
            low: price,
            close: price,
            volume,
            turnover: price.value * volume.unwrap_or(0.0),
        }
    }

    /// A period that is summarized already. Its trades count with their typical price.
    pub(super) fn of_period(time: i64, prices: [f64; 4], volume: Option<f64>) -> Self {
        let [open, high, low, close] = prices.map(|value| TimePoint { time, value });
        let typical = (high.value + low.value + close.value) / 3.0;
        Self { open, high, low, close, volume, turnover: typical * volume.unwrap_or(0.0) }
    }

    /// With equal timestamps, the first row gives the open and the close. High and low prefer any number to NaN.
    pub(super) fn merged(self, other: Self) -> Self {
        let extreme = |own: TimePoint, next: TimePoint, is_beyond: bool| {
            let is_earlier = next.value == own.value && next.time < own.time;
            if is_beyond || is_earlier || (own.value.is_nan() && !next.value.is_nan()) { next } else { own }
        };
        Self {
            open: if other.open.time < self.open.time { other.open } else { self.open },
            high: extreme(self.high, other.high, other.high.value > self.high.value),
            low: extreme(self.low, other.low, other.low.value < self.low.value),
            close: if other.close.time > self.close.time { other.close } else { self.close },
            volume: self.volume.zip(other.volume).map(|(own, more)| own + more),
            turnover: self.turnover + other.turnover,
        }
    }

    /// The average price, weighted by volume.
    pub(super) fn vwap(self) -> Option<f64> {
        self.volume.filter(|volume| *volume > 0.0 && self.turnover.is_finite()).map(|volume| self.turnover / volume)
    }
}
