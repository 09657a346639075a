package balance

import (
	"iter"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/kafka/model"
)

// A partition's leader counts its bytes, but leaders change, and a new leader knows nothing of the past hours. So each
// broker sends the counts of the last minute with its next Report, and the active controller keeps the averages in a
// Meter. They are not stored: a new active controller starts again.

// A Sample is the load that a broker has measured in one minute, by topic. It leaves out idle, nearly empty partitions.
type Sample struct {
	Topics map[string][]Sampled `json:"topics,omitempty"`
	// Partial is set if the broker has restarted in this minute, and so has lost a part of its counts.
	Partial bool `json:"partial,omitempty"`
}

// Sampled is the partition's number, its bytes per second from producers and to consumers, and its size in bytes. It is
// an array, because a sample with the names of fields would be three times as large.
type Sampled [4]int64

// MinSampledSize is the size below which a Sample leaves out an idle partition.
const MinSampledSize = 16 << 10

// RecentMinutes is how many minutes the Recent load covers.
const RecentMinutes = 5

// A Span is the time over which a Meter averages the traffic.
type Span int

// The spans.
const (
	Recent Span = iota // the last RecentMinutes
	Daily              // about a day, so that the average has the daily peaks of all topics
)

const minutesPerDay = 24 * 60

// A Meter averages the samples of all brokers. The zero value is ready for use.
type Meter struct {
	minutes int // the number of complete minutes so far
	// samples holds the current minute's samples, until every running broker has sent one.
	samples map[model.NodeID]*Sample
	topics  map[string][]history // by partition
}

type history struct {
	in, out           [RecentMinutes]float32 // rings, indexed by minute
	dailyIn, dailyOut float32
	size              int64
}

// Minutes returns the number of minutes that the meter has measured.
func (m *Meter) Minutes() int { return m.minutes }

// Add stores a broker's sample, and reports whether that has completed a minute. A minute counts only if all running
// brokers have measured it, because the other brokers would seem overloaded beside a broker whose sample is missing.
// partitions returns the number of partitions of a topic, or 0 if the topic does not exist.
func (m *Meter) Add(
	id model.NodeID, s *Sample, running iter.Seq[model.NodeID], partitions func(topic string) int,
) (complete bool) {
	if m.samples == nil || m.samples[id] != nil { // the next minute has begun
		m.samples = map[model.NodeID]*Sample{}
	}
	m.samples[id] = s
	for b := range running {
		if m.samples[b] == nil {
			return false
		}
	}
	samples := slices.Collect(maps.Values(m.samples))
	m.samples = nil
	if slices.ContainsFunc(samples, func(s *Sample) bool { return s.Partial }) {
		return false
	}
	m.addMinute(samples, partitions)
	return true
}

func (m *Meter) addMinute(samples []*Sample, partitions func(topic string) int) {
	slot := m.minutes % RecentMinutes
	m.minutes++
	// In the first day, this weight gives the plain mean. Later, old minutes fade.
	weight := 1 / float32(min(m.minutes, minutesPerDay))
	maps.DeleteFunc(m.topics, func(topic string, _ []history) bool { return partitions(topic) == 0 })
	for _, list := range m.topics {
		for i := range list {
			h := &list[i]
			h.in[slot] = 0
			h.out[slot] = 0
			h.size = 0
			h.dailyIn = fade(h.dailyIn, weight)
			h.dailyOut = fade(h.dailyOut, weight)
		}
	}
	for _, s := range samples {
		for topic, sampled := range s.Topics {
			list := m.historyOf(topic, partitions(topic))
			for _, p := range sampled {
				if p[0] < 0 || p[0] >= int64(len(list)) { // the topic was deleted in this minute
					continue
				}
				// If the leader has changed in this minute, two brokers have each counted a part of the traffic.
				h := &list[p[0]]
				in := float32(p[1])
				out := float32(p[2])
				h.in[slot] += in
				h.out[slot] += out
				h.dailyIn += weight * in
				h.dailyOut += weight * out
				h.size = max(h.size, p[3])
			}
		}
	}
}

// fade reduces an average by a new minute's weight. It ends at 0, so that a partition that was once used becomes idle.
func fade(average, weight float32) float32 {
	const least = 1e-3
	if average < least {
		return 0
	}
	return average * (1 - weight)
}

func (m *Meter) historyOf(topic string, partitions int) []history {
	list := m.topics[topic]
	if len(list) >= partitions {
		return list[:partitions]
	}
	if m.topics == nil {
		m.topics = map[string][]history{}
	}
	m.topics[topic] = append(list, make([]history, partitions-len(list))...)
	return m.topics[topic]
}

func (m *Meter) load(h *history, span Span) Load {
	if span == Daily {
		return Load{In: h.dailyIn, Out: h.dailyOut, Size: h.size}
	}
	var in, out float32
	for i := range RecentMinutes {
		in += h.in[i]
		out += h.out[i]
	}
	minutes := float32(min(m.minutes, RecentMinutes))
	return Load{In: in / minutes, Out: out / minutes, Size: h.size}
}

// Fill sets the Load of each partition.
func (m *Meter) Fill(parts []Placement, span Span) {
	var list []history
	for i := range parts {
		part := &parts[i]
		if i == 0 || part.Topic != parts[i-1].Topic {
			list = m.topics[part.Topic]
		}
		part.Load = Load{}
		if int(part.Partition) < len(list) {
			part.Load = m.load(&list[part.Partition], span)
		}
	}
}

// Loads returns the Recent load of each partition, for the topics that have had any.
func (m *Meter) Loads() map[string][]Load {
	loads := make(map[string][]Load, len(m.topics))
	for topic, list := range m.topics {
		recent := make([]Load, len(list))
		for i := range list {
			recent[i] = m.load(&list[i], Recent)
		}
		loads[topic] = recent
	}
	return loads
}
