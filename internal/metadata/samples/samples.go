// Package samples holds the last day of the figures that the console draws as charts, so that an operator can see last
// night's traffic or lag without a monitoring system. It is pure.
//
// Each broker adds a value per minute to each series of its Day. All brokers count minutes in Unix time, so the console
// can combine the series that it gets from them through Operation. A minute in which a broker did not run, or did not
// know a figure, is Missing and never 0, so that an outage does not look like an idle period.
//
// A Day takes less than 1 MB, in memory and encoded, because it limits the number of its series.
package samples

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

const (
	// Step is the time between two samples.
	Step = time.Minute
	// PerDay is the number of samples in a series.
	PerDay = 24 * 60
	// Missing is the value of a minute without a sample. No figure is negative.
	Missing = -1
)

// Minute is a Unix time in minutes. The sample of a rate covers the minute that ends at this time.
type Minute int64

// MinuteOf returns the last full minute at or before t.
func MinuteOf(t time.Time) Minute { return Minute(t.Unix() / 60) }

// Time returns m as a time.
func (m Minute) Time() time.Time { return time.Unix(int64(m)*60, 0) }

// slot returns the index of m in a ring.
func (m Minute) slot() int { return int((m%PerDay + PerDay) % PerDay) }

// Kind identifies the quantity that a series measures. The numbers are stored and sent between nodes, so they must not
// change.
type Kind uint8

// The kinds of series. Rates are per second, and latencies in seconds.
const (
	RecordsIn        Kind = 1 // without internal topics
	BytesIn          Kind = 2
	BytesOut         Kind = 3
	ProduceMedian    Kind = 4
	ProduceP99       Kind = 5
	GroupLag         Kind = 6 // in records, of a group that the broker coordinates
	ConnectorRecords Kind = 7 // the rate of a connector's tasks in the broker's process
)

// These limits keep a Day below MaxBytes.
const (
	maxGroups     = 120
	maxConnectors = 24
	maxName       = math.MaxUint8
)

// MaxBytes is more than the size of any Day.
const MaxBytes = 1_000_000

// maxSeries returns how many series of the kind a Day keeps.
func (k Kind) maxSeries() int {
	switch k {
	case RecordsIn, BytesIn, BytesOut, ProduceMedian, ProduceP99:
		return 1
	case GroupLag:
		return maxGroups
	case ConnectorRecords:
		return maxConnectors
	}
	return 0
}

// Key identifies a series.
type Key struct {
	Kind Kind   `json:"kind"`
	Name string `json:"name,omitempty"` // of the group or the connector
}

func (k Key) compare(other Key) int {
	return cmp.Or(cmp.Compare(k.Kind, other.Kind), cmp.Compare(k.Name, other.Name))
}

// Operation takes a Request and returns a Response. It requires DESCRIBE on the cluster.
const Operation = "samples.read"

// MaxKeys is the largest number of series in a Request.
const MaxKeys = 16

// Request selects Count minutes of some series, up to and including Last.
type Request struct {
	Keys  []Key  `json:"keys"`
	Last  Minute `json:"last"`
	Count int    `json:"count"`
}

// Response has the values for each key of a Request, the oldest first.
type Response struct {
	Series [][]float32 `json:"series"`
}

// ring holds the values of a series, each at the slot of its minute.
type ring [PerDay]float32

// Day is the samples of the 24 hours up to the latest one. The zero value is empty. It is not safe for concurrent use.
type Day struct {
	last   Minute
	series map[Key]*ring
}

// Last returns the minute of the latest sample, or 0.
func (d *Day) Last() Minute { return d.last }

// Add stores the values of one minute.
func (d *Day) Add(at Minute, values map[Key]float64) {
	d.moveTo(at)
	d.selectSeries(values)
	for key, r := range d.series {
		if value, ok := values[key]; ok && isValid(value) {
			r[at.slot()] = float32(value)
		}
	}
}

// isValid reports whether a value can be stored as a sample. NaN fails both comparisons.
func isValid(value float64) bool { return value >= 0 && value <= math.MaxFloat32 }

// moveTo makes at the latest minute, and clears the slots between it and the previous latest minute. They hold the
// values of a day ago or, if the clock was set back, values that would now be in the future.
func (d *Day) moveTo(at Minute) {
	first := min(d.last+1, at)
	last := min(max(d.last, at), first+PerDay)
	for _, r := range d.series {
		for m := first; m <= last; m++ {
			r[m.slot()] = Missing
		}
	}
	d.last = at
}

// selectSeries adds and drops series. With more groups than fit, it keeps the groups with the highest lag of the day,
// whose charts an operator is most likely to open, and likewise the busiest connectors.
func (d *Day) selectSeries(values map[Key]float64) {
	peaks := make(map[Key]float32, len(values))
	for key, r := range d.series {
		peaks[key] = slices.Max(r[:])
	}
	// The existing series come first and the sort is stable, so a new series with an equal peak displaces none.
	keys := slices.SortedFunc(maps.Keys(d.series), Key.compare)
	for _, key := range slices.SortedFunc(maps.Keys(values), Key.compare) {
		if !isValid(values[key]) || len(key.Name) > maxName {
			continue
		}
		peaks[key] = max(peaks[key], float32(values[key]))
		if d.series[key] == nil {
			keys = append(keys, key)
		}
	}
	slices.SortStableFunc(keys, func(a, b Key) int { return cmp.Compare(peaks[b], peaks[a]) })

	kept := make(map[Key]*ring, len(d.series))
	counts := make(map[Kind]int)
	for _, key := range keys {
		// A series without a sample for a whole day, such as a deleted group's, is dropped too.
		if peaks[key] == Missing || counts[key.Kind] == key.Kind.maxSeries() {
			continue
		}
		counts[key.Kind]++
		kept[key] = d.series[key]
		if kept[key] == nil {
			kept[key] = (*ring)(missing(PerDay))
		}
	}
	d.series = kept
}

func missing(count int) []float32 { return slices.Repeat([]float32{Missing}, count) }

// Read returns the values of a series for the count minutes up to and including last, oldest first.
func (d *Day) Read(key Key, last Minute, count int) []float32 {
	values := missing(count)
	r := d.series[key]
	for i := range values {
		if m := last - Minute(count-1-i); r != nil && m <= d.last && m > d.last-PerDay {
			values[i] = r[m.slot()]
		}
	}
	return values
}
