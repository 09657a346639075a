package api

import (
	"iter"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/api/codec"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/opentxn"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/storage"
	"ottla.dev/ottla/internal/storage/producer"
	"ottla.dev/ottla/internal/sys/ptr"
)

const (
	// producerSize is the encoded size of one producer in a DescribeProducers response.
	producerSize = 37
	// producerPartitionSize bounds the encoded size of a partition without its message and its producers.
	producerPartitionSize = 4 + 2 + maxLengthSize + 1
)

// producerScan is the signature of storage.Log.ScanProducers.
type producerScan func(func(count int, all iter.Seq[producer.Info]))

// describedPartition is a partition of a DescribeProducers response. Its producers are encoded straight from the log's
// state, so result has none.
type describedPartition struct {
	result *kmsg.DescribeProducersResponseTopicPartition
	scan   producerScan // nil after an error
	count  int
}

func (p *describedPartition) fail(err error) {
	p.result.ErrorCode = code(err)
	p.result.ErrorMessage = errorMessage(err)
	p.scan = nil
	p.count = 0
}

// describeProducers handles DescribeProducers (key 61, version 0, KIP-664), which returns a
// partition's producer state. Tools use it to find hanging transactions. A follower responds from its
// own log, because kafka-transactions.sh find-hanging asks one broker about all of its replicas.
func (c call) describeProducers() {
	resp := kmsg.NewPtrDescribeProducersResponse()
	partitions := c.countProducers(resp)
	reserved := c.reserveProducers(partitions)
	size := int64(listingOverhead)
	for _, t := range resp.Topics {
		size += int64(stringsSize(t.Topic) + maxLengthSize + 1)
	}
	for _, p := range partitions {
		// The producers that start meanwhile should not make the buffer grow, which would copy it.
		expected := p.count + p.count/64
		size += int64(producerPartitionSize + stringsSize(ptr.Deref(p.result.ErrorMessage)) + expected*producerSize)
	}
	l := c.newListing(size, reserved)
	c.countErrors(resp)
	c.throttle(resp)
	l.Int32(resp.ThrottleMillis)
	l.Array(len(resp.Topics))
	for _, t := range resp.Topics {
		l.String(t.Topic)
		l.Array(len(t.Partitions))
		for _, p := range partitions[:len(t.Partitions)] {
			p.write(&l.Writer)
		}
		partitions = partitions[len(t.Partitions):]
		l.NoTags()
	}
	l.NoTags()
	c.replyListing(l)
}

// countProducers adds the requested partitions to resp, and returns them in the same order.
func (c call) countProducers(resp *kmsg.DescribeProducersResponse) (all []describedPartition) {
	req := c.msg.(*kmsg.DescribeProducersRequest)
	onlyOpen := tagged(&req.UnknownTags, ottlatag.OpenTransactions, opentxn.Only)
	img := c.image()
	for _, rt := range req.Topics {
		results := make([]kmsg.DescribeProducersResponseTopicPartition, len(rt.Partitions))
		resp.Topics = append(resp.Topics, kmsg.DescribeProducersResponseTopic{Topic: rt.Topic, Partitions: results})
		var rejected error
		if model.CheckTopicName(rt.Topic) != nil {
			rejected = kerr.InvalidTopicException
		} else if !c.may(acl.Read, acl.Topic, rt.Topic) {
			rejected = denied(acl.Topic)
		}
		for i, index := range rt.Partitions {
			results[i].Partition = index
			p := describedPartition{result: &results[i]}
			switch log, err := c.producerLog(img, rt.Topic, index); {
			case rejected != nil:
				p.fail(rejected)
			case err != nil:
				p.fail(err)
			default:
				p.scan = scanOf(log, onlyOpen)
				p.scan(func(count int, _ iter.Seq[producer.Info]) { p.count = count })
			}
			all = append(all, p)
		}
	}
	return all
}

// producerLog returns the log of a local replica.
func (c call) producerLog(img *image.Image, topic string, index int32) (*storage.Log, error) {
	p, err := c.s.partition(img, topic, index)
	if err != nil {
		return nil, err
	}
	if dead := p.Role().Dead; dead != nil {
		return nil, dead
	}
	if log := p.Log(); log != nil {
		return log, nil
	}
	return nil, kerr.NotLeaderForPartition
}

func scanOf(log *storage.Log, onlyOpen bool) producerScan {
	if !onlyOpen {
		return log.ScanProducers
	}
	return func(scan func(int, iter.Seq[producer.Info])) {
		open := log.ProducersInTxn()
		scan(len(open), slices.Values(open))
	}
}

// reserveProducers reserves the memory for the partitions' producers, and returns the amount. The partitions for which
// there is none get an error.
func (c call) reserveProducers(partitions []describedPartition) (reserved int64) {
	budget := c.s.listings
	for i := range partitions {
		p := &partitions[i]
		size := int64(p.count) * producerSize
		if reserved+size <= budget.size {
			reserved += size
			continue
		}
		c.warnOfListing(reserved + size)
		p.fail(reject(kerr.MessageTooLarge, "the partition's %d producers do not fit into a response, which this "+
			"broker limits to %d bytes; ask for fewer partitions, or raise queued.max.request.bytes",
			p.count, budget.size))
	}
	if reserved <= smallListing {
		return 0
	}
	if c.await(budget.bytes, reserved) {
		return reserved
	}
	for i := range partitions {
		if p := &partitions[i]; p.count > 0 {
			p.fail(reject(kerr.RequestTimedOut, "other large responses hold the memory for this one; try again"))
		}
	}
	return 0
}

func (p describedPartition) write(w *codec.Writer) {
	w.Int32(p.result.Partition)
	w.Int16(p.result.ErrorCode)
	w.NullString(p.result.ErrorMessage)
	if p.count == 0 {
		w.Array(0)
		w.NoTags()
		return
	}
	p.scan(func(count int, all iter.Seq[producer.Info]) {
		w.Array(count)
		for s := range all {
			w.Int64(s.Producer.ID)
			w.Int32(int32(s.Producer.Epoch))
			w.Int32(s.LastSequence)
			w.Int64(s.LastTimestamp)
			w.Int32(s.CoordinatorEpoch)
			w.Int64(int64(s.TxnStart))
			w.NoTags()
		}
	})
	w.NoTags()
}
