package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"
)

// chill keeps a topic's segments out of the page cache until ctx ends, so that who reads them
// again and again reads from the disk each time.
func chill(ctx context.Context, data, topic string) error {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		if err := eachSegment(data, topic, evict); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func eachSegment(data, topic string, do func(*os.File) error) error {
	names, err := filepath.Glob(filepath.Join(data, topic+"-*", "*.log"))
	if err != nil {
		return err
	}
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		if err := errors.Join(do(f), f.Close()); err != nil {
			return err
		}
	}
	return nil
}
