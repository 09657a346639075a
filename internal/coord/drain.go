package coord

import (
	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
)

// drain accumulates the records and responses of the events that were taken from a Shard's queue
// together, so that they are written in one append.
type drain struct {
	next        model.Offset // offset of the next record
	records     []drained
	responses   []pendingResponse     // responses that wait for this drain's records
	abouts      map[string]struct{}   // keys (Result.About) that have records in this drain
	txns        map[int64]struct{}    // producers with transactional records or markers in this drain
	independent []independentResponse // responses that do not depend on this drain's records

	first *batch.Builder // builder of the first batch, which stays valid until the next drain is encoded
	large bool           // the first batch was large, so its buffer is not reused
}

type drained struct {
	by        model.Producer
	timestamp int64
	Record
	marker *Marker // set instead of Record for a transaction marker
	joined bool    // must be in the same batch as the previous record
}

type independentResponse struct {
	about string
	pendingResponse
}

// begin resets the drain and releases its references.
func (d *drain) begin(end model.Offset) {
	clear(d.records)
	clear(d.responses)
	clear(d.independent)
	d.next = end
	d.records = reuse(d.records)
	d.responses = reuse(d.responses)
	d.independent = reuse(d.independent)
	d.abouts = emptied(d.abouts)
	d.txns = emptied(d.txns)
}

// maxReusedLen is the largest capacity of an event, record or response slice that is reused for the
// next drain.
const maxReusedLen = 256

// maxReusedBytes is the size of the largest batch whose buffer is reused.
const maxReusedBytes = 16 << 10

// reuse returns list truncated to length zero, or nil if its capacity is too large to keep.
func reuse[T any](list []T) []T {
	if cap(list) > maxReusedLen {
		return nil
	}
	return list[:0]
}

// emptied returns the set cleared for reuse. A large map is dropped instead, because clearing it
// would always cost as much as at its peak size.
func emptied[K comparable](set map[K]struct{}) map[K]struct{} {
	if len(set) > maxReusedLen {
		return nil
	}
	clear(set)
	return set
}

// add adds a record and returns the offset that it will have.
func (d *drain) add(by model.Producer, now int64, r Record, joined bool) model.Offset {
	d.take(drained{by: by, timestamp: now, Record: r, joined: joined})
	return d.next - 1
}

// addMarker adds a transaction marker.
func (d *drain) addMarker(m Marker, now int64) {
	d.take(drained{by: m.Producer, timestamp: now, marker: &m})
}

func (d *drain) take(r drained) {
	d.records = append(d.records, r)
	d.next++
	if r.by != model.NoProducer {
		if d.txns == nil {
			d.txns = make(map[int64]struct{})
		}
		d.txns[r.by.ID] = struct{}{}
	}
}

// has reports whether the drain contains transactional records or a marker of the producer.
func (d *drain) has(producer int64) bool {
	_, ok := d.txns[producer]
	return ok
}

// wrote notes that the pending append has records for the given key (Result.About).
func (d *drain) wrote(about string) {
	if d.abouts == nil {
		d.abouts = make(map[string]struct{})
	}
	d.abouts[about] = struct{}{}
}

// wait adds a response. If the drain has records for the same key, the response waits for them to
// be committed.
func (d *drain) wait(about string, a pendingResponse) {
	if d.wroteAbout(about) || d.wroteAbout("") {
		d.responses = append(d.responses, a)
	} else {
		d.independent = append(d.independent, independentResponse{about, a})
	}
}

// wroteAbout reports whether the pending append has records for the given key (Result.About).
func (d *drain) wroteAbout(about string) bool {
	_, ok := d.abouts[about]
	return ok
}

func (d *drain) fail(err error) {
	deliver(nil, d.responses, err)
	for i := range d.independent {
		d.independent[i].deliver(nil, err)
	}
}

// batches encodes the records. Each marker gets its own batch, as does each run of records from one
// producer. A new batch also starts between two operations if the current one would grow too large.
// An operation that exceeds the batch limit on its own is not compressed, because loading limits
// the decompressed size.
func (d *drain) batches(cfg *ShardConfig) ([]batch.Batch, error) {
	limit := min(cfg.BatchBytes, loadMax)
	var out []batch.Batch
	for from := 0; from < len(d.records); {
		by := d.records[from].by
		if m := d.records[from].marker; m != nil {
			out = append(out, batch.EndTxnMarker(m.Producer, m.Commit, m.CoordinatorEpoch, d.records[from].timestamp))
			from++
			continue
		}
		opts := batch.Plain(0, cfg.Epoch)
		opts.Sequence = cfg.Sequence
		if by != model.NoProducer {
			opts.Producer = by
			opts.Transactional = true
		}
		if cfg.Codec != batch.None && d.resultSize(from) <= limit {
			opts.Codec = cfg.Codec
		}
		b := d.builder(cfg.Codecs, len(out), opts)
		at := from
		for ; at < len(d.records); at++ {
			r := &d.records[at]
			if r.by != by || r.marker != nil || at > from && !r.joined && b.Size()+d.resultSize(at) > limit {
				break
			}
			b.Add(r.timestamp, r.Key, r.Value)
		}
		one, err := b.Build()
		if err != nil {
			return nil, err
		}
		if len(out) == 0 {
			d.large = b.Size() > maxReusedBytes
		}
		out = append(out, one)
		from = at
	}
	return out, nil
}

// resultSize returns the total size of the indivisible records that start at index at.
func (d *drain) resultSize(at int) int {
	size := d.records[at].Size()
	for _, r := range d.records[at+1:] {
		if !r.joined {
			break
		}
		size += r.Size()
	}
	return size
}

// builder returns a builder for the i-th batch. The first builder is reused unless its last batch
// was large.
func (d *drain) builder(codecs *batch.Codecs, i int, opts batch.BuilderOptions) *batch.Builder {
	if i > 0 { // rare: the drain is large or contains transactions
		return codecs.NewBuilder(opts)
	}
	if d.first == nil || d.large {
		d.first = codecs.NewBuilder(opts)
	} else {
		d.first.Reset(opts)
	}
	return d.first
}
