package checkpoint

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// This file stores a value of any size, a document, in the compacted topic __ottla_standby (docs/formats/standby.md).
//
// A checkpoint with many partitions and groups can be too large for one record. So a document is compressed and split
// into parts, with keys such as "checkpoint.0:dr" and "checkpoint.1:dr" for the standby "dr". A head record with the
// key "checkpoint:dr" follows, and has the number of parts and their SHA-256 digest. A reader switches to the new value
// only at a head whose digest matches, so it never uses a mix of old and new parts. A writer skips the parts that have
// not changed.

const (
	formatVersion = 1
	// partSize is well below the default limit of a record batch.
	partSize = 256 << 10
)

// The kinds of documents that a standby has.
const (
	checkpointKind = "checkpoint"
	settingsKind   = "settings"
	ledgerKind     = "ledger"
	brokersKind    = "brokers"
)

type documentID struct{ kind, standby string }

func (id documentID) headKey() []byte { return []byte(id.kind + ":" + id.standby) }

func (id documentID) partKey(part int) []byte {
	return fmt.Appendf(nil, "%s.%d:%s", id.kind, part, id.standby)
}

// noPart is the part number that parseKey returns for the key of a head.
const noPart = -1

func parseKey(key []byte) (_ documentID, part int, valid bool) {
	prefix, standby, valid := strings.Cut(string(key), ":")
	kind, number, isPart := strings.Cut(prefix, ".")
	if !isPart {
		return documentID{kind, standby}, noPart, valid
	}
	part, err := strconv.Atoi(number)
	return documentID{kind, standby}, part, valid && err == nil && part >= 0
}

// A head is the record that makes the parts before it the content of a document.
type head struct {
	Version int    `json:"version"`
	Parts   int    `json:"parts"`
	SHA256  string `json:"sha256"`

	// Only checkpoints use the remaining fields. They are in the head so that the checkpoint of an idle source, in
	// which only the time changes, takes a single small record.
	Time       time.Time `json:"time,omitzero"`
	Instant    bool      `json:"instant,omitempty"`
	NotInstant string    `json:"not_instant,omitempty"`
}

// A document is the state of one stored value, as far as the topic has been read.
type document struct {
	parts map[int][]byte // the latest value of each part
	head  head
	// content belongs to the last head whose parts were complete. It is nil if there is none.
	content *content
	// unreadable is the error of the last head, if this release cannot decode it.
	unreadable error
	// notBefore is a time by this broker's clock. A checkpoint whose read began then or later is newer than the stored
	// checkpoint (see Store.Save). It is when the stored checkpoint arrived, or its Time if this broker wrote it. own
	// is the Time of the last checkpoint that this broker wrote.
	notBefore, own time.Time
}

// content is one version of a document's value. It is immutable.
type content struct {
	compressed []byte
	digest     string
	// checkpoint decodes the content on first use. Most old versions that a starting broker reads are never decoded.
	checkpoint func() (*Checkpoint, error)
}

func newContent(compressed []byte) *content {
	sum := sha256.Sum256(compressed)
	c := &content{compressed: compressed, digest: hex.EncodeToString(sum[:])}
	c.checkpoint = sync.OnceValues(func() (*Checkpoint, error) {
		data, err := c.data()
		if err != nil {
			return nil, err
		}
		return decodeBody(data)
	})
	return c
}

func compress(data []byte) (*content, error) {
	var compressed bytes.Buffer
	w, err := gzip.NewWriterLevel(&compressed, gzip.BestSpeed)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(data)
	if err = errors.Join(err, w.Close()); err != nil {
		return nil, err
	}
	return newContent(compressed.Bytes()), nil
}

func (c *content) data() ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(c.compressed))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

func (d *document) applyPart(part int, value []byte) {
	if value == nil {
		delete(d.parts, part)
		return
	}
	d.parts[part] = bytes.Clone(value)
}

// applyHead applies a head record that has arrived at the time now. A nil value deletes the document.
func (d *document) applyHead(value []byte, now time.Time) {
	d.notBefore = now
	d.unreadable = nil
	if value == nil {
		d.content = nil
		return
	}
	var h head
	if json.Unmarshal(value, &h) != nil {
		return // no release writes such a head, and the next head replaces it
	}
	// This broker has written the checkpoint, so its Time is from the local clock, and can be compared with the next
	// checkpoint's.
	if !d.own.IsZero() && h.Time.Equal(d.own) {
		d.notBefore = d.own
	}
	if h.Version != formatVersion {
		d.content = nil
		d.unreadable = fmt.Errorf("it has format version %d, which needs a later release", h.Version)
		return
	}
	// Only the head has changed. Keep the content, which may already be decoded.
	if d.content != nil && d.content.digest == h.SHA256 {
		d.head = h
		return
	}
	var joined []byte
	// The minimum bounds the loop if a damaged head claims a huge number of parts.
	for part := range min(h.Parts, len(d.parts)) {
		joined = append(joined, d.parts[part]...)
	}
	// If the digest differs, compaction has removed a part in favor of a later version, whose head is still to come.
	if c := newContent(joined); c.digest == h.SHA256 {
		d.head = h
		d.content = c
	}
}

// replacement returns the records that give the document a new content: the parts that differ, the head, and tombstones
// for surplus parts.
func (d *document) replacement(id documentID, h head, c *content) (records []*kgo.Record, _ error) {
	h.Version = formatVersion
	h.SHA256 = c.digest
	for part := range slices.Chunk(c.compressed, partSize) {
		// h.Parts counts from 0, so it is also the number of the current part.
		if !bytes.Equal(part, d.parts[h.Parts]) {
			records = append(records, &kgo.Record{Key: id.partKey(h.Parts), Value: part})
		}
		h.Parts++
	}
	value, err := json.Marshal(h)
	records = append(records, &kgo.Record{Key: id.headKey(), Value: value})
	return append(records, d.tombstones(id, h.Parts)...), err
}

// removal returns the records that delete the document.
func (d *document) removal(id documentID) []*kgo.Record {
	return append([]*kgo.Record{{Key: id.headKey()}}, d.tombstones(id, 0)...)
}

func (d *document) tombstones(id documentID, from int) (records []*kgo.Record) {
	for _, part := range slices.Sorted(maps.Keys(d.parts)) {
		if part >= from {
			records = append(records, &kgo.Record{Key: id.partKey(part)})
		}
	}
	return records
}
