package restproxy

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/wait"
	"ottla.dev/ottla/ottlatest"
)

const (
	testInstance    = " /consumers/g/instances/i"
	ordersPartition = `{"partitions":[{"topic":"orders","partition":0}]}`
)

// newConsumerFixture has the topic orders with values, and testInstance with the format json.
func newConsumerFixture(t *testing.T, cfg Config, values ...string) *fixture {
	f := newFixture(t, cfg, ottlatest.Property("group.initial.rebalance.delay.ms", "0"))
	f.createTopic("orders", 1)
	for _, value := range values {
		f.writeOrder(value)
	}
	f.expect("POST /consumers/g", `{"name":"i","format":"JSON","auto.offset.reset":"earliest"}`, 200,
		`{"instance_id":"i","base_uri":"`+f.server.URL+`/consumers/g/instances/i"}`)
	return f
}

func (f *fixture) writeOrder(value string) {
	headers := []kgo.RecordHeader{{Key: "h", Value: []byte("v")}, {Key: "n"}}
	record := &kgo.Record{Topic: "orders", Value: []byte(value), Headers: headers, Timestamp: time.UnixMilli(5000)}
	f.check(f.kafka.ProduceSync(f.t.Context(), record).FirstErr())
}

func (f *fixture) expectCommitted(want int64) {
	f.t.Helper()
	offsets, err := f.admin.FetchOffsets(f.t.Context(), "g")
	f.check(err)
	if got, _ := offsets.Lookup("orders", 0); got.At != want {
		f.t.Errorf("committed offset %d, want %d", got.At, want)
	}
}

// awaitRequests waits until testInstance has n requests, and returns the instance.
func (f *fixture) awaitRequests(n int) (in *instance) {
	table := f.proxy.instances
	wait.Until(f.t, "the number of requests", func() bool {
		table.mu.Lock()
		defer table.mu.Unlock()
		in = table.instances[instanceKey{group: "g", name: "i"}]
		return in.requests == n
	})
	return in
}

func ordersOffset(offset int) string {
	return fmt.Sprintf(`{"offsets":[{"topic":"orders","partition":0,"offset":%d}]}`, offset)
}

func TestConsumerConfluent(t *testing.T) {
	t.Parallel()
	f := newConsumerFixture(t, Config{}, `"a"`, `"b"`, `oops`, `"d"`)
	get := "GET" + testInstance
	post := "POST" + testInstance
	f.expect(get+"/records", "", 409, "not subscribed")
	f.expect(post+"/subscription", `{"topics":["orders"]}`, 204, "")
	f.expect(get+"/records", "", 406, "40601", "Accept: "+formatBinary.mediaType())
	f.expect(get+"/records", "", 403, "CORS", "Sec-Fetch-Mode: no-cors")
	f.expect("HEAD"+testInstance+"/records", "", 405, "")
	f.expect(get+"/records?timeout=1&max_bytes=1", "{}", 200,
		`[{"topic":"orders","key":null,"value":"a","partition":0,"offset":0}]`)
	f.expect(post+"/offsets", "", 200, "[]")
	f.expectCommitted(1)
	f.expect(get+"/records", "", 200, `"offset":1}]`)
	for range 2 {
		f.expect(get+"/records", "", 408, "value at topic orders, partition 0, offset 2")
	}
	f.expect(post+"/positions", ordersOffset(3), 204, "")
	f.expect(get+"/records", "", 200, `"value":"d"`)
	f.expect(post+"/offsets", ordersOffset(1), 200, "[]")
	f.expect(post+"/offsets", `{"offsets":[]}`, 200, "[]")
	f.expect(get+"/offsets", ordersPartition, 200, `[{"topic":"orders","partition":0,"offset":2,"metadata":""}]`)
	f.expect(get+"/subscription", "", 200, `{"topics":["orders"]}`)
	f.expect(get+"/assignments", "", 200, ordersPartition)
	f.expect(post+"/assignments", ordersPartition, 409, "40903")
	f.expect(post+"/subscription", `{"topic_pattern":"o.*"}`, 409, "40903")

	const byTime = `{"timestamps":[{"topic":"orders","partition":0,"timestamp":"1970-01-01T00:00:0%dZ"}]}`
	f.expect(post+"/positions", fmt.Sprintf(byTime, 5), 204, "")
	f.expect(get+"/records", "", 200, `"value":"a"`)
	f.expect(post+"/positions", fmt.Sprintf(byTime, 6), 204, "")
	f.expect(get+"/records?timeout=1", "", 200, "[]")
	f.expect(post+"/positions/beginning", `{"partitions":[]}`, 204, "")
	f.expect(get+"/records?max_bytes=5", "", 200, `"offset":0}]`)
	f.expect("DELETE"+testInstance+"/subscription", "", 204, "")
	f.expect(get+"/subscription", "", 200, `{"topics":[]}`)
	f.expect(post+"/assignments", ordersPartition, 204, "")
	f.expect(get+"/records", "", 200, `[{"topic":"orders","key":null,"value":"b"`)
	f.expect(post+"/positions/end", ordersPartition, 204, "")
	f.writeOrder(`"e"`)
	f.expect(get+"/records", "", 200, `[{"topic":"orders","key":null,"value":"e"`)
}

func TestConsumerStrimzi(t *testing.T) {
	t.Parallel()
	f := newConsumerFixture(t, Config{Dialect: Strimzi}, "0", "1", "oops")
	f.createTopic("orders2", 1)
	post := "POST" + testInstance
	f.expect(post+"/positions", ordersOffset(1), 404, `"error_code":404,`)
	f.expect(post+"/subscription", `{}`, 422, "")
	f.expect(post+"/subscription", `{"topics":["a"],"topic_pattern":"a"}`, 409, "")
	f.expect(post+"/subscription", `{"topic_pattern":"or\\p{Lower}+"}`, 204, "")
	f.expect(post+"/positions", ordersOffset(1), 204, "")
	f.expect("GET"+testInstance+"/records",
		"", 200, `[{"topic":"orders","key":null,"value":1,"partition":0,"offset":1,`+
			`"timestamp":5000,"headers":[{"key":"h","value":"dg=="},{"key":"n","value":null}]}]`)
	f.expect("GET"+testInstance+"/records", "", 406, "POST offset 3")
	f.expect("GET"+testInstance+"/subscription", "", 200, `{"partitions":[{"orders":[0]}],"topics":["orders"]}`)
	f.expect(post+"/offsets", ordersOffset(1), 204, "")
	f.expectCommitted(1)
	f.expect("POST /consumers/a%2Fb", `{"name":"c/d ?","enable.auto.commit":false,"fetch.min.bytes":1}`, 200,
		"https://gateway:1/consumers/a%2Fb/instances/c%2Fd%20%3F", `Forwarded: host="gateway:1"; proto=https`)
	f.expect("DELETE /consumers/a%2Fb/instances/c%2Fd%20%3F", "{}", 204, "")
}

func TestConsumerDecodesWithSchema(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.startRegistry()
	f.createTopic("orders", 1)
	f.expect("POST /topics/orders", `{"value_schema":"[\"null\",\"string\"]","records":[{"value":{"string":"x"}}]}`,
		200, "", "Content-Type: "+formatAvro.mediaType())
	f.expect("POST /consumers/g", `{"name":"i","format":"avro","auto.offset.reset":"earliest"}`, 200, "")
	f.expect("POST"+testInstance+"/assignments", ordersPartition, 204, "")
	f.expect("GET"+testInstance+"/records", "", 200, `"value":{"string":"x"}`, "Accept: "+formatAvro.mediaType())
}

func TestConsumerOwnersLimitsAndBadInput(t *testing.T) {
	t.Parallel()
	f := newConsumerFixture(t, Config{MaxConsumers: 3})
	for _, option := range []string{
		"format", "auto.offset.reset", "auto.commit.enable", "isolation.level", "consumer.request.timeout.ms", "name",
		"x",
	} {
		f.expect("POST /consumers/g", `{"`+option+`":".."}`, 422, option)
	}
	post := "POST" + testInstance
	f.expect(post+"/assignments", `{"partitions":[{"topic":"orders"}]}`, 422, "partition")
	f.expect(post+"/assignments", strings.Replace(ordersPartition, "0", "1", 1), 404, "40402")
	f.expect(post+"/assignments", strings.Replace(ordersPartition, "orders", "none", 1), 404, "40401")
	f.expect(post+"/positions", ordersOffset(-1), 422, "out of range")
	f.expect(post+"/subscription", `{"topic_pattern":"(?!a)"}`, 422, "lookahead")
	f.expect("GET"+testInstance+"/records?timeout=1s", "", 400, "timeout")

	unknown := f.expect("DELETE /consumers/g/instances/none", "", 404, "another node", "Test-User: bob")
	f.expect("DELETE"+testInstance, "", 404, unknown, "Test-User: bob")
	f.expect("POST /consumers/g", `{"name":"i"}`, 200, "", "Test-User: bob")
	f.expect("POST /consumers/g", `{"name":"i"}`, 409, "40902")
	f.expect("POST /consumers/g", "", 200, "rest-consumer-")
	f.expect("POST /consumers/g", "", 429, "one user is 2")
	f.expect("POST /consumers/g", "", 503, "this node is 3", "Test-User: bob")
	f.expect("DELETE"+testInstance, "", 204, "")
	f.expect("POST /consumers/g", "", 200, "")
}

func TestConsumerPollEndsWithItsClientOrInstance(t *testing.T) {
	t.Parallel()
	f := newConsumerFixture(t, Config{})
	f.expect("POST"+testInstance+"/assignments", ordersPartition, 204, "")
	f.awaitRequests(0)
	const poll = "GET" + testInstance + "/records?timeout=60000"
	conn, err := net.Dial("tcp", f.server.Listener.Addr().String())
	f.check(err)
	_, err = fmt.Fprint(conn, poll+" HTTP/1.1\r\nHost: proxy\r\nContent-Length: 2\r\n\r\n{}")
	f.check(err)
	f.awaitRequests(1)
	f.check(conn.Close())
	f.awaitRequests(0)
	f.writeOrder("0")
	f.expect(poll, "", 200, `"offset":0`)

	f.awaitRequests(0)
	var polling sync.WaitGroup
	polling.Go(func() { f.expect(poll, "", 404, "40403") })
	f.awaitRequests(1)
	f.expect("DELETE"+testInstance, "", 204, "")
	polling.Wait()
}

func TestRequestWithOtherRightsEndsAWaitingPoll(t *testing.T) {
	t.Parallel()
	f := newConsumerFixture(t, Config{})
	f.expect("POST"+testInstance+"/assignments", ordersPartition, 204, "")
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		f.expect("GET"+testInstance+"/records?timeout=60000", "", 503, "has taken over")
	}()
	wait.Until(t, "the end of the poll", func() bool {
		f.call("GET"+testInstance+"/assignments", "", "Test-Scope: other")
		select {
		case <-ended:
			return true
		default:
			return false
		}
	})
}
