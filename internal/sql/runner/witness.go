package runner

import (
	"context"
	"errors"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/statetopic"
	"ottla.dev/ottla/internal/sql/catalog"
)

// witnessHeader is the header of a report that has the witness of the catalog.
const witnessHeader = "ottla-witness"

// witnessStore is a statetopic.WitnessStore. Every report repeats the witness, because their topic keeps only the last.
type witnessStore struct {
	runner *Runner

	mu      sync.Mutex
	witness []byte
}

// Load reads all reports, since the last stored ones may have no witness.
func (s *witnessStore) Load(ctx context.Context) (witness []byte, _ error) {
	_, err := statetopic.Read(ctx, s.runner.client, catalog.ReportTopic, requestTimeout, func(r *kgo.Record) {
		for _, header := range r.Headers {
			if header.Key == witnessHeader {
				witness = header.Value
			}
		}
	})
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return nil, nil
	}
	if err == nil {
		s.set(witness)
	}
	return witness, err
}

func (s *witnessStore) Store(_ context.Context, witness []byte) error {
	s.set(witness)
	return nil
}

func (s *witnessStore) set(witness []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.witness = witness
}

// headers returns those of the next report.
func (s *witnessStore) headers() []kgo.RecordHeader {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.witness == nil {
		return nil
	}
	return []kgo.RecordHeader{{Key: witnessHeader, Value: s.witness}}
}
