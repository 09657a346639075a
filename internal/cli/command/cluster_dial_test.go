package command

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/test/memnet"
)

func TestACommandWaitsBrieflyForAStartingNode(t *testing.T) {
	for _, c := range []struct {
		name     string
		seeds    []string
		startsIn time.Duration
		want     error
	}{
		{name: "quick start", seeds: []string{"n1:9092"}, startsIn: startGrace / 2},
		{name: "slow start", seeds: []string{"n1:9092"}, startsIn: 2 * startGrace, want: syscall.ECONNREFUSED},
		{
			name:     "other seeds",
			seeds:    []string{"n1:9092", "n2:9092"},
			startsIn: startGrace / 2,
			want:     syscall.ECONNREFUSED,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New()
				socket, listen, err := network.Bind("n1:9092")
				if err != nil {
					t.Fatal(err)
				}
				defer socket.Close()
				start := time.AfterFunc(c.startsIn, func() { _ = listen() })
				defer start.Stop()
				command := &Cluster{Timeout: time.Minute}
				dial := command.dialer(&ClientConfig{dial: network.Dialer("client")}, c.seeds)
				if _, err := dial(t.Context(), "tcp", "n1:9092"); !errors.Is(err, c.want) {
					t.Errorf("got %v, want %v", err, c.want)
				}
			})
		})
	}
}
