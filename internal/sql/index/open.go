package index

import (
	"bytes"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/fetch"
	"ottla.dev/ottla/internal/sql"
)

// An index takes the records of a partition in order, so it ends at the first record of an open transaction. Other
// producers may have committed later records. Each lookup fetches those itself, until the transaction has ended.

// noteOpen takes the first result of a partition in a round.
func (r *round) noteOpen(result *fetch.Result) {
	if result.LastStable < 0 || result.HighWatermark <= result.LastStable {
		return
	}
	if r.open == nil {
		r.open = map[int32]fetch.Range{}
	}
	r.open[result.Cursor.Partition] = fetch.Range{From: fetch.At(result.LastStable), To: result.HighWatermark}
}

// withHeldBack adds the committed records in some ranges of offsets to the records of a lookup, if it needs them.
func (c *Client) withHeldBack(
	ctx context.Context, req sql.Request, open map[int32]fetch.Range, records []*kgo.Record, memory int64,
) ([]*kgo.Record, error) {
	filer := req.Lookup.NewFiler()
	add := func(r *kgo.Record) error {
		filing, err := filer.File(r)
		if err != nil {
			return unavailable(err)
		}
		contains := func(keys sql.KeyRange) bool {
			return bytes.Compare(keys.From, filing.Key) <= 0 && bytes.Compare(filing.Key, keys.To) < 0
		}
		if filing.Keep == sql.KeepNone || filing.Key != nil && !slices.ContainsFunc(req.Lookup.Ranges, contains) {
			return nil
		}
		records = append(records, r)
		if memory -= int64(len(r.Key) + len(r.Value) + recordOverhead); memory < 0 {
			return ErrTooMany
		}
		return nil
	}
	topic := fetch.NewTopic(c.cluster, req.Topic)
	for id, bounds := range open {
		if _, err := fetch.ReadPastOpen(ctx, topic, id, bounds, fetch.Config{Timeout: c.timeout}, add); err != nil {
			return nil, err
		}
	}
	return inOrder(records), nil // the index may have got the same records meanwhile
}
