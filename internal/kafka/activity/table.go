package activity

import "slices"

const (
	// maxRows is the size of a table, and keptRows the number of rows that a full table keeps for each measure.
	// A client with more than 1/keptRows of the requests or bytes is therefore always in the table.
	maxRows  = 1024
	keptRows = 128
)

// counts holds the three measures of traffic.
type counts [3]int64

const (
	requests = iota
	bytesIn
	bytesOut
)

func (c *counts) add(other counts) {
	for i, n := range other {
		c[i] += n
	}
}

func (c *counts) per(seconds float64) Rates {
	return Rates{float64(c[requests]) / seconds, float64(c[bytesIn]) / seconds, float64(c[bytesOut]) / seconds}
}

// table counts traffic by key in bounded memory, with a variant of the Space-Saving algorithm (Metwally et al., 2005).
//
// Say a busy client opens a connection for each request, among a million clients that send one request each. If a full
// table simply kept its largest rows, it could forget the busy client each time before its count has grown. A new row
// therefore competes with a head start: the most that the table may have forgotten about its key.
type table struct {
	rows      map[Client]*tableRow
	forgotten counts // an upper bound on the traffic of any key that has no row
	pruned    bool
}

type tableRow struct {
	counted       counts
	headStart     counts
	address       string
	moreAddresses bool
}

// add counts traffic for a key. address is the address to show with the key, if any.
func (t *table) add(key Client, address string, n counts) {
	r := t.rows[key]
	if r == nil {
		if t.rows == nil {
			t.rows = make(map[Client]*tableRow)
		}
		if len(t.rows) >= maxRows {
			t.prune()
		}
		r = &tableRow{headStart: t.forgotten, address: address}
		t.rows[key] = r
	}
	r.counted.add(n)
	r.moreAddresses = r.moreAddresses || r.address != address
}

// prune removes the rows that are not among the keptRows largest by any measure.
func (t *table) prune() {
	t.pruned = true
	values := make([]int64, 0, len(t.rows))
	for i := range t.forgotten {
		values = values[:0]
		for _, r := range t.rows {
			values = append(values, r.counted[i]+r.headStart[i])
		}
		slices.Sort(values)
		t.forgotten[i] = max(t.forgotten[i], values[len(values)-1-keptRows])
	}
	for key, r := range t.rows {
		isLarge := false
		for i, limit := range t.forgotten {
			isLarge = isLarge || r.counted[i]+r.headStart[i] > limit
		}
		if !isLarge {
			delete(t.rows, key)
		}
	}
}

// list returns the rows, as rates over a number of seconds.
func (t *table) list(seconds float64) (rows []Row) {
	for key, r := range t.rows {
		key.Address = r.address
		rows = append(rows, Row{Client: key, Rates: r.counted.per(seconds), MoreAddresses: r.moreAddresses})
	}
	return rows
}
