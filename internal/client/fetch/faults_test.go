package fetch_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/seed"
)

// Most of these cases are faults that other Kafka clients have had.

// A scenario is a Reader of a fakeCluster, in a synctest bubble.
type scenario struct {
	*testing.T
	*fakeCluster
	ctx    context.Context
	first  *fakeBroker
	reader *fetch.Reader
}

func runScenario(t *testing.T, test func(*scenario)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &scenario{T: t}
		s.ctx, s.fakeCluster, s.first = newFakeCluster(t)
		test(s)
	})
}

func (s *scenario) open(from fetch.Position, isolation fetch.Isolation) {
	s.reader = fetch.NewReader(s.topic(), fetch.Config{
		Select:    func(int32) (fetch.Range, bool) { return fetch.Range{From: from, To: fetch.NoEnd}, true },
		Isolation: isolation,
	})
	s.Cleanup(s.reader.Close)
}

// expect polls for a time, and checks the values and the errors that are not retriable.
func (s *scenario) expect(during time.Duration, want string) {
	s.Helper()
	var got []string
	for deadline := time.Now().Add(during); time.Now().Before(deadline); {
		updates, err := s.reader.Poll(s.ctx)
		if err != nil {
			s.Fatal(err)
		}
		for _, u := range updates {
			for _, r := range u.Records {
				got = append(got, string(r.Value))
			}
			if u.Err != nil && !fetch.Retriable(u.Err) {
				got = append(got, describeError(u.Err))
			}
		}
	}
	synctest.Wait()
	if text := strings.Join(slices.Compact(got), " "); text != want {
		s.Fatalf("got %q, want %q", text, want)
	}
}

func describeError(err error) string {
	if e, ok := errors.AsType[*fetch.TruncationError](err); ok {
		return fmt.Sprintf("truncated(%d,%d)", e.Offset, e.Divergence)
	}
	if e, ok := errors.AsType[*fetch.BeyondEndError](err); ok {
		return fmt.Sprintf("beyond-end(%d,%d)", e.Offset, e.HighWatermark)
	}
	if fetch.IsCorrupt(err) {
		return "corrupt"
	}
	return err.Error()
}

// aWhile is long enough for many retries and for a periodic refresh of the metadata.
const aWhile = 8 * time.Second

// Metadata may have leader epoch -1 while there is no leader.
func TestTruncationIsDetectedAfterATimeWithoutALeader(t *testing.T) {
	runScenario(t, func(s *scenario) {
		s.first.append(3)
		s.open(fetch.At(0), fetch.ReadCommitted)
		s.expect(aWhile, "0e0 1e0 2e0")
		s.leader = fetch.Leader{ID: fetch.NoLeader, Epoch: fetch.NoEpoch}
		s.first.epoch = 1
		s.expect(aWhile, "")
		s.elect(2, 2, s.first.log[:1]).append(3)
		s.expect(aWhile, "truncated(3,1) 1e2 2e2 3e2")
	})
}

// The former leader has a shorter log and has not heard of the election.
func TestStaleMetadataDoesNotLeadBackToAFormerLeader(t *testing.T) {
	runScenario(t, func(s *scenario) {
		current := s.elect(2, 1, s.first.append(1).log).append(1)
		s.open(fetch.At(0), fetch.ReadCommitted)
		s.expect(aWhile, "0e0 1e1")
		s.leader = fetch.Leader{ID: 1, Epoch: 0}
		s.expect(aWhile, "")
		current.append(1)
		s.expect(aWhile, "2e1")
	})
}

// KIP-320 has a consumer wait until its metadata has reached the epoch of the committed offset.
func TestACommittedEpochMayBeNewerThanTheMetadata(t *testing.T) {
	runScenario(t, func(s *scenario) {
		s.first.append(1)
		s.open(fetch.Position{Offset: 2, Epoch: 1}, fetch.ReadCommitted)
		s.expect(500*time.Millisecond, "")
		s.elect(2, 1, s.first.log).append(2)
		s.expect(aWhile, "2e1")
	})
}

// An epoch from another cluster or an earlier topic is never reached.
func TestAForeignEpochDoesNotBlockTheReader(t *testing.T) {
	runScenario(t, func(s *scenario) {
		s.first.append(2)
		s.open(fetch.Position{Offset: 1, Epoch: 9}, fetch.ReadCommitted)
		s.expect(aWhile, "1e0")
		s.elect(2, 1, s.first.log[:1]).append(2)
		s.expect(aWhile, "truncated(2,1) 1e1 2e1")
		s.open(fetch.Position{Offset: 5, Epoch: 9}, fetch.ReadCommitted)
		s.expect(2*aWhile, "beyond-end(5,3)")
	})
}

// The position has no epoch, and no batch has supplied one.
func TestTruncationIsDetectedBeforeTheFirstRecord(t *testing.T) {
	runScenario(t, func(s *scenario) {
		s.first.append(3)
		s.open(fetch.At(3), fetch.ReadCommitted)
		s.expect(aWhile, "")
		s.elect(1, 1, s.first.log)
		s.expect(aWhile, "")
		s.elect(1, 2, s.first.log[:1]).append(3)
		s.expect(aWhile, "truncated(3,1) 1e2 2e2 3e2")
	})
}

// The leader's older epoch ends exactly at the position, as it does for an epoch without records.
func TestTruncationIsDetectedInTheEpochOfTheStartingPosition(t *testing.T) {
	runScenario(t, func(s *scenario) {
		s.first.append(4)
		s.elect(2, 1, s.first.log[:1]).append(3)
		s.open(fetch.Position{Offset: 2, Epoch: 1}, fetch.ReadCommitted)
		s.expect(aWhile, "2e1 3e1")
		s.elect(2, 2, s.first.log)
		s.expect(aWhile, "truncated(4,1) 1e0 2e0 3e0")
	})
}

// A broker loses the end of its log and keeps its epoch (franz-go pull request 628).
func TestTruncationIsDetectedWithoutAnElection(t *testing.T) {
	runScenario(t, func(s *scenario) {
		s.first.append(3)
		s.open(fetch.At(0), fetch.ReadCommitted)
		s.expect(aWhile, "0e0 1e0 2e0")
		s.first.log = s.first.log[:1]
		s.expect(aWhile, "truncated(3,1)")
	})
}

// OffsetForLeaderEpoch names a topic without its ID, so the new topic responds.
func TestARecreatedTopicIsNotATruncation(t *testing.T) {
	runScenario(t, func(s *scenario) {
		s.first.append(3)
		topic := s.topic()
		read := topic.Fetch(s.ctx, 0, fetch.At(0), fetch.Options{})
		s.topicID = [16]byte{2}
		s.elect(1, 0, nil).append(1)
		for range 2 { // the first call may end before the topic counts as deleted
			read = topic.Fetch(s.ctx, 0, read.Cursor.Position(), fetch.Options{})
		}
		if !errors.Is(read.Err, fetch.ErrTopicDeleted) || read.Next() != 3 {
			s.Errorf("got offset %d and error %v", read.Next(), read.Err)
		}
	})
}

// A request to the former leader never ends.
func TestAHangingLeaderIsAbandoned(t *testing.T) {
	runScenario(t, func(s *scenario) {
		s.first.hangs = true
		s.open(fetch.At(0), fetch.ReadCommitted)
		s.expect(aWhile, "")
		s.elect(2, 1, nil).append(1)
		s.expect(aWhile, "0e1")
	})
}

// A new leader has a high watermark below the position, and rejects ListOffsets until it moves.
func TestALaggingHighWatermarkIsNotAnError(t *testing.T) {
	runScenario(t, func(s *scenario) {
		s.first.append(2)
		s.open(fetch.At(0), fetch.ReadCommitted)
		s.expect(aWhile, "0e0 1e0")
		next := s.elect(1, 1, s.first.log)
		next.listError = kerr.OffsetNotAvailable.Code
		for _, code := range []int16{0, kerr.OffsetNotAvailable.Code, kerr.OffsetOutOfRange.Code} {
			next.edit = func(_ int64, p *kmsg.FetchResponseTopicPartition) {
				*p = kmsg.FetchResponseTopicPartition{ErrorCode: code, HighWatermark: 1, LastStableOffset: 1}
			}
			s.expect(aWhile, "")
		}
		next.append(1).edit = nil
		s.expect(aWhile, "2e1")
	})
}

// A broker responds at once with an error, with only the start of a batch, or
// with only records below the offset. The fakeCluster reports a busy loop.
func TestAResponseWithoutProgressCausesAPause(t *testing.T) {
	type response = kmsg.FetchResponseTopicPartition
	stored := new(fakeBroker).append(2).log
	responses := map[string]response{
		"a partial batch":  {HighWatermark: 2, LastStableOffset: 2, RecordBatches: stored[1][:batch.HeaderSize]},
		"an earlier batch": {HighWatermark: 2, LastStableOffset: 2, RecordBatches: stored[0]},
	}
	for _, code := range []*kerr.Error{
		kerr.NotLeaderForPartition, kerr.FencedLeaderEpoch, kerr.UnknownLeaderEpoch, kerr.OffsetNotAvailable,
		kerr.OffsetOutOfRange, kerr.UnknownTopicID, kerr.KafkaStorageError, kerr.UnknownServerError,
		kerr.TopicAuthorizationFailed, kerr.CorruptMessage,
	} {
		responses[code.Message] = response{ErrorCode: code.Code}
	}
	for name, fixed := range responses {
		t.Run(name, func(t *testing.T) {
			runScenario(t, func(s *scenario) {
				s.first.append(2).edit = func(_ int64, p *response) { *p = fixed }
				bounds := fetch.Range{From: fetch.At(1), To: 2}
				cfg := fetch.Config{Select: func(int32) (fetch.Range, bool) { return bounds, true }, Timeout: aWhile}
				err := fetch.ReadRange(s.ctx, s.topic(), 0, bounds, cfg, func(*kgo.Record) error { return nil })
				if err == nil || s.ctx.Err() != nil {
					s.Errorf("ReadRange did not fail by itself: %v", err)
				}
				ctx, cancel := context.WithTimeout(s.ctx, aWhile)
				defer cancel()
				err = fetch.Follow(ctx, s.topic(), cfg, func(u fetch.Update) error {
					if u.Position.Offset != 1 || len(u.Records) > 0 {
						return fmt.Errorf("unexpected update %+v", u)
					}
					return nil
				})
				if !errors.Is(err, context.DeadlineExceeded) {
					s.Errorf("Follow: %v", err)
				}
			})
		})
	}
}

func TestAResponseMayEndAnywhereInABatch(t *testing.T) {
	size := len(new(fakeBroker).append(1).log[0])
	for extra := range size {
		runScenario(t, func(s *scenario) {
			s.first.append(3).edit = func(_ int64, p *kmsg.FetchResponseTopicPartition) {
				p.RecordBatches = p.RecordBatches[:min(size+extra, len(p.RecordBatches))]
			}
			s.open(fetch.At(0), fetch.ReadCommitted)
			s.expect(time.Second, "0e0 1e0 2e0")
		})
	}
}

// The reader neither stalls silently (librdkafka pull request 5581) nor skips the batch.
func TestACorruptBatchIsReportedAfterTheRecordsBeforeIt(t *testing.T) {
	const (
		crcAt             = 17
		lastOffsetDeltaAt = 23
		countAt           = 57
	)
	for name, corrupt := range map[string]func(batch.Batch){
		"checksum": func(b batch.Batch) { b[len(b)-1]++ },
		"missing record": func(b batch.Batch) {
			binary.BigEndian.PutUint32(b[lastOffsetDeltaAt:], 1)
			binary.BigEndian.PutUint32(b[countAt:], 2)
			binary.BigEndian.PutUint32(b[crcAt:], b.ComputeCRC())
		},
	} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, func(s *scenario) {
				corrupt(s.first.append(3).log[1])
				s.open(fetch.At(0), fetch.ReadCommitted)
				s.expect(aWhile, "0e0 corrupt")
			})
		})
	}
}

// Some brokers list aborted transactions at either isolation level (franz-go pull request 758).
func TestReadUncommittedIgnoresTheAbortedTransactions(t *testing.T) {
	runScenario(t, func(s *scenario) {
		var builder batch.Builder
		builder.Reset(batch.BuilderOptions{Producer: model.Producer{ID: 7}, Transactional: true})
		builder.Add(0, nil, []byte("aborted"))
		s.first.log = append(s.first.log, mustBuild(&builder))
		s.first.append(1).edit = func(_ int64, p *kmsg.FetchResponseTopicPartition) {
			p.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{{ProducerID: 7}}
		}
		s.open(fetch.At(0), fetch.ReadUncommitted)
		s.expect(time.Second, "aborted 1e0")
		s.open(fetch.At(0), fetch.ReadCommitted)
		s.expect(time.Second, "1e0")
	})
}

// legacyMessage returns a message in format v1.
func legacyMessage(offset int64, codec batch.Codec, value []byte) []byte {
	const (
		crcAt   = 12
		magicAt = 16
	)
	message := kmsg.MessageV1{Offset: offset, Magic: 1, Attributes: int8(codec), Value: value}
	data := message.AppendTo(nil)
	message.MessageSize = int32(len(data) - crcAt)
	message.CRC = int32(crc32.ChecksumIEEE(data[magicAt:]))
	return message.AppendTo(nil)
}

// The messages within a compressed one have relative offsets, with gaps after
// compaction (librdkafka pull request 2349). No message has a leader epoch.
func TestLegacyMessages(t *testing.T) {
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, err := w.Write(slices.Concat(legacyMessage(0, batch.None, []byte("2")),
		legacyMessage(3, batch.None, []byte("5"))))
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	legacy := slices.Concat(legacyMessage(0, batch.None, []byte("0")), legacyMessage(5, batch.Gzip, compressed.Bytes()))
	for from, want := range []string{"0 2 5 6e0", "2 5 6e0", "2 5 6e0", "5 6e0", "5 6e0", "5 6e0", "6e0"} {
		runScenario(t, func(s *scenario) {
			s.first.append(7).edit = func(offset int64, p *kmsg.FetchResponseTopicPartition) {
				if offset < 6 {
					p.RecordBatches = slices.Concat(legacy, s.first.log[6])
				}
			}
			s.open(fetch.At(int64(from)), fetch.ReadCommitted)
			s.expect(time.Second, want)
		})
	}
}

// Apache Kafka gives the LZ4 frames of format v0 a wrong header checksum (KIP-57).
func TestLZ4InFormatV0(t *testing.T) {
	message := func(codec batch.Codec, value []byte) []byte {
		m := kmsg.MessageV0{Attributes: int8(codec), Value: value}
		data := m.AppendTo(nil)
		m.MessageSize = int32(len(data) - batch.LengthEnd)
		m.CRC = int32(crc32.ChecksumIEEE(data[batch.LengthEnd+crc32.Size:]))
		return m.AppendTo(nil)
	}
	const uncompressedBlock = 1 << 31
	inner := message(batch.None, []byte("old"))
	frame := []byte("\x04\x22\x4d\x18\x60\x40\x1a")
	frame = binary.LittleEndian.AppendUint32(frame, uncompressedBlock|uint32(len(inner)))
	frame = binary.LittleEndian.AppendUint32(append(frame, inner...), 0)
	r := fetch.Result{Batches: []fetch.Batch{{Data: message(batch.LZ4, frame), Next: 1}}}
	var got []*kgo.Record
	fetch.Cluster{}.NewDecoder(1).Decode(&r, func(_ fetch.Kind, records []*kgo.Record) { got = records })
	if r.Err != nil || len(got) != 1 || string(got[0].Value) != "old" {
		t.Errorf("got %v, %v", got, r.Err)
	}
}

// Three replicas are elected, written and synchronized at random. A reader that undoes what each
// TruncationError reports must hold a prefix of the leader's log, and undo no more than it must.
func TestRandomUncleanElections(t *testing.T) {
	const (
		histories = 300
		steps     = 40
	)
	for history := range uint64(histories) {
		rng := rand.New(rand.NewPCG(seed.One(), history))
		ctx, c, leader := newFakeCluster(t)
		c.elect(2, 0, nil)
		c.elect(3, 0, nil)
		c.leader = fetch.Leader{ID: 1}
		replica := logReplica{cursor: fetch.NewCursor(fakeTopic, c.topicID, 0, fetch.At(0))}
		for range steps {
			id := 1 + rng.Int32N(3)
			switch rng.IntN(6) {
			case 0, 1:
				leader = c.elect(id, leader.epoch+1, c.brokers[id].log).append(rng.IntN(4))
			case 2:
				leader.append(1)
			case 3:
				c.brokers[id].log = slices.Clone(leader.log)
			default:
				if err := replica.fetch(ctx, c, int32(rng.IntN(500))); err != nil {
					t.Fatalf("OTTLA_SEED=%d, history %d: %v", seed.One(), history, err)
				}
			}
		}
	}
}

// A logReplica copies a log of batches with one record each.
type logReplica struct {
	cursor fetch.Cursor
	log    []batch.Batch
}

// fetch fetches until that succeeds, and checks each result against the leader's log.
func (r *logReplica) fetch(ctx context.Context, c *fakeCluster, maxBytes int32) error {
	leader := c.brokers[c.leader.ID]
	common := 0
	for common < min(len(r.log), len(leader.log)) && bytes.Equal(r.log[common], leader.log[common]) {
		common++
	}
	for ctx.Err() == nil {
		request := fetch.Request{Cursor: r.cursor, LeaderEpoch: c.leader.Epoch}
		result := c.connect().Fetch(ctx, c.leader.ID, []fetch.Request{request}, fetch.Options{MaxBytes: maxBytes})[0]
		r.cursor = result.Cursor
		if e, ok := errors.AsType[*fetch.TruncationError](result.Err); ok {
			if int(e.Divergence) < common || e.Exact && int(e.Divergence) != common {
				return fmt.Errorf("got %#v, but the logs diverge at %d", e, common)
			}
			r.log = r.log[:e.Divergence]
			continue
		}
		if result.Err != nil || len(r.log) != common {
			return errors.Join(fmt.Errorf("at offset %d; the logs diverge at %d", len(r.log), common), result.Err)
		}
		for _, b := range result.Batches {
			r.log = append(r.log, b.Data)
		}
		return nil
	}
	return ctx.Err()
}
