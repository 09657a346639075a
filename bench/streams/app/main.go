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
	"runtime/pprof"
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

// row is a value of either side of a join.
type row struct {
	ID     int64  `json:"id"`
	Amount int64  `json:"amount"`
	Millis int64  `json:"millis"`
	Extra  string `json:"extra"`
}

func countWindows(b *streams.Builder, input string) streams.Stream[string, int64] {
	bids := streams.From(b, streams.NewTopic(input, streams.String, streams.JSON[bid]())).
		Filter(func(_ string, b bid) bool { return b.Price > 0 })
	counts := bids.GroupByKey().Window(streams.Tumbling(10*time.Second, time.Second)).Count("counts").Coalesce()
	return streams.SelectKey(streams.WindowedStream(counts), func(k streams.Windowed[string], _ int64) string {
		return k.Key + "@" + strconv.FormatInt(k.Start.UnixMilli(), 10)
	})
}

func countWords(b *streams.Builder, input string) streams.Stream[string, int64] {
	words := streams.FlatMapValues(
		streams.From(b, streams.NewTopic(input, streams.Bytes, streams.String)),
		func(line string) []string { return strings.Split(line, " ") },
	)
	return streams.GroupBy(words, "words", func(_ []byte, word string) string { return word }).
		Count("counts").
		Coalesce().
		Stream()
}

func addAmounts(left, right row) int64 { return left.Amount + right.Amount }

func build(job, input, output string) *streams.Builder {
	b := streams.NewBuilder()
	out := streams.NewTopic(output, streams.String, streams.Int64)
	left := streams.NewTopic(input+"-left", streams.String, streams.JSON[row]())
	right := streams.NewTopic(input+"-right", streams.String, streams.JSON[row]())
	switch job {
	case "windows":
		countWindows(b, input).To(out)
	case "words":
		countWords(b, input).To(out)
	case "join-streams":
		window := streams.Within(2*time.Minute, time.Second)
		streams.Join(streams.From(b, left), streams.From(b, right), "join", window, addAmounts).To(out)
	case "join-tables":
		streams.JoinTables(streams.TableOf(b, left), streams.TableOf(b, right), addAmounts).Stream().To(out)
	default:
		log.Fatalf("unknown job %q", job)
	}
	return b
}

// profile starts a CPU profile if PROFILES names a directory, and returns the function that ends it.
func profile(job string) (stop func()) {
	dir := os.Getenv("PROFILES")
	if dir == "" {
		return func() {}
	}
	file, err := os.Create(filepath.Join(dir, job+".pprof"))
	if err != nil {
		log.Fatal(err)
	}
	if err := pprof.StartCPUProfile(file); err != nil {
		log.Fatal(err)
	}
	return func() {
		pprof.StopCPUProfile()
		file.Close()
	}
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
			defer profile(words[0])()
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
