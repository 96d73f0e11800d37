//! Runs `java/Site.java`, the loads of Java clients.

use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStdout, Stdio};

use aquifer_services::Kafka;

use super::Topic;
use crate::BenchError;

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/java/Site.java");
/// The optimizing compiler would take more CPU time from the brokers than it saves within a measurement.
const JVM: [&str; 4] =
    ["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dlog4j2.statusLoggerLevel=OFF"];

/// A running load. It is killed when it is dropped.
pub(crate) struct JavaLoad {
    jvm: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl JavaLoad {
    pub(crate) fn start(topic: &Topic, load: &str, numbers: &[f64]) -> Result<Self, BenchError> {
        let mut command = Kafka::tool(&JVM, SOURCE);
        command.args([&topic.address.bootstrap, &topic.name, load]).args(numbers.iter().map(f64::to_string));
        let mut jvm = command.stdout(Stdio::piped()).spawn().map_err(BenchError::io("start java"))?;
        let lines = BufReader::new(jvm.stdout.take().expect("the output is piped")).lines();
        Ok(Self { jvm, lines })
    }

    /// Waits until the load prints this line.
    pub(crate) fn until(&mut self, wanted: &str) -> Result<(), BenchError> {
        let is_found = self.lines.by_ref().map_while(Result::ok).any(|line| line == wanted);
        is_found
            .then_some(())
            .ok_or_else(|| BenchError::Client(format!("the Java load failed before its {wanted}")))
    }

    /// Waits for the end, and returns the measured latencies in microseconds, shortest first.
    pub(crate) fn finish(mut self) -> Result<Vec<u64>, BenchError> {
        let lines = self.lines.by_ref().map_while(Result::ok);
        let mut latencies: Vec<u64> = lines.filter_map(|line| line.parse().ok()).collect();
        latencies.sort_unstable();
        match self.jvm.wait().map_err(BenchError::io("wait for java"))? {
            status if status.success() => Ok(latencies),
            status => Err(BenchError::Client(format!("the Java load ended with {status}"))),
        }
    }
}

impl Drop for JavaLoad {
    fn drop(&mut self) {
        // The process has normally ended already.
        let _ = (self.jvm.kill(), self.jvm.wait());
    }
}
