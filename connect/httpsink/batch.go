package httpsink

import "ottla.dev/ottla/connect"

const (
	maxPendingBytes = 8 << 20 // of rendered records; more are rendered after these are sent
	maxRecordBytes  = 64 << 20
)

// entry is a rendered record.
type entry struct {
	record   *connect.SinkRecord
	position int // in its Put
	body     []byte
}

// destination is what the records of a batch have in common.
type destination struct{ method, url, batchKey string }

// batch is the records of one request.
type batch struct {
	destination
	entries []entry
	err     error // of the only entry, which cannot be rendered
}

// planner groups records into batches, which are sent in the order in which they were started. A
// record joins an earlier batch only if it does not overtake a record with the same key.
type planner struct {
	size    int
	batches []*batch
	bytes   int
	open    map[destination]int // the index of the latest batch
	latest  map[recordKey]int   // the index of the batch with the key's latest record
}

type recordKey struct{ topic, key string }

func newPlanner(size int) *planner {
	return &planner{size: size, open: map[destination]int{}, latest: map[recordKey]int{}}
}

func (p *planner) add(e entry, to destination, err error) {
	var key recordKey
	if p.size > 1 && e.record.Key != nil {
		key = recordKey{e.record.Topic, text(e.record.Key)}
	}
	i, found := p.open[to]
	if !found || err != nil || to.method == "DELETE" || len(p.batches[i].entries) >= p.size || i < p.latest[key] {
		i = len(p.batches)
		p.batches = append(p.batches, &batch{destination: to, err: err})
		if err == nil {
			p.open[to] = i
		}
	}
	if key != (recordKey{}) {
		p.latest[key] = i
	}
	if to.method == "DELETE" { // a later record for this URL must not precede it, whatever its key
		clear(p.open)
	}
	p.batches[i].entries = append(p.batches[i].entries, e)
	p.bytes += len(e.body) + len(to.url) + len(to.batchKey) + len(key.key)
}

// render returns a record's destination and its part of the body.
func (s *sink) render(r *connect.SinkRecord) (to destination, body []byte, err error) {
	if r.Value == nil && s.onNull == "fail" {
		return to, nil, s.tombstone
	}
	if r, err = s.convert(r); err == nil {
		err = s.checkWhole(r)
	}
	if err != nil {
		return to, nil, err
	}
	if to.url, err = s.url.expand(r); err != nil || r.Value == nil {
		to.method = "DELETE"
		return to, nil, err
	}
	to.method = s.method
	to.batchKey, _ = s.batchKey.expand(func(name string) (string, error) { return text(lookup(r, name)), nil })
	if s.format == formatJSON || s.format == formatTextOrJSON && !isText(r.Value) {
		body, err = s.encoder.Append(nil, r.ValueSchema, r.Value)
		return to, body, err
	}
	body = []byte(text(r.Value))
	for i := 0; i < len(s.replacements) && err == nil; i++ {
		body, err = s.replacements[i].apply(r, body)
	}
	return to, body, err
}

func isText(value any) bool {
	switch value.(type) {
	case string, []byte:
		return true
	}
	return false
}

func (s *settings) body(b *batch) []byte {
	if b.method == "DELETE" {
		return nil
	}
	body := []byte(s.prefix)
	for i, e := range b.entries {
		if i > 0 {
			body = append(body, s.separator...)
		}
		body = append(body, e.body...)
	}
	return append(body, s.suffix...)
}
