package node_test

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/client/explain"
	"ottla.dev/ottla/internal/client/health"
)

// diagnoseGroup returns the output of `ottla group explain g` and `ottla doctor`, with their default
// intervals.
func (c *inspected) diagnoseGroup(a *admin.Client) (explanation, problems string) {
	c.T.Helper()
	findings, err := explain.Group(c.T.Context(), a, "g", 2*time.Second)
	if err != nil {
		c.T.Fatal(err)
	}
	s, err := a.InspectCluster(c.T.Context())
	if err != nil {
		c.T.Fatal(err)
	}
	found, err := health.Diagnose(c.T.Context(), a, s, 6*time.Second)
	if err != nil {
		c.T.Fatal(err)
	}
	return fmt.Sprint(findings), fmt.Sprint(found)
}

func TestAGroupIsStalledOnlyWhenItsOwnCommitIsOverdue(t *testing.T) {
	for _, every := range []time.Duration{5 * time.Second, 30 * time.Second} {
		t.Run(every.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newInspected(t, 1, nil)
				c.create(c.dial("b1:9092"), "t", 1)
				producer := c.Client(kgo.DefaultProduceTopic("t"))
				consumer := c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.AutoCommitInterval(every))
				var stuck atomic.Bool
				go func() {
					for t.Context().Err() == nil {
						producer.Produce(t.Context(), kgo.StringRecord("click"), nil)
						time.Sleep(time.Second)
					}
				}()
				go func() {
					for t.Context().Err() == nil && !stuck.Load() {
						consumer.PollFetches(t.Context())
					}
				}()
				t.Cleanup(func() { time.Sleep(time.Second) }) // the producing goroutine must end within the bubble
				a := admin.New(c.Client(), admin.Options{})

				time.Sleep(10 * time.Second)
				for began := time.Now(); time.Since(began) < 6*every; {
					explanation, problems := c.diagnoseGroup(a)
					if strings.Contains(explanation, "stalled") || strings.Contains(explanation, "stuck") ||
						problems != "[]" {
						t.Fatalf("a healthy group is blamed after %v:\n%s\n%s",
							time.Since(began), explanation, problems)
					}
				}

				stuck.Store(true)
				time.Sleep(5 * every)
				explanation, problems := c.diagnoseGroup(a)
				usual := fmt.Sprintf("although it usually commits every %v", every)
				if !strings.Contains(explanation, usual) || !strings.Contains(explanation, "cannot deserialize") {
					t.Errorf("group explain: %s", explanation)
				}
				if !strings.Contains(problems, "group g is stalled on 1 partition") ||
					!strings.Contains(problems, usual) {
					t.Errorf("doctor: %s", problems)
				}
			})
		})
	}
}

// clicks writes perSecond records a second to the topic t, which the group g reads at a given rate.
// Their timestamps are age in the past.
func (c *inspected) clicks(perSecond, consumed *atomic.Int64, age time.Duration) {
	ctx := c.T.Context()
	producer := c.Client(kgo.DefaultProduceTopic("t"))
	consumer := c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.AutoCommitInterval(5*time.Second))
	go func() {
		for ctx.Err() == nil {
			producer.Produce(ctx, &kgo.Record{Timestamp: time.Now().Add(-age)}, nil)
			time.Sleep(time.Second / time.Duration(perSecond.Load()))
		}
	}()
	go func() {
		for ctx.Err() == nil {
			consumer.PollRecords(ctx, 1)
			time.Sleep(time.Second / time.Duration(consumed.Load()))
		}
	}()
	c.T.Cleanup(func() { time.Sleep(time.Second) }) // the goroutines must end within the bubble
}

func TestAHotPartitionIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newInspected(t, 1, nil)
		c.CreateTopic("t", 3, nil)
		producer := c.Client(kgo.DefaultProduceTopic("t"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		consumer := c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.AutoCommitInterval(5*time.Second))
		ctx := t.Context()
		go func() {
			for i := 0; ctx.Err() == nil; i++ {
				partition := min(2, int32(i%20)) // 18 of 20
				producer.Produce(ctx, &kgo.Record{Partition: partition}, nil)
				time.Sleep(50 * time.Millisecond)
			}
		}()
		go func() {
			for ctx.Err() == nil {
				consumer.PollRecords(ctx, 1)
				time.Sleep(80 * time.Millisecond)
			}
		}()
		t.Cleanup(func() { time.Sleep(time.Second) }) // the goroutines must end within the bubble
		time.Sleep(40 * time.Second)
		explanation, problems := c.diagnoseGroup(admin.New(c.Client(), admin.Options{}))
		skew := regexp.MustCompile(`t-2 gets (89|90|91) % of the writes to t.*another key`)
		for _, text := range []string{explanation, problems} {
			if !skew.MatchString(text) || strings.Contains(text, "start more") {
				t.Errorf("the skew is not reported: %s", text)
			}
		}
		if !strings.HasPrefix(explanation, "[The group is too slow") {
			t.Errorf("the verdict is not first: %s", explanation)
		}
	})
}

// A slow consumer whose commit is late may have frozen, or may be working through a larger batch.
func TestALateGroupKeepsItsPaceAndMayBeStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newInspected(t, 1, nil)
		c.create(c.dial("b1:9092"), "t", 1)
		producer := c.Client(kgo.DefaultProduceTopic("t"))
		consumer := c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
		// The long pause raises the time after which the group counts as stalled to 40 seconds.
		for _, pause := range []time.Duration{0, 5, 20, 5, 5, 5, 5} {
			time.Sleep(pause * time.Second)
			for range 10 {
				producer.Produce(t.Context(), &kgo.Record{}, nil)
			}
			record := consumer.PollRecords(t.Context(), 1).Records()[0]
			if err := consumer.CommitRecords(t.Context(), record); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(28 * time.Second)
		explanation, problems := c.diagnoseGroup(admin.New(c.Client(), admin.Options{}))
		if !strings.Contains(explanation, "It may be stalled: it has committed no new offset for 30s") ||
			!strings.Contains(explanation, "check again in 10s") {
			t.Errorf("group explain: %s", explanation)
		}
		pace := regexp.MustCompile(`p to its last commit, 3\ds ago, it was too slow: over \w+ it read [\d.]+ records/s`)
		for _, text := range []string{explanation, problems} {
			if !pace.MatchString(text) || strings.Count(text, "may be stalled") != 1 ||
				strings.Contains(text, "is too slow") {
				t.Errorf("want the earlier pace and one warning of a stall: %s", text)
			}
		}
	})
}

// The group's history finds no writes if their timestamps are old, which must not look like an idle producer.
func TestABackfillIsNotReportedAsCatchingUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newInspected(t, 1, nil)
		c.create(c.dial("b1:9092"), "t", 1)
		var written, consumed atomic.Int64
		written.Store(12)
		consumed.Store(5)
		c.clicks(&written, &consumed, 24*time.Hour)
		time.Sleep(30 * time.Second)
		a := admin.New(c.Client(), admin.Options{})
		if explanation, _ := c.diagnoseGroup(a); strings.Contains(explanation, "is catching up") ||
			!strings.Contains(explanation, "--for 90s") {
			t.Errorf("two seconds do not show the pace: %s", explanation)
		}
		findings, err := explain.Group(t.Context(), a, "g", 90*time.Second)
		if err != nil || !strings.Contains(fmt.Sprint(findings), "is too slow") {
			t.Errorf("the slow group is not reported: %v, %v", findings, err)
		}
	})
}

func TestASlowGroupIsReportedWithItsRates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newInspected(t, 1, nil)
		c.create(c.dial("b1:9092"), "t", 1)
		var written, consumed atomic.Int64
		written.Store(12)
		consumed.Store(5)
		c.clicks(&written, &consumed, 0)
		a := admin.New(c.Client(), admin.Options{})

		rates := regexp.MustCompile(`it read (4\.[89]|5|5\.[12]) records/s, while producers wrote 12 records/s`)
		time.Sleep(20 * time.Second)
		for range 3 { // at different times between the commits
			explanation, problems := c.diagnoseGroup(a)
			for _, text := range []string{explanation, problems} {
				if !strings.Contains(text, "is too slow") || !strings.Contains(text, "alter t --partitions") ||
					!rates.MatchString(text) {
					t.Fatalf("the slow group is not reported: %s", text)
				}
			}
		}

		written.Store(1)
		time.Sleep(time.Minute)
		if explanation, problems := c.diagnoseGroup(a); !strings.Contains(explanation, "is catching up") ||
			problems != "[]" {
			t.Errorf("the group is catching up:\n%s\n%s", explanation, problems)
		}
	})
}

func TestDoctorReportsAPartitionWithoutCommitsOnlyIfRecordsArrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newInspected(t, 1, nil)
		c.dial("b1:9092").create("t", 2)
		producer := c.Client(kgo.DefaultProduceTopic("t"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		if err := producer.ProduceSync(t.Context(), &kgo.Record{}, &kgo.Record{Partition: 1}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		consumer := c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
		consumer.PollFetches(t.Context())
		if err := consumer.CommitRecords(t.Context(), &kgo.Record{Topic: "t", LeaderEpoch: -1}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute)
		a := admin.New(c.Client(), admin.Options{})
		const want = "1 partition of t has no committed offset"
		if explanation, problems := c.diagnoseGroup(a); !strings.Contains(explanation, want) || problems != "[]" {
			t.Errorf("an idle partition:\n%s\n%s", explanation, problems)
		}

		var writing sync.WaitGroup
		writing.Go(func() {
			for range 10 {
				producer.Produce(t.Context(), &kgo.Record{Partition: 1}, nil)
				time.Sleep(time.Second)
			}
		})
		if _, problems := c.diagnoseGroup(a); !strings.Contains(problems, want) {
			t.Errorf("a partition that receives records: %s", problems)
		}
		writing.Wait()
	})
}

func TestAShareGroupMayTakeItsTimeOverARecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newInspected(t, 1, map[string]string{
			"share.coordinator.state.topic.num.partitions":     "1",
			"share.coordinator.state.topic.replication.factor": "1",
			"share.coordinator.state.topic.min.isr":            "1",
		})
		c.create(c.dial("b1:9092"), "t", 1)
		worker := c.Client(kgo.ShareGroup("g"), kgo.ConsumeTopics("t"))
		go worker.PollFetches(t.Context()) // it takes the first records and never acknowledges them
		time.Sleep(15 * time.Second)
		c.write(2 * time.Second)
		a := admin.New(c.Client(), admin.Options{})
		if explanation, problems := c.diagnoseGroup(a); strings.Contains(explanation+problems, "stalled") {
			t.Errorf("a worker is blamed after a few seconds:\n%s\n%s", explanation, problems)
		}
		time.Sleep(70 * time.Second)
		explanation, problems := c.diagnoseGroup(a)
		if !strings.Contains(explanation, "stalled") || !strings.Contains(problems, "stalled") {
			t.Errorf("the stall is not found:\n%s\n%s", explanation, problems)
		}
	})
}

// A record's timestamp is the producer's choice, and need not be the time of its arrival.
func TestAGroupIsJudgedCorrectlyDespiteTheTimestampOfItsNextRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newInspected(t, 1, map[string]string{"log.message.timestamp.after.max.ms": "9223372036854775807"})
		c.create(c.dial("b1:9092"), "t", 1)
		producer := c.Client(kgo.DefaultProduceTopic("t"))
		produce := func(timestamp time.Time) {
			if err := producer.ProduceSync(t.Context(), &kgo.Record{Timestamp: timestamp}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		consumer := c.Client(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
		const every = 30 * time.Second
		consumeOne := func() {
			consumer.PollFetches(t.Context())
			time.Sleep(every)
			if err := consumer.CommitUncommittedOffsets(t.Context()); err != nil {
				t.Error(err)
			}
		}
		for range 4 {
			produce(time.Now())
			consumeOne()
		}
		time.Sleep(5 * time.Minute)
		a := admin.New(c.Client(), admin.Options{})

		produce(time.Now().Add(-24 * time.Hour))
		var consuming sync.WaitGroup
		consuming.Go(consumeOne)
		if explanation, _ := c.diagnoseGroup(a); strings.Contains(explanation, "stalled") {
			t.Errorf("a record of an old event has just arrived: %s", explanation)
		}
		consuming.Wait()

		produce(time.Now().Add(24 * time.Hour))
		time.Sleep(20 * time.Minute)
		if explanation, _ := c.diagnoseGroup(a); !strings.Contains(explanation, "stalled") {
			t.Errorf("the group is stuck on a record from the future: %s", explanation)
		}
	})
}
