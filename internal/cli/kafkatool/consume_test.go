package kafkatool

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/ottlatest"
)

func TestAGroupThatStartsAtTheEndCommitsItsPosition(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	servers := ottlatest.NewCluster(t).Bootstrap()
	connect := func(opts ...kgo.Opt) (*kgo.Client, error) {
		return kgo.NewClient(append(opts, kgo.SeedBrokers(servers...))...)
	}
	client, err := connect(kgo.DefaultProduceTopic("t"), kgo.AllowAutoTopicCreation())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.ProduceSync(ctx, kgo.StringRecord("old")).FirstErr(); err != nil {
		t.Fatal(err)
	}
	env := Env{
		Out:     io.Discard,
		Err:     io.Discard,
		Connect: func(string, string, []string) (Cluster, error) { return Cluster{Client: connect}, nil },
	}
	code := make(chan int)
	go func() {
		code <- Run(ctx, env, "kafka-console-consumer", []string{
			"--bootstrap-server", servers[0], "--topic", "t", "--group", "g",
		})
	}()
	offset := int64(-1)
	for offset < 0 && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
		committed, _ := kadm.NewClient(client).FetchOffsets(ctx, "g")
		if o, ok := committed.Lookup("t", 0); ok && o.Err == nil {
			offset = o.At
		}
	}
	cancel()
	if got := <-code; got != 0 || offset != 1 {
		t.Errorf("exit code %d with the committed offset %d, want 0 and 1", got, offset)
	}
}
