// Command app runs the jobs of bench/streams with package streams. java/Jobs.java is its equivalent for Kafka
// Streams. Its arguments are a broker and a state directory. Each line of standard input is either
// "JOB ID INPUT OUTPUT", which starts a job, or "stop", after which it prints "stopped ID".
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/streams"
)

type bid struct {
	Auction int64  `json:"auction"`
	Bidder  int64  `json:"bidder"`
	Price   int64  `json:"price"`
	Channel string `json:"channel"`
	Millis  int64  `json:"millis"`
	Extra   string `json:"extra"`
}

func build(job, input, output string) *streams.Builder {
	b := streams.NewBuilder()
	out := streams.NewTopic(output, streams.String, streams.Int64)
	if job == "windows" {
		bids := streams.From(b, streams.NewTopic(input, streams.String, streams.JSON[bid]())).
			Filter(func(_ string, b bid) bool { return b.Price > 0 })
		counts := bids.GroupByKey().Window(streams.Tumbling(10*time.Second, time.Second)).Count("counts").Coalesce()
		streams.SelectKey(streams.WindowedStream(counts), func(k streams.Windowed[string], _ int64) string {
			return k.Key + "@" + strconv.FormatInt(k.Start.UnixMilli(), 10)
		}).To(out)
		return b
	}
	words := streams.FlatMapValues(
		streams.From(b, streams.NewTopic(input, streams.Bytes, streams.String)),
		func(line string) []string { return strings.Split(line, " ") },
	)
	streams.GroupBy(words, "words", func(_ []byte, word string) string { return word }).
		Count("counts").
		Coalesce().
		Stream().
		To(out)
	return b
}

func main() {
	stop := func() {}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if len(words) != 4 {
			stop()
			continue
		}
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan struct{})
		stop = func() {
			cancel()
			<-done
			fmt.Println("stopped", words[1])
		}
		go func() {
			defer close(done)
			cfg := streams.Config{
				ID:       words[1],
				Client:   []kgo.Opt{kgo.SeedBrokers(os.Args[1])},
				StateDir: filepath.Join(os.Args[2], words[1]),
			}
			if err := streams.Run(ctx, build(words[0], words[2], words[3]), cfg); err != nil && ctx.Err() == nil {
				log.Fatal(err)
			}
		}()
	}
}
