package load

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/batch"
)

// Raw connections use request versions that Apache Kafka supports from 2.3 through 4.x. In this
// Produce version, the records are the last bytes of the request.
const (
	produceVersion = 7
	fetchVersion   = 11
)

const clientID = "ottla-bench"

// producer sends the same batch repeatedly, to its partitions in round-robin order.
type producer struct {
	t          *recorder
	parts      []int32
	nextPart   int
	head       []byte // the encoded request, without the records
	records    []byte // an encoded batch, shared by all producers
	perRequest counts
	sendLog    *sendLog // nil unless this is a latency run
	count      int32    // requests sent; used as the correlation ID
}

func newProducer(l *Load, t *recorder, parts []int32, records []byte, sends *sendLog) *producer {
	req := kmsg.NewPtrProduceRequest()
	req.SetVersion(produceVersion)
	req.Acks = l.Acks
	req.TimeoutMillis = 30_000
	p := kmsg.NewProduceRequestTopicPartition()
	p.Records = records
	rt := kmsg.NewProduceRequestTopic()
	rt.Topic = l.Topic
	rt.Partitions = append(rt.Partitions, p)
	req.Topics = append(req.Topics, rt)
	frame := kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)).AppendRequest(nil, req, 0)
	return &producer{
		t: t, parts: parts, head: frame[:len(frame)-len(records)], records: records, sendLog: sends,
		perRequest: counts{records: int64(batch.Batch(records).Count()), bytes: int64(len(records))},
	}
}

// next builds the request for the next partition by patching its correlation ID and partition
// number:
//
//	length int32 │ key, version int16 │ correlation id int32 │ … │ partition int32 │ records size int32 │ records
func (p *producer) next(dst []byte, due time.Duration) (frame, body []byte) {
	const (
		atCorrelation = 8
		fromEnd       = 8
	)
	part := p.parts[p.nextPart]
	p.nextPart = (p.nextPart + 1) % len(p.parts)
	p.count++
	if p.sendLog != nil {
		p.sendLog.wrote(part, due)
	}
	at := len(dst)
	dst = append(dst, p.head...)
	binary.BigEndian.PutUint32(dst[at+atCorrelation:], uint32(p.count))
	binary.BigEndian.PutUint32(dst[len(dst)-fromEnd:], uint32(part))
	return dst, p.records
}

// handleResponse checks the error code of the only partition in a Produce response:
//
//	correlation id int32 │ topics int32 │ name string │ partitions int32 │ partition int32 │ error int16 │ base offset int64 │ …
func (p *producer) handleResponse(payload []byte) (counts, error) {
	const (
		toName   = 4 + 4
		fromName = 4
	)
	if len(payload) < toName+2 {
		return counts{}, fmt.Errorf("truncated Produce response: %d bytes", len(payload))
	}
	at := toName + 2 + int(binary.BigEndian.Uint16(payload[toName:])) + fromName
	if len(payload) < at+4+2+8 {
		return counts{}, fmt.Errorf("truncated Produce response: %d bytes", len(payload))
	}
	part := int32(binary.BigEndian.Uint32(payload[at:]))
	code := int16(binary.BigEndian.Uint16(payload[at+4:]))
	if err := kerr.ErrorForCode(code); err != nil {
		return counts{}, fmt.Errorf("producing to partition %d: %w", part, err)
	}
	return p.perRequest, nil
}

// end records the requests without a response as unanswered. In a latency run, the consumers do
// that instead.
func (p *producer) end(inFlight []time.Duration) {
	if p.sendLog != nil {
		p.sendLog.writers.Add(-1)
		return
	}
	for _, due := range inFlight {
		p.t.recordUnanswered(due)
	}
}

// encode builds the batch that the producers send. The batch has no producer ID, because a broker would drop the
// repeats of an idempotent batch as duplicates.
func (l *Load) encode() ([]byte, error) {
	codec, err := batch.ParseCodec(l.Compression)
	if err != nil {
		return nil, err
	}
	opts := batch.Plain(0, 0)
	opts.Codec = codec
	b := batch.NewCodecs().NewBuilder(opts)
	now := time.Now().UnixMilli()
	values := newValues()
	for range l.records() {
		b.Add(now, nil, values.next(l.Record))
	}
	return b.Build()
}

// values generates record values: JSON lines that compress by a factor of three to five, like
// typical application data.
type values struct {
	rand *rand.Rand
	buf  []byte
}

func newValues() *values { return &values{rand: rand.New(rand.NewPCG(1, 2))} }

var words = [...]string{
	"order", "created", "paid", "shipped", "returned", "Oslo", "Lima", "Turin", "Kyoto", "Accra", "red", "blue",
	"large", "small", "gift", "express",
}

// next returns a value of the given size, which is valid until the next call.
func (v *values) next(size int) []byte {
	v.buf = v.buf[:0]
	word := func() string { return words[v.rand.IntN(len(words))] }
	for len(v.buf) < size {
		v.buf = fmt.Appendf(v.buf,
			`{"id":"%016x","customer":%d,"state":"%s","city":"%s","note":"%s %s","cents":%d}`+"\n",
			v.rand.Uint64(), v.rand.IntN(100_000), word(), word(), word(), word(), v.rand.IntN(1_000_000))
	}
	return v.buf[:size]
}
