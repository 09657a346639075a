package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/bench/rig"
)

// fill starts Ottla in dir, calls write, and shuts the broker down cleanly.
func (b *bench) fill(ctx context.Context, dir string, write func(*kgo.Client) error) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	r, err := b.rig.Start(ctx, rig.Ottla, dir)
	if err != nil {
		return err
	}
	return errors.Join(writeTo(r, write), r.Stop(false))
}

// writeTo calls write with a client that is connected to r.
func writeTo(r *rig.Broker, write func(*kgo.Client) error) error {
	cl, err := kgo.NewClient(
		kgo.SeedBrokers(r.Addr),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(1_000_000),
		kgo.DisableIdempotentWrite(),
		kgo.MaxBufferedRecords(50_000),
		kgo.MetadataMinAge(100*time.Millisecond),
	)
	if err != nil {
		return err
	}
	defer cl.Close()
	return write(cl)
}

func create(ctx context.Context, cl *kgo.Client, topic string, parts int32, settings map[string]string) error {
	configs := map[string]*string{}
	for k, v := range settings {
		configs[k] = &v
	}
	resp, err := kadm.NewClient(cl).CreateTopic(ctx, parts, 1, configs, topic)
	return errors.Join(err, resp.Err)
}

// produce writes records of the given size to all partitions in round-robin order, until it has
// written the given number of bytes. The values are random and incompressible.
func produce(
	ctx context.Context, cl *kgo.Client, topic string, parts int32, bytes int64, size int, key func(n int) []byte,
) error {
	rng := rand.New(rand.NewPCG(3, 4))
	noise := make([]byte, 1<<20)
	for i := 0; i < len(noise); i += 8 {
		binary.LittleEndian.PutUint64(noise[i:], rng.Uint64())
	}
	var mu sync.Mutex
	var failed error
	for n := 0; int64(n)*int64(size) < bytes && ctx.Err() == nil; n++ {
		at := rng.IntN(len(noise) - size)
		r := &kgo.Record{Topic: topic, Partition: int32(n) % parts, Key: key(n), Value: noise[at : at+size-40]}
		cl.Produce(ctx, r, func(_ *kgo.Record, err error) {
			if err != nil {
				mu.Lock()
				failed = err
				mu.Unlock()
			}
		})
	}
	if err := cl.Flush(ctx); err != nil {
		return err
	}
	mu.Lock()
	defer mu.Unlock()
	return failed
}

// copyDir copies a node's log directory and returns the parent directory of the copy.
func (b *bench) copyDir(from string) (string, error) {
	dir, err := os.MkdirTemp(b.rig.Dir, "copy-")
	if err != nil {
		return "", err
	}
	return dir, os.CopyFS(filepath.Join(dir, "data"), os.DirFS(filepath.Join(from, "data")))
}

// sizeOf returns the total size of a topic's segments in bytes.
func sizeOf(data, topic string) (sum int64) {
	logs, _ := filepath.Glob(filepath.Join(data, fmt.Sprintf("%s-*", topic), "*.log"))
	for _, name := range logs {
		if info, err := os.Stat(name); err == nil && !strings.HasSuffix(filepath.Dir(name), "-delete") {
			sum += info.Size()
		}
	}
	return sum
}
