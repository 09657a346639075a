//! What the client does and prints; ../../python/story.py says why.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard,
        mpsc::{Sender, channel},
    },
    thread,
    time::{Duration, Instant},
};

use rdkafka::{
    Offset,
    consumer::{BaseConsumer, CommitMode, Consumer},
    error::{KafkaError, KafkaResult, RDKafkaErrorCode},
    producer::Producer,
};

use crate::{
    Outcome,
    kafka::{Client, PATIENCE, Record, offsets, send},
};

const SOON: Duration = Duration::from_millis(50);

/// A consumer that polls in a thread of its own, as members in different processes do.
struct Member {
    name: &'static str,
    seen: Arc<Mutex<Seen>>,
    orders: Sender<(Order, Sender<()>)>,
}

#[derive(Default)]
struct Seen {
    has: BTreeSet<i32>,
    moves: usize,
    values: Vec<String>,
    error: Option<KafkaError>,
}

#[derive(PartialEq)]
enum Order {
    Commit,
    Close,
}

impl Member {
    fn new(name: &'static str, consumer: BaseConsumer) -> Self {
        let (orders, inbox) = channel::<(Order, Sender<()>)>();
        let seen = Arc::new(Mutex::new(Seen::default()));
        let shared = seen.clone();
        thread::spawn(move || {
            loop {
                let polled = consumer.poll(SOON).transpose();
                let has = partitions(&consumer).unwrap_or_default();
                let mut seen = shared.lock().unwrap();
                match polled {
                    Ok(m) => seen.values.extend(m.map(|m| Record::from(m).text())),
                    Err(e) => seen.error = Some(e),
                }
                seen.moves += usize::from(has != seen.has);
                seen.has = has;
                drop(seen);
                while let Ok((order, done)) = inbox.try_recv() {
                    if order == Order::Close {
                        drop(consumer);
                        _ = done.send(());
                        return;
                    }
                    if let Err(e) = consumer.commit_consumer_state(CommitMode::Sync) {
                        shared.lock().unwrap().error = Some(e);
                    }
                    _ = done.send(());
                }
            }
        });
        Member { name, seen, orders }
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap()
    }

    fn order(&self, order: Order) -> Outcome {
        let (done, wait) = channel();
        self.orders.send((order, done))?;
        Ok(wait.recv_timeout(PATIENCE)?)
    }

    fn reads(&self, n: usize) -> Outcome {
        until(&format!("{n} values"), || match self.seen() {
            seen if seen.error.is_some() => Err(format!("{}: {}", self.name, seen.error.as_ref().unwrap()).into()),
            seen => Ok(seen.values.len() >= n),
        })
    }
}

fn partitions(consumer: &BaseConsumer) -> KafkaResult<BTreeSet<i32>> {
    Ok(consumer.assignment()?.elements().iter().map(|e| e.partition()).collect())
}

fn until(what: &str, mut so: impl FnMut() -> Outcome<bool>) -> Outcome {
    let begun = Instant::now();
    while !so()? {
        if begun.elapsed() > PATIENCE {
            return Err(format!("not within a minute: {what}").into());
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Waits until six partitions are shared evenly.
fn shared(what: &str, members: &[&Member]) -> Outcome {
    until(what, || {
        let has: Vec<_> = members.iter().map(|m| m.seen().has.clone()).collect();
        let all: BTreeSet<_> = has.iter().flatten().collect();
        Ok(has.iter().all(|h| h.len() == 6 / members.len()) && all.len() == 6)
    })?;
    let each: Vec<_> = members.iter().map(|m| format!("{}={}", m.name, 6 / members.len())).collect();
    println!("{what}: {}", each.join(" "));
    Ok(())
}

/// A truth as Python prints it: all clients' stories are compared with one text.
fn title(truth: bool) -> &'static str {
    if truth { "True" } else { "False" }
}

pub fn group(client: &Client, group: &str, topic: &str, protocol: &str) -> Outcome {
    let join = |name, instance| client.member(group, topic, protocol, instance).map(|consumer| Member::new(name, consumer));
    let a = join("a", None)?;
    shared("alone", &[&a])?;
    a.reads(60)?;
    a.order(Order::Commit)?;
    let b = join("b", None)?;
    shared("two", &[&a, &b])?;
    b.order(Order::Close)?;
    shared("one left", &[&a])?;
    a.order(Order::Close)?;
    let more: Vec<_> = (0..6).map(|partition| Record { partition, value: Some(b"more".into()), ..Record::default() }).collect();
    client.produce(topic, "none", &more)?;
    let c = join("c", None)?;
    shared("another", &[&c])?;
    c.reads(6)?;
    let (of_a, of_b, of_c) = (a.seen().values.clone(), b.seen().values.len(), c.seen().values.clone());
    let distinct: BTreeSet<_> = of_a.iter().collect();
    println!("read {} {} {of_b} {}", of_a.len(), distinct.len(), title(of_c == ["more"; 6]));

    c.order(Order::Commit)?;
    let s = join("s", Some("i"))?;
    shared("a static one", &[&c, &s])?;
    let (had, moves) = (s.seen().has.clone(), c.seen().moves);
    s.order(Order::Close)?;
    let back = join("s", Some("i"))?;
    shared("it comes back", &[&c, &back])?;
    println!("with the same: {} nobody else saw it: {}", title(back.seen().has == had), title(c.seen().moves == moves));
    back.order(Order::Close)?;
    c.order(Order::Close)
}

pub fn copy(client: &Client, id: &str, group: &str, from: &str, to: &str, n: usize) -> Outcome {
    let (producer, consumer) = (client.transactional(id)?, client.member(group, from, "range", None)?);
    let (mut copied, mut aborted, begun) = (0, 0, Instant::now());
    while copied < n {
        if begun.elapsed() > 2 * PATIENCE {
            return Err(format!("{copied} of {n} records copied in two minutes").into());
        }
        let mut some = Vec::new();
        while some.len() < 4.min(n - copied) {
            match consumer.poll(SOON) {
                Some(m) => some.push(Record::from(m?)),
                None => break,
            }
        }
        if some.is_empty() {
            continue;
        }
        producer.begin_transaction()?;
        let mut next = std::collections::BTreeMap::new();
        for r in &some {
            send(&producer, to, &Record { partition: r.partition, value: Some(format!("{id} {}", r.text()).into()), ..Record::default() })?;
            next.insert(r.partition, Offset::Offset(r.offset + 1));
        }
        producer.send_offsets_to_transaction(&offsets(from, next), &consumer.group_metadata().ok_or("no group")?, PATIENCE)?;
        if aborted < 3 && copied >= 4 * aborted {
            producer.flush(PATIENCE)?;
            producer.abort_transaction(PATIENCE)?;
            aborted += 1;
            rewind(&consumer)?;
            continue;
        }
        producer.commit_transaction(PATIENCE)?;
        copied += some.len();
    }
    println!("copied {copied}, aborted {aborted}");
    Ok(())
}

/// Goes back to what is committed.
fn rewind(consumer: &BaseConsumer) -> KafkaResult<()> {
    for e in consumer.committed(PATIENCE)?.elements() {
        let at = if let Offset::Offset(_) = e.offset() { e.offset() } else { Offset::Beginning };
        consumer.seek(e.topic(), e.partition(), at, PATIENCE)?;
    }
    Ok(())
}

pub fn times(client: &Client, topic: &str) -> Outcome {
    let offset = client.offset_for(topic, 1035)?.ok_or("nothing at 1035")?;
    let late = client.offset_for(topic, 5000)?.map_or("None".to_string(), |n| n.to_string());
    println!("{offset} {} {late}", client.first(topic, offset)?);
    Ok(())
}

pub fn errors(client: &Client, small: &str, trimmed: &str) -> Outcome {
    let large = Record { value: Some(vec![0; 5000]), ..Record::default() };
    let code = client.produce(small, "none", &[large]).err().and_then(|e| e.rdkafka_error_code());
    println!("too large {}", code.map_or(0, |c| c as i32));
    let refused = client.admin()?.create(&format!("{small}-replicas"), 1, 5)?;
    println!("too many replicas {}", refused.err().map_or(0, |c| c as i32));
    println!("no more there {}", client.first(trimmed, 1)?);
    Ok(())
}

pub fn admin(client: &Client, name: &str, group: &str) -> Outcome {
    let admin = client.admin()?;
    println!("create {}", title(admin.create(name, 3, 1)?.is_ok()));
    println!("again {}", title(admin.create(name, 3, 1)? != Err(RDKafkaErrorCode::TopicAlreadyExists)));
    until("it is listed", || Ok(admin.partitions(name)? > 0))?;
    println!("partitions {}", admin.partitions(name)?);
    until("the group is empty", || Ok(admin.state(group)?.as_deref() == Some("Empty")))?;
    println!("group True Empty");
    println!("forget {} {}", title(admin.forget(group)?), title(admin.state(group)?.is_some()));
    println!("delete {}", title(admin.delete(name)?));
    until("it is gone", || Ok(admin.partitions(name)? == 0))?;
    println!("gone");
    Ok(())
}
