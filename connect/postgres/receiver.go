package postgres

import (
	"bytes"
	"time"
)

// The limits of the messages that a receiver holds, and of its wait for them.
const (
	maxAheadMessages = 1 << 16
	maxAheadBytes    = 16 << 20
	maxAheadWait     = 500 * time.Millisecond
)

// A receiver returns the messages of a replication connection in their order. It can read ahead, so that the stream
// sees which changes follow the current one; see toast.go and generated_query.go.
type receiver struct {
	receive func() ([]byte, error) // its result is valid until the next call
	taken   int64                  // the number of the last message that next has returned

	ahead   [][]byte // the messages from number taken+1 on
	size    int      // of ahead, in bytes
	reached lsn      // all transactions that commit before it were taken or are in ahead
	err     error    // follows ahead
}

// next returns the next message, which is valid until the next call of next or readAhead.
func (in *receiver) next() ([]byte, error) {
	in.taken++
	switch {
	case len(in.ahead) > 0:
		data := in.ahead[0]
		in.ahead[0] = nil
		in.ahead = in.ahead[1:]
		in.size -= len(data)
		return data, nil
	case in.err != nil:
		return nil, in.err
	}
	return in.receive()
}

// readAhead receives messages until it has all transactions that commit before a position, or reaches a limit. The
// server answers a status update each second, so no single message is awaited for longer.
func (in *receiver) readAhead(until lsn) {
	start := time.Now()
	for in.reached < until && in.err == nil && len(in.ahead) < maxAheadMessages && in.size < maxAheadBytes &&
		time.Since(start) < maxAheadWait {
		var data []byte
		if data, in.err = in.receive(); in.err != nil {
			return
		}
		in.ahead = append(in.ahead, bytes.Clone(data))
		in.size += len(data)
		r := &reader{data: data}
		switch kind, at := r.header(); kind {
		case keepaliveMessage:
			in.reached = max(in.reached, at)
		case 'C':
			in.reached = max(in.reached, r.commit())
		}
	}
}

// keepRows copies the rows of the current message, which may be nil, because readAhead reuses the message's buffer.
func keepRows(before, after *tuple) {
	for _, row := range [...]*tuple{before, after} {
		if row != nil {
			row.values = cloneValues(row.values)
		}
	}
}
