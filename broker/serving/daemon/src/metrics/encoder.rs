//! Encodes the metrics of the [catalog](super::catalog) with `prometheus-client`.

use std::fmt::{Error, Result};

use aquifer_runtime::Histogram;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

/// The definition of a metric.
#[derive(Clone, Copy, Debug)]
pub(super) struct Metric {
    /// The name that a scraper sees. The name of a counter ends in `_total`.
    pub(super) name: &'static str,
    pub(super) kind: MetricType,
    pub(super) labels: &'static [&'static str],
    pub(super) help: &'static str,
}

impl From<&aquifer_server::Sample> for Metric {
    fn from(sample: &aquifer_server::Sample) -> Self {
        let kind = if sample.counter { MetricType::Counter } else { MetricType::Gauge };
        Self { name: sample.name, kind, labels: &[], help: sample.help }
    }
}

/// The value of one series.
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Histogram(&'a Histogram),
}

macro_rules! value_from {
    ($($source:ty => $variant:ident as $target:ty),*) => {
        $(impl From<$source> for Value<'_> {
            fn from(value: $source) -> Self {
                Self::$variant(value as $target)
            }
        })*
    };
}

value_from!(
    bool => Unsigned as u64, u64 => Unsigned as u64, usize => Unsigned as u64,
    i32 => Signed as i64, i64 => Signed as i64, f64 => Float as f64
);

impl<'a> From<&'a Histogram> for Value<'a> {
    fn from(histogram: &'a Histogram) -> Self {
        Self::Histogram(histogram)
    }
}

/// Encodes the metrics of one scrape.
pub(super) struct Encoder<'a>(DescriptorEncoder<'a>);

/// Encodes the series of one metric.
pub(super) struct Family<'a> {
    metric: Metric,
    encoder: MetricEncoder<'a>,
}

impl Encoder<'_> {
    /// Begins a metric. The page lists the metric even if no series follows.
    pub(super) fn family(&mut self, metric: Metric) -> std::result::Result<Family<'_>, Error> {
        // The library appends this suffix to the name of every counter.
        let name = match metric.kind {
            MetricType::Counter => metric.name.strip_suffix("_total").unwrap_or(metric.name),
            _ => metric.name,
        };
        Ok(Family { metric, encoder: self.0.encode_descriptor(name, metric.help, None, metric.kind)? })
    }

    /// Encodes a metric without labels.
    pub(super) fn single<'v>(&mut self, metric: Metric, value: impl Into<Value<'v>>) -> Result {
        debug_assert!(metric.labels.is_empty(), "{} has labels", metric.name);
        self.family(metric)?.unlabelled(value)
    }
}

impl Family<'_> {
    /// Encodes one series. `values` has a value for each of the metric's labels, in their order.
    pub(super) fn series<'v>(&mut self, values: &[&str], value: impl Into<Value<'v>>) -> Result {
        let Metric { name, kind, labels, .. } = self.metric;
        debug_assert_eq!(labels.len(), values.len(), "the labels of {name}");
        let labels: Vec<_> = labels.iter().copied().zip(values.iter().copied()).collect();
        encode(&mut self.encoder.encode_family(&labels)?, kind, value.into())
    }

    /// Encodes a series that has no labels.
    pub(super) fn unlabelled<'v>(&mut self, value: impl Into<Value<'v>>) -> Result {
        encode(&mut self.encoder, self.metric.kind, value.into())
    }
}

fn encode(encoder: &mut MetricEncoder<'_>, kind: MetricType, value: Value<'_>) -> Result {
    match (kind, value) {
        (MetricType::Counter, Value::Unsigned(value)) => {
            encoder.encode_counter::<NoLabelSet, _, u64>(&value, None)
        }
        (MetricType::Counter, Value::Float(value)) => {
            encoder.encode_counter::<NoLabelSet, _, u64>(&value, None)
        }
        (MetricType::Gauge, Value::Unsigned(value)) => encoder.encode_gauge(&value),
        (MetricType::Gauge, Value::Signed(value)) => encoder.encode_gauge(&value),
        (MetricType::Gauge, Value::Float(value)) => encoder.encode_gauge(&value),
        (MetricType::Histogram, Value::Histogram(times)) => {
            // Our buckets are cumulative, and the library expects the count of each bucket alone.
            let mut below = 0;
            let buckets = times.buckets.iter();
            let buckets: Vec<_> = buckets
                .map(|&(bound, count)| (bound, count - std::mem::replace(&mut below, count)))
                .collect();
            encoder.encode_histogram::<NoLabelSet>(times.total_seconds, times.count(), &buckets, None)
        }
        _ => unreachable!("the value does not fit a {}", kind.as_str()),
    }
}

/// Returns the text that `write` encodes, in the Prometheus text format 0.0.4.
pub(super) fn render(write: impl Fn(&mut Encoder<'_>) -> Result + Send + Sync + 'static) -> String {
    struct Scrape<F>(F);

    impl<F> std::fmt::Debug for Scrape<F> {
        fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> Result {
            formatter.write_str("Scrape")
        }
    }

    impl<F: Fn(&mut Encoder<'_>) -> Result + Send + Sync + 'static> Collector for Scrape<F> {
        fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result {
            self.0(&mut Encoder(encoder))
        }
    }

    let mut registry = Registry::default();
    registry.register_collector(Box::new(Scrape(write)));
    let mut text = String::with_capacity(16 << 10);
    prometheus_text::encode(&mut text, &registry).expect("writing to a string does not fail");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metric(name: &'static str, kind: MetricType, labels: &'static [&'static str]) -> Metric {
        Metric { name, kind, labels, help: "Help." }
    }

    #[test]
    fn label_values_are_escaped() {
        let gauge = metric("a", MetricType::Gauge, &["group", "topic"]);
        let text = render(move |out| out.family(gauge)?.series(&["x\"\\y\n", "t"], 1.5));
        assert_eq!(text, "# HELP a Help.\n# TYPE a gauge\na{group=\"x\\\"\\\\y\\n\",topic=\"t\"} 1.5\n");
    }

    #[test]
    fn a_counter_has_its_full_name_on_every_line() {
        let text = render(|out| out.single(metric("a_total", MetricType::Counter, &[]), 2_u64));
        assert_eq!(text, "# HELP a_total Help.\n# TYPE a_total counter\na_total 2\n");
    }

    #[test]
    fn histogram_buckets_stay_cumulative() {
        let buckets = vec![(0.00025, 1), (1.024, 3), (f64::INFINITY, 4)];
        let times = Histogram { total_seconds: 2.5, buckets };
        let histogram = metric("a", MetricType::Histogram, &["api"]);
        let text = render(move |out| out.family(histogram)?.series(&["Fetch"], &times));
        let expected = [
            r#"a_bucket{api="Fetch",le="0.00025"} 1"#,
            r#"a_bucket{api="Fetch",le="1.024"} 3"#,
            r#"a_bucket{api="Fetch",le="+Inf"} 4"#,
            r#"a_sum{api="Fetch"} 2.5"#,
            r#"a_count{api="Fetch"} 4"#,
        ];
        assert_eq!(text.lines().skip(2).collect::<Vec<_>>(), expected);
    }
}
