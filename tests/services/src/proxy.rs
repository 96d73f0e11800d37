use std::io;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::{OnEnd, TaskGroup};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep_until};

/// Longest head of a request.
const MAX_HEAD: usize = 64 << 10;

/// What the proxy does with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Answers this status and S3 code itself.
    Answer(u16, &'static str),
    /// Neither forwards the request nor responds.
    Hang,
    /// Forwards the request, and delays the response.
    Delay(Duration),
    /// Forwards the request, and truncates the response body to this many bytes.
    Truncate(usize),
    /// Forwards the request, and inverts the response body's byte at this position, if there is one.
    Damage(usize),
    /// Forwards the request with the last byte of its body inverted.
    DamageRequest,
    /// Forwards the request, and closes the connection without responding.
    LoseReply,
    /// Closes the connection without forwarding the request.
    LoseRequest,
}

/// Selects the requests that a fault applies to.
#[derive(Debug)]
struct Rule {
    method: &'static str,
    target: &'static str,
    fault: Fault,
    often: Often,
}

#[derive(Debug)]
enum Often {
    /// The number of further requests to affect.
    Times(usize),
    /// Affects one in this many requests. The second field counts the requests since the last fault.
    OneOf(usize, usize),
}

impl Often {
    /// Whether the fault applies to the current request.
    fn is_due(&mut self) -> bool {
        match self {
            Self::Times(left) => *left > 0,
            Self::OneOf(many, passed) => {
                *passed += 1;
                *passed >= *many
            }
        }
    }
}

#[derive(Debug, Default)]
struct Rules {
    rules: Vec<Rule>,
    met: usize,
    last_head: String,
    /// The minimum interval between two requests, and the earliest start of the next one.
    pace: Option<(Duration, Instant)>,
}

/// An HTTP proxy on loopback that misbehaves on demand. One request per connection. Drop it to stop it.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    rules: Arc<Mutex<Rules>>,
    tasks: TaskGroup,
}

impl Proxy {
    /// Starts a proxy that forwards to this loopback port.
    ///
    /// # Panics
    /// If loopback has no free port.
    pub async fn start(upstream: u16) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("loopback has ports");
        let port = listener.local_addr().expect("it is bound").port();
        let rules = Arc::<Mutex<Rules>>::default();
        let tasks = TaskGroup::new();
        let (own_rules, own_tasks) = (Arc::clone(&rules), tasks.clone());
        tasks.spawn("proxy", OnEnd::Continue, async move {
            loop {
                let (client, _) = tokio::select! {
                    () = own_tasks.stopping().cancelled() => return Ok::<(), io::Error>(()),
                    accepted = listener.accept() => accepted?,
                };
                let (rules, stopping) = (Arc::clone(&own_rules), own_tasks.stopping().clone());
                own_tasks.spawn("proxy connection", OnEnd::Continue, async move {
                    tokio::select! {
                        () = stopping.cancelled() => Ok(()),
                        served = serve(client, upstream, &rules) => served,
                    }
                });
            }
        });
        Self { port, rules, tasks }
    }

    /// `http://127.0.0.1:PORT`.
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Applies `fault` to the next `times` requests with this method (any, if it is empty) whose target
    /// contains `target`.
    pub fn inject(&self, times: usize, method: &'static str, target: &'static str, fault: Fault) {
        if times > 0 {
            locked(&self.rules).rules.push(Rule { method, target, fault, often: Often::Times(times) });
        }
    }

    /// Applies `fault` to one in `many` matching requests.
    pub fn inject_one_of(&self, many: usize, method: &'static str, target: &'static str, fault: Fault) {
        locked(&self.rules).rules.push(Rule { method, target, fault, often: Often::OneOf(many.max(1), 0) });
    }

    /// Queues the requests of all connections, so that at most this many start in a second.
    pub fn limit_rate(&self, per_second: u32) {
        locked(&self.rules).pace = Some((Duration::from_secs(1) / per_second, Instant::now()));
    }

    /// Removes all faults, and returns the number of counted faults that were never triggered.
    pub fn heal(&self) -> usize {
        let rules = std::mem::take(&mut locked(&self.rules).rules);
        let left = rules.iter().map(|rule| match rule.often {
            Often::Times(left) => left,
            Often::OneOf(..) => 0,
        });
        left.sum()
    }

    /// The request line and the headers of the most recent request.
    pub fn last_head(&self) -> String {
        locked(&self.rules).last_head.clone()
    }

    /// The number of requests that a fault has affected.
    pub fn met(&self) -> usize {
        locked(&self.rules).met
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.tasks.stopping().cancel();
    }
}

fn locked(rules: &Mutex<Rules>) -> MutexGuard<'_, Rules> {
    rules.lock()
}

impl Rules {
    /// Reserves the start time of a request, if the rate is limited.
    fn reserve_start(&mut self, now: Instant) -> Option<Instant> {
        let (interval, next) = self.pace.as_mut()?;
        let start = now.max(*next);
        *next = start + *interval;
        Some(start)
    }

    /// The fault for this request, if any.
    fn fault_for(&mut self, method: &str, target: &str) -> Option<Fault> {
        let due = self.rules.iter_mut().position(|rule| {
            let asked = rule.method.is_empty() || rule.method == method;
            asked && target.contains(rule.target) && rule.often.is_due()
        })?;
        let due = &mut self.rules[due];
        match &mut due.often {
            Often::Times(left) => *left -= 1,
            Often::OneOf(_, passed) => *passed = 0,
        }
        self.met += 1;
        Some(due.fault)
    }
}

async fn serve(mut client: TcpStream, upstream: u16, rules: &Mutex<Rules>) -> io::Result<()> {
    let (head, mut body) = read_request(&mut client).await?;
    let mut words = head.split(' ');
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    locked(rules).last_head.clone_from(&head);
    let start = locked(rules).reserve_start(Instant::now());
    if let Some(start) = start {
        sleep_until(start).await;
    }
    let fault = locked(rules).fault_for(method, target);
    match fault {
        None => {
            let answer = forward(upstream, &head, &body).await?;
            client.write_all(&answer).await?;
        }
        Some(Fault::Answer(status, code)) => {
            let page = format!("<Error><Code>{code}</Code><Message>from the proxy</Message></Error>");
            let length = page.len();
            let answer =
                format!("HTTP/1.1 {status} x\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{page}");
            client.write_all(answer.as_bytes()).await?;
        }
        Some(Fault::Hang) => tokio::time::sleep(Duration::from_secs(600)).await,
        Some(Fault::Delay(delay)) => {
            let answer = forward(upstream, &head, &body).await?;
            tokio::time::sleep(delay).await;
            client.write_all(&answer).await?;
        }
        Some(Fault::Truncate(bytes)) => {
            let answer = forward(upstream, &head, &body).await?;
            let end = body_of(&answer) + bytes;
            client.write_all(&answer[..end.min(answer.len())]).await?;
        }
        Some(Fault::Damage(place)) => {
            let mut answer = forward(upstream, &head, &body).await?;
            let place = body_of(&answer) + place;
            if let Some(byte) = answer.get_mut(place) {
                *byte ^= 0xff;
            }
            client.write_all(&answer).await?;
        }
        Some(Fault::DamageRequest) => {
            body.last_mut().into_iter().for_each(|byte| *byte ^= 0xff);
            client.write_all(&forward(upstream, &head, &body).await?).await?;
        }
        Some(Fault::LoseReply) => drop(forward(upstream, &head, &body).await?),
        Some(Fault::LoseRequest) => {}
    }
    client.shutdown().await
}

pub(crate) async fn read_request(client: &mut TcpStream) -> io::Result<(String, Vec<u8>)> {
    let mut bytes = Vec::new();
    let end = loop {
        if let Some(end) = position(&bytes, b"\r\n\r\n") {
            break end;
        }
        if bytes.len() > MAX_HEAD || client.read_buf(&mut bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    };
    let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
    let lower = head.to_ascii_lowercase();
    let length = lower.lines().find_map(|line| line.strip_prefix("content-length:"));
    let length: usize = length.and_then(|length| length.trim().parse().ok()).unwrap_or(0);
    let mut body = bytes.split_off(end + 4);
    while body.len() < length {
        if client.read_buf(&mut body).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok((head, body))
}

/// Forwards a request, and reads the response until the connection closes.
pub(crate) async fn forward(upstream: u16, head: &str, body: &[u8]) -> io::Result<Vec<u8>> {
    let mut server = TcpStream::connect(("127.0.0.1", upstream)).await?;
    server.write_all(format!("{head}\r\nConnection: close\r\n\r\n").as_bytes()).await?;
    server.write_all(body).await?;
    let mut answer = Vec::new();
    server.read_to_end(&mut answer).await?;
    Ok(answer)
}

/// Where an answer's body begins.
fn body_of(answer: &[u8]) -> usize {
    position(answer, b"\r\n\r\n").map_or(0, |head| head + 4)
}

fn position(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(method: &'static str, fault: Fault, often: Often) -> Rule {
        Rule { method, target: "/data", fault, often }
    }

    #[test]
    fn a_rate_limit_queues_requests_and_saves_no_idle_time() {
        let begun = Instant::now();
        let at = |ms| begun + Duration::from_millis(ms);
        let mut rules = Rules { pace: Some((Duration::from_millis(5), begun)), ..Rules::default() };
        let starts = [0, 0, 1, 100, 100].map(|ms| rules.reserve_start(at(ms)).unwrap());
        assert_eq!(starts, [0, 5, 10, 100, 105].map(at));
    }

    #[test]
    fn faults_apply_to_matching_requests_at_the_configured_frequency() {
        let rules =
            vec![rule("PUT", Fault::Hang, Often::Times(1)), rule("", Fault::LoseReply, Often::OneOf(2, 0))];
        let mut rules = Rules { rules, ..Rules::default() };
        assert_eq!(rules.fault_for("GET", "/other"), None);
        assert_eq!(rules.fault_for("PUT", "/data/1"), Some(Fault::Hang));
        assert_eq!(rules.fault_for("PUT", "/data/1"), None);
        assert_eq!(rules.fault_for("GET", "/data/1"), Some(Fault::LoseReply));
        assert_eq!(rules.met, 2);
    }
}
