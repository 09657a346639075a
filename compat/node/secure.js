// kafkajs at listeners that ask who it is. Each argument is a case, as ../python/secure.py says.
'use strict'

const fs = require('fs')
const { Kafka, logLevel } = require('kafkajs')

function parse(text) {
  return Object.fromEntries(text.split('&').map((pair) => [pair.slice(0, pair.indexOf('=')), pair.slice(pair.indexOf('=') + 1)]))
}

function options(c) {
  const o = { clientId: 'kafkajs', brokers: [c.addr], logLevel: logLevel.NOTHING, connectionTimeout: 1000 * c.patience, retry: { retries: 2, initialRetryTime: 50 }, reauthenticationThreshold: 2000 }
  if (c.protocol.endsWith('SSL')) {
    o.ssl = { ca: [fs.readFileSync(c.ca)] }
    if (c.cert) o.ssl.cert = o.ssl.key = fs.readFileSync(c.cert)
  }
  if (c.mechanism === 'OAUTHBEARER') {
    o.sasl = { mechanism: 'oauthbearer', oauthBearerProvider: async () => ({ value: fs.readFileSync(c.token, 'utf8') }) }
  } else if (c.mechanism) {
    o.sasl = { mechanism: c.mechanism.toLowerCase(), username: c.user, password: c.password }
  }
  return o
}

const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms))

async function run(c) {
  const kafka = new Kafka(options(c))
  const producer = kafka.producer()
  await producer.connect()
  const until = Date.now() + 1000 * Number(c.seconds || 0)
  let sent = 0
  try {
    do {
      await producer.send({ topic: c.name, messages: [{ value: `value ${sent++}`, partition: 0 }] })
      if (Date.now() < until) await pause(50)
    } while (Date.now() < until)
  } finally {
    await producer.disconnect()
  }
  const consumer = kafka.consumer({ groupId: c.name })
  await consumer.connect()
  await consumer.subscribe({ topic: c.name, fromBeginning: true })
  let read = 0
  await consumer.run({ eachMessage: async () => { read++ } })
  for (const deadline = Date.now() + 60000; read < sent; await pause(20)) {
    if (Date.now() > deadline) throw new Error(`${c.name}: ${read} of ${sent} read`)
  }
  await consumer.disconnect()
}

// denied tells that the topic is not for this user, whatever that error is wrapped in.
function denied(e) {
  for (; e; e = e.cause || e.originalError) if (e.type === 'TOPIC_AUTHORIZATION_FAILED') return true
  return false
}

async function main() {
  for (const text of process.argv.slice(2)) {
    const c = parse(text)
    let outcome = 'ok'
    try {
      await run(c)
    } catch (e) {
      if (!denied(e) && !['KafkaJSSASLAuthenticationError', 'KafkaJSConnectionError', 'KafkaJSNonRetriableError', 'KafkaJSNumberOfRetriesExceeded'].includes(e.name)) throw e
      console.error(e.name, e.message)
      outcome = denied(e) ? 'denied' : 'refused'
    }
    console.log(`${c.name}: ${outcome}`)
  }
}

main().catch((e) => {
  console.error(e)
  process.exit(1)
})
