//! What the stories need of the crate.

use std::{collections::BTreeSet, sync::Mutex, time::Duration};

use futures_executor::block_on;
use rdkafka::{
    ClientConfig, ClientContext, Message, Offset, TopicPartitionList,
    admin::{AdminClient, AdminOptions, NewTopic, TopicReplication},
    client::DefaultClientContext,
    consumer::{BaseConsumer, Consumer},
    error::{KafkaError, KafkaResult, RDKafkaErrorCode},
    message::{BorrowedMessage, DeliveryResult, Header, Headers, OwnedHeaders},
    producer::{BaseProducer, BaseRecord, Producer, ProducerContext},
};

pub const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Record {
    pub partition: i32,
    pub offset: i64,
    pub timestamp: Option<i64>,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl Record {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(self.value.as_deref().unwrap_or_default()).into_owned()
    }
}

impl From<BorrowedMessage<'_>> for Record {
    fn from(m: BorrowedMessage) -> Self {
        let headers = m.headers().map(|all| all.iter().map(|h| (h.key.to_string(), h.value.map(<[u8]>::to_vec))).collect());
        Record {
            partition: m.partition(),
            offset: m.offset(),
            timestamp: m.timestamp().to_millis(),
            key: m.key().map(<[u8]>::to_vec),
            value: m.payload().map(<[u8]>::to_vec),
            headers: headers.unwrap_or_default(),
        }
    }
}

/// Remembers the first record that could not be delivered.
#[derive(Default)]
pub struct Deliveries(Mutex<Option<KafkaError>>);

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if let Err((e, _)) = result {
            self.0.lock().unwrap().get_or_insert(e.clone());
        }
    }
}

pub struct Client {
    pub addr: String,
}

impl Client {
    fn config(&self, settings: &[(&str, &str)]) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &self.addr);
        for (key, value) in settings {
            config.set(*key, *value);
        }
        config
    }

    pub fn produce(&self, topic: &str, codec: &str, records: &[Record]) -> KafkaResult<()> {
        let settings = [("compression.codec", codec), ("enable.idempotence", "true"), ("linger.ms", "20"), ("message.timeout.ms", "60000")];
        let producer: BaseProducer<Deliveries> = self.config(&settings).create_with_context(Deliveries::default())?;
        for r in records {
            send(&producer, topic, r)?;
        }
        producer.flush(PATIENCE)?;
        producer.context().0.lock().unwrap().take().map_or(Ok(()), Err)
    }

    pub fn consume(&self, topic: &str, level: &str) -> KafkaResult<Vec<Record>> {
        let settings = [("group.id", "unused"), ("isolation.level", level), ("enable.auto.commit", "false"), ("enable.partition.eof", "true"), ("fetch.wait.max.ms", "50")];
        let consumer: BaseConsumer = self.config(&settings).create()?;
        let mut left: BTreeSet<i32> = consumer.fetch_metadata(Some(topic), PATIENCE)?.topics()[0].partitions().iter().map(|p| p.id()).collect();
        consumer.assign(&offsets(topic, left.iter().map(|p| (*p, Offset::Beginning))))?;
        let mut seen = Vec::new();
        while !left.is_empty() {
            match consumer.poll(PATIENCE) {
                Some(Ok(m)) => seen.push(Record::from(m)),
                Some(Err(KafkaError::PartitionEOF(p))) => _ = left.remove(&p),
                Some(Err(e)) => return Err(e),
                None => return Err(KafkaError::MessageConsumption(RDKafkaErrorCode::OperationTimedOut)),
            }
        }
        Ok(seen)
    }

    pub fn member(&self, group: &str, topic: &str, protocol: &str, instance: Option<&str>) -> KafkaResult<BaseConsumer> {
        let mut settings = vec![
            ("group.id", group), ("isolation.level", "read_committed"), ("auto.offset.reset", "earliest"), ("enable.auto.commit", "false"), ("fetch.wait.max.ms", "50"),
        ];
        settings.extend(instance.map(|name| ("group.instance.id", name)));
        if protocol == "consumer" {
            settings.push(("group.protocol", "consumer"));
        } else {
            let strategy = if protocol == "cooperative" { "cooperative-sticky" } else { protocol };
            settings.extend([("partition.assignment.strategy", strategy), ("heartbeat.interval.ms", "300"), ("session.timeout.ms", "20000")]);
        }
        let consumer: BaseConsumer = self.config(&settings).create()?;
        consumer.subscribe(&[topic])?;
        Ok(consumer)
    }

    pub fn transactional(&self, id: &str) -> KafkaResult<BaseProducer<Deliveries>> {
        let producer: BaseProducer<Deliveries> = self.config(&[("transactional.id", id), ("linger.ms", "0")]).create_with_context(Deliveries::default())?;
        producer.init_transactions(PATIENCE)?;
        Ok(producer)
    }

    /// The first offset of partition 0 at or after a time.
    pub fn offset_for(&self, topic: &str, time: i64) -> KafkaResult<Option<i64>> {
        let consumer: BaseConsumer = self.config(&[("group.id", "unused")]).create()?;
        let found = consumer.offsets_for_times(offsets(topic, [(0, Offset::Offset(time))]), PATIENCE)?;
        Ok(match found.elements()[0].offset() {
            Offset::Offset(n) => Some(n),
            _ => None,
        })
    }

    /// The value at an offset of partition 0, or the first there is if that is no more.
    pub fn first(&self, topic: &str, offset: i64) -> KafkaResult<String> {
        let consumer: BaseConsumer = self.config(&[("group.id", "unused"), ("auto.offset.reset", "earliest")]).create()?;
        consumer.assign(&offsets(topic, [(0, Offset::Offset(offset))]))?;
        consumer.poll(PATIENCE).ok_or(KafkaError::MessageConsumption(RDKafkaErrorCode::OperationTimedOut))?.map(|m| Record::from(m).text())
    }

    pub fn admin(&self) -> KafkaResult<Admin> {
        let config = self.config(&[("group.id", "unused")]);
        Ok(Admin { admin: config.create()?, reader: config.create()? })
    }
}

pub fn send(producer: &BaseProducer<Deliveries>, topic: &str, r: &Record) -> KafkaResult<()> {
    let mut record = BaseRecord::<[u8], [u8]>::to(topic).partition(r.partition);
    record.timestamp = r.timestamp;
    record.key = r.key.as_deref();
    record.payload = r.value.as_deref();
    if !r.headers.is_empty() {
        record.headers = Some(r.headers.iter().fold(OwnedHeaders::new(), |all, (key, value)| all.insert(Header { key, value: value.as_deref() })));
    }
    producer.send(record).map_err(|(e, _)| e)
}

pub fn offsets(topic: &str, of: impl IntoIterator<Item = (i32, Offset)>) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in of {
        list.add_partition_offset(topic, partition, offset).unwrap();
    }
    list
}

pub struct Admin {
    admin: AdminClient<DefaultClientContext>,
    reader: BaseConsumer,
}

impl Admin {
    pub fn create(&self, name: &str, partitions: i32, replicas: i32) -> KafkaResult<Result<(), RDKafkaErrorCode>> {
        let topic = NewTopic::new(name, partitions, TopicReplication::Fixed(replicas));
        let done = block_on(self.admin.create_topics([&topic], &AdminOptions::new()))?;
        Ok(done[0].clone().map(drop).map_err(|(_, code)| code))
    }

    /// Partitions of a topic, 0 if there is none.
    pub fn partitions(&self, name: &str) -> KafkaResult<usize> {
        let all = self.reader.fetch_metadata(None, PATIENCE)?;
        Ok(all.topics().iter().find(|t| t.name() == name).map_or(0, |t| t.partitions().len()))
    }

    /// The state of a group that is listed.
    pub fn state(&self, group: &str) -> KafkaResult<Option<String>> {
        let all = self.reader.fetch_group_list(None, PATIENCE)?;
        Ok(all.groups().iter().find(|g| g.name() == group).map(|g| g.state().to_string()))
    }

    pub fn forget(&self, group: &str) -> KafkaResult<bool> {
        Ok(block_on(self.admin.delete_groups(&[group], &AdminOptions::new()))?[0].is_ok())
    }

    pub fn delete(&self, name: &str) -> KafkaResult<bool> {
        Ok(block_on(self.admin.delete_topics(&[name], &AdminOptions::new()))?[0].is_ok())
    }
}
