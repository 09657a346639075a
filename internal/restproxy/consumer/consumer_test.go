package consumer

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"ottla.dev/ottla/internal/client/errclass"
	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/wait"
)

// A fixture is a cluster in fake time with the topic t, which has one partition.
type fixture struct{ *memcluster.Cluster }

func run(t *testing.T, nodes int, props memcluster.Props, test func(fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := fixture{memcluster.Start(t, nodes, props)}
		f.CreateTopic("t", 1, nil)
		test(f)
	})
}

func (f fixture) check(err error) {
	f.T.Helper()
	if err != nil {
		f.T.Fatal(err)
	}
}

func (f fixture) open(cfg Config) *Consumer {
	cfg.Client = slices.Concat(f.Client().Opts(), cfg.Client)
	cfg.Group = "g"
	cfg.Log = slog.New(slog.NewTextHandler(f.T.Output(), nil))
	c, err := New(cfg)
	f.check(err)
	f.T.Cleanup(c.Close)
	return c
}

func (f fixture) subscribe(cfg Config) *Consumer {
	c := f.open(cfg)
	f.check(c.Subscribe(f.Context(), []string{"t"}))
	return c
}

func (f fixture) write(producer *kgo.Client, topic string, count, size int) {
	records := make([]*kgo.Record, count)
	for i := range records {
		records[i] = &kgo.Record{Topic: topic, Value: make([]byte, size)}
	}
	f.check(producer.ProduceSync(f.Context(), records...).FirstErr())
}

type response struct {
	limit   int
	failure error
	offsets []int64
}

func (r *response) Add(record *kgo.Record) (bool, error) {
	if len(r.offsets) == r.limit {
		return false, nil
	}
	r.offsets = append(r.offsets, record.Offset)
	return true, nil
}

func (r *response) Send() error { return r.failure }

// expect polls once for as many records as it wants.
func (f fixture) expect(c *Consumer, want ...int64) {
	f.T.Helper()
	r := &response{limit: max(1, len(want))}
	f.check(c.Poll(f.Context(), 25*time.Second, r))
	if !slices.Equal(r.offsets, want) {
		f.T.Fatalf("polled %v, want %v", r.offsets, want)
	}
}

func (f fixture) expectCommitted(c *Consumer, want int64) {
	f.T.Helper()
	name := model.TopicPartition{Topic: "t"}
	offsets, err := c.Committed(f.Context(), []model.TopicPartition{name})
	f.check(err)
	if offsets[name].At != want {
		f.T.Fatalf("committed %v, want %d", offsets, want)
	}
}

func TestOnlySentRecordsAreCommitted(t *testing.T) {
	run(t, 1, nil, func(f fixture) {
		f.write(f.Client(), "t", 5, 1)
		c := f.subscribe(Config{Reset: ResetEarliest, AutoCommit: true})
		f.expect(c, 0)
		if err := c.Poll(f.Context(), 0, &response{limit: 3, failure: io.EOF}); !errors.Is(err, io.EOF) {
			f.T.Fatal(err)
		}
		bubble.Elapse(commitInterval)
		f.expect(c, 1, 2)
		f.expectCommitted(c, 1)
		next := f.subscribe(Config{Reset: ResetNone})
		_, err := next.Assignment(f.Context())
		f.check(err)
		f.expectCommitted(c, 1)
		c.Close()
		f.expect(next, 1, 2, 3, 4)
	})
}

func TestIdleMemberRebalancesWithOtherClientsAndKeepsItsPosition(t *testing.T) {
	for name, opts := range map[string][]kgo.Opt{
		"range":       {kgo.Balancers(kgo.RangeBalancer())},
		"cooperative": nil,
		"KIP-848":     {kgo.ServerSideBalancer()},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, nil, func(f fixture) {
				f.CreateTopic("other", 1, nil)
				f.write(f.Client(), "t", 3, 1)
				f.write(f.Client(), "other", 1, 1)
				c := f.subscribe(Config{Reset: ResetEarliest})
				f.expect(c, 0)
				ctx, cancel := context.WithTimeout(f.Context(), 15*time.Second)
				defer cancel()
				f.check(f.Client(append(opts, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("other"))...).
					PollFetches(ctx).
					Err())
				bubble.Elapse(time.Minute)
				f.expectCommitted(c, 0)
				f.check(c.CommitPositions(f.Context()))
				f.expectCommitted(c, 1)
				f.expect(c, 1, 2)
			})
		})
	}
}

func TestTransactions(t *testing.T) {
	run(t, 1, nil, func(f fixture) {
		producer := f.Client(kgo.TransactionalID("x"))
		for _, outcome := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
			f.check(producer.BeginTransaction())
			f.write(producer, "t", 1, 1)
			f.check(producer.EndTransaction(f.Context(), outcome))
		}
		c := f.subscribe(Config{Reset: ResetEarliest, Isolation: fetch.ReadCommitted})
		f.expect(c, 2)
		f.check(c.CommitPositions(f.Context()))
		f.expectCommitted(c, 4)
	})
}

func TestResets(t *testing.T) {
	run(t, 1, nil, func(f fixture) {
		f.write(f.Client(), "t", 2, 1)
		c := f.subscribe(Config{Reset: ResetNone})
		if err := c.Poll(f.Context(), 0, &response{}); !errors.Is(err, ErrNoPosition) {
			f.T.Fatal(err)
		}
		c.Close()
		c = f.subscribe(Config{Reset: ResetLatest})
		f.expect(c)
		f.write(f.Client(), "t", 1, 1)
		f.expect(c, 2)
		c.Close()
		c = f.subscribe(Config{Reset: ResetEarliest})
		f.check(c.Seek(f.Context(), map[model.TopicPartition]Target{{Topic: "t"}: {At: 99}}))
		f.expect(c, 0, 1, 2)
	})
}

func TestNewAndRecreatedTopic(t *testing.T) {
	run(t, 1, nil, func(f fixture) {
		c := f.open(Config{Reset: ResetEarliest, AutoCommit: true})
		f.check(c.SubscribePattern(f.Context(), regexp.MustCompile("^later$")))
		for range 2 {
			f.expect(c)
			f.CreateTopic("later", 1, nil)
			f.write(f.Client(), "later", 2, 1)
			f.expect(c, 0, 1)
			_, err := f.Admin().DeleteTopic(f.Context(), "later")
			f.check(err)
		}
	})
}

func TestLeaderFailureIsHiddenButOutageIsNot(t *testing.T) {
	props := memcluster.Props{"default.replication.factor": "3", "offsets.topic.replication.factor": "3"}
	run(t, 3, props, func(f fixture) {
		f.write(f.Client(), "t", 1, 1)
		c := f.subscribe(Config{Reset: ResetEarliest})
		f.expect(c, 0)
		f.check(c.CommitPositions(f.Context()))
		f.Leader("t", 0).Kill()
		f.write(f.Client(), "t", 1, 1)
		f.expect(c, 1)
		f.Running().Kill()
		f.Running().Kill()
		if err := c.Poll(f.Context(), 2*time.Minute, &response{}); err == nil {
			f.T.Fatal("the poll hid the outage")
		}
	})
}

func TestConcurrentPollsShareBoundedBuffer(t *testing.T) {
	const batchBytes = 50_000
	for size, codec := range map[int]kgo.CompressionCodec{1: kgo.NoCompression(), 10_000: kgo.GzipCompression()} {
		run(t, 1, nil, func(f fixture) {
			fitting := bufferBytes / (size + recordMemory)
			f.write(f.Client(kgo.ProducerBatchCompression(codec), kgo.ProducerBatchMaxBytes(batchBytes)), "t",
				3*fitting, size)
			c := f.subscribe(Config{Reset: ResetEarliest})
			responses := make([]response, 5)
			var polls sync.WaitGroup
			for i := range responses {
				responses[i].limit = -1
				polls.Go(func() {
					if err := c.Poll(f.T.Context(), requestTimeout, &responses[i]); err != nil {
						f.T.Error(err)
					}
				})
			}
			polls.Wait()
			var all []int64
			for _, r := range responses {
				if len(r.offsets) > fitting*3/2 {
					f.T.Errorf("%d records of %d bytes were buffered", len(r.offsets), size)
				}
				all = append(all, r.offsets...)
			}
			slices.Sort(all)
			if len(all) != 3*fitting || len(slices.Compact(all)) != len(all) {
				f.T.Errorf("%d records, want each of %d once", len(all), 3*fitting)
			}
		})
	}
}

func TestDenialsNameTheACL(t *testing.T) {
	props := memcluster.Props{
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found": "true",
	}
	for want, resource := range map[string]*kadm.ACLBuilder{
		"Read on topic t": kadm.NewACLs().Topics("t"),
		"Read on group g": kadm.NewACLs().Groups("g"),
	} {
		run(t, 1, props, func(f fixture) {
			allow := func(operation kadm.ACLOperation) {
				acl := resource.Allow("User:*").ResourcePatternType(kadm.ACLPatternLiteral).Operations(operation)
				_, err := f.Admin().CreateACLs(f.Context(), acl)
				f.check(err)
				bubble.Elapse(requestTimeout)
			}
			f.write(f.Client(), "t", 1, 1)
			allow(kadm.OpDescribe)
			c := f.subscribe(Config{Reset: ResetEarliest})
			for range 2 {
				// The context ends before this timeout, so a poll that waits has another error.
				err := c.Poll(f.Context(), time.Hour, &response{})
				if !errclass.Denied(err) || !strings.Contains(err.Error(), want) {
					f.T.Fatalf("got %v, want %s", err, want)
				}
			}
			allow(kadm.OpRead)
			f.expect(c, 0)
		})
	}
}

func TestRenewalAppliesTheNewRightsToQueuedRecords(t *testing.T) {
	props := memcluster.Props{
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found": "true",
	}
	run(t, 1, props, func(f fixture) {
		f.write(f.Client(), "t", 3, 1)
		acl := kadm.NewACLs().Topics("t").Allow("User:*").AllowHosts(memcluster.ClientHost).Operations(kadm.OpRead)
		_, err := f.Admin().CreateACLs(f.Context(), acl.ResourcePatternType(kadm.ACLPatternLiteral))
		f.check(err)
		c := f.subscribe(Config{Reset: ResetEarliest})
		f.expect(c, 0)
		f.check(c.Renew(f.Context(), f.Client(kgo.Dialer(f.Net.Dialer("10.0.0.2"))).Opts()))
		if err := c.Poll(f.Context(), 0, &response{limit: 1}); !errclass.Denied(err) {
			f.T.Fatalf("got %v from a host without an ACL", err)
		}
		f.check(c.Renew(f.Context(), f.Client().Opts()))
		f.expect(c, 1, 2)
	})
}

func TestOffsetsInTheGapOfARestore(t *testing.T) {
	run(t, 1, nil, func(f fixture) {
		const end = 10_000_000_000
		f.CreateTopic("restored", 1, memcluster.Props{"ottla.gaps.0": "5-10000000000"})
		f.write(f.Client(), "restored", 2, 1)
		name := model.TopicPartition{Topic: "restored"}
		c := f.open(Config{Reset: ResetLatest})
		f.check(c.Commit(f.Context(), map[model.TopicPartition]Offset{name: {At: 7}}))
		f.check(c.Assign(f.Context(), []model.TopicPartition{name}))
		f.expect(c, end+1, end+2)
	})
}

func TestRenewedCredentials(t *testing.T) {
	props := memcluster.Props{
		"listeners":                      "PLAINTEXT://n1:9092,CONTROLLER://n1:9093,USERS://n1:9094",
		"advertised.listeners":           "PLAINTEXT://n1:9092,USERS://n1:9094",
		"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
		"sasl.enabled.mechanisms":        "PLAIN",
		"connections.max.reauth.ms":      "10000",
		"listener.name.users.plain.sasl.jaas.config": "org.apache.kafka.common.security.plain.PlainLoginModule " +
			`required user_alice="valid";`,
	}
	run(t, 1, props, func(f fixture) {
		var expired atomic.Bool
		expiring := plain.Plain(func(context.Context) (plain.Auth, error) {
			if expired.Load() {
				return plain.Auth{User: "alice", Pass: "expired"}, nil
			}
			return plain.Auth{User: "alice", Pass: "valid"}, nil
		})
		seed := kgo.SeedBrokers("n1:9094")
		f.write(f.Client(), "t", 2, 1)
		c := f.subscribe(Config{Reset: ResetEarliest, Client: []kgo.Opt{seed, kgo.SASL(expiring)}})
		f.expect(c, 0)
		f.check(c.CommitPositions(f.Context()))
		expired.Store(true)
		wait.Within(f.T, 2*time.Minute, "the loss of the partition", wait.True(func() bool {
			return c.ifAssigned(nil, func() {}) != nil
		}))
		renewed := plain.Auth{User: "alice", Pass: "valid"}.AsMechanism()
		f.check(c.Renew(f.Context(), slices.Concat(f.Client().Opts(), []kgo.Opt{seed, kgo.SASL(renewed)})))
		f.expect(c, 1)
	})
}
