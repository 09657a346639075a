package streams_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// job is a program of app/main.go and java/Jobs.java with its input. Its result for a key is a number that only grows.
type job struct {
	name, program, input string
	// fill writes the input. It returns the number of records, and the sum of the last results of all keys.
	fill func(input string) (records, total int)
}

func (g *rig) jobs() []job {
	return []job{
		{"Count in windows", "windows", "bid", func(string) (int, int) {
			bids := g.fillNexmark()
			return bids, bids
		}},
		{"Word count", "words", "words", func(input string) (int, int) {
			return g.fillWords(input, *events/4, 10_000)
		}},
		{"Word count, large state", "words", "rare", func(input string) (int, int) {
			return g.fillWords(input, *events/8, 20_000_000)
		}},
		{"Windowed join", "join-streams", "pairs", func(input string) (int, int) {
			return g.fillPairs(input, *events/5)
		}},
		{"Table join", "join-tables", "tables", func(input string) (int, int) {
			return g.fillTables(input, *events/5*2, *events/8)
		}},
	}
}

// fillWords writes lines of four words. The first quarter of the possible words makes half of the text.
func (g *rig) fillWords(topic string, lines, vocabulary int) (records, total int) {
	g.create(topic)
	r := rand.New(rand.NewPCG(3, 4))
	word := func() int {
		f := r.Float64()
		return int(f * f * float64(vocabulary))
	}
	g.fill(lines, func(i int) *kgo.Record {
		return &kgo.Record{
			Topic: topic,
			Key:   strconv.AppendInt(nil, int64(i), 10),
			Value: fmt.Appendf(nil, "word%d word%d word%d word%d", word(), word(), word(), word()),
		}
	})
	return lines, 4 * lines
}

// joinRecord returns an input of a join, of about 150 bytes. Its key is a hash of id, so keys arrive in no order.
func joinRecord(r *rand.Rand, topic string, id, amount, millis int) *kgo.Record {
	at := time.UnixMilli(1.7e12 + int64(millis))
	return &kgo.Record{
		Topic:     topic,
		Key:       fmt.Appendf(nil, "%016x", rand.NewPCG(uint64(id), 0).Uint64()),
		Timestamp: at,
		Value: fmt.Appendf(nil, `{"id":%d,"amount":%d,"millis":%d,"extra":"%036d%036d"}`,
			id, amount, at.UnixMilli(), r.Int64(), r.Int64()),
	}
}

// fillPairs writes a left record with a new key for each millisecond, and its right partner at a random time within
// the next two minutes, like orders and their payments.
func (g *rig) fillPairs(input string, pairs int) (records, total int) {
	const windowMillis = 120_000
	type event struct {
		topic      string
		id, millis int
	}
	left := input + "-left"
	right := input + "-right"
	g.create(left, right)
	r := rand.New(rand.NewPCG(5, 6))
	var all []event
	for id := range pairs {
		all = append(all, event{left, id, id}, event{right, id, id + r.IntN(windowMillis)})
	}
	slices.SortFunc(all, func(a, b event) int { return cmp.Compare(a.millis, b.millis) })
	g.fill(len(all), func(i int) *kgo.Record {
		amount := 1 + r.IntN(1000)
		total += amount
		return joinRecord(r, all[i].topic, all[i].id, amount, all[i].millis)
	})
	return len(all), total
}

// fillTables writes changes to two tables in turns. Each sets the row of a uniformly random key.
func (g *rig) fillTables(input string, changes, keys int) (records, total int) {
	topics := []string{input + "-left", input + "-right"}
	g.create(topics...)
	r := rand.New(rand.NewPCG(7, 8))
	amounts := make([][2]int, keys)
	g.fill(changes, func(i int) *kgo.Record {
		id := r.IntN(keys)
		side := i % len(topics)
		amounts[id][side] += 1 + r.IntN(1000)
		return joinRecord(r, topics[side], id, amounts[id][side], i)
	})
	for _, amount := range amounts {
		if amount[0] > 0 && amount[1] > 0 {
			total += amount[0] + amount[1]
		}
	}
	return changes, total
}
