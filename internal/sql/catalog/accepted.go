package catalog

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/statetopic"
)

// ALTER MATERIALIZED VIEW v ACCEPT LOSS makes a view readable again after it has dropped late rows or broken records.
// The acceptance is a record of its own, because a change of the entry would invalidate its owner's signature.

// acceptedPrefix starts the key of such a record, and the key of the entry follows. No entry has such a key.
const acceptedPrefix = "/accepted/"

type acceptedLoss struct {
	Until int64 `json:"until_ms"`
}

// applyAccepted reports whether r is the record of an accepted loss, and applies it if so.
func (c *Catalog) applyAccepted(r *kgo.Record) bool {
	key, found := strings.CutPrefix(string(r.Key), acceptedPrefix)
	if found {
		var accepted acceptedLoss
		_ = json.Unmarshal(r.Value, &accepted) // a tombstone accepts nothing
		c.accepted[key] = accepted.Until
	}
	return found
}

// WriteAcceptedLoss stores Entry.AcceptedLoss. For 0, it removes the record.
func WriteAcceptedLoss(ctx context.Context, connect statetopic.Connect, e Entry) error {
	r := &kgo.Record{Topic: Topic, Key: []byte(acceptedPrefix + e.Key())}
	if e.AcceptedLoss != 0 {
		r.Value, _ = json.Marshal(acceptedLoss{Until: e.AcceptedLoss}) // a number always encodes
	}
	return statetopic.Append(ctx, connect, r)
}
