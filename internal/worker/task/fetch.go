package task

import (
	"math"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
)

const (
	// firstRatio is the expansion that is assumed before any batch has been read.
	firstRatio = 64
	// fullBrokers is the number of brokers that each get the whole of fetch.max.bytes.
	fullBrokers = 3
	// batchHeader is the size of a record batch without its records.
	batchHeader = 61
)

// fetchSizer limits the memory of a sink's consumer. A fetch request can limit only the compressed bytes, but the
// consumer decompresses and decodes a whole response at once, and holds a response from each broker. If records
// compress by a factor of 50, a fetch of 4 MB takes 200 MB. The sizer therefore measures the expansion of each batch
// that is read, and divides fetch.max.bytes by it.
//
// Limiting the number of concurrent fetches instead would make a busy broker wait for idle ones.
type fetchSizer struct {
	least     int64 // fetch.min.bytes
	most      int64 // fetch.max.bytes
	partition int64 // max.partition.fetch.bytes
	client    *kgo.Client

	mu sync.Mutex
	// ratio is the highest recent expansion. It rises at once, and halves with every fetch.max.bytes of decoded data.
	ratio   float64
	brokers map[int32]bool // the brokers that have sent a batch
}

func newFetchSizer(cfg connect.Config) *fetchSizer {
	return &fetchSizer{
		least:     max(1, cfg.Int("fetch.min.bytes")),
		most:      cfg.Int("fetch.max.bytes"),
		partition: cfg.Int("max.partition.fetch.bytes"),
		ratio:     firstRatio,
		brokers:   map[int32]bool{},
	}
}

// maxBatch is the largest decompressed batch that the consumer accepts.
func (f *fetchSizer) maxBatch() int { return int(min(64*max(f.partition, 1<<20), 1<<30)) }

func (f *fetchSizer) options() []kgo.Opt {
	total, partition := f.sizes()
	return []kgo.Opt{
		kgo.FetchMaxBytes(total),
		kgo.FetchMaxPartitionBytes(partition),
		kgo.MaxDecompressBatchBytes(f.maxBatch()),
		kgo.WithHooks(f),
	}
}

// sizes returns the limits of the next fetch, in compressed bytes. The caller holds f.mu, unless
// the client does not exist yet.
func (f *fetchSizer) sizes() (total, partition int32) {
	// Beyond fullBrokers, the brokers share a fixed total, so that memory does not grow with the cluster.
	shares := max(1, float64(len(f.brokers))/fullBrokers)
	n := min(f.most, max(f.least, int64(float64(f.most)/f.ratio/shares)))
	return int32(n), int32(min(n, f.partition))
}

// OnNewClient implements kgo.HookNewClient.
func (f *fetchSizer) OnNewClient(client *kgo.Client) { f.client = client }

// OnFetchBatchRead implements kgo.HookFetchBatchRead.
func (f *fetchSizer) OnFetchBatchRead(broker kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	f.mu.Lock()
	defer f.mu.Unlock()
	decoded := float64(m.UncompressedBytes + m.NumRecords*recordOverhead)
	expansion := decoded / float64(m.CompressedBytes+batchHeader)
	decayed := f.ratio * math.Exp2(-decoded/float64(f.most))
	f.ratio = max(1, expansion, decayed)
	f.brokers[broker.NodeID] = true
	f.client.UpdateFetchMaxBytes(f.sizes())
}
