package commands

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/bubble"
	"ottla.dev/ottla/internal/test/memcluster"
	"ottla.dev/ottla/internal/test/standbytest"
)

// This file checks that the clusters agree on which of them has a topic's current records, whatever else happens to it.

const north = " -b c1:9092"

// startNorth starts a third cluster, as the standby of another.
func (r regions) startNorth(t *testing.T, source string) {
	r.StartThird(t, memcluster.Props{"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1"})
	r.must("standby create dr --execute --source "+source+north, "")
}

// addPartition gives orders a second partition, with one record.
func (r regions) addPartition(s *standbytest.Site) {
	r.t.Helper()
	if _, err := s.Admin().UpdatePartitions(r.t.Context(), 2, "orders"); err != nil {
		r.t.Fatal(err)
	}
	settle()
	producer := s.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err := producer.ProduceSync(r.t.Context(), &kgo.Record{Topic: "orders", Partition: 1}).FirstErr(); err != nil {
		r.t.Fatal(err)
	}
}

// deleteOrders deletes the topic, and lets the standbys notice that.
func (r regions) deleteOrders(s *standbytest.Site) {
	r.t.Helper()
	if _, err := s.Admin().DeleteTopic(r.t.Context(), "orders"); err != nil {
		r.t.Fatal(err)
	}
	bubble.Elapse(time.Minute)
}

// failOverAfterASwitchBack leaves orders promoted in both clusters, and later in west.
func (r regions) failOverAfterASwitchBack() {
	r.follow()
	r.must("standby promote dr --execute"+west, "")
	r.must("standby promote dr --execute"+east, "")
	r.B.AwaitCheckpoint("dr")
	r.must(failover+west, "")
}

func TestAReleaseDoesNotMakeAnEarlierPromotionTheLaterOne(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.failOverAfterASwitchBack()
		r.must("produce orders"+west, "live")
		r.must("produce clash"+east, "east")
		r.must("produce clash"+west, "west")
		r.expect(failback, 3, "topic clash: both clusters have")
		r.expect(strings.Replace(failback, west, east, 1), 1, "run the command there")
		r.expect("standby release --force --execute"+east, 0, "made orders writable")
		bubble.Elapse(time.Minute)
		r.omits("standby status"+west, "on the other one")
		r.expect("standby status"+east, 3, "promoted orders later")
		r.expect(failback+" --exclude-topics clash", 0, "start the applications there")
		r.equal("east", r.committed("orders", east), "live")
	})
}

func TestASecondStandbyDoesNotTakeOverUnnoticed(t *testing.T) {
	for name, source := range map[string]string{"two standbys": "a1:9092", "chain": "b1:9092"} {
		t.Run(name, func(t *testing.T) {
			inRegions(t, func(t *testing.T, r regions) {
				r.follow()
				r.startNorth(t, source)
				live := east
				if name != "chain" {
					r.must("standby promote dr --execute"+west, "")
					live = west
				}
				for _, flag := range []string{" --no-reverse", " --no-source"} {
					r.expect("standby promote dr --execute"+flag+north,
						1, "the source copies orders from another cluster")
				}
				r.must(failover+north, "")
				r.must("produce orders"+live, "late")
				bubble.Elapse(time.Minute)
				r.expect("standby status dr"+north,
					3, "the source copies orders from a third cluster", "1 later offset")
				r.expect("standby status dr"+west, 0)
			})
		})
	}
}

func TestASwitchOverDoesNotPromoteTheOldCopyOfATopicThatIsBack(t *testing.T) {
	for name, command := range map[string]string{"undeleted": "topic undelete", "recreated": "topic create"} {
		t.Run(name, func(t *testing.T) {
			inRegions(t, func(_ *testing.T, r regions) {
				r.follow()
				r.deleteOrders(r.A)
				r.must(command+" orders"+east, "")
				settle()
				r.must("produce orders"+east, "new")
				const promote = "standby promote dr --no-reverse --execute" + west
				if name == "undeleted" {
					r.expect(promote, 1, "the source has orders again", "ottla standby resync")
					r.must("standby resync dr --execute"+west, "")
				}
				bubble.Elapse(time.Minute)
				r.must(promote, "")
				r.equal("west", r.committed("orders", west), "new")
			})
		})
	}
}

func TestAddedPartitionsHideNoLaterWrites(t *testing.T) {
	t.Run("in the standby", func(t *testing.T) {
		inRegions(t, func(_ *testing.T, r regions) {
			r.follow()
			r.must(failover+west, "")
			r.addPartition(r.B)
			r.must("produce orders"+east, "late")
			bubble.Elapse(time.Minute)
			r.expect("standby status"+west, 3, "1 offset of orders")
		})
	})
	t.Run("in the source", func(t *testing.T) {
		inRegions(t, func(_ *testing.T, r regions) {
			r.follow()
			r.must(failover+west, "")
			r.addPartition(r.A)
			bubble.Elapse(time.Minute)
			r.expect("standby status"+west, 3, "1 offset of orders")
		})
	})
	t.Run("after two promotions", func(t *testing.T) {
		inRegions(t, func(_ *testing.T, r regions) {
			r.failOverAfterASwitchBack()
			r.addPartition(r.A)
			bubble.Elapse(time.Minute)
			r.expect("standby status"+east, 3, "promoted orders later")
		})
	})
}

func TestAnEndedStandbyReportsThatLaterWritesAreUnknown(t *testing.T) {
	const (
		jaas  = "listener.name.plaintext.plain.sasl.jaas.config"
		users = `org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="admin" ` +
			`user_admin="admin" user_`
		renew = "standby create dr --login-only --source-config $DIR/"
	)
	props := memcluster.Props{
		"listener.security.protocol.map":       "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
		"sasl.enabled.mechanisms":              "PLAIN",
		"sasl.mechanism.inter.broker.protocol": "PLAIN",
		jaas:                                   users + `old="old";`,
	}
	inEmptyRegions(t, 1, props, func(_ *testing.T, r regions) {
		for _, user := range []string{"admin", "old", "new"} {
			r.write(user,
				"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username="+user+"\nsasl.password="+user)
		}
		r.flags = func(string) string { return "--command-config $DIR/admin" }
		r.must("produce orders"+east, "first")
		r.must("standby create dr --source a1:9092 --source-config $DIR/old --exclude-groups x --execute"+west, "")
		r.must("standby promote dr --no-source --execute"+west, "")
		bubble.Elapse(time.Minute)
		r.omits("standby status dr"+west, "unknown")

		source := r.A.Node(1)
		r.A.Stop(source)
		bubble.Elapse(time.Minute)
		r.expect("standby status dr"+west, 0, "idle", "later writes to orders are unknown: cannot reach the source")

		maps.Copy(source.Props, memcluster.Props{jaas: users + `new="new";`})
		r.A.Start(source)
		r.must("produce orders"+east, "late")
		r.must("produce unrelated"+east, "not copied")
		bubble.Elapse(time.Minute)
		r.expect("standby status dr"+west, 3, "degraded", "are unknown", "SASL", "--login-only")

		r.expect(renew+"old --execute"+west, 3, "SASL")
		r.expect(renew+"new --source b1:9092 --execute"+west, 3)
		r.expect(renew+"new --no-acls"+west, 2, "--no-acls")
		r.expect(renew+"new"+west, 0, "dry run")
		bubble.Elapse(time.Minute)
		r.expect("standby status dr"+west, 3, "are unknown")
		r.expect(renew+"new --execute"+west, 0, "stored the login")
		bubble.Elapse(time.Minute)
		r.expect("standby status dr"+west, 3, "1 offset of orders", "--exclude-groups x", "0 standby,")
	})
}

func TestAFailbackReturnsAMirrorThatTheFilterHasExcluded(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.must("produce other"+east, "other")
		r.must("produce left"+east, "left")
		r.follow()
		r.must("standby create dr --exclude-topics ord.* --execute"+west, "")
		r.must(failover+west, "")
		r.must("produce orders"+west, "live")
		r.must("produce ordinals"+west, "stays excluded")
		r.expect(failback+" --exclude-topics left", 0, "start the applications there")
		r.equal("east", r.committed("orders", east), "live")
		r.omits("topic list"+east, "ordinals")

		// The topic that the first failback has left out is east's own since then.
		r.must("produce left"+east, "east")
		r.must("produce orders"+east, "back")
		r.B.AwaitCheckpoint("dr")
		r.must(failover+west, "")
		r.expect(failback, 0, "are excluded, and stay as they are in both clusters: left")
		r.equal("left", r.committed("left", east), "east", "left")
		r.equal("west", r.committed("orders", west), "back", "live")
	})
}

func TestAnUndeletedTopicKeepsItsRole(t *testing.T) {
	t.Run("promoted", func(t *testing.T) {
		inRegions(t, func(_ *testing.T, r regions) {
			r.follow()
			r.must(failover+west, "")
			r.must("produce orders"+east, "late")
			r.must("produce orders"+west, "live")
			r.deleteOrders(r.B)
			r.must("topic undelete orders"+west, "")
			bubble.Elapse(time.Minute)
			r.expect("standby status"+west, 3, "1 offset of orders")
			r.must(failback, "")
			r.equal("saved", r.saved(), "late")
			r.equal("east", r.committed("orders", east), "live")
		})
	})
	t.Run("promoted before a failback", func(t *testing.T) {
		inRegions(t, func(_ *testing.T, r regions) {
			r.must("produce other"+east, "first")
			r.follow()
			r.must(failover+west, "")
			r.deleteOrders(r.B)
			r.must("topic delete orders --yes"+east, "")
			r.must(failback, "")
			r.must("topic undelete orders"+east, "")
			r.must("topic undelete orders"+west, "")
			settle()
			r.must("produce orders"+east, "live")
			r.expect("standby failback dr --save $DIR/again.json --no-switch --execute"+west, 0)
			r.equal("east", r.committed("orders", east), "live")
		})
	})
	t.Run("read-only", func(t *testing.T) {
		inRegions(t, func(t *testing.T, r regions) {
			r.A.SetReadOnly("orders")
			r.deleteOrders(r.A)
			r.must("topic undelete orders"+east, "")
			settle()
			if code, text := r.run("produce orders"+east, "x"); code == 0 || !strings.Contains(text, "read-only") {
				t.Fatalf("a write has the exit code %d: %s", code, text)
			}
			r.must("standby release --execute"+east, "")
			r.must("produce orders"+east, "x")
		})
	})
}

func TestATopicThatTheSourceHasDeletedDoesNotBlockASwitchOver(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.must("produce other"+east, "first")
		r.follow()
		r.deleteOrders(r.A)
		r.must("standby promote dr --topics orders --no-reverse --execute"+west, "") // the deletion was a mistake
		r.expect("standby promote dr --execute"+west, 0, "promoted 2 topics", "the source is now the standby",
			"does not copy these topics yet: orders")
		r.must("produce other"+west, "second")
		r.must("produce orders"+west, "kept")
		r.expect("standby status"+east, 3)
		r.expect(failback, 3, "ottla topic delete orders --erase")
		r.must("topic delete orders --erase --yes"+east, "")
		bubble.Elapse(time.Minute)
		r.equal("other", r.committed("other", east), "first", "second")
		r.equal("orders", r.committed("orders", east), "kept")
	})
}

func TestASwitchOverThatGivesUpReleasesTheTopicsThatAreLeft(t *testing.T) {
	inRegions(t, func(_ *testing.T, r regions) {
		r.must("produce other"+east, "first")
		r.follow()
		r.deleteOrders(r.A)
		r.must("group reset-offsets stays --topic other --to-earliest --execute"+east, "")
		r.A.Client(kgo.ConsumerGroup("stays"), kgo.ConsumeTopics("other")).PollFetches(r.t.Context())
		code, text := r.run("standby promote dr --wait 5s --execute"+west, "")
		if code == 0 || !strings.Contains(text, "members at the source") ||
			strings.Contains(text, "still be read-only") {
			r.t.Fatalf("exit code %d: %s", code, text)
		}
		r.must("produce other"+east, "second")
	})
}
