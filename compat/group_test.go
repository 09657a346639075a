package compat_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/test/wait"
)

// Members from different clients and versions join one classic group in turn. Each resumes where
// the previous one stopped.
func TestGroup(t *testing.T) {
	fullOnly(t)
	b := newBroker(t)
	const (
		parts = 3
		each  = 20
	)
	b.createTopic(t, "shared", parts)
	cl := newClient(t, b.Addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Minute)
	defer cancel()
	var want, got []string
	for i := range 3 * each {
		value := fmt.Sprintf("value %02d", i)
		want = append(want, value)
		err := cl.ProduceSync(ctx, &kgo.Record{
			Topic:     "shared",
			Partition: int32(i % parts),
			Value:     []byte(value),
		}).FirstErr()
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, turn := range []struct {
		name     string
		peer     javaPeer
		protocol string
	}{
		{"java", newestJava(), ""},
		{"java-cooperative", newestJava(), "CooperativeStickyAssignor"},
		{"java-before", javaPeer{"kafka-tools", toolsVersion}, "RangeAssignor"},
	} {
		t.Run(turn.name, func(t *testing.T) {
			out := turn.peer.class(t, "Client").run(t, "group", b.Addr, "g", turn.protocol, "shared", fmt.Sprint(each))
			got = append(got, strings.Split(strings.TrimSpace(out), "\n")...)
		})
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("the group read %d values: %q", len(got), got)
	}
	wait.For(t, "an empty group", func() error { // the last member does not wait for its LeaveGroup response
		groups, err := kadm.NewClient(cl).DescribeGroups(ctx, "g")
		if g := groups["g"]; err == nil && (g.State != "Empty" || g.ProtocolType != "consumer") {
			err = fmt.Errorf("afterwards: %+v", g)
		}
		return err
	})
	b.stop(t)
}
